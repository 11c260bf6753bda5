"""Computes the rows of `Selection.select` from the objects of a class."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from pynori.api.document import METADATA, members_of
from pynori.api.increments import decode_exactly
from pynori.api.mapping import shapes
from pynori.api.models import Model
from pynori.api.querying import bounds
from pynori.api.querying.matching import Matching
from pynori.api.querying.paths import FieldPath, Reading
from pynori.api.querying.rows import Row
from pynori.api.querying.rql import any_of
from pynori.api.values import to_json
from pynori.api.written_form import written_form_test


def are_read_as_stored(matching: Matching[Any], paths: Sequence[FieldPath]) -> bool:
    """Return whether the database may project some fields, because each match has the values of its object."""
    has_objects = any(shapes.shape_of(kind) for path in paths for kind in shapes.types_within(path.kind))
    with_defaults = [path for path in paths if not path.is_id and any(values != [None] for values in path.fallbacks)]
    if has_objects or any(path.is_fanned_out for path in paths) or not matching.is_decided_by_engine():
        return False
    return not matching.has_candidate_in(any_of(*map(bounds.missing, with_defaults)))


def project(model: Model[Any], row: Row[Any], paths: Sequence[FieldPath]) -> msgspec.Raw:
    """Return the JSON of some fields of a match, as a query's `select` would. Raises DocumentDoesNotFit."""
    is_as_written = written_form_test(model)
    if is_as_written and is_as_written(row.stored.json) and all(map(_is_declared_at_top, paths)):
        members = members_of(row.text)
        texts = {path.title: row.stored.id if path.is_id else members[path.steps[0].name] for path in paths}
        texts[METADATA] = msgspec.Raw(bytes(members[METADATA])[:-1] + b',"@projection":true}')
        return msgspec.Raw(to_json(texts))
    record = row.require_object()
    shown = decode_exactly(model.shown(row.stored, record))
    values = {path.title: path.stored_value_in(shown, record) for path in paths}
    return msgspec.Raw(to_json(values | {METADATA: shown[METADATA] | {"@projection": True}}))


def _is_declared_at_top(path: FieldPath) -> bool:
    return len(path.steps) == 1 and not path.is_ambiguous and path.reading is Reading.PLAIN
