"""Says how a program reads the fields of a stored rule, which it need not have declared."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from pynori.api.names import NAMES_CACHED
from pynori.documents.classes import ClassRecord
from pynori.documents.unique_rules import FieldReading, Path, UniqueRule


def joined_path(path: Path) -> Path:
    """Return the key that a dotted name also means in a dict, as from a flattened table."""
    return (".".join(path),)


def split_path(path: Path) -> Path:
    """Return the nested field that keys with dots also mean in a dict, as they do in a condition."""
    return tuple(".".join(path).split("."))


@lru_cache(NAMES_CACHED)
def readings_of(kind: Any, paths: tuple[Path, ...]) -> tuple[FieldReading, ...]:
    """Return how the class of a collection, or `Any` for dicts, reads the fields with these stored names."""
    if kind is Any:
        return tuple(FieldReading().with_paths({joined_path(path), split_path(path)} - {path}) for path in paths)
    from pynori.api.unique_classes import reading_at  # slow to import

    return tuple(reading_at(kind, path) for path in paths)


def rule_as_read(kind: Any, rule: UniqueRule, record: ClassRecord) -> UniqueRule:
    """Return as much of a rule as a class knows. Dicts know the recorded former names. Raises UnfitRule."""
    readings = dict(zip(rule.paths, readings_of(kind, rule.paths), strict=True))
    if kind is Any:
        for path, stored in rule.readings_by_path.items():
            former_paths = (other for other in stored.other_paths if path in record.later_paths(other))
            readings[path] = readings[path].with_paths(former_paths)
    return rule.as_read_with(list(readings.values()))
