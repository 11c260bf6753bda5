"""Turns a row into a document with its collection, id and body, or explains why the row is rejected.

`DocumentMaker` does that. The rest of the module has its two helpers. `without_wrappers` converts MongoDB's extended
JSON, such as {"$numberInt": "7"}, to plain values. An invalid wrapper stays as it is, and so does one without a plain
counterpart ($binary, $regularExpression, $timestamp). `explain` finds a helpful message for invalid JSON.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from pynori import limits
from pynori.documents.export.rules import MEMBER as RULES
from pynori.documents.numbers import id_prefix
from pynori.importer.contents import QUERY_METADATA
from pynori.importer.options import ImportOptions
from pynori.importer.rows import EMPTY, Row, excerpt
from pynori.importer.rules import FileRules
from pynori.runtime.time.clock import wire_time
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.text.filters import lower

Members = dict[str, msgspec.Raw]

_DOLLAR, _OPENING_BRACE = b"${"
_CONTROL = re.compile("[\0-\x1f\x7f]")
_decode_members = msgspec.json.Decoder(Members).decode
_decode_string = msgspec.json.Decoder(str).decode
_encode = msgspec.json.Encoder().encode


class Rejected(Exception):
    """Why a row makes no document."""


class DocumentMaker:
    """Makes the documents of one import."""

    def __init__(self, options: ImportOptions) -> None:
        self._options = options
        self.rules = FileRules(options)
        self.prefix = id_prefix(options.collection or "")
        self._collection = msgspec.Raw(_encode(options.collection))
        self._ending = b',"@metadata":{"@collection":%b}}' % _encode(options.collection)
        self._id_name = "_id" if options.id_field is None else options.id_field
        self._decode_essentials = _essentials_decoder(self._id_name)
        self.has_own_collections = False  # whether a row has named its collection
        self.bare_id = ""  # the id of the latest row without the prefix, if the row has it so
        self.loses_key = False  # whether the id of the latest row has the prefix of a collection that it leaves
        self._has_skipped_records = False
        self._has_unwrapped = False
        self._has_used_own_ids = False

    def make(self, row: Row) -> tuple[str, bytes]:
        """Return the id and the body of a row's document. The id is "" if it needs a new one. Raises: Rejected."""
        self.bare_id = ""
        self.loses_key = False
        if row.reason:
            raise Rejected(row.reason)
        text = row.text
        if row.key is not None:
            return self._of_sql(row, row.key)
        try:
            essentials = self._decode_essentials(text)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            essentials = None
        lacks_id_field = essentials and not essentials.id and self._options.id_field is not None
        if (
            essentials is None
            or essentials.metadata
            or self._options.collection is None
            or _DOLLAR in text
            or lacks_id_field
        ):
            members = self._members(text)
            id, body = self._apply_metadata(members, row), _encode(members)
        else:  # the usual row needs nothing but its metadata appended
            id = self._id_from_field(essentials.id, self.prefix, row.member_name)
            without_closing_brace = text.rstrip()[:-1].rstrip()
            body = without_closing_brace + (
                self._ending[1:] if without_closing_brace[-1] == _OPENING_BRACE else self._ending
            )
        if id:
            _check_id(id)
        return id, body

    def _of_sql(self, row: Row, key: str) -> tuple[str, bytes]:
        """Make the document of a SQL row. Its JSON is known to be valid, and no field name has a special meaning."""
        if key:
            if _CONTROL.search(key):
                raise Rejected(f"the id {excerpt(key)} contains a control character")
            self.bare_id = key
            id = self.prefix + key
            _check_id(id)
        elif self._options.id_field is not None:
            id = self._id_from_field(_field_at(_decode_members(row.text), self._id_name), self.prefix)
            _check_id(id)
        else:
            id = ""
        return id, row.text[:-1] + self._ending

    def notes(self) -> list[str]:
        """Return notes for the user about what was done to the rows so far without an option asking for it."""
        notes = {
            "MongoDB's wrappers become plain values. To keep them, use --plain-json.": self._has_unwrapped,
            "The ids come from the field _id. For others, use --id-field or --new-ids.": self._has_used_own_ids,
            "The records of migrations and of generated numbers count as empty rows.": self._has_skipped_records,
            "The rules in the file are imported too. To leave them out, use --no-rules.": self.rules.are_present,
        }
        return [note for note, holds in notes.items() if holds]

    def _members(self, text: bytes) -> Members:
        try:
            members = _decode_members(text)
            # A row with @metadata was a document already, and stays what it was.
            if WRAPPER.search(text) and "@metadata" not in members and not self._options.plain_json:
                members = _decode_members(without_wrappers(text))
                self._has_unwrapped = True
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            if self._options.nulls and (repaired := with_nulls(text, self._options.nulls)) != text:
                return self._members(repaired)
            raise Rejected(explain(text, error)) from None
        return members

    def _apply_metadata(self, members: Members, row: Row) -> str:
        """Complete the row's own @metadata, and return its id."""
        options = self._options
        try:
            metadata = _decode_members(members.get("@metadata", b"{}"))
        except msgspec.DecodeError:
            raise Rejected("its @metadata is not a JSON object") from None
        for name in QUERY_METADATA:
            metadata.pop(name, None)
        if (carried := metadata.pop(RULES, None)) is not None:
            self.rules.add(bytes(carried), row.line)
        if own_collection := _id_text(metadata.get("@collection")):
            self.has_own_collections = True
            if self.rules.take_record(own_collection, _id_text(metadata.get("@id")), row.text):
                self._has_skipped_records = True
                raise Rejected(EMPTY)
            self.rules.note_source(own_collection)
        if options.collection is not None:
            metadata["@collection"] = self._collection
        id = "" if options.changes_ids else _id_text(metadata.get("@id"))
        self.loses_key = options.collection is not None and _loses_key(id, own_collection, self.prefix)
        if not id:
            metadata.pop("@id", None)
            collection = _id_text(metadata.get("@collection"))
            if not collection:
                raise Rejected("no collection: its @metadata has no @collection, and --collection is not given")
            id = self._id_from_field(_field_at(members, self._id_name), id_prefix(collection), row.member_name)
            if not id and options.collection is None:
                raise Rejected("no id: its @metadata has no @id, and --id-field is not given")
        members["@metadata"] = msgspec.Raw(_encode(metadata))
        return id

    def _id_from_field(self, field: msgspec.Raw | None, prefix: str, member_name: str | None = None) -> str:
        """Return the id from a row's id field or from its name in an object of rows, or "" if it needs a new one."""
        name = self._options.id_field
        if self._options.new_ids:
            return ""
        if name is None and member_name is not None:
            value = member_name
        elif name is None:
            if not field or not (value := _id_text(field)):
                return ""
            self._has_used_own_ids = True
        elif not field:
            raise Rejected(f"no field {name} for the id")
        elif not (value := _id_text(field)):
            raise Rejected(f"the id field {name} must be a non-empty string or a number")
        if _CONTROL.search(value):
            raise Rejected(f"the id {excerpt(value)} contains a control character")
        if "/" in value and lower(value).startswith(lower(prefix)):
            return value
        self.bare_id = value
        return prefix + value


