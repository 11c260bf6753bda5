"""Decides which properties of its documents a projection gets at first.

Building the objects of a document takes longer than most scripts do. So only properties whose names occur in the
sources are built, at any depth. The names are a guess: when a script looks for another one, or passes such an object
on, the prelude notices that and repeats the call ("partial documents" in prelude.js). It cannot notice a function that
looks only at an object's own properties, so a script that may reach one gets whole documents.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

_NAME: Final = re.compile(r"@[\w-]+|[\w$]+")
_ALWAYS_WANTED: Final = ("@metadata", "@id")  # the prelude reads them
# The prelude notices that an object is written by the look-up of `toJSON`. A name may be spelled with escapes.
_SEES_OWN_PROPERTIES: Final = re.compile(
    r"\.\.\.|\\u|\b(?:Object|Reflect|Proxy|globalThis|constructor|prototype|hasOwnProperty|propertyIsEnumerable|toJSON"
    r"|__proto__|__lookup[GS]etter__|__define[GS]etter__)\b"
)


def wanted_names(kind: str, sources: Sequence[str]) -> list[str]:
    """Return the names of the properties that a program gets at first. Return none if it needs whole documents."""
    text = "\n".join(sources)
    if kind != "project" or _SEES_OWN_PROPERTIES.search(text):
        return []
    return list(dict.fromkeys([*_ALWAYS_WANTED, *_NAME.findall(text)]))
