"""Map-reduce indexes, which group documents and keep a result for each group.

The map turns a document into *rows*, each with a key. Rows with equal keys form a *group*, and the reduce turns a
group into one result, which becomes an entry of the index. A large group also stores *partial results* for chunks of
its rows, so that a change needs only a small part of it to be reduced again.

The parts of this extension module are listed from the bottom up: a part uses only those that come before it.
"""

include "rows.pyx"
include "mapped.pyx"
include "groups.pyx"
include "results.pyx"
include "store.pyx"
include "program.pyx"
include "keys.pyx"
include "sums.pyx"
include "group_paths.pyx"
