"""Decides whether the calls of a batch may share their arguments and their declared functions.

Otherwise each call reads the arguments and creates the functions anew, which takes longer than a short script does.
Sharing is safe if the script cannot get hold of these objects, since it then cannot leave anything in them. The check
reads strings and comments as if they were code, so it refuses some scripts that are harmless.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

# An escape can spell any name, and a comment after `new` would hide the name that follows.
_REACHES_SHARED_OBJECTS: Final = re.compile(r"\b(?:args|arguments)\b|\\u|\bnew\s*[/<-]")
_DECLARATION: Final = re.compile(r"\s*function\s+([A-Za-z_]\w*)\s*\(.*\}\s*", re.ASCII | re.DOTALL)
_WORD: Final = re.compile(r"\w+", re.ASCII)
_CALLED_WORD: Final = re.compile(r"\b(\w+)\s*\(", re.ASCII)
_CONSTRUCTED_WORD: Final = re.compile(r"\bnew(?=[^\w(]+(\w+))", re.ASCII)
_BRACE: Final = re.compile(r"[{}]")


def is_stateless(sources: Sequence[str]) -> bool:
    """Return whether a script reads its arguments only as `$name`, and does nothing with its functions but call them.

    The sources are the script and then its declared functions.
    """
    text = "\n".join(sources)
    if _REACHES_SHARED_OBJECTS.search(text):
        return False
    mentions = Counter(_WORD.findall(text))
    calls = Counter(_CALLED_WORD.findall(text))
    constructed = set(_CONSTRUCTED_WORD.findall(text))  # an instance leads to its function
    for source in sources[1:]:
        name = _declared_name(source)
        if name is None or name in constructed or mentions[name] != calls[name]:
            return False
    return True


def _declared_name(source: str) -> str | None:
    """Return the name of the function that a source declares, or None if the source may contain anything else."""
    declaration = _DECLARATION.fullmatch(source)
    if declaration is None:
        return None
    depths = list(accumulate(1 if brace == "{" else -1 for brace in _BRACE.findall(source)))
    if depths[-1] != 0 or depths.count(0) != 1:
        return None
    return declaration[1]
