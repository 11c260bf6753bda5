"""Finds the rows in a JSON file that wraps them in one outer object, the *envelope*.

Known envelopes are GeoJSON, the results of CouchDB, RavenDB and Pynori, and tables of pandas. They are recognized from
an *outline* of the first object in a sample of the file. An unknown object with objects in it could be a single
document as well as a set of them, so the importer then asks the user.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain

import msgspec

from pynori.importer.objects.scanner import Scanner
from pynori.importer.options import ImportOptions
from pynori.importer.rows import BrokenFile, Row, excerpt, readable

COUCHDB = "CouchDB's _all_docs"
STREAM = "a stream of RavenDB or Pynori"
_RESPONSE = "a RavenDB or Pynori response"
_STALE = "the export may be incomplete: its index was stale. Export it again, or use --allow-partial."
_CHOICES_SHOWN_MAX = 5
_SEARCH_DEPTH_MAX = 3  # objects within objects, in which lists of rows are looked for


@dataclass(frozen=True, slots=True)
class Envelope:
    """Where the rows of a JSON file are."""

    path: tuple[str, ...] | None = None  # None: the values of the file are the rows; (): the members of its object
    kind: str = ""
    is_response: bool = False  # whose other members may say that the rows are incomplete


@dataclass(slots=True)
class _Outline:
    """The first object of a file, as far as the sample shows it."""

    values: dict[tuple[str, ...], str] = field(default_factory=dict)  # by path; of an array "[" and its first element
    is_alone: bool = True


def find_envelope(sample: str, options: ImportOptions, *, is_lines: bool) -> Envelope:
    """Return where the rows are, or raise BrokenFile with a question for the user.

    `is_lines` means that the options or the file's name declare it to be JSON lines.
    """
    if options.rows_at in (".", "*"):
        return Envelope(None if options.rows_at == "." else ())
    outline = _outline(sample)
    values = outline.values
    recognized = _known(values)
    if options.rows_at is not None:
        path = (options.rows_at,) if (options.rows_at,) in values else tuple(options.rows_at.split("."))
        return recognized if recognized and recognized.path == path else Envelope(path)
    if _is_stream(values):
        return Envelope(kind=STREAM)
    id_paths = [("_id",)] if options.id_field is None else [(options.id_field,), tuple(options.id_field.split("."))]
    if not outline.is_alone or {("@metadata",), ("@extension",), *id_paths} & values.keys():
        return Envelope()
    if recognized and (not is_lines or recognized.kind == _RESPONSE):
        return recognized
    if is_lines:
        return Envelope()
    _refuse_columns(values)
    if not any(value.startswith(("{", "[{", "[[")) for value in values.values()):
        return Envelope()  # Nothing within it could be a row.
    choices = "".join(f"--rows-at {excerpt(path)}, " for path in _places_of_rows(values)[:_CHOICES_SHOWN_MAX])
    advice = f"For the rows in it, use {choices or '--rows-at with their path, '}or --rows-at . for one document."
    raise BrokenFile(f"the file is one object that contains others. {advice}")


def _places_of_rows(values: dict[tuple[str, ...], str]) -> list[str]:
    """Return the values of --rows-at that lead to nothing but objects, the outermost first."""
    has_only_objects: dict[tuple[str, ...], bool] = {}
    for path, value in values.items():
        has_only_objects[path[:-1]] = has_only_objects.get(path[:-1], True) and value == "{"
    paths = [path for path, value in values.items() if value.startswith("[{")]
    paths += [path for path, holds in has_only_objects.items() if holds]
    return [".".join(path) or "*" for path in sorted(paths, key=len)]


def _is_stream(values: dict[tuple[str, ...], str]) -> bool:
    """Return whether this is the first line of a stream in the format `jsonl`."""
    names = [path[0] for path in values if len(path) == 1]
    return (names == ["Stats"] and ("Stats", "IsStale") in values) or (
        names == ["Item"] and ("Item", "@metadata") in values
    )


class _Statistics(msgspec.Struct, rename="pascal"):
    is_stale: bool = False
    total_results: int = 0


class _StreamLine(msgspec.Struct, rename="pascal", forbid_unknown_fields=True):
    item: msgspec.Raw = msgspec.Raw()
    stats: _Statistics | None = None
    error: msgspec.Raw = msgspec.Raw(b"null")


def check_response_member(name: str, json: str, *, allow_partial: bool) -> None:
    """Raise BrokenFile if a member of a response says that its results are incomplete."""
    if name == "Error" and json != "null":
        raise BrokenFile(f"the export is incomplete: it ends with the error {excerpt(json)}")
    if name == "IsStale" and json == "true" and not allow_partial:
        raise BrokenFile(_STALE)


def stream_items(rows: Iterator[Row], *, allow_partial: bool) -> Iterator[Row]:
    """Yield the results in the lines of a stream. Raises BrokenFile if it says that they are incomplete."""
    match_count = item_count = 0
    for row in rows:
        try:
            line = msgspec.json.decode(row.text, type=_StreamLine)
        except msgspec.DecodeError, RecursionError:
            yield row
            continue
        check_response_member("Error", bytes(line.error).decode(), allow_partial=allow_partial)
        if line.stats is None:
            item_count += 1
            yield Row(row.line, bytes(line.item) or row.text, row.reason)
        elif line.stats.is_stale and not allow_partial:
            raise BrokenFile(_STALE)
        else:
            match_count += line.stats.total_results
    if item_count < match_count and not allow_partial:
        raise BrokenFile(
            f"the stream has {item_count} results of a query with {match_count} matches. If it was cut short, export "
            "it again. If the query left them out, as with limit or distinct, use --allow-partial."
        )


def whole_rows(rows: Iterator[Row]) -> Iterator[Row]:
    """Yield the rows. Raises BrokenFile if they end as an interrupted `pynori export` does.

    That leaves a lone brace in a file, and any part of a line in a pipe.
    """
    first = next(rows, None)
    if first is None:
        return
    for last in chain([first], rows):
        yield last
    is_export = b'"@change-vector"' in first.text
    if last.text.strip() == b"{" or (is_export and not _is_json(last.text)):
        raise BrokenFile(f"the export is incomplete: it breaks off in line {last.line}")


def _is_json(text: bytes) -> bool:
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except msgspec.DecodeError, RecursionError:
        return False
    return True


class _CouchRow(msgspec.Struct):
    doc: msgspec.Raw = msgspec.Raw(b"null")


def couchdb_document(row: Row) -> Row:
    """The document within a row of `_all_docs`."""
    try:
        document = bytes(msgspec.json.decode(row.text, type=_CouchRow).doc)
    except msgspec.DecodeError, RecursionError:
        return row
    if document == b"null":
        return Row(row.line, row.text, "the row has no document; query CouchDB with include_docs=true")
    return Row(row.line, document, row.reason)


def _outline(sample: str) -> _Outline:
    outline = _Outline()
    scanner = Scanner(iter([sample]))
    try:
        _outline_members(scanner, (), outline.values)
    except BrokenFile:  # the sample has ended, or the first of many lines is damaged
        outline.is_alone = not re.search(r"\}\r?\n\{", sample)
    else:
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
    names = {path[0] for path in values}
    is_response = names <= {"Results", "Error"} or not names.isdisjoint(("IsStale", "Includes"))
    if '"@metadata"' in first_row("Results") or (first_row("Results") and is_response):
        return Envelope(("Results",), _RESPONSE, is_response=True)
    if first_row("results") and values.get(("v",)) == "1" and names <= {"v", "results", "total", "index"}:
        return Envelope(("results",), _RESPONSE)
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
