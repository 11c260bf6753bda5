"""Computes the rows of `Selection.select` from objects."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from operator import attrgetter
from types import NoneType
from typing import Any

import msgspec

from pynori.api.document import METADATA, Members, members_of
from pynori.api.increments import decode_exactly
from pynori.api.keys import Key
from pynori.api.mapping import shapes
from pynori.api.models import Model
from pynori.api.names import NAMES_CACHED, quoted
from pynori.api.querying import bounds
from pynori.api.querying.lookups import ALIAS
from pynori.api.querying.matching import Matching
from pynori.api.querying.needed_fields import require_fields
from pynori.api.querying.paths import FieldPath, Reading
from pynori.api.querying.rows import Row
from pynori.api.querying.rql import any_of
from pynori.api.records import Metadata, metadata_of
from pynori.api.values import to_json
from pynori.api.written_form import columns_test, written_form_test


def are_read_as_stored(matching: Matching[Any], paths: Sequence[FieldPath]) -> bool:
    """Return whether the database may project some fields, because each match has the values of its object."""
    has_objects = any(shapes.shape_of(kind) for path in paths for kind in shapes.types_within(path.kind))
    with_defaults = [path for path in paths if not path.is_id and any(values != [None] for values in path.fallbacks)]
    if has_objects or any(path.is_fanned_out for path in paths) or not matching.is_decided_by_engine():
        return False
    return not matching.has_candidate_in(any_of(*map(bounds.missing, with_defaults)))


def projection_test(model: Model[Any], paths: Sequence[FieldPath]) -> Callable[[bytes], bool] | None:
    """Return a test of whether a projection by the database has the values of the object, or None if it cannot tell."""
    if not model.is_passive or not all(map(_is_projected_plainly, paths)):
        return None
    return columns_test(tuple((path.title, path.kind, _is_null_none(path)) for path in paths))


def _is_projected_plainly(path: FieldPath) -> bool:
    counts_first = path.spellings[0].rql == path.rql
    return path.reading is Reading.PLAIN and counts_first and not (path.is_fanned_out or path.is_ambiguous)


def select_clause(paths: Sequence[FieldPath]) -> str:
    """Return the RQL that projects the stored values of some fields under their titles."""
    return " select " + ", ".join(f"{selected(path)} as {quoted(path.title)}" for path in paths)


def selected(path: FieldPath) -> str:
    return f"{ALIAS}.{path.rql}" if path.rql.startswith("'") else path.rql


def former_columns(paths: Sequence[FieldPath]) -> dict[str, FieldPath]:
    """Return further columns, by title, which show whether a document has a value under a former name."""
    renamed = [path for path in paths if path.is_renamed]
    spellings = (spelling for path in renamed for spelling in path.spellings[1:])
    return {f"@former{position}": spelling for position, spelling in enumerate(spellings)}


def without_former_columns(projections: Sequence[msgspec.Raw], titles: Iterable[str]) -> list[msgspec.Raw] | None:
    """Remove the `former_columns`. Return None if one has a value, since only the class reports a hidden value."""
    nulls = b"".join(b',"%s":null' % title.encode() for title in titles)
    texts = list(map(bytes, projections))
    if any(text.count(nulls) != 1 for text in texts):
        return None
    return [msgspec.Raw(text.replace(nulls, b"")) for text in texts]


def _is_null_none(path: FieldPath) -> bool:
    """Return whether a projected null, which may stand for a missing property, is None in the object."""
    is_optional = bool(path.fallbacks) and all(values == [None] for values in path.fallbacks)
    return is_optional and not path.is_renamed


def project(model: Model[Any], row: Row[Any], paths: Sequence[FieldPath]) -> msgspec.Raw:
    """Return the JSON of some fields of a match, as a query's `select` would. Raises DocumentDoesNotFit."""
    if not model.shapes:
        document = decode_exactly(row.stored.json)
        values = {path.title: path.value_of(row.record if path.is_id else document) for path in paths}
        return _projection_of(values, members_of(row.text))
    is_as_written = written_form_test(model)
    if is_as_written and is_as_written(row.stored.json) and all(map(_is_declared_at_top, paths)):
        members = members_of(row.text)
        texts = {path.title: members.get(path.steps[0].name) for path in paths}
        return with_read_ids(model, paths, [_projection_of(texts, members)])[0]
    record = require_fields(row, paths)
    if row.fits and (scalars := _scalars_as_stored(row, record, paths)) is not None:
        return scalars
    text = model.shown(row.stored, record) if row.fits else to_json(model.current(members_of(row.text)))
    shown = decode_exactly(text)
    values = {path.title: path.stored_value_in(shown, record) for path in paths}
    return msgspec.Raw(to_json(values | {METADATA: shown[METADATA] | {"@projection": True}}))


