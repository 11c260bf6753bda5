"""Matches geospatial conditions on one snapshot of an index, and computes distances to order by.

The terms of a geospatial field are the *cells* of a grid (pynori.spatial.cells). The query's shape is covered with
cells too. Entries in cells that are completely inside the shape match. Entries in cells on its border are compared
exactly: points by the engine, from their coordinates, and other shapes one by one in Python. A *place* is a point or a
shape.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Iterable, Sequence
from itertools import compress, repeat
from typing import TYPE_CHECKING, Any, Final

from pynori_core import spatial as engine
from pynori_core.index import Matches
from pynori_core.scoring import scale_column

from pynori.errors import InvalidArgument, InvalidQuery
from pynori.limits import SPATIAL_SHAPES_STEP
from pynori.queries.match.entries import NOTHING, Column, Ids, column_of, filled
from pynori.queries.match.names import IndexNames
from pynori.queries.plan.requirements import spatial_name
from pynori.queries.values import Values
from pynori.rql.ast import Call, Expression, Path
from pynori.runtime.scheduling import jobs
from pynori.spatial import SHAPE, X, Y, shapes
from pynori.spatial.cells import BEHIND, Cover, query_cover, ranges
from pynori.spatial.distance import Units, units_of
from pynori.spatial.options import SpatialOptions
from pynori.spatial.relations import Relation, points_within, relates
from pynori.spatial.shapes import Shape, as_point, center
from pynori.spatial.stored import stored_places

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

RELATIONS: Final = {f"spatial.{relation.value}": relation for relation in Relation}


class Places:
    """The geospatial conditions of one query. `options` returns the options of a field by its name."""

    def __init__(
        self,
        snapshot: IndexSnapshot,
        names: IndexNames,
        values: Values,
        options: Callable[[str], SpatialOptions],
        alias: str | None,
    ) -> None:
        self._snapshot = snapshot
        self._names = names
        self._values = values
        self._options = options
        self._alias = alias

    def match(self, call: Call, within: Matches | None) -> Matches:
        """Return the entries of `within` (None: of all) whose location has the call's relation to a shape.

        The optional third argument, an error percentage, is accepted and ignored, because matching is exact.
        """
        if len(call.arguments) == 3:
            self._values.of(call.arguments[2])
        field = self._field(call.arguments[0])
        options = self._options_of(call.arguments[0], field)
        shape = self._shape(call.arguments[1], options)
        if field is None:
            return NOTHING
        spatial_field = _Field(self._snapshot, field, options)
        relation = RELATIONS[call.name]
        if relation is Relation.DISJOINT:
            everywhere = self._snapshot.exists(field.number, within=within)
            return everywhere.minus(spatial_field.relating(Relation.INTERSECTS, shape, everywhere))
        return spatial_field.relating(relation, shape, within)

    def distances(self, call: Call, ids: Ids) -> Column:
        """How far each entry is from the place in `spatial.distance(field, place[, round])`; inf without a place.

        The field's options say whether in kilometres or miles; a plane has its own unit. `round` rounds down to a
        multiple.
        """
        field = self._field(call.arguments[0])
        options = self._options_of(call.arguments[0], field)
        origin = center(self._shape(call.arguments[1], options))
        step = self._step(call.arguments[2]) if len(call.arguments) == 3 else 0.0
        if field is None:
            return filled(len(ids), math.inf)
        column = _Field(self._snapshot, field, options).distances(origin, ids)
        scale_column(column, 1, math.inf, step)
        return column

    # ---- reading the query

    def _step(self, expression: Expression) -> float:
        """The multiple to which distances are rounded. Clients send null for none."""
        return 0.0 if self._values.of(expression) is None else self._values.number(expression, "the rounding step")

    def _field(self, expression: Expression) -> IndexField | None:
        return self._names.find_of(self._path(expression))

    def _path(self, expression: Expression) -> Expression:
        """Return the path of a geospatial field.

        For a call such as `spatial.point(a, b)`, it is the automatic field's.
        """
        if isinstance(expression, Call):
            return Path((spatial_name(expression, self._alias),))
        return expression

    def _options_of(self, expression: Expression, field: IndexField | None) -> SpatialOptions:
        path = self._path(expression)
        name = field.name if field is not None else path.text if isinstance(path, Path) else ""
        return self._options(name)

    def _shape(self, expression: Expression, options: SpatialOptions) -> Shape:
        """The shape that a call gives, or a text alone."""
        try:
            if isinstance(expression, Call):
                return SHAPES[expression.name](self, expression, options)
            return options.shape(self._values.text(expression, "a shape"))
        except InvalidArgument as error:
            raise InvalidQuery(str(error)) from None

    def _point(self, call: Call, options: SpatialOptions) -> Shape:
        latitude, longitude = (self._values.number(argument, "a coordinate") for argument in call.arguments)
        return options.point(latitude, longitude)

    def _wkt(self, call: Call, options: SpatialOptions) -> Shape:
        text = self._values.text(call.arguments[0], "the string of spatial.wkt()")
        return options.shape(text, self._units(call.arguments[1:], options))

    def _circle(self, call: Call, options: SpatialOptions) -> Shape:
        radius, latitude, longitude = (
            self._values.number(argument, "radius and coordinates") for argument in call.arguments[:3]
        )
        units = self._units(call.arguments[3:], options)
        length = units.to_km(radius) if options.geographic else radius
        return shapes.circle(longitude, latitude, length, geographic=options.geographic)

    def _units(self, arguments: Sequence[Expression], options: SpatialOptions) -> Units:
        if not arguments:
            return options.units
        argument = arguments[0]
        return units_of(argument.text if isinstance(argument, Path) else self._values.of(argument), options.units)


# What answers each function that gives a shape.
SHAPES: Final[dict[str, Callable[[Places, Call, SpatialOptions], Shape]]] = {
    "spatial.point": Places._point,
    "spatial.wkt": Places._wkt,
    "spatial.circle": Places._circle,
}


class _Field:
    """One spatial field of a snapshot."""

    def __init__(self, snapshot: IndexSnapshot, field: IndexField, options: SpatialOptions) -> None:
        self._snapshot = snapshot
        self._cells = field.number
        self._options = options
        # The numbers of the companion fields with coordinates and shapes, or None where no entry has one.
        self._x, self._y, self._shapes = (self._number(field.name + suffix) for suffix in (X, Y, SHAPE))

    def _number(self, name: str) -> int | None:
        index_field = self._snapshot.field(name)
        return None if index_field is None else index_field.number

    def relating(self, relation: Relation, shape: Shape, within: Matches | None) -> Matches:
        """Return the entries that have a relation to a shape. It cannot be DISJOINT, which cells do not show."""
        cover = query_cover(shape, self._options.bounds)
        inside = self._in_cells(cover.inside, within)
        border = Matches.union_all([self._in_cells(cover.border, within), self._around(cover, within)]).minus(inside)
        with_shapes = NOTHING if self._shapes is None else self._snapshot.exists(self._shapes, within=within)
        if relation is Relation.CONTAINS and as_point(shape) is None:
            # Only an indexed shape can contain more than a point.
            return self._shapes_relating(inside.union(border).intersect(with_shapes), relation, shape)
        if relation is Relation.INTERSECTS:
            certain, unsure = inside, border.intersect(with_shapes)
        else:
            certain, unsure = inside.minus(with_shapes), inside.union(border).intersect(with_shapes)
        points = self._points_within(border.minus(with_shapes), shape)
        return Matches.union_all([certain, points, self._shapes_relating(unsure, relation, shape)])

    def _in_cells(self, names: Iterable[str], within: Matches | None) -> Matches:
        """Return the entries that have one of these cells, or a smaller cell within one."""
        joined = ranges(names)
        if within is None:
            return self._snapshot.ranges(self._cells, [(low, high + BEHIND) for low, high in joined])
        return Matches.union_all([
            self._snapshot.range(self._cells, low, high + BEHIND, include_high=False, within=within)
            for low, high in joined
        ])  # fmt: skip

    def _around(self, cover: Cover, within: Matches | None) -> Matches:
        """Return the entries that have a larger cell around the cover's. Only shapes do, since a point has the
        smallest.
        """
        if self._shapes is None:
            return NOTHING
        return self._snapshot.in_(self._cells, cover.ancestors(), within=within)

    def _points_within(self, entries: Matches, shape: Shape) -> Matches:
        if self._x is None or self._y is None or not len(entries):
            return NOTHING
        xs = self._snapshot.numbers(entries, self._x)
        ys = self._snapshot.numbers(entries, self._y)
        return Matches.of(compress(memoryview(entries), points_within(shape, xs, ys)))

    def _shapes_relating(self, entries: Matches, relation: Relation, shape: Shape) -> Matches:
        related = {entry for entry, other in self._shapes_of(entries) if relates(other, relation, shape)}
        return Matches.of(sorted(related))

    def _shapes_of(self, entries: Ids) -> Iterable[tuple[int, Shape]]:
        """Each place of the entries that have shapes, a step at a time."""
        if self._shapes is None:
            return
        for start in range(0, len(entries), SPATIAL_SHAPES_STEP):
            part = entries[start : start + SPATIAL_SHAPES_STEP]
            for entry, pieces in zip(part, self._snapshot.values(part, self._shapes), strict=True):
                if pieces:
                    jobs.check()
                    yield from (
                        (entry, stored_shape) for stored_shape in stored_places(list(map(str, pieces)), self._options)
                    )

    def distances(self, place: tuple[float, float], ids: Ids) -> Column:
        """Return the distance to each entry's nearest location, in the field's units, or inf if it has none."""
        x, y = place
        nearest = filled(len(ids), math.inf)
        if self._x is not None and self._y is not None:
            xs, ys = self._snapshot.numbers(ids, self._x), self._snapshot.numbers(ids, self._y)
            nearest = self._measured(xs, ys, x, y)
        centers = [(entry, *center(shape)) for entry, shape in self._shapes_of(ids)]
        if centers:
            entries, *columns = zip(*centers, strict=True)
            positions = {entry: position for position, entry in enumerate(ids)}
            center_distances = self._measured(array("d", columns[0]), array("d", columns[1]), x, y)
            for entry, distance in zip(entries, center_distances, strict=True):
                nearest[positions[entry]] = min(nearest[positions[entry]], distance)
        return nearest

    def _measured(self, xs: Any, ys: Any, x: float, y: float) -> Column:
        """Return the distance from (x, y) to each point of `xs` and `ys`, in the field's units."""
        if self._options.geographic:
            column, unit = engine.distances(ys, xs, y, x), self._options.units.from_km(1.0)
        else:
            column, unit = column_of(map(math.dist, zip(xs, ys, strict=True), repeat((x, y)))), 1.0
        scale_column(column, unit, math.inf)
        return column
