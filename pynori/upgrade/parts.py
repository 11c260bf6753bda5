"""Reads the unique rules of releases up to 0.4.0, each of which was declared by a static index of a fixed form.

Such indexes turn up in the cluster's state, in folders, in backups and in dumps. Their rules belong in the catalog.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.documents.catalog import FIELD, Catalog
from pynori.documents.csharp_paths import IDENTIFIER, csharp_access
from pynori.documents.unique_rules import UNIQUE_PREFIX, Path, UniqueRule
from pynori.errors import InvalidArgument

type Indexes = Mapping[str, Mapping[str, Any]]  # definitions by their names

_STEP: Final = rf'\["(?:\\.|[^"\\])*"\]|\.@{IDENTIFIER}'  # of a path in the map of an index


def rules_in_indexes(indexes: Indexes) -> dict[str, UniqueRule]:
    """Return the rules that some indexes declare, by the names of those. Each has exactly the name and map of one."""
    rules = {name: _rule_of(index) for name, index in indexes.items() if name.startswith(UNIQUE_PREFIX)}
    return {name: rule for name, rule in rules.items() if rule is not None}


def refuse_rules_as_indexes(definitions: Iterable[Mapping[str, Any]]) -> None:
    """Raise InvalidArgument for a new index of that form, which would later be taken for a rule that was checked."""
    for name in rules_in_indexes({str(definition.get("Name")): definition for definition in definitions}):
        raise InvalidArgument(f"an index no longer declares a rule, got '{name}'. Pass unique= to db.collection().")


def with_rules_of_indexes(record: Mapping[str, Any], indexes: Indexes) -> dict[str, Any]:
    """Return a record whose catalog also has the rules that some indexes declare. Their duplicates may stay."""
    if not (rules := rules_in_indexes(indexes)):
        return dict(record)
    return {**record, FIELD: Catalog.of(record.get(FIELD)).with_all(rules.values(), are_checked=True).to_json()}


def move_rules_to_catalog(record: dict[str, Any]) -> None:
    """Change a server's record so that its catalog takes the place of the indexes that declare rules."""
    names = rules_in_indexes(record["Indexes"])
    record.update(with_rules_of_indexes(record, record["Indexes"]))
    for table in ("Indexes", "IndexesHistory", "RollingIndexes"):
        record[table] = {name: value for name, value in record[table].items() if name not in names}


def index_of_rule(rule: UniqueRule) -> dict[str, Any]:
    """Return the definition by which those releases declared a rule."""
    values = ", ".join(f"v{position} = d{csharp_access(path)}" for position, path in enumerate(rule.paths))
    return {
        "Name": rule.name,
        "Maps": [f"from d in docs{csharp_access((rule.collection,))} select new {{ {values} }}"],
        "Fields": {
            f"v{position}": {"Indexing": "Default" if rule.compares_times(path) else "Exact"}
            for position, path in enumerate(rule.paths)
        },
    }


def _rule_of(index: Mapping[str, Any]) -> UniqueRule | None:
    try:
        (collection,), *paths = map(_path_in, re.findall(rf"(?:{_STEP})+", "".join(index["Maps"])))
    except msgspec.DecodeError, KeyError, TypeError, ValueError:
        return None
    if not paths or not 0 < len(collection.encode()) <= limits.ID_SIZE_BYTES_MAX:
        return None
    options = index.get("Fields") or {}
    indexings = [(options.get(f"v{position}") or {}).get("Indexing") for position in range(len(paths))]
    time_paths = frozenset(path for path, indexing in zip(paths, indexings, strict=True) if indexing != "Exact")
    for ignores_case in (False, True):
        rule = UniqueRule(collection, tuple(paths), ignores_case, time_paths)
        if (rule.name, index_of_rule(rule)["Maps"]) == (index["Name"], list(index["Maps"])):
            return rule
    return None


def _path_in(access: str) -> Path:
    steps = re.findall(_STEP, access)
    return tuple(step[2:] if step.startswith(".@") else msgspec.json.decode(step[1:-1]) for step in steps)
