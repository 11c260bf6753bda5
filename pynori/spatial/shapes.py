"""The shapes: figures with straight edges, circles, and collections of both, on the sphere or on a plane.

x is the longitude, and y the latitude. A figure on the sphere is *laid out* on a flat map, so that plane geometry
applies. An edge is straight in longitude and latitude, and goes the short way round, except that an edge of exactly 360
degrees goes all the way. A figure that crosses the date line stays in one piece, so its x runs past 180. A ring that
circles the earth encloses the nearer pole, and is closed along that pole.

Invariant: on the sphere, the lowest x of a figure is in [-180, 180). Only a box that spans all longitudes is exempt.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Sequence
from enum import Enum
from typing import TypeAlias

import msgspec

from pynori.errors import InvalidArgument
from pynori.limits import SHAPE_POINTS_MAX
from pynori.spatial.distance import DEGREE_KM

Pair: TypeAlias = tuple[float, float]
Edge: TypeAlias = tuple[float, float, float, float]  # x, y, x, y
Bounds: TypeAlias = tuple[float, float, float, float]  # x low, y low, x high, y high

WORLD: Bounds = (-180.0, -90.0, 180.0, 90.0)
# the x range of a shape that has every longitude, even when shifted by 360
ALL_AROUND: tuple[float, float] = (-540.0, 540.0)


class Kind(Enum):
    POINT = "point"
    LINE = "line"
    AREA = "area"  # what lies within its edges by the even-odd rule, edges included


class Figure(msgspec.Struct, frozen=True):
    """A point, a line or an area with straight edges. vertices: of all its rings."""

    kind: Kind
    vertices: tuple[Pair, ...]
    edges: tuple[Edge, ...]
    bounds: Bounds
    geographic: bool = True

    def shifted(self, x: float) -> Figure:
        """Return the figure moved east by `x`."""
        if x == 0:
            return self
        low, bottom, high, top = self.bounds
        return Figure(
            self.kind,
            tuple((vertex_x + x, y) for vertex_x, y in self.vertices),
            tuple((x_start + x, y_start, x_end + x, y_end) for x_start, y_start, x_end, y_end in self.edges),
            (low + x, bottom, high + x, top),
            self.geographic,
        )


class Circle(msgspec.Struct, frozen=True):
    """All places no farther than the radius: kilometres on the sphere, units of the plane else."""

    x: float
    y: float
    radius: float
    bounds: Bounds
    geographic: bool = True


class Many(msgspec.Struct, frozen=True):
    """A collection of shapes. An empty one contains no point."""

    members: tuple[Figure | Circle, ...]

    @property
    def bounds(self) -> Bounds:
        return bounds_of([corner for member in self.members for corner in (member.bounds[:2], member.bounds[2:])])


Shape: TypeAlias = Figure | Circle | Many


# ---------------------------------------------------------------- making shapes


def point(x: float, y: float, *, geographic: bool = True) -> Figure:
    """One place. InvalidArgument for a latitude beyond the poles; longitudes wrap around."""
    x, y = _place(x, y, geographic)
    return Figure(Kind.POINT, ((x, y),), (), (x, y, x, y), geographic)


def line(points: Sequence[Pair], *, geographic: bool = True) -> Figure:
    """A line through two points or more."""
    laid = _laid_out(points, geographic)
    if len(laid) < 2:
        raise InvalidArgument("a line needs at least two points")
    if geographic:
        laid = _into_range(laid)
    return Figure(Kind.LINE, tuple(laid), tuple(_edges(laid)), bounds_of(laid), geographic)


def polygon(rings: Sequence[Sequence[Pair]], *, geographic: bool = True) -> Figure:
    """An outer ring and its holes. Rings may be left open; they are closed."""
    if not rings:
        raise InvalidArgument("a polygon needs a ring")
    laid = [_ring(ring, geographic) for ring in rings]
    if geographic:
        shift = _shift_into_range(min(x for x, _ in laid[0]))
        laid = [[(x + shift, y) for x, y in ring] for ring in laid]
        laid[1:] = [_shift_hole(ring, laid[0]) for ring in laid[1:]]
    vertices = [vertex for ring in laid for vertex in ring[:-1]]
    edges = [edge for ring in laid for edge in _edges(ring)]
    return Figure(Kind.AREA, tuple(vertices), tuple(edges), bounds_of(vertices), geographic)


def box(x_low: float, y_low: float, x_high: float, y_high: float, *, geographic: bool = True) -> Figure:
    """A box; on the sphere the low x may be above the high one: the box crosses the dateline."""
    y_low, y_high = min(y_low, y_high), max(y_low, y_high)
    if geographic:
        x_low, y_low = _place(x_low, y_low, True, keep_edge=True)
        x_high, y_high = _place(x_high, y_high, True, keep_edge=True)
        if x_low > x_high:
            x_high += 360
        if x_high - x_low >= 360:
            x_low, x_high = ALL_AROUND
    elif x_low > x_high:
        x_low, x_high = x_high, x_low
    corners = [(x_low, y_low), (x_high, y_low), (x_high, y_high), (x_low, y_high)]
    return Figure(
        Kind.AREA, tuple(corners), tuple(_edges([*corners, corners[0]])), (x_low, y_low, x_high, y_high), geographic
    )


def circle(x: float, y: float, radius: float, *, geographic: bool = True) -> Circle:
    """Return a circle. On the sphere its radius is in kilometres. Raise InvalidArgument if the radius is negative."""
    x, y = _place(x, y, geographic)
    if not radius >= 0:
        raise InvalidArgument(f"a circle's radius must be a non-negative number, got {radius}")
    if not geographic:
        return Circle(x, y, radius, (x - radius, y - radius, x + radius, y + radius), False)
    degrees = radius / DEGREE_KM
    bottom, top = y - degrees, y + degrees
    if bottom <= -90 or top >= 90 or degrees >= 90:  # The circle reaches a pole, so it has every longitude.
        return Circle(x, y, radius, (ALL_AROUND[0], max(bottom, -90), ALL_AROUND[1], min(top, 90)))
    across = math.degrees(math.asin(min(1, math.sin(math.radians(degrees)) / math.cos(math.radians(y)))))
    return Circle(x, y, radius, (x - across, bottom, x + across, top))


def many(shapes: Iterable[Shape]) -> Shape:
    """Combine shapes into one flat collection. A single shape is returned as it is."""
    flat: list[Figure | Circle] = []
    for shape in shapes:
        flat += shape.members if isinstance(shape, Many) else (shape,)
    if sum(len(part.vertices) if isinstance(part, Figure) else 1 for part in flat) > SHAPE_POINTS_MAX:
        raise InvalidArgument(f"a shape has more than SHAPE_POINTS_MAX ({SHAPE_POINTS_MAX}) points")
    return flat[0] if len(flat) == 1 else Many(tuple(flat))


# ---------------------------------------------------------------- reading shapes


def members(shape: Shape) -> tuple[Figure | Circle, ...]:
    """The shape's parts, or the shape itself."""
    return shape.members if isinstance(shape, Many) else (shape,)