def _loses_key(id: str, own_collection: str, new_prefix: str) -> bool:
    """Return whether an id has a key in a row's own collection, which may be unknown, but not under a new prefix."""
    if "/" not in id or lower(id).startswith(lower(new_prefix)) or own_collection.startswith("@"):
        return False
    return not own_collection or lower(id).startswith(lower(id_prefix(own_collection)))


def _field_at(members: Members, path: str) -> msgspec.Raw | None:
    """Return the member of this name or, if there is none, the value to which its parts between dots lead."""
    if path in members:
        return members[path]
    name, _, rest = path.partition(".")
    inner = bytes(members.get(name, b""))
    return _field_at(_decode_members(inner), rest) if inner.startswith(b"{") else None


def _essentials_decoder(id_name: str) -> Callable[[bytes], Any]:
    """Return a decoder that validates a whole object, but keeps only its `@metadata` and its id field.

    They become the attributes `metadata` and `id`, which are empty if the field is absent.
    """
    fields = [(name, msgspec.Raw, msgspec.Raw()) for name in ("metadata", "id")]
    try:
        shape = msgspec.defstruct("Essentials", fields, rename={"metadata": "@metadata", "id": id_name}, gc=False)
    except ValueError:  # no field of a struct can have this name
        return lambda text: None
    return msgspec.json.Decoder(shape).decode if id_name else lambda text: None


