"""Tests how two shapes relate: whether they intersect, and whether one lies within the other.

A shape includes its border. On the sphere, figures are compared in their flat layout (see shapes.py), and again shifted
by 360 degrees in each direction. Circles are compared by the great-circle distance from their centre to the straight
edges.

A figure counts as within a collection only if it lies within a single member. It is not detected if only several
members together cover it.
"""

from __future__ import annotations

import itertools
import math
from array import array
from collections.abc import Callable, Iterable
from enum import Enum
from typing import Final

from pynori_core import spatial as engine

from pynori.spatial.distance import DEGREE_KM, haversine_km
from pynori.spatial.shapes import Bounds, Circle, Edge, Figure, Kind, Shape, members

SEARCH_STEPS: Final = 48  # of the search along an edge for its nearest place: 1e-9 of a degree
DEGREES_PER_SAMPLE: Final = 2.0  # along long edges, so that the search begins near the nearest place


class Relation(Enum):
    """What a query asks of a document's shape."""

    WITHIN = "within"  # the document's shape lies within the query's
    CONTAINS = "contains"  # the query's lies within the document's
    INTERSECTS = "intersects"
    DISJOINT = "disjoint"


def relates(shape: Shape, relation: Relation, query: Shape) -> bool:
    """Whether a document's shape relates to a query's as asked."""
    if relation is Relation.WITHIN:
        return within(shape, query)
    if relation is Relation.CONTAINS:
        return within(query, shape)
    return intersects(shape, query) == (relation is Relation.INTERSECTS)


def intersects(one: Shape, other: Shape) -> bool:
    """Whether the two share a place."""
    return any(_intersect(part, other_part) for part in members(one) for other_part in members(other))


def within(one: Shape, other: Shape) -> bool:
    """Whether all of `one` lies within `other`. A shape without a place lies within nothing."""
    parts = members(one)
    return bool(parts) and all(any(_is_within(part, container) for container in members(other)) for part in parts)


def covers_point(shape: Shape, x: float, y: float) -> bool:
    """Whether a place belongs to the shape."""
    for part in members(shape):
        if isinstance(part, Circle):
            if _distance(part, x, y) <= part.radius:
                return True
        elif any(_covers(part, x + shift, y) for shift in _shifts(part.geographic)):
            return True
    return False


# ---------------------------------------------------------------- pairs


def _intersect(one: Figure | Circle, other: Figure | Circle) -> bool:
    if isinstance(one, Circle) and isinstance(other, Circle):
        return _distance(one, other.x, other.y) <= one.radius + other.radius
    if isinstance(one, Circle):
        return _circle_meets(one, other)  # type: ignore[arg-type]
    if isinstance(other, Circle):
        return _circle_meets(other, one)
    return any(_figures_meet(one, other.shifted(shift)) for shift in _shifts(one.geographic))


def _is_within(one: Figure | Circle, other: Figure | Circle) -> bool:
    if isinstance(other, Circle):
        if isinstance(one, Circle):
            return _distance(one, other.x, other.y) + one.radius <= other.radius
        return _farthest(other, one) <= other.radius
    if isinstance(one, Circle):
        return other.kind is Kind.AREA and _circle_fits(one, other)
    return any(_figure_fits(one.shifted(shift), other) for shift in _shifts(one.geographic))


def _shifts(geographic: bool) -> tuple[float, ...]:
    return (0.0, 360.0, -360.0) if geographic else (0.0,)


# ---------------------------------------------------------------- figures


def _covers(figure: Figure, x: float, y: float) -> bool:
    """Whether the place belongs to the figure as it is laid out."""
    x_low, y_low, x_high, y_high = figure.bounds
    if not (x_low <= x <= x_high and y_low <= y <= y_high):
        return False
    if figure.kind is Kind.POINT:
        return True
    if figure.kind is Kind.LINE:
        return any(_on_edge(edge, x, y) for edge in figure.edges)
    return area_covers(figure.edges, x, y)


