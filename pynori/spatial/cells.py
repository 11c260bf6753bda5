"""Maps shapes to the cells of a quadtree, which are the terms of a spatial index.

The whole area is divided into four quarters, each of those again, and so on for LEVELS levels. A cell's name has one
digit for each level: 0 to 3 for south-west, south-east, north-west and north-east. So the names of all cells within a
cell begin with its name, and form one range of terms.

A point is indexed as one cell of the smallest size, and any other shape as a few cells that cover it. A query's shape
is covered by cells that are *inside* it, all of whose points match, and cells on its *border*, whose points need an
exact check. On a plane, the outermost cells extend to infinity.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import Final, TypeAlias

import msgspec
from pynori_core import spatial as engine

from pynori.limits import COVER_CELLS_MAX, QUERY_CELLS_MAX
from pynori.spatial.distance import haversine_km
from pynori.spatial.relations import area_covers, bounds_meet, is_box
from pynori.spatial.shapes import WORLD, Bounds, Circle, Edge, Figure, Kind, Shape, as_point, members

LEVELS: Final = 26
FOREVER: Final = 1e150  # where the outermost cells of a plane end
QUARTERS: Final = "0123"
SIMPLE_PARTS_MAX: Final = 64  # circles and boxes that are covered natively
BEHIND: Final = "4"  # sorts behind all quarters of a cell

# Cells from one name up to all within another one, that one included.
CellRange: TypeAlias = tuple[str, str]


class Touch(IntEnum):
    """Whether a cell is outside a shape, on its border, or inside it."""

    OUTSIDE = 0
    BORDER = 1
    INSIDE = 2


class Cover(msgspec.Struct, frozen=True):
    """Cells that together cover a shape, none within another. inside: those that lie completely in it."""

    inside: tuple[str, ...]
    border: tuple[str, ...]

    def ancestors(self) -> list[str]:
        """Return the names of all larger cells that contain these. A larger shape may be indexed under one of them."""
        return sorted({name[:size] for name in (*self.inside, *self.border) for size in range(len(name))})


def terms_of(shape: Shape, bounds: Bounds = WORLD) -> list[str]:
    """The cells that stand for a document's shape."""
    point = as_point(shape)
    if point is not None:
        return [engine.cell(*point, bounds, LEVELS)]
    points = [member for member in map(as_point, members(shape)) if member is not None]
    if points and len(points) == len(members(shape)) and len(points) <= COVER_CELLS_MAX:
        return sorted({engine.cell(*member, bounds, LEVELS) for member in points})
    covering = cover(shape, bounds, COVER_CELLS_MAX)
    return sorted((*covering.inside, *covering.border))


def query_cover(shape: Shape, bounds: Bounds = WORLD) -> Cover:
    """The cells that a query reads."""
    return cover(shape, bounds, QUERY_CELLS_MAX)


def ranges(names: Iterable[str]) -> list[CellRange]:
    """The cells as ranges of names; neighbours are joined."""
    return engine.ranges(names)


# ---------------------------------------------------------------- covering

# A part of a shape that still matters in a cell: the part, its edges that may touch the cell, and whether it is a box.
_RelevantPart: TypeAlias = tuple[Figure | Circle, Sequence[Edge], bool]


def cover(shape: Shape, bounds: Bounds, cells_max: int) -> Cover:
    """Cover a shape with at most `cells_max` cells, by repeatedly quartering the largest cell on its border."""
    simple = _simple_parts(shape, bounds)
    if simple is not None:
        return Cover(*engine.cover(simple, shape.bounds, bounds, bounds != WORLD, FOREVER, cells_max))
    inside: list[str] = []
    smallest: list[str] = []
    border_cells: deque[tuple[str, Bounds, list[_RelevantPart]]] = deque()
    name, square = _enclosing_cell(shape, bounds)
    touch, relevant = _classify(square, bounds, _parts(shape, bounds))
    if touch is Touch.INSIDE:
        inside.append(name)
    elif touch is Touch.BORDER:
        border_cells.append((name, square, relevant))
    # Quartering a cell adds at most three more.
    while border_cells and len(inside) + len(smallest) + len(border_cells) + 3 <= cells_max:
        name, cell, relevant = border_cells.popleft()
        if len(name) == LEVELS:
            smallest.append(name)
            continue
        for quarter, square in zip(QUARTERS, _quarters(cell), strict=True):
            touch, still_relevant = _classify(square, bounds, relevant)
            if touch is Touch.INSIDE:
                inside.append(name + quarter)
            elif touch is Touch.BORDER:
                border_cells.append((name + quarter, square, still_relevant))
    return Cover(tuple(inside), (*smallest, *(name for name, _, _ in border_cells)))


