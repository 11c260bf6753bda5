"""Reads single values of a stored record without ever raising.

A stored record may hold what clients sent without a check, and the state machine reads records too, where an
exception would stop the cluster. So a value that is missing, null or of another type reads as empty.
"""

from __future__ import annotations

from typing import Any


def as_object(value: object) -> dict[str, Any]:
    """Return a JSON object itself, and an empty one for any other value."""
    return value if isinstance(value, dict) else {}


def as_list(value: object) -> list[Any]:
    """Return a JSON array itself, and an empty one for any other value."""
    return value if isinstance(value, list) else []


def as_integer(value: object) -> int:
    """Return an integer itself, and 0 for any other value."""
    return value if isinstance(value, int) else 0
