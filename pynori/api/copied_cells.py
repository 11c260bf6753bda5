"""Finds the stored JSON behind a cell that a program has copied within a table.

A cell that equals another cell of the original, in its row or else in its column, stands for the value behind that
one. It thus gets the digits and offsets that the table does not show, and not the nulls that pad its objects. If equal
cells stand for different values, the copy is stored as the table shows it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from datetime import datetime
from functools import cache, cached_property
from typing import Any

import msgspec

from pynori.api.cells import ColumnTypes, Row, exact_value, is_same_cell, is_shown_inexactly, merge_cell, outline_of
from pynori.api.column_paths import cell_in, find_names, text_at
from pynori.api.document import members_of
from pynori.api.mapping.origins import is_list, is_object, texts_of_items


class CopiedCells:
    """The cells of an original. `read` gives its rows with their ids and their JSON, and is called at most once."""

    def __init__(self, read: Callable[[], Iterable[tuple[str, Row, bytes]]], types: ColumnTypes) -> None:
        self._read = read
        self._types = types
        self._texts_in = cache(self._index_column)

    @cached_property
    def _rows(self) -> dict[str, tuple[Row, bytes]]:
        return {id: (row, text) for id, row, text in self._read()}

    def find(self, id: str, column: str, cell: Any) -> msgspec.Raw | None:
        """Return the JSON that a cell stands for, or None if the cell itself is to be stored."""
        if not isinstance(cell, dict | list | float | datetime) or is_same_cell(cell, None) or _has_offset(cell):
            return None
        row, document = self._rows.get(id, ({}, b"{}"))
        in_row = [_text_of(document, name) for name, read in row.items() if is_same_cell(cell, read)]
        text = _sole_value(in_row) if in_row else self._texts_in(column).get(outline_of(cell))
        if text is None:
            return None
        # A class may have converted the value, and the document of a data frame may have changed since.
        if merge_cell(text, cell, (column,), self._types) is not text:
            return None
        return text if isinstance(cell, dict | list) or is_shown_inexactly(bytes(text)) else None

    def _index_column(self, column: str) -> dict[Hashable, msgspec.Raw | None]:
        texts = defaultdict(list)
        for row, document in self._rows.values():
            if (cell := cell_in(row, column)) is not None:
                texts[outline_of(cell)].append(_text_of(document, column))
        return {outline: _sole_value(alike) for outline, alike in texts.items()}


def has_kept_parts(copied: msgspec.Raw, merged: Any) -> bool:
    """Return whether copied JSON has all that a result of `merge_cell` keeps of its own document, apart from nulls."""
    if isinstance(merged, dict) and is_object(copied):
        return all(has_kept_parts(text, merged.get(name)) for name, text in members_of(copied).items())
    if isinstance(merged, list) and is_list(copied):
        return all(map(has_kept_parts, texts_of_items(copied), merged))
    return not isinstance(merged, msgspec.Raw) or exact_value(merged) == exact_value(copied)


def _sole_value(texts: list[msgspec.Raw]) -> msgspec.Raw | None:
    return texts[0] if len(texts) == 1 or len(set(map(exact_value, texts))) == 1 else None


def _text_of(document: bytes, name: str) -> msgspec.Raw:
    text = msgspec.Raw(document)
    return text_at(text, find_names(text, name) or (name,)) or msgspec.Raw(b"null")


def _has_offset(cell: Any) -> bool:
    """Return whether a cell has a timestamp whose offset the program has chosen, since a table shows UTC."""
    if isinstance(cell, dict | list):
        return any(map(_has_offset, cell.values() if isinstance(cell, dict) else cell))
    return isinstance(cell, datetime) and bool(cell.utcoffset())