def _simple_parts(shape: Shape, bounds: Bounds) -> list[engine.Part] | None:
    """The parts of a shape made of a few circles and boxes, laid out as `_parts` does; None for any other shape."""
    parts: list[engine.Part] = []
    for part in members(shape):
        if isinstance(part, Circle):
            parts.append((part.x, part.y, part.radius, part.geographic))
        elif not is_box(part):
            return None
        else:
            x_low, y_low, x_high, y_high = part.bounds
            for shift in (0.0, 360.0, -360.0) if part.geographic else (0.0,):
                shifted = (x_low + shift, y_low, x_high + shift, y_high)
                if not part.geographic or bounds_meet(shifted, bounds):
                    parts.append(shifted)
    return parts if len(parts) <= SIMPLE_PARTS_MAX else None


def _enclosing_cell(shape: Shape, bounds: Bounds) -> tuple[str, Bounds]:
    """The smallest cell around the whole shape, which must lie in one piece within the bounds."""
    x_low, y_low, x_high, y_high = shape.bounds
    if not (bounds[0] < x_low <= x_high < bounds[2] and bounds[1] < y_low <= y_high < bounds[3]):
        return "", bounds
    name, square = "", bounds
    corners = engine.cell(x_low, y_low, bounds, LEVELS), engine.cell(x_high, y_high, bounds, LEVELS)
    for quarter, other in zip(*corners, strict=True):
        if quarter != other:
            break
        name, square = name + quarter, _quarters(square)[int(quarter)]
    return name, square


def _parts(shape: Shape, bounds: Bounds) -> list[_RelevantPart]:
    """Return the parts of a shape to test cells against.

    On the sphere, copies shifted by 360 degrees are included if they overlap the bounds.
    """
    parts: list[_RelevantPart] = []
    for part in members(shape):
        if isinstance(part, Circle):
            parts.append((part, (), False))
            continue
        for shift in (0.0, 360.0, -360.0) if part.geographic else (0.0,):
            shifted = part.shifted(shift)
            if not part.geographic or bounds_meet(shifted.bounds, bounds):
                parts.append((shifted, shifted.edges, is_box(shifted)))
    return parts


def _quarters(cell: Bounds) -> tuple[Bounds, Bounds, Bounds, Bounds]:
    x_low, y_low, x_high, y_high = cell
    x, y = (x_low + x_high) / 2, (y_low + y_high) / 2
    return (x_low, y_low, x, y), (x, y_low, x_high, y), (x_low, y, x, y_high), (x, y, x_high, y_high)


def _classify(cell: Bounds, bounds: Bounds, parts: Iterable[_RelevantPart]) -> tuple[Touch, list[_RelevantPart]]:
    """Classify a cell against the whole shape, and return the parts of the shape that still matter within it."""
    relevant: list[_RelevantPart] = []
    square = _extend_outer_sides(cell, bounds)
    for part, edges, is_a_box in parts:
        nearby_edges = edges
        if isinstance(part, Circle):
            touch = _circle_touch(part, square)
        elif is_a_box:
            touch = _box_touch(part.bounds, square)
        else:
            touch, nearby_edges = _figure_touch(part, edges, square)
        if touch is Touch.INSIDE:
            return Touch.INSIDE, []
        if touch is Touch.BORDER:
            relevant.append((part, nearby_edges, is_a_box))
    return (Touch.BORDER if relevant else Touch.OUTSIDE), relevant


def _extend_outer_sides(cell: Bounds, bounds: Bounds) -> Bounds:
    """On a plane, extend those sides of a cell that lie on the bounds to FOREVER. On the sphere, change nothing."""
    if bounds == WORLD:
        return cell
    return (
        -FOREVER if cell[0] == bounds[0] else cell[0],
        -FOREVER if cell[1] == bounds[1] else cell[1],
        FOREVER if cell[2] == bounds[2] else cell[2],
        FOREVER if cell[3] == bounds[3] else cell[3],
    )


