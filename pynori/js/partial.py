"""Decides which properties of its documents a projection gets at first.

Building the objects of a document takes longer than most scripts do. So only properties whose names occur in the
sources are built, at any depth. The names are only a guess, and no result depends on it: when a script looks for
another one, or lists the properties of an object, the call is repeated ("partial documents" in prelude.js).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from pynori.js_syntax.facts import facts_of

_ALWAYS_WANTED: Final = ("@metadata", "@id")  # the prelude reads them


def wanted_names(sources: Sequence[str]) -> list[str]:
    """Return the names of the properties that a projection gets at first."""
    return list(dict.fromkeys([*_ALWAYS_WANTED, *facts_of(*sources).words]))