def _id_text(value: msgspec.Raw | None) -> str:
    """Return a JSON string, or the digits of a JSON number, as text for an id. Return "" for any other value."""
    text = bytes(value or b"null")
    if text.startswith(b'"'):
        return _decode_string(text)
    return text.decode() if text[0] in b"-0123456789" else ""


def _check_id(id: str) -> None:
    if len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
        raise Rejected(f"the id is longer than ID_SIZE_BYTES_MAX = {limits.ID_SIZE_BYTES_MAX} bytes")
    if "\0" in id:
        raise Rejected(f"the id {excerpt(id)} contains a NUL character")
    if id.endswith(("/", "|")):
        raise Rejected(f"the id {excerpt(id)} ends with '/' or '|', which would make the server generate an id")


WRAPPER = re.compile(rb'"\$(?:oid|date|number(?:Int|Long|Double|Decimal)|uuid|symbol|undefined)"\s*:')
_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_decode = msgspec.json.Decoder(float_hook=lambda text: msgspec.Raw(text.encode())).decode


def without_wrappers(text: bytes) -> bytes:
    """A JSON object with plain values. Numbers keep their digits. Raises: msgspec.DecodeError, RecursionError."""
    return msgspec.json.encode({name: _plain(value) for name, value in _decode(text).items()})


def _plain(value: Any) -> Any:
    if type(value) is list:
        return [_plain(member) for member in value]
    if type(value) is not dict:
        return value
    if len(value) == 1:
        match next(iter(value.items())):
            case "$oid" | "$uuid" | "$symbol", str(text):
                return text
            case "$numberInt" | "$numberLong" | "$numberDouble" | "$numberDecimal", str(text):
                # NaN and Infinity become strings, which is how RavenDB's clients store them.
                return msgspec.Raw(text.encode()) if _NUMBER.fullmatch(text) else text
            case "$date", moment:
                return _moment(moment) or value
            case "$undefined", True:
                return None
    return {name: _plain(member) for name, member in value.items()}


def _moment(value: Any) -> str | None:
    try:
        if isinstance(value, str):
            moment = parse_timestamp(value)
            return wire_time(moment if moment.tzinfo else moment.replace(tzinfo=UTC))
        milliseconds = int(value["$numberLong"] if isinstance(value, dict) else value)
        return wire_time(_EPOCH + timedelta(milliseconds=milliseconds))
    except ValueError, TypeError, KeyError, OverflowError:
        return None


_STRING = rb'"[^"\\]*(?:\\.[^"\\]*)*(?:"|\\?\Z)'
_STRINGS = re.compile(_STRING, re.DOTALL)
_WORDS = re.compile(_STRING + rb"|(-?\b[A-Za-z]+\b)", re.DOTALL)
# Patterns for the text outside of strings. {} stands for the match.
_FAULTS = (
    (r"^\s*(//|/\*|#)", "JSON allows no comments"),
    (r"^\s*\[", "the row is an array"),
    (r"^\s*[^{\s]", "the row does not begin with a brace"),
    ("['\u201c\u201d\u201e]", "JSON needs straight double quotes, not {}"),
    (r"-?\b(NaN|nan|Infinity|inf|None|undefined)\b", "JSON has no {0}; --null={0} stores null for it"),
    (r"\b(True|False|TRUE|FALSE|NULL|Null)\b", "{} must be in lower case"),
    (r"\b(ObjectId|ISODate|NumberLong)\b", "{} belongs to MongoDB's shell; use mongoexport"),
    (r"//|/\*", "JSON allows no comments"),
    (r",\s*[}\]]", "JSON allows no comma before a closing bracket"),
    ("\xa0", "there is a no-break space between the values"),
)


def explain(text: bytes, error: Exception) -> str:
    """The reason for rejecting a row that the parser has refused with `error`."""
    outside = _STRINGS.sub(b'""', text).decode(errors="replace")
    for pattern, reason in _FAULTS:
        if match := re.search(pattern, outside):
            return "not a JSON object: " + reason.format(match[0])
    if any(min(string) < 0x20 for string in _STRINGS.findall(text)):
        return "not a JSON object: a string contains a raw tab, line break or control character; write it as \\t or \\n"
    return f"not a JSON object: {error}"


def with_nulls(text: bytes, words: Container[str]) -> bytes:
    """The text with null for each of these words that stands outside of a string."""
    return _WORDS.sub(lambda match: b"null" if match[1] and match[1].decode() in words else match[0], text)
