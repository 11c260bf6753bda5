"""The cells and column names of Pynori's CSV. Every export writes them and the import reads them, with no loss.

| value | cell |
| --- | --- |
| absent | empty |
| null, true, false | `null`, `True`, `False` |
| a number, an array, an empty object | its JSON |
| a string | the string, with an apostrophe before it if it could be taken for any of the above, or for a formula |

A string that has only apostrophes before such a text gets one more, so the escape can always be undone. Quotes mean
nothing, because a spreadsheet does not keep them. A column's name is the path to its values, with dots between the
names. A backslash makes the next character part of a name, except that a backslash and `0` stand for NUL. The column
`@id` or one of the metadata marks a table as written in this way.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

ID: Final = "@id"
COLLECTION: Final = "@collection"
METADATA: Final = "@metadata"
_WORDS: Final = {b"true": "True", b"false": "False"}
_LITERALS: Final = {"True": "true", "False": "false", "null": "null"}
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?")
# After any apostrophes: nothing, a space that a reader may trim, a formula, a word of JSON, a number, or JSON.
_DOUBTFUL: Final = re.compile(
    r"'*(?:\Z|[\s=+\-@\[{]|(?i:true|false|null)\s*\Z|[.,]?[0-9][0-9.,]*(?:[eE][+-]?[0-9]+)?\s*\Z)"
)
_DOUBTFUL_NAME: Final = re.compile(r"'*(?:\Z|[\s=+\-@\ufeff])|.*\s\Z", re.DOTALL)
_OWN_COLUMN: Final = re.compile(r"@id|@collection|@metadata\.@?[\w.-]+")  # These names are not formulas.
_NAME_OR_DOT: Final = re.compile(r"\\(.)|(\.)|([^\\.]+|\\)", re.DOTALL)
_decode_string = msgspec.json.Decoder(str).decode
_validate = msgspec.json.Decoder(msgspec.Raw).decode


def is_marked(heading: Iterable[str]) -> bool:
    """Return whether a table with these cells in its header is written in this way."""
    return any(cell in (ID, COLLECTION) or cell.startswith(f"{METADATA}.") for cell in heading)


# ---- values


def write_cell(json: bytes) -> str:
    """Return the cell of a JSON value."""
    if json.startswith(b'"'):
        text = _decode_string(json)
        return f"'{text}" if _DOUBTFUL.match(text) else text
    return _WORDS.get(json) or json.decode()


def read_text(cell: str) -> str:
    """Return the string in a cell."""
    return cell[1:] if cell.startswith("'") and _DOUBTFUL.match(cell) else cell


def read_cell(cell: str) -> str | None:
    """Return the JSON of a cell, or None if `write_cell` gives such a cell for no value."""
    if cell.startswith("'") or not _DOUBTFUL.match(cell):
        return msgspec.json.encode(read_text(cell)).decode()
    if cell in _LITERALS or _NUMBER.fullmatch(cell):
        return _LITERALS.get(cell, cell)
    try:
        return cell if cell.startswith(("[", "{")) and _validate(cell) else None
    except msgspec.DecodeError, RecursionError:
        return None


# ---- names


def column_of(parent: str | None, name: str) -> str:
    """Return the column of a member: of the document, or of the object that has the column `parent`."""
    escaped = name.replace("\\", "\\\\").replace(".", "\\.").replace("\0", "\\0")
    if parent is not None:
        return f"{parent}.{escaped}"
    return f"\\{name}" if name in (ID, COLLECTION) else escaped


def write_heading(column: str) -> str:
    """Return a column's cell in the header."""
    return f"'{column}" if _DOUBTFUL_NAME.match(column) and not _OWN_COLUMN.fullmatch(column) else column


def read_heading(cell: str) -> str:
    """Return the column that a cell of the header names."""
    if cell.startswith("'") and _DOUBTFUL_NAME.match(cell):
        return cell[1:]
    return cell.strip()


def path_of(column: str) -> list[str]:
    """Return the names that lead from a document to a column's value."""
    if column in (ID, COLLECTION):
        return [METADATA, column]
    path = [""]
    for escaped, dot, plain in _NAME_OR_DOT.findall(column):
        if dot:
            path.append("")
        else:
            path[-1] += "\0" if escaped == "0" else escaped or plain
    return path


def document_of(paths: Sequence[list[str]], values: Iterable[str]) -> bytes:
    """Put the JSON of each column at its path, unless it is "". Raises ValueError if two values claim one place."""
    document: dict[str, Any] = {}
    for path, json in zip(paths, values, strict=True):
        if not json:
            continue
        holder = document
        for name in path[:-1]:
            holder = holder.setdefault(name, {})
            if type(holder) is not dict:
                break
        if type(holder) is not dict or path[-1] in holder:
            raise ValueError(f"it has two values for '{'.'.join(path)[:100]}', or a value beside its members")
        holder[path[-1]] = msgspec.Raw(json.encode())
    return msgspec.json.encode(document)
