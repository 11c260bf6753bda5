"""Finds the rows in a JSON file that wraps them in one outer object, the *envelope*.

Known envelopes are GeoJSON, responses of CouchDB and RavenDB, and tables of pandas. They are recognized from an
*outline* of the first object in a sample of the file. An unknown object with a list in it could just as well be a
single document, so the importer then asks the user, or says in a note what it has assumed.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

import msgspec

from pynori.importer.objects.scanner import Scanner
from pynori.importer.options import ImportOptions
from pynori.importer.rows import BrokenFile, Row, excerpt, readable

COUCHDB = "CouchDB's _all_docs"
_SEARCH_DEPTH_MAX = 3  # objects within objects, in which lists of rows are looked for


@dataclass(frozen=True, slots=True)
class Envelope:
    """Where the rows of a JSON file are."""

    path: tuple[str, ...] = ()  # (): the values of the file are the rows
    kind: str = ""
    note: str = ""


@dataclass(slots=True)
class _Outline:
    """The first object of a file, as far as the sample shows it."""

    values: dict[tuple[str, ...], str] = field(default_factory=dict)  # by path; of an array "[" and its first element
    line_count: int = 1
    is_alone: bool = True


def find_envelope(sample: str, options: ImportOptions, *, is_lines: bool) -> Envelope:
    """Return where the rows are, or raise BrokenFile with a question for the user.

    `is_lines` means that the options or the file's name declare it to be JSON lines.
    """
    if options.rows_at == "." or (options.rows_at is None and is_lines):
        return Envelope()
    outline = _outline(sample)
    recognized = _known(outline.values)
    if options.rows_at is not None:
        path = (options.rows_at,) if (options.rows_at,) in outline.values else tuple(options.rows_at.split("."))
        return recognized if recognized and recognized.path == path else Envelope(path)
    if not outline.is_alone or {("@metadata",), ("_id",), (options.id_field,)} & outline.values.keys():
        return Envelope()
    if recognized:
        return recognized
    _refuse_columns(outline.values)
    lists = [path for path, value in outline.values.items() if value.startswith("[{")]
    if not lists:
        return Envelope()
    if len(lists) == 1 and options.form == "json":
        return Envelope(lists[0], note=f"The rows are in {excerpt('.'.join(lists[0]))}; the rest is left out.")
    choices = " or ".join(f"--rows-at {excerpt('.'.join(path))}" for path in lists[:5])
    if outline.line_count == 1 and options.form is None:  # this is also a valid file of JSON lines
        return Envelope(note=f"The file is one object, and becomes one document. For the rows in it, use {choices}.")
    raise BrokenFile(f"the file is one object that contains a list. Use {choices}, or --rows-at . for one document.")


class _CouchRow(msgspec.Struct):
    doc: msgspec.Raw = msgspec.Raw(b"null")


def couchdb_document(row: Row) -> Row:
    """The document within a row of `_all_docs`."""
    try:
        document = bytes(msgspec.json.decode(row.text, type=_CouchRow).doc)
    except (msgspec.DecodeError, RecursionError):
        return row
    if document == b"null":
        return Row(row.line, row.text, "the row has no document; query CouchDB with include_docs=true")
    return Row(row.line, document, row.reason)


def _outline(sample: str) -> _Outline:
    outline = _Outline()
    scanner = Scanner(iter([sample]))
    scanner.peek()
    first_line = scanner.line()
    try:
        _outline_members(scanner, (), outline.values)
    except BrokenFile:  # the sample has ended, or the first of many lines is damaged
        outline.line_count = sample.strip().count("\n") + 1
        outline.is_alone = not re.search(r"\}\r?\n\{", sample)
    else:
        outline.line_count = scanner.line() - first_line + 1
        outline.is_alone = not scanner.peek()
    return outline


def _outline_members(scanner: Scanner, parent: tuple[str, ...], values: dict[tuple[str, ...], str]) -> None:
    """Add the members of the object at the scanner's position to `values`, as `_Outline` describes them."""
    for name in scanner.members():
        path = (*parent, readable(name))
        values[path] = scanner.peek()
        if values[path] == "{" and len(path) < _SEARCH_DEPTH_MAX:
            _outline_members(scanner, path, values)
        elif values[path] == "[":
            for _, text in scanner.elements():
                if values[path] == "[":
                    values[path] += text
        else:
            values[path] = scanner.value()


def _known(values: dict[tuple[str, ...], str]) -> Envelope | None:
    """Return the known envelope that an outline's values match, or None."""

    def first_row(name: str) -> str:
        return values.get((name,), "") if values.get((name,), "").startswith("[") else ""

    features = first_row("features")
    if values.get(("type",)) == '"FeatureCollection"' or ('"Feature"' in features and '"geometry"' in features):
        return Envelope(("features",), "GeoJSON")
    if first_row("rows") == "[" and ("total_rows",) in values:
        return Envelope(("rows",), COUCHDB)
    if all(word in first_row("rows") for word in ('"key"', '"value"', '"rev"')):
        return Envelope(("rows",), COUCHDB)
    if '"_id"' in first_row("docs"):
        return Envelope(("docs",), "CouchDB documents")
    if '"@metadata"' in first_row("Results"):
        return Envelope(("Results",), "a RavenDB or Pynori response")
    if ("schema", "pandas_version") in values:
        return Envelope(("data",), "a pandas table")
    return None


def _refuse_columns(values: dict[tuple[str, ...], str]) -> None:
    """Raise BrokenFile for the formats in which pandas writes a table without an object for each row."""
    names = [path[0] for path in values if len(path) == 1]
    by_column = names and all((name, "0") in values for name in names)
    by_index = names[:2] == ["0", "1"] and values[("0",)] == "{"
    is_split = names[:2] in (["columns", "index"], ["columns", "data"]) and values[("columns",)].startswith('["')
    if by_column or by_index or is_split:
        raise BrokenFile(
            "this looks like a table that pandas has written as one object. "
            "Save it with to_json(orient='records'), or use --rows-at . for one document"
        )
