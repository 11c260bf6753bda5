"""Writes the path of a field as C#, for the maps of indexes that Pynori defines itself."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import msgspec

IDENTIFIER: Final = r"[A-Za-z_][A-Za-z0-9_]*"


def csharp_access(path: Sequence[str]) -> str:
    """Return the C# that follows a path. Unlike a subscript, `.@name` is no error after a string or a number."""
    return "".join(
        f".@{name}" if depth and re.fullmatch(IDENTIFIER, name) else f"[{msgspec.json.encode(name).decode()}]"
        for depth, name in enumerate(path)
    )
