"""Scans a collection without an index: filters its documents, computes rows from them, and folds those into groups.

Threads turn ranges of etags into batches of rows, and one of them folds the batches in etag order. A result therefore
does not depend on the number of threads. `pynori/documents/scan_plans.py` describes the plans.

**Invariant:** a document gives exactly the rows that it gives in Python, or it gives none and is reported as
*undecided*. Nothing points into a document once the next one has been read.

The parts of this extension module are listed from the bottom up: a part uses only those that come before it.
"""

include "cells.pyx"
include "times.pyx"
include "classes.pyx"
include "programs.pyx"
include "tables.pyx"
include "evaluation.pyx"
include "rows.pyx"
include "groups.pyx"
include "scans.pyx"
include "columns.pyx"
