"""Opens the database of a handle that another process has pickled. A worker of a pool opens each database once."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

import pynori
from pynori.api.options import Options
from pynori.documents.catalog import Declaration
from pynori.errors import DatabaseClosed, PynoriError

_unpickled: dict[tuple[str, bool], Any] = {}  # each a `Connected`, by its location and whether it is read-only


def reconnect(location: str, options: Options, pending: Sequence[Declaration], id: str = "") -> Any:
    """Return a `Connected` that will store some declarations.

    With an `id`, the location must still have that database.
    """
    known = _unpickled.get((location, options.read_only))
    if known is None or not _is_open_at(known, location, id) or known.options.key != options.key:
        keywords: dict[str, Any] = msgspec.structs.asdict(options) | {"create": options.create and not id}
        known = _unpickled[location, options.read_only] = pynori.open(location, **keywords).connected
    if id and known.backend.identity() != id:
        raise DatabaseClosed(f"{location} now contains a different database. Open it again.")
    known.note_declarations(pending)
    return known


def _is_open_at(connected: Any, location: str, id: str) -> bool:
    try:
        backend = connected.backend
        return bool(connected.is_open and backend.current_location() == location and id in ("", backend.identity()))
    except PynoriError:
        return False
