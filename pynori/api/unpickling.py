"""Opens the database of a handle that another process has pickled. A worker of a pool opens each database once."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

import pynori
from pynori.api.options import Options
from pynori.documents.unique_rules import UniqueRule

_unpickled: dict[str, Any] = {}  # each a `Connected`, by its location


def reconnect(location: str, options: Options, unique: Sequence[UniqueRule | tuple[str, Sequence[str]]]) -> Any:
    """Return a `Connected` that will declare some rules. Version 0.3.0 gives each as a collection and its fields."""
    known = _unpickled.get(location)
    if known is None or not known.is_open or known.options.key != options.key:
        known = _unpickled[location] = pynori.open(location, **msgspec.structs.asdict(options)).connected
    known.note_unique([_plain_rule(*rule) if isinstance(rule, tuple) else rule for rule in unique])
    return known


def _plain_rule(collection: str, fields: Sequence[str]) -> UniqueRule:
    return UniqueRule(collection, tuple((field,) for field in fields))
