"""The options of an import. One table gives the flags of the command line and the keys of the HTTP route."""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from pynori.letters import to_lower
from pynori.runtime.time.timestamps import expand_format, parse_formatted

FORMS = ("json", "jsonl", "csv", "xlsx", "parquet")
TYPES = ("text", "number", "boolean", "date", "json")
NO_SEPARATOR = "\x1f"  # the unit separator, which text does not hold
SEPARATOR_NAMES = {"comma": ",", "semicolon": ";", "tab": "\t", "bar": "|", "space": " ", "none": NO_SEPARATOR}


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """What the user has said; OPTIONS describes each field. None leaves the choice to the importer."""

    collection: str | None = None
    id_field: str | None = None
    new_ids: bool = False
    full_ids: bool = field(default=False, repr=False)  # It changes no row, so a run with it resumes one without.
    replace: bool = False
    merge: bool = False
    form: str | None = None
    encoding: str | None = None
    separator: str | None = None
    quote: str | None = None  # "": values have no quotes
    trim: bool | None = None
    heading_line: int | None = None
    names: tuple[str, ...] | None = None
    sheet: str | None = None
    keep_text: bool = False
    types: tuple[tuple[str, str], ...] = ()  # column, type
    decimal: str | None = None
    date_formats: tuple[str, ...] = ()
    nulls: tuple[str, ...] = ()
    rows_at: str | None = None
    plain_json: bool = False
    allow_partial: bool = False
    no_rules: bool = field(default=False, repr=False)  # It changes no row, so a run with it resumes one without.
    start_over: bool = False

    @property
    def changes_ids(self) -> bool:
        """Whether the rows of an export get other ids than they had in their source."""
        return self.new_ids or self.id_field is not None


@dataclass(frozen=True, slots=True)
class Option:
    """One option as users write it."""

    name: str
    field: str
    value: str  # how the help shows its value; "": it is a switch
    help: str
    parse: Callable[[str], Any] = str  # raises ValueError
    is_repeatable: bool = False


def _one_of(choices: Mapping[str, Any]) -> Callable[[str], Any]:
    def parse(text: str) -> Any:
        if to_lower(text) not in choices:
            raise ValueError("expected one of " + ", ".join(f"'{choice}'" for choice in choices if choice))
        return choices[to_lower(text)]

    return parse


_switch = _one_of({"": True, "yes": True, "true": True, "1": True, "no": False, "false": False, "0": False})


def _encoding(text: str) -> str:
    try:
        name = codecs.lookup(text).name
        if name in ("idna", "punycode"):  # these encode host names
            raise LookupError(name)
        "a".encode(name)
    except LookupError, UnicodeError:
        raise ValueError("expected an encoding such as utf-8, utf-16, windows-1252 or shift-jis") from None
    return name


def _separator(text: str) -> str:
    separator = "\t" if text == "\\t" else SEPARATOR_NAMES.get(text.lower(), text)
    if len(separator) != 1 or separator in "\"'\r\n":
        raise ValueError("expected one character other than a quote, or " + ", ".join(SEPARATOR_NAMES))
    return separator


def _line(text: str) -> int:
    if not text.isdecimal():
        raise ValueError("expected a line number, or 0")
    return int(text)


def _typed_column(text: str) -> tuple[str, str]:
    name, _, kind = text.rpartition("=")
    if not name or kind.lower() not in TYPES:
        raise ValueError("expected COLUMN=TYPE with one of the types " + ", ".join(TYPES))
    return name, to_lower(kind)


def _date_format(text: str) -> str:
    if text != "iso":
        text = expand_format(text)
        try:
            has_year = parse_formatted(datetime(2001, 2, 3, tzinfo=UTC).strftime(text), text).year == 2001
        except ValueError, re.error:
            has_year = False
        if not has_year:
            raise ValueError("expected iso, or a format with a year such as %d.%m.%Y")
    return text


