"""Records the former names of a class, and finds the recorded ones under which a class would miss a value.

**Invariant:** a former name stays in the catalog while a document depends on it. Meanwhile the writer refuses to
hide a value under it at the recorded places (`ext/pynori_core/writer/former_names.pyx`), whoever asks.

A class that reads only one of the two names is refused at its first call, which catches a `Formerly` that was removed
too early. Its later calls are not checked, so a running program reads a missing field as any class does.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from pynori.api.class_paths import ClassField
from pynori.documents.classes import ANY_KEY, ClassRecord, FormerName, distinct
from pynori.errors import InvalidArgument


class UnreadName(NamedTuple):
    """Says that a class does not read a field from some other name, although documents may have it there."""

    missed: FormerName
    read_names: tuple[str, ...] = ()  # the former names of the field that the class does read

    def is_in(self, document: Any) -> bool:
        """Return whether the class would miss a value of a document."""
        missed = self.missed
        for holder in holders_in(document, missed):
            lacks_field = holder.keys().isdisjoint((missed.path[-1], *self.read_names))
            if lacks_field and missed.name in holder and missed.is_about(holder):
                return True
        return False

    def refusal(self, id: str) -> InvalidArgument:
        missed = self.missed
        return InvalidArgument(
            f"the field '{'.'.join(missed.path)}' is renamed, and document '{id}' has its value in '{missed.name}', "
            f"which the class does not read. Annotate the field with Formerly({missed.name!r}), or first migrate with "
            f"{missed.migration}. If that rename was given up, migrate in the other direction."
        )


def find_unread_names(fields: Sequence[ClassField], record: ClassRecord) -> Iterator[UnreadName]:
    """Yield the recorded names of renamed fields that some fields are not read from."""
    for field in fields if record.former_names else ():
        recorded = [former for former in record.former_names if former.shares_objects_with(field.current)]
        given_up = {former.name for former in recorded if former.path == field.current.path}
        for name in _linked_names(recorded, field):
            # Another field has its own value, unless it has taken over a name that this one has given up.
            if name not in field.names_in_class or name in given_up:
                repeats = distinct(repeat for former in (field.current, *recorded) for repeat in former.repeats)
                yield UnreadName(replace(field.current, name=name, repeats=repeats), field.former_names)


def _linked_names(recorded: Sequence[FormerName], field: ClassField) -> list[str]:
    """Return the further names that a field has had before or after those of its class, through any renames."""
    pairs = [(former.name, former.path[-1]) for former in recorded]
    names = [field.current.name, *field.former_names]
    for name in names:
        names += distinct(other for pair in pairs if name in pair for other in pair if other not in names)
    return names[1 + len(field.former_names) :]


def with_former_names(record: ClassRecord, fields: Sequence[ClassField]) -> ClassRecord:
    """Return a record that also has the former names of some fields."""
    return replace(record, former_names=distinct((*record.former_names, *_former_names_of(fields))))


def find_dropped_names(fields: Sequence[ClassField], record: ClassRecord, only_reused: bool) -> list[FormerName]:
    """Return the recorded former names that some fields no longer have, or only those that another field has now."""
    own_names = {(former.path, former.name) for former in _former_names_of(fields)}
    return [
        former
        for former in record.former_names
        for field in fields
        if field.current.path == former.path and former.shares_objects_with(field.current)
        if (former.path, former.name) not in own_names and (former.name in field.names_in_class or not only_reused)
    ]


def _former_names_of(fields: Sequence[ClassField]) -> Iterator[FormerName]:
    return (replace(field.current, name=name) for field in fields for name in field.former_names)


def holders_in(document: Any, former: FormerName) -> Iterator[dict[str, Any]]:
    """Yield the objects at the path of a former name, whatever their class."""
    steps = former.steps
    waiting = [(document, {0})]
    while waiting:
        value, states = waiting.pop()
        if isinstance(value, list):
            waiting += [(item, states) for item in value]
        elif isinstance(value, dict):
            if len(former.path) - 1 in states:
                yield value
            for name, inner in value.items() if steps else ():
                if later := {after for before, step, after in steps if before in states and step in (name, ANY_KEY)}:
                    waiting.append((inner, later))
