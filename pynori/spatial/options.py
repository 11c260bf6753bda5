"""Options of a spatial field: sphere or plane, exact shapes or bounding boxes, and bounds.

The names are those of index definitions. All strategies use the same cells, and all but bounding boxes check shapes
exactly. So neither the number of levels nor the error percentage of a query changes what is found.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.spatial import wkt
from pynori.spatial.distance import Units, units_of
from pynori.spatial.shapes import WORLD, Bounds, Shape, bounding_box, many, point

PLANE: Final[Bounds] = (-(2.0**31), -(2.0**31), 2.0**31, 2.0**31)  # the default bounds of a plane
STRATEGIES: Final = {"geohashprefixtree": "GeohashPrefixTree", "quadprefixtree": "QuadPrefixTree",
                     "boundingbox": "BoundingBox"}  # fmt: skip
# Names of coordinates in objects, in lower case.
_LATITUDE: Final = ("latitude", "lat")
_LONGITUDE: Final = ("longitude", "lng", "lon", "long")


class SpatialOptions(msgspec.Struct, frozen=True):
    """The options of a spatial field. The cells divide `bounds`; shapes outside are still found, but more slowly."""

    geographic: bool = True
    strategy: str = "GeohashPrefixTree"
    bounds: Bounds = WORLD
    units: Units = Units.KILOMETERS

    @property
    def boxes_only(self) -> bool:
        """Whether the index knows shapes by their bounding boxes alone."""
        return self.strategy == "BoundingBox"

    def shape(self, text: str, units: Units | None = None) -> Shape:
        """The shape of a text. units: of a circle's radius, the field's own when None."""
        return wkt.parse(text, geographic=self.geographic, units=units or self.units)

    def point(self, latitude: float, longitude: float) -> Shape:
        """A place; on a plane its x is the longitude, its y the latitude."""
        return point(longitude, latitude, geographic=self.geographic)

    def indexed_shape(self, value: Any) -> Shape | None:
        """The shape of a value of a document; None for null, and for a place without one of its coordinates.

        The value may be a text, (latitude, longitude), an object with these, GeoJSON, or a list of any of these.
        Coordinates may be texts of numbers. Raises InvalidArgument for what is no place.
        """
        shape = self._read(value)
        return bounding_box(shape) if shape is not None and self.boxes_only else shape

    def _read(self, value: Any) -> Shape | None:
        if value is None:
            return None
        if isinstance(value, str):
            return self.shape(value) if value.strip() else None
        if isinstance(value, Mapping):
            return self._read_object(value)
        if isinstance(value, list | tuple):
            if len(value) == 2 and all(item is None or _is_coordinate(item) for item in value):
                return None if None in value else self.point(float(value[0]), float(value[1]))
            shapes = [shape for shape in map(self._read, value) if shape is not None]
            return many(shapes) if shapes else None
        raise InvalidArgument(f"expected a location or a shape, got {str(value)[:40]!r}")

    def _read_object(self, value: Mapping[str, Any]) -> Shape | None:
        members = {to_lower(str(key)): member for key, member in value.items()}
        if members.get("type") == "Feature" and "geometry" in members:
            return self._read(members["geometry"])
        if members.get("type") == "FeatureCollection" and "features" in members:
            return self._read(members["features"])
        if "type" in members and ("coordinates" in members or "geometries" in members):
            return self.shape(geojson_text(members))
        latitude = next((members[name] for name in _LATITUDE if name in members), None)
        longitude = next((members[name] for name in _LONGITUDE if name in members), None)
        if latitude is None or longitude is None:
            return None
        if not (_is_coordinate(latitude) and _is_coordinate(longitude)):
            raise InvalidArgument("latitude and longitude must be numbers")
        return self.point(float(latitude), float(longitude))


def options_from(definition: Mapping[str, Any] | None) -> SpatialOptions:
    """The options of a field of an index definition; None gives the default. Raises InvalidArgument."""
    settings = {to_lower(str(key)): value for key, value in (definition or {}).items() if value is not None}
    kind = to_lower(str(settings.get("type", "Geography")))
    if kind not in ("geography", "cartesian"):
        raise InvalidArgument(f"the type of a spatial field must be Geography or Cartesian, got '{kind[:40]}'")
    geographic = kind == "geography"
    strategy = STRATEGIES.get(str(settings.get("strategy", "GeohashPrefixTree")).lower())
    if strategy is None:
        strategy_names = ", ".join(STRATEGIES.values())
        raise InvalidArgument(
            f"a spatial strategy must be one of {strategy_names}, got '{str(settings['strategy'])[:40]}'"
        )
    bounds = WORLD if geographic else _plane_bounds(settings)
    return SpatialOptions(geographic, strategy, bounds, units_of(settings.get("units")))


def _plane_bounds(keys: Mapping[str, Any]) -> Bounds:
    """The bounds that a definition gives. Bounds that say nothing, or cannot be halved, are those of PLANE."""
    corners = [keys.get(name) for name in ("minx", "miny", "maxx", "maxy")]
    if not all(_is_number(number) for number in corners):
        return PLANE
    x_low, y_low, x_high, y_high = (float(number) for number in corners if number is not None)
    is_in_range = all(math.isfinite(number) and abs(number) <= PLANE[2] for number in (x_low, y_low, x_high, y_high))
    is_world = (x_low, y_low, x_high, y_high) == WORLD
    return (
        (x_low, y_low, x_high, y_high) if is_in_range and not is_world and x_low < x_high and y_low < y_high else PLANE
    )


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def _is_coordinate(value: Any) -> bool:
    """Whether this is a number, or the text of one, as exported tables often have it."""
    if not isinstance(value, str):
        return _is_number(value)
    try:
        return math.isfinite(float(value))
    except ValueError:
        return False


def geojson_text(geometry: Mapping[str, Any]) -> str:
    """A GeoJSON geometry as WKT; keys in lower case at the top. Raises InvalidArgument."""
    kind = str(geometry["type"]).upper()
    if kind == "GEOMETRYCOLLECTION":
        inner = geometry.get("geometries")
        if not isinstance(inner, list) or not all(isinstance(member, Mapping) and "type" in member for member in inner):
            raise InvalidArgument("a GeoJSON collection must have a list of geometries")
        return f"GEOMETRYCOLLECTION ({', '.join(map(geojson_text, inner))})" if inner else "GEOMETRYCOLLECTION EMPTY"
    text = _coordinates_text(geometry.get("coordinates"), 0)
    return f"{kind} {text if text.startswith('(') else f'({text})'}"


def _coordinates_text(coordinates: Any, depth: int) -> str:
    if not isinstance(coordinates, list) or not coordinates or depth > 4:
        raise InvalidArgument("GeoJSON coordinates must be lists of numbers")
    if all(map(_is_number, coordinates)):
        return " ".join(repr(float(item)) for item in coordinates)
    return "(" + ", ".join(_coordinates_text(item, depth + 1) for item in coordinates) + ")"
