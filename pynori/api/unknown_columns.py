"""Warns of a table's column that no field of the class reads, since its name may be misspelled."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from pynori.api.cells import Row
from pynori.api.column_kinds import classes_of
from pynori.api.document import ID_COLUMNS
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import Shape
from pynori.runtime.reporting.callers import warn_caller


class UnknownColumns:
    """Gives one warning for each such column of one table. `id_column` has the ids, and so needs no field."""

    def __init__(self, kind: Any, id_column: str | None) -> None:
        self._family = [shape for base in classes_of(kind) for shape in base.family()]
        self._takes_any_name = not self._family or any(map(_takes_any_name, self._family))
        fields = [field for shape in self._family for field in shape.fields]
        # A column also joins these names when its warning has been given.
        self._quiet_names = {name for field in fields for name in (field.name, field.attribute, *field.other_names)}
        self._quiet_names.update(ID_COLUMNS, [id_column or ""])
        for shape in self._family:
            self._quiet_names.update(getattr(shape.of, "model_computed_fields", ()))
            if tag := tag_of(shape):
                self._quiet_names.add(tag[0])

    def among(self, columns: Iterable[str]) -> list[str]:
        """Return those of some columns that still need their warning."""
        if self._takes_any_name:
            return []
        quiet = self._quiet_names
        return [name for name in columns if not (name in quiet or "@" in name or name.partition(".")[0] in quiet)]

    def note_new_row(self, row: Row) -> None:
        """Warn of the cells that the class drops from a new document."""
        for column in self.among(row):
            if row[column] is not None:
                self._warn(column, "so new documents do not get it. Rename or drop the column.")

    def note_added(self, columns: Iterable[str]) -> None:
        """Warn of the columns that add a property to an existing document."""
        for column in self.among(columns):
            self._warn(column, "but is stored anyway")

    def _warn(self, column: str, effect: str) -> None:
        self._quiet_names.add(column)
        warn_caller(f"the column '{column}' is not a field of {self._family[0].of.__name__}, {effect}")


def _takes_any_name(shape: Shape) -> bool:
    """Return whether a class keeps or refuses other names, or has code or paths that may read them."""
    if shape.library != "pydantic":
        return shape.library == "typed dict"
    validators = shape.of.__pydantic_decorators__.model_validators.values()
    return (
        getattr(shape.of, "model_config", {}).get("extra") in ("allow", "forbid")
        or shape.root is not None
        or not all(field.read_names for field in shape.fields)
        or any(validator.info.mode != "after" for validator in validators)
    )
