"""B+trees and tables over the pages of a transaction.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "slotted.pyx"
include "catalog.pyx"
include "btree.pyx"
include "cursor.pyx"
include "finger.pyx"
include "table.pyx"
include "views.pyx"
