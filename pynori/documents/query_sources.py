"""What a database says about the source of a query that it does not run (`debug=source`).

This module does not import the engine.
"""

from __future__ import annotations

from typing import Literal

import msgspec

SourceKind = Literal["value index", "RQL index", "ids", "scan"]


class QuerySource(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """Where a query would get its candidates now. A value index is named by its fields, as in "city, -age"."""

    kind: SourceKind
    indexes: tuple[str, ...] = ()  # An automatic RQL index that has yet to be created is not listed.
    wanted_index: str | None = None  # a value index that would serve the query better
    is_empty: bool = False  # It is a find, and the collection has no documents. That says nothing about other shards.
