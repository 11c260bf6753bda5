"""Encodes a shape as the values that an index stores for a spatial field, and decodes it again.

The terms of the field itself are cells (see cells.py), which find candidates. Exact checks use hidden fields, whose
names are the field's name plus a suffix. For a single point, `#x` and `#y` hold its coordinates. For any other shape,
`#shape` holds the text from `shape_text`. That is cut into pieces that fit into a term, and each is prefixed with its
number so that they sort in order. If an entry has several separate locations, their texts are joined with `|`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

from pynori.spatial import SHAPE, X, Y
from pynori.spatial.cells import terms_of
from pynori.spatial.options import SpatialOptions
from pynori.spatial.shapes import Circle, Figure, Kind, Many, Shape, as_point, many, members

PIECE_SIZE: Final = 480  # characters: a term keeps 512 bytes as they are
_NUMBER: Final = "%04x"

# By what stands behind the field's name: nothing, X, Y or SHAPE.
StoredValues: TypeAlias = dict[str, list[str] | float]


def stored_values(shape: Shape, options: SpatialOptions, places: Sequence[Shape] = ()) -> StoredValues:
    """Return the values to index for a shape, by the suffix of their field.

    `places` are the shape's separate locations, if each is to count on its own.
    """
    values: StoredValues = {"": terms_of(shape, options.bounds)}
    point = as_point(shape)
    if point is not None:
        values[X], values[Y] = point
        return values
    text = "|".join(map(shape_text, places or (shape,)))
    piece_starts = range(0, len(text), PIECE_SIZE)
    values[SHAPE] = [_NUMBER % number + text[start : start + PIECE_SIZE] for number, start in enumerate(piece_starts)]
    return values


def stored_shape(pieces: Sequence[str], options: SpatialOptions) -> Shape:
    """The shape that the terms of `#shape` hold, in their order."""
    return many(stored_places(pieces, options))


def stored_places(pieces: Sequence[str], options: SpatialOptions) -> list[Shape]:
    """As stored_shape, each place of the entry on its own."""
    text = "".join(piece[len(_NUMBER % 0) :] for piece in pieces)
    return [_shape_from(location_text, options) for location_text in text.split("|")]


def _shape_from(text: str, options: SpatialOptions) -> Shape:
    parts: list[Shape] = []
    for part in text.split(";"):
        kind, *numbers = part.split(" ")
        parts.append(_part_from(kind, [float(number) for number in numbers], options.geographic))
    return many(parts)


def shape_text(shape: Shape) -> str:
    """Serialize a shape in its flat layout, so that reading need not compute that again.

    The parts are separated by `;`. Each is a letter followed by numbers:

    - `c` for a circle: x, y, the radius and the bounds.
    - `p` for a point: x and y.
    - `l` for a line, and `a` for an area: the bounds, and then x, y, x, y of each edge.
    """
    return ";".join(map(_part_text, members(shape)))


def _part_text(part: Figure | Circle) -> str:
    if isinstance(part, Circle):
        numbers: list[float] = [part.x, part.y, part.radius, *part.bounds]
        return " ".join(["c", *map(repr, numbers)])
    if part.kind is Kind.POINT:
        return " ".join(["p", *map(repr, part.vertices[0])])
    letter = "l" if part.kind is Kind.LINE else "a"
    return " ".join(
        [letter, *map(repr, part.bounds), *(repr(coordinate) for edge in part.edges for coordinate in edge)]
    )


def _part_from(kind: str, numbers: list[float], geographic: bool) -> Shape:
    """Rebuild one part of a shape from its letter and its numbers, which `shape_text` describes."""
    if kind == "c":
        x, y, radius, *bounds = numbers
        return Circle(x, y, radius, (bounds[0], bounds[1], bounds[2], bounds[3]), geographic)
    if kind == "p":
        x, y = numbers
        return Figure(Kind.POINT, ((x, y),), (), (x, y, x, y), geographic)
    edges = [
        (numbers[start], numbers[start + 1], numbers[start + 2], numbers[start + 3])
        for start in range(4, len(numbers), 4)
    ]
    vertices = [(edge[0], edge[1]) for edge in edges]
    if kind == "l":
        vertices.append((edges[-1][2], edges[-1][3]))
    figure_bounds = (numbers[0], numbers[1], numbers[2], numbers[3])
    return Figure(Kind.LINE if kind == "l" else Kind.AREA, tuple(vertices), tuple(edges), figure_bounds, geographic)


def is_stored(shape: Shape | None) -> bool:
    """Whether the index stores anything of a shape. A collection of nothing has no place."""
    return shape is not None and not (isinstance(shape, Many) and not shape.members)
