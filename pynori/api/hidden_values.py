"""Keeps a write without the renamed class from hiding the value that a document has under a former name of a field.

An increment of the missing `hits` would start at zero, and a class with `Formerly("visits")` would from then on ignore
`visits`. So the catalog records the former names, and such a change is refused, of a dict or through another class.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from msgspec.structs import replace

from pynori.api.document import decode
from pynori.api.mapping import shapes
from pynori.api.mapping.contents import stored_options
from pynori.api.mapping.shapes import FieldShape
from pynori.api.models import Model
from pynori.documents.classes import ClassRecord, FormerName, distinct
from pynori.documents.unique_rules import Path
from pynori.errors import InvalidArgument

_ANY_KEY: Final = "*"  # in a path, for the keys of a mapping
_PATH_COUNT_MAX: Final = 10_000  # Classes that refer to each other have exponentially many paths.


def with_former_names(record: ClassRecord, model: Model[Any], drops_others: bool) -> ClassRecord:
    """Add the former names of a class. With `drops_others`, they replace the recorded ones of its fields.

    A name that the class has given to another field is dropped in any case.
    """
    fields = _fields_by_path(model.kind)
    kept = (
        former
        for former in record.former_names
        if former.path not in fields or not (drops_others or (*former.path[:-1], former.name) in fields)
    )
    own = (FormerName(path, name) for path, names in fields.items() for name in names)
    wanted = distinct((*kept, *own))
    return record if set(wanted) == set(record.former_names) else replace(record, former_names=wanted)


@lru_cache(shapes.CLASSES_CACHED)
def _fields_by_path(kind: Any) -> dict[Path, tuple[str, ...]]:
    """Return the former names of each field, shallow ones first. A class within itself is not entered again."""
    names: dict[Path, tuple[str, ...]] = {}
    waiting: list[tuple[Path, Any, tuple[Any, ...]]] = [((), kind, ())]
    for path, inner, outer in waiting:
        if len(waiting) > _PATH_COUNT_MAX:
            break
        for option in (option for option in stored_options(inner) if option not in outer):
            if shapes.is_mapping(option) and shapes.shape_of(option) is None:
                waiting.append(((*path, _ANY_KEY), shapes.item_of(option), (*outer, option)))
            elif shapes.is_sequence(option):
                waiting.append((path, shapes.item_of(option), (*outer, option)))
            for field in _fields_of(option):
                field_path = (*path, field.name)
                names[field_path] = distinct((*names.get(field_path, ()), *field.former_names))
                waiting.append((field_path, field.kind, (*outer, option)))
    return names


def _fields_of(kind: Any) -> list[FieldShape]:
    """Return the fields of a class and of its subclasses."""
    with suppress(NameError):  # No object of a class whose annotations cannot be resolved is ever written.
        if (base := shapes.shape_of(kind)) is not None:
            return list({field.name: field for shape in base.family() for field in shape.fields}.values())
    return []


def unknown_to(model: Model[Any], record: ClassRecord) -> tuple[FormerName, ...]:
    """Return the recorded former names of which a class has only the old or only the new name."""
    fields = _fields_by_path(model.kind) if record.former_names else {}
    unknown = []
    for former in record.former_names:
        old_path = (*former.path[:-1], former.name)
        reads_both = former.name in fields.get(former.path, ()) or former.path[-1] in fields.get(old_path, ())
        if not reads_both and (old_path in fields) != (former.path in fields):
            unknown.append(former)
    return tuple(unknown)


def written_among(former_names: Sequence[FormerName], fields: Container[str]) -> list[FormerName]:
    """Return the former names that new values for some top-level fields would write."""
    return [former for former in former_names if len(former.path) == 1 and former.name in fields]


def affected_by(former_names: Sequence[FormerName], fields: Container[str]) -> list[FormerName]:
    """Return the former names under which, or beside which, a change of some top-level fields may write."""
    return [former for former in former_names if former.path[0] in fields] + written_among(former_names, fields)


def refuse_hiding(former_names: Sequence[FormerName], id: str, before: bytes, after: bytes) -> None:
    """Raise InvalidArgument if a change of a document gives it a field under both its current and a former name."""
    if not former_names:
        return
    old_document, new_document = decode(before), decode(after)
    for former in former_names:
        if _count_doubles(new_document, former) > _count_doubles(old_document, former):
            old_path, new_path = ".".join((*former.path[:-1], former.name)), ".".join(former.path)
            raise InvalidArgument(
                f"this change would give document '{id}' both '{new_path}' and its former name '{old_path}', which "
                "hides a value. Change it through a class with Formerly, or first migrate with "
                f"Rename({old_path!r}, {new_path!r})."
            )


def _count_doubles(document: Any, former: FormerName) -> int:
    """Return the number of objects that have both names of a field."""
    holders = _holders(document, former.path[:-1])
    return sum(former.path[-1] in holder and holder.get(former.name) is not None for holder in holders)


def _holders(value: Any, path: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Yield the objects at a path, on which a list stands for its items."""
    if isinstance(value, list):
        for item in value:
            yield from _holders(item, path)
    elif isinstance(value, dict) and not path:
        yield value
    elif isinstance(value, dict):
        for inner in value.values() if path[0] == _ANY_KEY else [value.get(path[0])]:
            yield from _holders(inner, path[1:])
