"""Indexes that group documents and keep a result for each group."""

include "rows.pxd"
include "groups.pxd"
include "store.pxd"
include "program.pxd"
include "sums.pxd"
include "group_paths.pxd"