def as_point(shape: Shape) -> Pair | None:
    """x and y of a single point."""
    return shape.vertices[0] if isinstance(shape, Figure) and shape.kind is Kind.POINT else None


def center(shape: Shape) -> Pair:
    """The place from which distances are counted: a point, the middle of a circle, else that of the bounds."""
    if isinstance(shape, Circle):
        return shape.x, shape.y
    x_low, y_low, x_high, y_high = shape.bounds
    x = (x_low + x_high) / 2
    return (x if not _is_geographic(shape) or -180 <= x <= 180 else wrap(x)), (y_low + y_high) / 2


def bounding_box(shape: Shape) -> Shape:
    """The shape's bounding box, for indexes that know nothing else of a shape."""
    if as_point(shape) is not None:
        return shape
    geographic = _is_geographic(shape)
    bounds = shape.bounds
    x_low, y_low, x_high, y_high = bounds
    corners = [(x_low, y_low), (x_high, y_low), (x_high, y_high), (x_low, y_high)]
    return Figure(Kind.AREA, tuple(corners), tuple(_edges([*corners, corners[0]])), bounds, geographic)


def wrap(x: float) -> float:
    """A longitude within [-180, 180]; 180 stays."""
    return x if -180 <= x <= 180 else (x + 180) % 360 - 180


