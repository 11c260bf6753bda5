"""Query indexes: terms, entries and columns written in batches, searched and ordered.

One extension module, its parts from the bottom up: a part uses those above it in this list.

These terms are used throughout. A document gives an index any number of *entries*, each with a numeric id. A *term* is
a field's value, encoded so that terms sort as bytes. An entry's *record* lists its terms. The *postings* of a term are
the ids of the entries that have it, stored in *blocks*. A *column* holds the first 8 bytes of a field's term for each
entry. pynori/indexes/FORMAT.md describes the storage.
"""

include "matches.pyx"
include "posting.pyx"
include "sorting.pyx"
include "batch.pyx"
include "entry.pyx"
include "times.pyx"
include "terms.pyx"
include "trees.pyx"
include "search.pyx"
include "reach.pyx"
include "bounds.pyx"
include "columns.pyx"
include "feed.pyx"
include "paths.pyx"
include "field.pyx"
include "flush.pyx"
include "listing.pyx"
include "collation.pyx"
include "order.pyx"
include "stream.pyx"
include "rank.pyx"
include "values.pyx"
include "sums.pyx"
include "snapshot.pyx"
include "best.pyx"
include "similar.pyx"
include "near.pyx"
include "wildcards.pyx"
include "named.pyx"
include "program.pyx"
include "results.pyx"
include "comparable.pyx"
include "writer.pyx"
include "backlog.pyx"
include "store.pyx"
include "text_analyzer.pyx"
