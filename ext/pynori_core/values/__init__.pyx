"""Value indexes, which lead from the values of some fields to their documents, and the finds that use them.

All value indexes of a database share one tree in its own file. The writer changes their entries in the commit that
changes a document (`writer/value_entries.pyx`), so a built index is never stale.

**Invariant:** an index is only a faster way to the result of a scan. An entry names a candidate, whose row is tested
in the same snapshot. `pynori/documents/VALUES.md` describes the stored bytes.

The parts of this extension module are listed from the bottom up: a part uses only those that come before it.
"""

include "key_lists.pyx"
include "keys.pyx"
include "columns.pyx"
include "spellings.pyx"
include "rules.pyx"
include "entries.pyx"
include "records.pyx"
include "builds.pyx"
include "expiries.pyx"
include "checks.pyx"
include "intervals.pyx"
include "plans.pyx"
include "routes.pyx"
include "pages.pyx"
include "finds.pyx"