def _box_touch(box: Bounds, cell: Bounds) -> Touch:
    box_x_low, box_y_low, box_x_high, box_y_high = box
    x_low, y_low, x_high, y_high = cell
    if box_x_low > x_high or x_low > box_x_high or box_y_low > y_high or y_low > box_y_high:
        return Touch.OUTSIDE
    fits = box_x_low <= x_low and x_high <= box_x_high and box_y_low <= y_low and y_high <= box_y_high
    return Touch.INSIDE if fits else Touch.BORDER


def _figure_touch(figure: Figure, edges: Sequence[Edge], cell: Bounds) -> tuple[Touch, Sequence[Edge]]:
    """Classify a cell against a figure, and return those of `edges` that touch the cell."""
    if not bounds_meet(figure.bounds, cell):
        return Touch.OUTSIDE, ()
    if figure.kind is Kind.POINT:
        return Touch.BORDER, ()
    near = [edge for edge in edges if _edge_meets(edge, cell)]
    if near:
        return Touch.BORDER, near
    if figure.kind is Kind.AREA and area_covers(figure.edges, (cell[0] + cell[2]) / 2, (cell[1] + cell[3]) / 2):
        return Touch.INSIDE, ()
    return Touch.OUTSIDE, ()


def _edge_meets(edge: Edge, cell: Bounds) -> bool:
    """Whether an edge has a place in a cell, its sides included."""
    x_one, y_one, x_other, y_other = edge
    x_low, y_low, x_high, y_high = cell
    if (x_one < x_low and x_other < x_low) or (x_one > x_high and x_other > x_high):
        return False
    if (y_one < y_low and y_other < y_low) or (y_one > y_high and y_other > y_high):
        return False
    across, up = x_other - x_one, y_other - y_one
    # The edge's line passes through the cell unless all four corners are on one side of it.
    sides = [across * (y - y_one) - (x - x_one) * up for x in (x_low, x_high) for y in (y_low, y_high)]
    return min(sides) <= 0 <= max(sides)


def _circle_touch(circle: Circle, cell: Bounds) -> Touch:
    """Classify a cell against a circle. A wide cell that is inside may be reported as on the border."""
    if not circle.geographic:
        return _plane_circle_touch(circle, cell)
    x_low, y_low, x_high, y_high = cell
    degrees_east = (circle.x - x_low) % 360  # of the middle from the cell's west side, eastwards
    width = x_high - x_low
    if degrees_east <= width:
        up = max(y_low - circle.y, 0.0, circle.y - y_high)
        nearest = haversine_km(circle.y, circle.x, circle.y + up if circle.y < y_low else circle.y - up, circle.x)
    else:
        side = x_low if 360 - degrees_east < degrees_east - width else x_high
        nearest = _meridian_distance(circle, side, y_low, y_high)
    if nearest > circle.radius * (1 + 1e-9) + 1e-9:
        return Touch.OUTSIDE
    widest_degrees = max(abs(_turn(circle.x, x_low)), abs(_turn(circle.x, x_high)))
    if width > 90 or widest_degrees > 90:
        return Touch.BORDER
    farthest = max(haversine_km(circle.y, circle.x, y, x) for x in (x_low, x_high) for y in (y_low, y_high))
    return Touch.INSIDE if farthest < circle.radius * (1 - 1e-9) else Touch.BORDER


def _turn(x: float, other: float) -> float:
    """Return the signed difference in longitude from `x` to `other`, the short way round."""
    return (other - x + 180) % 360 - 180


def _meridian_distance(circle: Circle, x: float, y_low: float, y_high: float) -> float:
    """The least distance from a circle's middle to a piece of a meridian."""
    cosine = math.cos(math.radians(_turn(circle.x, x)))
    latitudes = [y_low, y_high]
    if cosine > 0:
        # Where the great circle through the middle meets the meridian at a right angle.
        nearest = math.degrees(math.atan2(math.sin(math.radians(circle.y)), math.cos(math.radians(circle.y)) * cosine))
        latitudes.append(min(max(nearest, y_low), y_high))
    return min(haversine_km(circle.y, circle.x, y, x) for y in latitudes)


def _plane_circle_touch(circle: Circle, cell: Bounds) -> Touch:
    x_low, y_low, x_high, y_high = cell
    nearest = math.hypot(max(x_low - circle.x, 0.0, circle.x - x_high), max(y_low - circle.y, 0.0, circle.y - y_high))
    if nearest > circle.radius:
        return Touch.OUTSIDE
    farthest = math.hypot(max(circle.x - x_low, x_high - circle.x), max(circle.y - y_low, y_high - circle.y))
    return Touch.INSIDE if farthest < circle.radius else Touch.BORDER