def bounds_of(points: Sequence[Sequence[float]]) -> Bounds:
    if not points:
        return (math.inf, math.inf, -math.inf, -math.inf)
    xs, ys = [pair[0] for pair in points], [pair[1] for pair in points]
    return min(xs), min(ys), max(xs), max(ys)


def _is_geographic(shape: Shape) -> bool:
    return all(part.geographic for part in members(shape))


# ---------------------------------------------------------------- laying out


def _place(x: float, y: float, geographic: bool, *, keep_edge: bool = False) -> Pair:
    """Validate coordinates and wrap the longitude. 180 becomes -180, unless `keep_edge` is set."""
    if not (math.isfinite(x) and math.isfinite(y)):
        raise InvalidArgument(f"coordinates must be finite numbers, got ({x}, {y})")
    if not geographic:
        return x, y
    if not -90 <= y <= 90:
        raise InvalidArgument(f"a latitude must be from -90 to 90, got {y}")
    x = wrap(x)
    return (-180.0 if x == 180 and not keep_edge else x), y


def _laid_out(points: Sequence[Pair], geographic: bool) -> list[Pair]:
    """The points with each edge going the short way round."""
    if len(points) > SHAPE_POINTS_MAX:
        raise InvalidArgument(f"a shape has more than SHAPE_POINTS_MAX ({SHAPE_POINTS_MAX}) points")
    laid: list[Pair] = []
    turns = 0  # crossings of the date line so far: those to the east minus those to the west
    previous_x = 0.0
    for index, (x, y) in enumerate(points):
        x, y = _place(x, y, geographic, keep_edge=True)
        if geographic and index and 180 < abs(x - previous_x) < 360:
            turns += 1 if x < previous_x else -1
        previous_x = x
        if not laid or laid[-1] != (x + 360 * turns, y):
            laid.append((x + 360 * turns, y))
    return laid


def _ring(points: Sequence[Pair], geographic: bool) -> list[Pair]:
    """A closed ring, laid out."""
    ring = _laid_out([*points, points[0]] if points else [], geographic)
    if len(ring) < 2:
        raise InvalidArgument("a ring needs at least three points")
    (x_first, y_first), (x_last, y_last) = ring[0], ring[-1]
    if y_first == y_last and abs(x_last - x_first) == 360:  # The ring circles the earth.
        pole = 90.0 if sum(y for _, y in ring) >= 0 else -90.0
        ring += [(x_last, pole), (x_first, pole), (x_first, y_first)]
    if len(ring) < 4:
        raise InvalidArgument("a ring needs at least three points")
    return ring


def _into_range(points: Sequence[Pair]) -> list[Pair]:
    shift = _shift_into_range(min(x for x, _ in points))
    return [(x + shift, y) for x, y in points]


def _shift_into_range(x_low: float) -> float:
    """By how much the lowest x must move to lie in [-180, 180)."""
    return -360.0 * math.floor((x_low + 180) / 360)


def _shift_hole(ring: list[Pair], outer: Sequence[Pair]) -> list[Pair]:
    """Shift a hole by 360 degrees if that puts it within the longitudes of its outer ring."""
    low, high = min(x for x, _ in outer), max(x for x, _ in outer)
    for shift in (0.0, 360.0, -360.0):
        if all(low <= x + shift <= high for x, _ in ring):
            return [(x + shift, y) for x, y in ring]
    return ring


def _edges(points: Sequence[Pair]) -> list[Edge]:
    return [(*one, *other) for one, other in itertools.pairwise(points)]
