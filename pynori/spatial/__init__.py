"""Geospatial support: shapes, their text forms, the relations between them, and how an index stores them."""

from typing import Final

# Endings of the names of the index fields that hold the parts of a place.
X: Final = "#x"
Y: Final = "#y"
SHAPE: Final = "#shape"
