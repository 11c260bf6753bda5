"""The options of an index field: whether it is stored, how its strings are analyzed, and spatial or vector options.

Options come as JSON, with names in any case; null means that an option is not given. `__all_fields` gives options for
all fields, and a field's own options win over them one by one.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from typing import Any

from pynori.errors import CompilationError
from pynori.letters import to_lower
from pynori.limits import VECTOR_DIMENSIONS_MAX
from pynori.vectors.values import BITS, SINGLE, TEXT

ALL_FIELDS = "__all_fields"
DOCUMENT_ID_FIELD = "id()"
# What clients and definitions call the field of document ids.
DOCUMENT_ID_NAMES = frozenset(("id()", "__document_id", "@id"))

STORAGES = ("Yes", "No")
INDEXINGS = ("No", "Search", "Exact", "Highlighting", "Default")
TERM_VECTORS = ("No", "Yes", "WithPositions", "WithOffsets", "WithPositionsAndOffsets")
SPATIAL_TYPES = ("Geography", "Cartesian")
SPATIAL_STRATEGIES = ("GeohashPrefixTree", "QuadPrefixTree", "BoundingBox")
SPATIAL_UNITS = ("Kilometers", "Miles")


@dataclass(frozen=True, slots=True)
class SpatialFieldOptions:
    """The options of a geospatial field."""

    type: str = "Geography"
    strategy: str = "GeohashPrefixTree"
    max_tree_level: int = 9
    min_x: float = -180.0
    max_x: float = 180.0
    min_y: float = -90.0
    max_y: float = 90.0
    units: str = "Kilometers"

    @classmethod
    def from_json(cls, given: Mapping[str, Any]) -> SpatialFieldOptions:
        values = {to_lower(key): value for key, value in given.items() if value is not None}
        cartesian = choice(values.get("type"), SPATIAL_TYPES, "Geography", "the spatial type") == "Cartesian"
        strategy = choice(values.get("strategy"), SPATIAL_STRATEGIES, "GeohashPrefixTree", "the spatial strategy")
        default_level = 23 if strategy == "QuadPrefixTree" else 9
        return cls(
            "Cartesian" if cartesian else "Geography",
            strategy,
            int(_number(values, "maxtreelevel", 0)) or default_level,
            _number(values, "minx", -180.0),
            _number(values, "maxx", 180.0),
            _number(values, "miny", -90.0),
            _number(values, "maxy", 90.0),
            choice(values.get("units"), SPATIAL_UNITS, "Kilometers", "the spatial units"),
        )

    def to_json(self) -> dict[str, Any]:
        return {
            "Type": self.type,
            "Strategy": self.strategy,
            "MaxTreeLevel": self.max_tree_level,
            "MinX": self.min_x,
            "MaxX": self.max_x,
            "MinY": self.min_y,
            "MaxY": self.max_y,
            "Units": self.units,
        }


@dataclass(frozen=True, slots=True)
class VectorFieldOptions:
    """The options of a vector field.

    `source` is the form in which documents hold the vectors, and `destination` the form in which the index stores
    floats and embedded strings. `edges` and `candidates` are RavenDB's graph options, which are kept but not used.
    """

    source: str = SINGLE
    destination: str = SINGLE
    dimensions: int | None = None
    edges: int | None = None
    candidates: int | None = None

    @classmethod
    def from_json(cls, given: Mapping[str, Any]) -> VectorFieldOptions:
        values = {to_lower(key): value for key, value in given.items()}
        dimensions = values.get("dimensions")
        if dimensions is not None and not (type(dimensions) is int and 1 <= dimensions <= VECTOR_DIMENSIONS_MAX):
            raise ValueError(f"Dimensions must be an integer from 1 to VECTOR_DIMENSIONS_MAX ({VECTOR_DIMENSIONS_MAX})")
        return cls(
            choice(values.get("sourceembeddingtype"), (*BITS, TEXT), SINGLE, "SourceEmbeddingType"),
            choice(values.get("destinationembeddingtype"), tuple(BITS), SINGLE, "DestinationEmbeddingType"),
            dimensions,
            values.get("numberofedges"),
            values.get("numberofcandidatesforindexing"),
        )

    def to_json(self) -> dict[str, Any]:
        return {
            "Dimensions": self.dimensions,
            "SourceEmbeddingType": self.source,
            "DestinationEmbeddingType": self.destination,
            "NumberOfEdges": self.edges,
            "NumberOfCandidatesForIndexing": self.candidates,
        }


@dataclass(frozen=True, slots=True)
class FieldOptions:
    """Options of one field. None: not given, so `__all_fields` or the default holds."""

    storage: str | None = None
    indexing: str | None = None
    term_vector: str | None = None
    spatial: SpatialFieldOptions | None = None
    analyzer: str | None = None
    suggestions: bool | None = None
    analyzer_code: str | None = None  # the code of a registered analyzer; it is not part of the JSON
    vector: VectorFieldOptions | None = None

    @classmethod
    def from_json(cls, name: str, given: object) -> FieldOptions:
        """Parse the options of one field. Raise a CompilationError that names the field if they are wrong."""
        if given is None:
            return cls()
        if not isinstance(given, Mapping):
            raise CompilationError(f"the options of field '{name}' must be an object", "Fields", name)
        values = {to_lower(str(key)): value for key, value in given.items()}
        spatial = values.get("spatial")
        vector = values.get("vector")
        analyzer = values.get("analyzer")
        suggestions = values.get("suggestions")
        about = f"of field '{name}'"
        try:
            return cls(
                _optional_choice(values.get("storage"), STORAGES, f"the storage {about}"),
                _optional_choice(values.get("indexing"), INDEXINGS, f"the indexing {about}"),
                _optional_choice(values.get("termvector"), TERM_VECTORS, f"the term vector {about}"),
                SpatialFieldOptions.from_json(spatial) if isinstance(spatial, Mapping) else None,
                analyzer if isinstance(analyzer, str) and analyzer else None,
                bool(suggestions) if suggestions is not None else None,
                vector=VectorFieldOptions.from_json(vector) if isinstance(vector, Mapping) else None,
            )
        except (ValueError, TypeError) as error:
            raise CompilationError(str(error), "Fields", name) from None

    def to_json(self) -> dict[str, Any]:
        return {
            "Storage": self.storage,
            "Indexing": self.indexing,
            "TermVector": self.term_vector,
            "Spatial": None if self.spatial is None else self.spatial.to_json(),
            "Analyzer": self.analyzer,
            "Suggestions": self.suggestions,
            # The key is left out if it is not given, since the folder of an index is named by the hash of this JSON.
            **({} if self.vector is None else {"Vector": self.vector.to_json()}),
        }

    def over(self, general: FieldOptions) -> FieldOptions:
        """These options, with those of `general` where these are not given."""
        missing = {
            option.name: getattr(general, option.name) for option in fields(self) if getattr(self, option.name) is None
        }
        return replace(self, **missing)

    @property
    def is_stored(self) -> bool:
        return self.storage == "Yes"

    @property
    def is_indexed(self) -> bool:
        return self.indexing != "No"

    @property
    def is_exact(self) -> bool:
        """Whether the terms are whole texts, spelt as they are."""
        return self.indexing == "Exact"

    @property
    def is_text(self) -> bool:
        """Whether texts are cut into words, so that they can be searched and ranked."""
        if self.indexing in ("Search", "Highlighting"):
            return True
        return self.analyzer is not None and self.indexing in (None, "Default")


def choice(value: object, allowed: tuple[str, ...], default: str, what: str) -> str:
    """One of the allowed words, whatever its case; None gives the default. Raises: ValueError."""
    word = _optional_choice(value, allowed, what)
    return default if word is None else word


def _optional_choice(value: object, allowed: tuple[str, ...], what: str) -> str | None:
    if value is None:
        return None
    for word in allowed:
        if isinstance(value, str) and to_lower(value) == to_lower(word):
            return word
    raise ValueError(f"{what} must be one of {', '.join(allowed)}, got {str(value)[:40]!r}")


def _number(values: Mapping[str, Any], key: str, default: float) -> float:
    value = values.get(key, default)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(f"{key} of a spatial field must be a number")
    return float(value)
