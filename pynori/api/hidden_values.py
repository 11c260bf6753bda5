"""Records the former names of a class, and finds the recorded ones under which a class would miss a value.

**Invariant:** a former name stays in the catalog while a document depends on it. Meanwhile the writer lets no write
hide a value under it (`ext/pynori_core/writer/former_names.pyx`), and a class that reads only one of the two names is
refused at its first call.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from pynori.api.class_paths import ClassPaths, paths_of
from pynori.api.mapping.marks import CLASS
from pynori.api.models import Model
from pynori.documents.classes import ANY_KEY, ClassRecord, FormerName, distinct
from pynori.documents.unique_rules import Path
from pynori.errors import InvalidArgument


class UnreadName(NamedTuple):
    """Says that a class does not read a field from some other name, although documents may have it there."""

    missed: FormerName
    read_names: tuple[str, ...] = ()  # the former names of the field that the class does read
    marks: frozenset[str | None] | None = None  # of the objects with that field, with None for unmarked ones; or all

    def is_in(self, document: Any) -> bool:
        """Return whether the class would miss a value of a document."""
        missed = self.missed
        for holder in _holders(document, missed.path[:-1], missed.repeats):
            mark = holder.get(CLASS)
            is_own = self.marks is None or (mark if isinstance(mark, str) else None) in self.marks
            if is_own and missed.name in holder and holder.keys().isdisjoint((missed.path[-1], *self.read_names)):
                return True
        return False

    def refusal(self, id: str) -> InvalidArgument:
        missed = self.missed
        return InvalidArgument(
            f"the field '{'.'.join(missed.path)}' is renamed, and document '{id}' has its value in '{missed.name}', "
            f"which the class does not read. Annotate the field with Formerly({missed.name!r}), or first migrate with "
            f"{missed.migration}. If that rename was given up, migrate in the other direction."
        )


def find_unread_names(model: Model[Any], record: ClassRecord, owns_unmarked: bool) -> list[UnreadName]:
    """Return the recorded names of renamed fields that a class does not read together."""
    paths = paths_of(model.kind)
    given_up = {(former.path, former.name) for former in record.former_names}
    unread = []
    for path, read_names in paths.former_names.items():
        for name in _linked_names(record, path, read_names):
            # Another field has its own value, unless it has taken over a name that this one has given up.
            if (*path[:-1], name) not in paths.former_names or (path, name) in given_up:
                missed = FormerName(path, name, paths.repeats_at(path))
                unread.append(UnreadName(missed, read_names, paths.marks_with(path, owns_unmarked)))
    return unread


def _linked_names(record: ClassRecord, path: Path, read_names: tuple[str, ...]) -> list[str]:
    """Return the further names that a field has had before or after those of a class, through any number of renames."""
    pairs = [(former.name, former.path[-1]) for former in record.former_names if former.path[:-1] == path[:-1]]
    names = [path[-1], *read_names]
    for name in names:
        names += distinct(other for pair in pairs if name in pair for other in pair if other not in names)
    return names[1 + len(read_names) :]


def with_former_names(record: ClassRecord, model: Model[Any], drops_others: bool) -> ClassRecord:
    """Add the former names of a class. With `drops_others`, they replace the recorded ones of its fields.

    A name that the class has given to another field is dropped in any case. The caller has found no `UnreadName`.
    """
    paths = paths_of(model.kind)
    fields = paths.former_names
    kept = (
        former
        for former in record.former_names
        if former.path not in fields or not (drops_others or former.path_before in fields)
    )
    wanted = distinct((*kept, *_own_names(paths)))
    return record if set(wanted) == set(record.former_names) else replace(record, former_names=wanted)


def _own_names(paths: ClassPaths) -> Iterator[FormerName]:
    """A name is left out if a relative has it as a field beside the current one, since its objects need both."""
    for path, names in paths.former_names.items():
        for name in names:
            if not paths.has_class_with(path[:-1], {path[-1], name}):
                yield FormerName(path, name, paths.repeats_at(path))


def _holders(value: Any, path: Sequence[str], repeats: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Yield the objects at the path of a `FormerName`."""
    if isinstance(value, list):
        for item in value:
            yield from _holders(item, path, repeats)
    if not isinstance(value, dict):
        return
    if not path:
        yield value
    for name, inner in value.items():
        if path and path[0] in (name, ANY_KEY):
            yield from _holders(inner, path[1:], repeats)
        elif name in repeats or ANY_KEY in repeats:
            yield from _holders(inner, path, repeats)
