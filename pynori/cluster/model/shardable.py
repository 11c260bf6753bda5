"""Decides which index definitions a sharded database cannot have.

Such an index either writes its results to a collection, or makes an *untracked load*: it loads another document with
`noTracking`, so a shard cannot check that this document is in the same bucket.

The state machine runs this check too, and an entry of a stored log must keep its result. So it never parses a script:
it searches the text of a definition. That search also matches in comments and strings. For such a false match, the
proposer puts a *correction* into the command.

What the search misses, such as `noTracking['load']`, is not corrected. Such an index is accepted, and its entries are
right as long as it loads within a bucket.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from pynori.js_syntax.facts import facts_of

# Whether a definition loads without tracking, by the digest of its texts. A command has them under CORRECTIONS.
Corrections = Mapping[str, bool]
CORRECTIONS: Final = "untracked_loads"

_UNTRACKED_LOAD: Final = re.compile(r"\b[Nn]oTracking\s*\.\s*(?:LoadDocument|load)\b")  # Log entries depend on it.


def index_refusals(definition: Mapping[str, Any], corrections: Corrections) -> list[str]:
    """Return why a sharded database cannot have an index."""
    reasons = []
    if definition.get("OutputReduceToCollection"):
        reasons.append("writes its results to a collection, and each shard has only a part")
    texts = _texts_of(definition)
    if corrections.get(_digest(texts), _mentions_untracked_load(texts)):
        reasons.append("loads documents without tracking, so a shard cannot check that they are in the same bucket")
    return [f"the index '{definition['Name']}' {reason}" for reason in reasons]


def find_corrections(definitions: Iterable[Mapping[str, Any]]) -> Corrections:
    """Return the corrections for those indexes in JavaScript that only mention an untracked load."""
    corrections = {}
    for definition in definitions:
        if not str(definition.get("Type")).startswith("JavaScript"):
            continue
        texts = _texts_of(definition)
        if _mentions_untracked_load(texts) and not facts_of(*texts).loads_untracked:
            corrections[_digest(texts)] = False
    return corrections


def _texts_of(definition: Mapping[str, Any]) -> list[str]:
    return [
        str(text) for text in (*(definition.get("Maps") or ()), *(definition.get("AdditionalSources") or {}).values())
    ]


def _mentions_untracked_load(texts: list[str]) -> bool:
    return any(_UNTRACKED_LOAD.search(text) for text in texts)


def _digest(texts: list[str]) -> str:
    """Return a digest that does not depend on the order of the texts."""
    return hashlib.sha256("\0".join(sorted(texts)).encode(errors="surrogatepass")).hexdigest()
