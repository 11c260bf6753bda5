"""The index definitions that a sharded database cannot have."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

_UNTRACKED_LOAD: Final = re.compile(r"\b[Nn]oTracking\s*\.\s*(?:LoadDocument|load)\b")


def index_refusals(definition: Mapping[str, Any]) -> list[str]:
    """Return why a sharded database cannot have an index."""
    reasons = []
    if definition.get("OutputReduceToCollection"):
        reasons.append("writes its results to a collection, and each shard has only a part")
    texts = [*(definition.get("Maps") or ()), *(definition.get("AdditionalSources") or {}).values()]
    if any(_UNTRACKED_LOAD.search(str(text)) for text in texts):
        reasons.append("loads documents without tracking, so a shard cannot check that they are in the same bucket")
    return [f"the index '{definition['Name']}' {reason}" for reason in reasons]
