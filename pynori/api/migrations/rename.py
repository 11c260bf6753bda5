"""`Rename`, the change of a migration that only moves a field.

Calling it defines its meaning. The writer does the same for the plain cases, and declines the others
(`ext/pynori_core/writer/edits.pyx`). A second application changes nothing, since neither path contains the other.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

from pynori.api.document import METADATA
from pynori.api.querying.fields import Field
from pynori.api.values import to_json
from pynori.documents.classes import FieldRename
from pynori.documents.unique_rules import Path
from pynori.errors import AlreadyExists, InvalidArgument


class Rename:
    """The change of a `Migration` that renames or moves a field: `Rename("city", "address.town")`.

    Args:
        old: The stored name, a dotted path, a list of names, or a field. Documents without it stay as they are.
        new: Its new name or path. If both paths lead through the same list, each item is changed.
        keep: Which value to keep, `"old"` or `"new"`, if both fields exist and differ. By default, the migration
            stops with `AlreadyExists`.
    """

    def __init__(
        self,
        old: str | Field | Sequence[str],
        new: str | Field | Sequence[str],
        *,
        keep: Literal["old", "new"] | None = None,
    ) -> None:
        self.old = _parse_path(old)
        self.new = _parse_path(new)
        self.keep = keep
        if self.old[: len(self.new)] == self.new[: len(self.old)]:
            raise InvalidArgument(f"neither path may contain the other, got {old!r} and {new!r}. Use a function.")
        if keep not in (None, "old", "new"):
            raise InvalidArgument(f"keep must be 'old', 'new' or None, got {keep!r:.60}")

    def __repr__(self) -> str:
        return f"Rename({'.'.join(self.old)!r}, {'.'.join(self.new)!r})"

    def __call__(self, document: dict[str, Any]) -> None:
        self._descend(document, 0)

    def _in_collection(self, collection: str) -> FieldRename:
        """Return it as the database knows it."""
        return FieldRename(collection, self.old, self.new)

    def _descend(self, value: Any, depth: int) -> None:
        """Follow the names that both paths share."""
        if isinstance(value, list):
            for item in value:
                self._descend(item, depth)
        elif isinstance(value, dict) and self.old[depth] == self.new[depth]:
            self._descend(value.get(self.old[depth]), depth + 1)
        elif isinstance(value, dict):
            self._move(value, depth)

    def _move(self, parent: dict[str, Any], depth: int) -> None:
        source: Any = parent
        for name in self.old[depth:-1]:
            source = source.get(name)
            if isinstance(source, list):
                raise InvalidArgument(f"{self} cannot move a field out of the list '{name}'. Use a function.")
            if not isinstance(source, dict):
                return
        if self.old[-1] not in source:
            return
        target = parent
        for name in self.new[depth:-1]:
            if target.get(name) is None:
                target[name] = {}
            if not isinstance(target[name], dict):
                raise InvalidArgument(f"{self} needs an object in '{name}', got {target[name]!r:.60}")
            target = target[name]
        value = source.pop(self.old[-1])
        present = target.setdefault(self.new[-1], value)
        if self.keep == "old":
            target[self.new[-1]] = value
        elif self.keep is None and present is not value and to_json(present) != to_json(value):
            raise AlreadyExists(
                f"{self} has found both fields, with the values {value!r:.60} and {present!r:.60}. "
                "Correct the document, or pass keep='old' or keep='new'."
            )


def has_path(value: object, path: Path) -> bool:
    """Return whether a value has a field, in any item of the lists on the way."""
    if not path:
        return True
    if isinstance(value, list):
        return any(has_path(item, path) for item in value)
    return isinstance(value, dict) and path[0] in value and has_path(value[path[0]], path[1:])


def _parse_path(given: object) -> Path:
    if isinstance(given, Field):
        given = [step.name for step in given._path.steps]
    names = given.split(".") if isinstance(given, str) else given
    if not (isinstance(names, Sequence) and names and all(isinstance(name, str) and name for name in names)):
        raise InvalidArgument(f"a field must be a name, a dotted path or a list of names, got {given!r:.60}")
    if names[0] == METADATA:
        raise InvalidArgument(f"Rename() cannot change {METADATA}. Use a function.")
    return tuple(names)
