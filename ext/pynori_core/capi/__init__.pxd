"""pynori.h as Cython sees it. This module fills its tables; nobody else needs them."""

include "documents.pxd"
include "stores.pxd"