def area_covers(edges: Iterable[Edge], x: float, y: float) -> bool:
    """Return whether a point is on an edge, or a ray from it to the east crosses an odd number of edges."""
    is_inside = False
    for x_one, y_one, x_other, y_other in edges:
        if (y < y_one and y < y_other) or (y > y_one and y > y_other):
            continue
        side = (x_other - x_one) * (y - y_one) - (x - x_one) * (y_other - y_one)
        if side == 0 and min(x_one, x_other) <= x <= max(x_one, x_other):
            return True
        if (y_one <= y) != (y_other <= y) and (side > 0) == (y_other > y_one):
            is_inside = not is_inside
    return is_inside


def _figures_meet(one: Figure, other: Figure) -> bool:
    if not bounds_meet(one.bounds, other.bounds):
        return False
    if any(_covers(one, x, y) for x, y in other.vertices[:1]) or any(_covers(other, x, y) for x, y in one.vertices[:1]):
        return True
    nearby_edges = [edge for edge in other.edges if bounds_meet(_edge_bounds(edge), one.bounds)]
    return any(edges_meet(own_edge, other_edge) for own_edge in one.edges for other_edge in nearby_edges) or (
        # A hole may keep the first vertices apart while other rings lie inside.
        any(_covers(one, x, y) for x, y in other.vertices) or any(_covers(other, x, y) for x, y in one.vertices)
    )


def _figure_fits(one: Figure, other: Figure) -> bool:
    """Whether `one` lies within `other`: each piece of its edges does, and no hole of `other` lies inside it."""
    if not _bounds_fit(one.bounds, other.bounds) or not all(_covers(other, x, y) for x, y in one.vertices):
        return False
    if other.kind is Kind.POINT:
        return True
    for edge in one.edges:
        # Cut the edge where it crosses those of `other`. Each piece is then all inside or all outside, so its middle
        # decides.
        x_start, y_start, x_end, y_end = edge
        cuts = sorted({0.0, 1.0, *(cut for against in other.edges for cut in _cuts(edge, against))})
        for low, high in itertools.pairwise(cuts):
            middle = (low + high) / 2
            x, y = x_start + (x_end - x_start) * middle, y_start + (y_end - y_start) * middle
            if high - low > 1e-9 and not _covers(other, x, y) and not _near_an_edge(other, x, y):
                return False
    if one.kind is not Kind.AREA:
        return True
    return other.kind is Kind.AREA and not any(_strictly_inside(one, x, y) for x, y in other.vertices)


def _strictly_inside(figure: Figure, x: float, y: float) -> bool:
    return _covers(figure, x, y) and not _near_an_edge(figure, x, y)


def _near_an_edge(figure: Figure, x: float, y: float) -> bool:
    """Whether the place lies on an edge, but for rounding."""
    return any(_plane_distance(edge, x, y) <= 1e-12 * (1 + abs(x) + abs(y)) for edge in figure.edges)


def bounds_meet(one: Bounds, other: Bounds) -> bool:
    """Return whether two boxes overlap or touch."""
    x_low, y_low, x_high, y_high = one
    other_x_low, other_y_low, other_x_high, other_y_high = other
    return x_low <= other_x_high and other_x_low <= x_high and y_low <= other_y_high and other_y_low <= y_high


def _bounds_fit(one: Bounds, other: Bounds) -> bool:
    """Return whether the box `one` lies within the box `other`."""
    x_low, y_low, x_high, y_high = one
    other_x_low, other_y_low, other_x_high, other_y_high = other
    return other_x_low <= x_low and x_high <= other_x_high and other_y_low <= y_low and y_high <= other_y_high


def _edge_bounds(edge: Edge) -> Bounds:
    x_start, y_start, x_end, y_end = edge
    return min(x_start, x_end), min(y_start, y_end), max(x_start, x_end), max(y_start, y_end)


def _side(edge: Edge, x: float, y: float) -> float:
    """Above 0 left of the edge, below 0 right of it, 0 on its line."""
    x_start, y_start, x_end, y_end = edge
    return (x_end - x_start) * (y - y_start) - (x - x_start) * (y_end - y_start)


def _on_edge(edge: Edge, x: float, y: float) -> bool:
    x_low, y_low, x_high, y_high = _edge_bounds(edge)
    return x_low <= x <= x_high and y_low <= y <= y_high and _side(edge, x, y) == 0


def edges_meet(one: Edge, other: Edge) -> bool:
    """Whether two edges share a place, an end among them."""
    if not bounds_meet(_edge_bounds(one), _edge_bounds(other)):
        return False
    return not _is_on_one_side(other, one) and not _is_on_one_side(one, other)


