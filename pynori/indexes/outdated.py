"""Decides whether an index that an earlier release built must be rebuilt, because its entries would now differ.

An outdated index keeps serving queries until its replacement has been built. A rebuild takes time, so only definitions
that may be affected are rebuilt. That is decided by searching the definition's text: a false match costs a needless
rebuild, but no affected index may be missed. FORMAT.md lists what each format version changed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from pynori.indexes.definition import IndexDefinition
from pynori.indexes.folders import Owner

# Constructs of maps and reduces whose entries changed in format 4.
_CHANGED_IN_4: Final = re.compile(
    r"LoadDocument|\bload\s*\([^;]*,|\bCompare(?:To)?\s*\(|(?i:CreateSpatialField)|SpatialGenerate|\$spatial"
)
# Constructs by which a C# reduce may build a list.
_MAKES_LISTS: Final = re.compile(
    r"\[\s*\]|List\b|ToArray|\.(?:Split|Append|Prepend)\b|\b[Ss]elect\b.*\b[Ss]elect", re.DOTALL
)
# Constructs by which C# may make records that are ordered, and by which it may order them.
_MAKES_ORDERED_RECORDS: Final = re.compile(r"Tuple|\b(?:Item1|Revision)\b")
_ORDERS: Final = re.compile(r"(?i:order|sort)|\b(?:Min|Max|Compare)")


def is_outdated(owner: Owner) -> bool:
    """Whether the index has to be rebuilt."""
    if owner.format < 3 or (owner.format < 4 and _differs_in_4(owner.definition)):
        return True
    return owner.format < 5 and _differs_in_5(owner.definition)


def wrote_unflagged_output(owner: Owner) -> bool:
    """Whether the output documents of the index may lack the flag FromIndex."""
    return owner.format < 3


def _differs_in_4(definition: Mapping[str, Any]) -> bool:
    """Return whether a stored definition, automatic or static, may give other entries in format 4 than in 3."""
    if "MapFields" in definition:
        fields = definition["MapFields"].values()
        paths = [*definition["MapFields"], *definition["GroupByFields"], *(field["Path"] for field in fields)]
        has_words = any("Search" in field["Indexings"] or field["Spatial"] for field in fields)
        return has_words or any("." in path and not path.startswith("vector.") for path in paths)
    reduce = definition["Reduce"] or ""
    is_script = definition["Type"].startswith("JavaScript")
    texts = (*definition["Maps"], reduce, *(definition["AdditionalSources"].values() if is_script else ()))
    options = definition["Fields"].values()
    has_words_or_shapes = any(
        field.get("Spatial") or field.get("Analyzer") or field.get("Indexing") == "Search" for field in options
    )
    has_words_or_shapes |= any("analyzers" in name.lower() for name in definition["Configuration"])
    return (
        has_words_or_shapes
        or any(map(_CHANGED_IN_4.search, texts))
        or bool(not is_script and _MAKES_LISTS.search(reduce))
    )


def _differs_in_5(definition: Mapping[str, Any]) -> bool:
    """Return whether a stored definition may give other entries in format 5 than in 4."""
    if "MapFields" in definition:
        fields = definition["MapFields"].values()
        paths = [*definition["MapFields"], *definition["GroupByFields"], *(field["Path"] for field in fields)]
        return any("[]." in path for path in paths)
    static = IndexDefinition.from_json(definition, "")
    texts = " ".join((*static.maps, static.reduce or "", *static.additional_sources.values()))
    may_order_records = bool(_MAKES_ORDERED_RECORDS.search(texts) and _ORDERS.search(texts))
    return static.reduce_creates_fields or may_order_records
