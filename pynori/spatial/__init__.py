"""Places: shapes and their texts, how they relate, the cells that stand for them in an index, distances."""

from typing import Final

# Endings of the names of the index fields that hold the parts of a place.
X: Final = "#x"
Y: Final = "#y"
SHAPE: Final = "#shape"
