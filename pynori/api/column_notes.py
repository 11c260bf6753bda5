"""Records where a table departs from its documents, tells the user, and labels the columns that have JSON text.

A *label* lists the paths with JSON text within a column. Arrow has it in the metadata of the field, and pandas in
`attrs`. Polars and DuckDB drop it.
"""

from __future__ import annotations

import zlib
from dataclasses import dataclass, field
from typing import Any

import msgspec

from pynori.api.cells import Path
from pynori.runtime.reporting.callers import warn_caller
from pynori.runtime.system.imports import loaded

_LABEL = "pynori.json_text"
_decode_label = msgspec.json.Decoder(list[Path]).decode


@dataclass(slots=True)
class ColumnNotes:
    """A path in a table that is being built. The lists are shared by all paths of that table."""

    path: Path = ()
    json_paths: list[Path] = field(default_factory=list)
    rounded_paths: list[Path] = field(default_factory=list)

    def at(self, step: str | None) -> ColumnNotes:
        return ColumnNotes((*self.path, step), self.json_paths, self.rounded_paths)

    def announce(self, table: Any) -> Any:
        """Warn of the columns that no Arrow type holds exactly, and return the table with its labels."""
        for name in dict.fromkeys(path[0] for path in self.rounded_paths):
            warn_caller(
                f"the column '{name}' is rounded to floats, since its decimals need over 38 digits", UserWarning
            )
        for name in dict.fromkeys(path[0] for path in self.json_paths):
            warn_caller(
                f"the column '{name}' has JSON text, since no Arrow type holds all its values. To write it back, "
                "pass original= to put_many(), and keep the quotes around strings.",
                UserWarning,
            )
            label = msgspec.json.encode([path[1:] for path in self.json_paths if path[0] == name])
            labelled = table.field(name).with_metadata({_LABEL: label})
            table = table.set_column(table.column_names.index(name), labelled, table[name])
        return table


def copy_labels(table: Any, frame: Any) -> None:
    """Give a pandas frame the labels of its Arrow table."""
    if labels := _labels_of(table):
        frame.attrs[_LABEL] = {name: [label, _checksum(frame[name])] for name, label in labels.items()}


def labelled_paths(table: Any, *, allows_edits: bool) -> set[Path]:
    """Return the paths at which a table says that it has JSON text.

    pandas keeps a label when its column is replaced. Without `allows_edits`, it counts only for the very same cells.
    """
    labels = _labels_of(table)
    if isinstance(table, loaded("pandas", "DataFrame") or ()):
        for name, (label, checksum) in table.attrs.get(_LABEL, {}).items():
            if name in table and (allows_edits or checksum == _checksum(table[name])):
                labels[name] = label
    return {(name, *path) for name, label in labels.items() for path in _decode_label(label)}


def _labels_of(table: Any) -> dict[str, str]:
    columns = getattr(table, "schema", ()) if type(table).__module__.startswith("pyarrow") else ()
    key = _LABEL.encode()
    return {column.name: column.metadata[key].decode() for column in columns if key in (column.metadata or ())}


def _checksum(column: Any) -> int:
    return zlib.crc32(column.to_json(orient="values", date_format="iso", default_handler=str).encode())