OPTIONS = (
    Option("collection", "collection", "NAME",
           "The collection of the documents. Without it, the @metadata of each row names one."),
    Option("id-field", "id_field", "NAME",
           "The field with the id, or a path such as key.id. '7' becomes 'people/7'."),
    Option("new-ids", "new_ids", "", "Give each row a new id, even if it has an @id or _id.", _switch),
    Option("full-ids", "full_ids", "", "Keep an @id with another collection's prefix, although no key finds it.",
           _switch),
    Option("replace", "replace", "", "Replace a stored document that has the id of a row, and differs.", _switch),
    Option("merge", "merge", "", "Write a row's fields into the stored document of its id, and keep the others.",
           _switch),
    Option("format", "form", "|".join(FORMS), "The file format.", _one_of({form: form for form in FORMS})),
    Option("encoding", "encoding", "NAME", "The encoding if it is not UTF-8, such as windows-1252.", _encoding),
    Option("separator", "separator", "CHARACTER",
           "The character between values, or " + ", ".join(SEPARATOR_NAMES) + ".", _separator),
    Option("quote", "quote", "double|single|none", "The quotes around values.",
           _one_of({"double": '"', "single": "'", "none": "", '"': '"', "'": "'"})),
    Option("trim", "trim", "yes|no", "Whether to remove the spaces around unquoted values.", _switch),
    Option("heading-line", "heading_line", "NUMBER", "The line of the header row; 0 for none.", _line),
    Option("columns", "names", "A,B,...", "Column names that replace the header.", lambda text: tuple(text.split(","))),
    Option("sheet", "sheet", "NAME", "The sheet of a workbook."),
    Option("text", "keep_text", "", "Store all values of a table as strings.", _switch),
    Option("type", "types", "COLUMN=TYPE", "The type of a column: " + ", ".join(TYPES) + ".", _typed_column, True),
    Option("decimal", "decimal", "point|comma", "Read numbers such as 1,234.5 (point) or 1.234,5 (comma).",
           _one_of({"point": ".", "comma": ",", ".": ".", ",": ","})),
    Option("date-format", "date_formats", "FORMAT",
           "Store columns of this format, such as %d.%m.%Y or iso, as ISO dates.", _date_format, True),
    Option("null", "nulls", "WORD", "A word that means a missing value, such as NA or NaN.", str, True),
    Option("rows-at", "rows_at", "PATH",
           "The array or object of rows within JSON, such as data.items; '*' for the file's members, '.' for none."),
    Option("plain-json", "plain_json", "", "Keep MongoDB's wrappers, such as $oid and $date, as they are.", _switch),
    Option("allow-partial", "allow_partial", "", "Accept a query's results that are stale, or fewer than its matches.",
           _switch),
    Option("no-rules", "no_rules", "", "Ignore the unique rules, indexes, schemas and classes in JSON lines.", _switch),
    Option("start-over", "start_over", "", "Ignore earlier runs of this import instead of resuming.", _switch),
)  # fmt: skip


def parse_options(texts_of: Callable[[Option], Sequence[str]]) -> ImportOptions:
    """The options, from the values that the user has given for each. Raises: ValueError, with what is allowed."""
    fields: dict[str, Any] = {}
    for option in OPTIONS:
        values = []
        for text in texts_of(option):
            try:
                text.encode()
                values.append(option.parse(text))
            except ValueError as error:
                raise ValueError(f"--{option.name} cannot be {text!r}: {error}") from None
        if len(values) > 1 and not option.is_repeatable:
            raise ValueError(f"--{option.name} takes one value, but was given {len(values)} times")
        if values:
            fields[option.field] = tuple(values) if option.is_repeatable else values[0]
    options = ImportOptions(**fields)
    if options.new_ids and (options.id_field is not None or options.collection is None):
        raise ValueError("--new-ids requires --collection and cannot be used with --id-field")
    if options.replace and options.merge:
        raise ValueError("--replace and --merge cannot be used together")
    return options
