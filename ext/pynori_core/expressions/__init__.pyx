"""Conditions and computed fields over documents, run as programs.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "dates.pyx"
include "values.pyx"
include "formats.pyx"
include "arithmetic.pyx"
include "casts.pyx"
include "compare.pyx"
include "kinds.pyx"
include "lists.pyx"
include "strings.pyx"
include "times.pyx"
include "numbers.pyx"
include "mutable.pyx"
include "regex.pyx"
include "culture.pyx"
include "functions.pyx"
include "evaluate.pyx"
include "routines.pyx"
include "run.pyx"
include "program.pyx"