def _is_on_one_side(edge: Edge, line: Edge) -> bool:
    """Return whether both ends of `edge` are strictly on the same side of the line through the edge `line`."""
    x_start, y_start, x_end, y_end = edge
    start_side = _side(line, x_start, y_start)
    end_side = _side(line, x_end, y_end)
    return (start_side > 0 and end_side > 0) or (start_side < 0 and end_side < 0)


def _cuts(edge: Edge, against: Edge) -> list[float]:
    """Return the fractions of `edge`, between 0 and 1, at which the line of `against` crosses it.

    If both lie on one line, return those of the ends of `against`.
    """
    if not bounds_meet(_edge_bounds(edge), _edge_bounds(against)):
        return []
    x_start, y_start, x_end, y_end = edge
    start_side, end_side = _side(against, x_start, y_start), _side(against, x_end, y_end)
    if start_side != end_side:
        cut = start_side / (start_side - end_side)
        return [cut] if 0 < cut < 1 else []
    # The edges are parallel.
    across, up = x_end - x_start, y_end - y_start
    squared_length = across * across + up * up
    if start_side != 0 or squared_length == 0:
        return []
    ends = ((against[0], against[1]), (against[2], against[3]))
    cuts = [
        ((against_x - x_start) * across + (against_y - y_start) * up) / squared_length for against_x, against_y in ends
    ]
    return [cut for cut in cuts if 0 < cut < 1]


# ---------------------------------------------------------------- circles


def _distance(circle: Circle, x: float, y: float) -> float:
    """Return the distance of a point from the circle's centre, in the units of its radius."""
    if circle.geographic:
        return haversine_km(circle.y, circle.x, y, x)
    return math.hypot(x - circle.x, y - circle.y)


def _circle_meets(circle: Circle, figure: Figure) -> bool:
    if covers_point(figure, circle.x, circle.y):
        return True
    if figure.kind is Kind.POINT:
        return _distance(circle, *figure.vertices[0]) <= circle.radius
    return any(_edge_distance(circle, edge, min) <= circle.radius for edge in figure.edges if _may_reach(circle, edge))


def _circle_fits(circle: Circle, area: Figure) -> bool:
    """Whether the circle lies within the area: its middle does, and no edge comes nearer than the radius."""
    if not covers_point(area, circle.x, circle.y):
        return False
    return all(
        _edge_distance(circle, edge, min) >= circle.radius or _is_pole(circle, edge) or _is_seam(area, edge)
        for edge in area.edges
        if _may_reach(circle, edge)
    )


def _is_pole(circle: Circle, edge: Edge) -> bool:
    """Return whether an edge runs along a pole. It is then a single point, and not a border."""
    _, y_start, _, y_end = edge
    return circle.geographic and y_start == y_end and abs(y_start) == 90


def _is_seam(area: Figure, edge: Edge) -> bool:
    """Return whether an edge is a side of an area that circles the earth. The two sides meet, and are not borders."""
    x_low, _, x_high, _ = area.bounds
    x_start, _, x_end, _ = edge
    return area.geographic and x_high - x_low >= 360 and x_start == x_end and x_start in (x_low, x_high)


def _farthest(circle: Circle, figure: Figure) -> float:
    """The greatest distance of the figure's places from the middle. It is reached on a vertex or along an edge."""
    farthest = max(_distance(circle, x, y) for x, y in figure.vertices)
    if not circle.geographic or farthest > circle.radius:
        return farthest
    # Inside an area the farthest place may be the one opposite to the middle.
    if figure.kind is Kind.AREA and covers_point(figure, (circle.x + 360) % 360 - 180, -circle.y):
        return 180 * DEGREE_KM
    return max([farthest, *(_edge_distance(circle, edge, max) for edge in figure.edges)])


def _may_reach(circle: Circle, edge: Edge) -> bool:
    """Return False only if the edge is certainly outside the circle.

    An edge is no longer than the sum of its differences in latitude and longitude.
    """
    if not circle.geographic:
        return True
    x_start, y_start, x_end, y_end = edge
    length = (abs(x_end - x_start) + abs(y_end - y_start)) * DEGREE_KM
    return _distance(circle, x_start, y_start) - length <= circle.radius