def read_ids(model: Model[Any], path: FieldPath, projections: Sequence[msgspec.Raw]) -> list[tuple[Any, Key, str]]:
    """Return for each projection of a class's id field its stored value, its value in the object, and the id."""
    rows = ((row.key, row.metadata.id or "") for row in map(_key_decoder(path.title), projections))
    return [(key, key if key == id else model.read_id(key, id, path.prefix), id) for key, id in rows]


def with_read_ids(
    model: Model[Any], paths: Sequence[FieldPath], projections: Sequence[msgspec.Raw]
) -> list[msgspec.Raw]:
    """Give the projections of a class the id of their document, unless its id field has a key that names that."""
    texts = list(projections)
    for path in filter(attrgetter("is_id"), paths):
        for position, (stored_key, key, _) in enumerate(read_ids(model, path, texts)):
            if key is not stored_key:
                texts[position] = msgspec.Raw(to_json(members_of(texts[position]) | {path.title: key}))
    return texts


@lru_cache(NAMES_CACHED)
def _key_decoder(title: str) -> Callable[[msgspec.Raw], Any]:
    fields: list[Any] = [("metadata", Metadata), ("key", Any, None)]
    return msgspec.json.Decoder(msgspec.defstruct("Keyed", fields, rename={"key": title, "metadata": METADATA})).decode


def with_ids(texts: Sequence[msgspec.Raw], rows: Sequence[Row[Any]]) -> list[msgspec.Raw]:
    """Give the projections of dicts the id of their document, unless that has a key "id" of its own."""
    ids = {row.stored.id for row in rows if "id" not in members_of(row.text)}
    return [
        msgspec.Raw(to_json(members_of(text) | {"id": id})) if (id := metadata_of(bytes(text)).id) in ids else text
        for text in texts
    ]


def _scalars_as_stored(row: Row[Any], record: Any, paths: Sequence[FieldPath]) -> msgspec.Raw | None:
    """The fast path of `project`, for top-level scalars that the class has read unchanged and writes plainly."""
    shape = shapes.shape_of(type(record))
    members = members_of(row.text)
    texts = {}
    for path in paths:
        field = shape.by_attribute.get(path.steps[0].attribute) if shape and len(path.steps) == 1 else None
        if field is None or field.is_custom or field.is_constrained:
            return None
        value = getattr(record, field.attribute, msgspec.UNSET)
        if type(value) not in (str, int, float, bool, NoneType):
            return None
        texts[path.title] = msgspec.Raw(to_json(value))
        if texts[path.title] != members.get(field.name):
            return None
    return _projection_of(texts, members)


def _projection_of(texts: Members, document: Members) -> msgspec.Raw:
    metadata = msgspec.Raw(bytes(document[METADATA])[:-1] + b',"@projection":true}')
    return msgspec.Raw(to_json(texts | {METADATA: metadata}))


def _is_declared_at_top(path: FieldPath) -> bool:
    return len(path.steps) == 1 and not path.is_ambiguous and path.reading is Reading.PLAIN
