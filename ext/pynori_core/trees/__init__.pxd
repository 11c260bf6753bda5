"""B+trees and tables over the pages of a transaction."""

include "slotted.pxd"
include "catalog.pxd"
include "btree.pxd"
include "cursor.pxd"
include "finger.pxd"
include "table.pxd"
include "views.pxd"