def _edge_distance(circle: Circle, edge: Edge, pick: Callable[[float, float], float]) -> float:
    """Return the least (`pick` is min) or the greatest (max) distance between an edge and the circle's centre.

    On the sphere, samples along the edge bracket the extreme, and a ternary search narrows it down.
    """
    x_start, y_start, x_end, y_end = edge
    if not circle.geographic:
        ends = pick(_distance(circle, x_start, y_start), _distance(circle, x_end, y_end))
        return _plane_distance(edge, circle.x, circle.y) if pick is min else ends

    def at(share: float) -> float:
        """Return the distance of the point at a fraction of the edge's length."""
        return _distance(circle, x_start + (x_end - x_start) * share, y_start + (y_end - y_start) * share)

    samples = max(2, math.ceil((abs(x_end - x_start) + abs(y_end - y_start)) / DEGREES_PER_SAMPLE))
    distances = [at(index / samples) for index in range(samples + 1)]
    best = (min if pick is min else max)(range(samples + 1), key=distances.__getitem__)
    low, high = max(best - 1, 0) / samples, min(best + 1, samples) / samples
    for _ in range(SEARCH_STEPS):
        first_third, second_third = low + (high - low) / 3, high - (high - low) / 3
        if (at(first_third) <= at(second_third)) == (pick is min):
            high = second_third
        else:
            low = first_third
    return pick(distances[best], at((low + high) / 2))


def _plane_distance(edge: Edge, x: float, y: float) -> float:
    """Return the distance on the plane between a point and the nearest point of an edge."""
    x_start, y_start, x_end, y_end = edge
    across, up = x_end - x_start, y_end - y_start
    squared_length = across * across + up * up
    fraction = ((x - x_start) * across + (y - y_start) * up) / squared_length if squared_length else 0.0
    fraction = min(1.0, max(0.0, fraction))
    return math.hypot(x_start + across * fraction - x, y_start + up * fraction - y)


# ---------------------------------------------------------------- many points at once


def points_within(shape: Shape, xs: engine.Column, ys: engine.Column) -> bytearray:
    """A mask of the points that belong to a shape, made natively in one pass for each part and shift.

    xs, ys: buffers of doubles; on the sphere longitudes within [-180, 180], NaN where there is no point.
    """
    mask = bytearray(len(xs))
    for part in members(shape):
        if isinstance(part, Circle) and part.geographic:
            mask = _mask_union(mask, engine.in_circle(ys, xs, part.y, part.x, part.radius))
        elif isinstance(part, Circle):
            mask = _mask_union(
                mask, bytearray(_distance(part, x, y) <= part.radius for x, y in zip(xs, ys, strict=True))
            )
        else:
            for shift in _shifts(part.geographic):
                shifted = part.shifted(shift)
                if not part.geographic or (shifted.bounds[0] <= 180 and shifted.bounds[2] >= -180):
                    mask = _mask_union(mask, _points_in_figure(shifted, xs, ys))
    return mask


def _points_in_figure(figure: Figure, xs: engine.Column, ys: engine.Column) -> bytearray:
    if is_box(figure) or figure.kind is Kind.POINT:
        return engine.in_box(xs, ys, *figure.bounds)
    if figure.kind is Kind.AREA:
        return engine.in_polygon(xs, ys, array("d", [coordinate for edge in figure.edges for coordinate in edge]))
    return bytearray(_covers(figure, x, y) for x, y in zip(xs, ys, strict=True))


def is_box(figure: Figure) -> bool:
    """Whether the figure is its bounds."""
    x_low, y_low, x_high, y_high = figure.bounds
    corners = {(x_low, y_low), (x_high, y_low), (x_high, y_high), (x_low, y_high)}
    return (
        figure.kind is Kind.AREA
        and len(figure.edges) == 4
        and set(figure.vertices) == corners
        and all(edge[0] == edge[2] or edge[1] == edge[3] for edge in figure.edges)
    )


def _mask_union(one: bytearray, other: bytearray) -> bytearray:
    """Return the bitwise OR of two masks."""
    both = int.from_bytes(one, "little") | int.from_bytes(other, "little")
    return bytearray(both.to_bytes(len(one), "little"))
