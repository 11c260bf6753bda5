"""Places: distances, cells and the shapes that hold them."""

include "places.pxd"
include "covers.pxd"
