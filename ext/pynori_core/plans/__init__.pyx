"""Native query plans: a tree of conditions is bound to values, matched, ordered and written as JSON, without the GIL.

A *plan* holds the conditions and the order of a query, with *slots* in place of its values. It is *bound* to the
parameters of one request, matched against the *entries* of an index (the rows that it has made of documents), and
cut to a *page*. Only common cases are handled. For anything else, code with the GIL raises NotNative and code
without it returns E_BUSY. The caller then runs the Python form of that stage, in `pynori.queries`.

The files below make up one extension module. Each uses only those before it in the list.
"""

include "sets.pyx"
include "nodes.pyx"
include "terms.pyx"
include "circles.pyx"
include "patterns.pyx"
include "fuzzy.pyx"
include "neighbours.pyx"
include "matching.pyx"
include "buckets.pyx"
include "runs.pyx"
include "pages.pyx"
include "slots.pyx"
include "binding.pyx"
include "words.pyx"
include "plan.pyx"
include "selection.pyx"
include "seen.pyx"
include "scripts.pyx"
include "filters.pyx"
include "script_batches.pyx"
include "fragments.pyx"
include "results.pyx"
include "highlights.pyx"
include "facets.pyx"
include "sources.pyx"
include "stages.pyx"
include "workers.pyx"
include "literals.pyx"
include "requests.pyx"
