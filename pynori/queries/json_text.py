"""Extracts ("cuts") the value at a path from a document's JSON text without decoding it, so numbers keep their digits.

A result is JSON text too. A missing value is None, and null is the text `null`. A path is a list of parts:

- `Lines[]` enters an array. The rest of the path is applied to each item, and gives an array.
- `Lines[2]` takes one item.
- `[]` after an object enters its entries, each with `Key` and `Value`. The exception is a next name that the object has
  and none of its values do, which is read from the object itself.
- A name that is not stored may be computed, such as the length of an array (pynori/rql/members.py).
- If nothing is nested under `a`, the path `a.b` may mean a property whose name contains the dot.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec
from pynori_core.encoding import strict_json

from pynori.rql.members import LENGTH, computed_name, computed_value

RawObject = dict[str, msgspec.Raw]

_object = msgspec.json.Decoder(RawObject).decode
_array = msgspec.json.Decoder(list[msgspec.Raw]).decode
decode: Any = msgspec.json.Decoder().decode
_decode_any = msgspec.json.Decoder(float_hook=float).decode  # also numbers beyond a double, of earlier versions
encode: Callable[[Any], bytes] = msgspec.json.Encoder().encode

METADATA = "@metadata"


def strict(text: str) -> bytes:
    """Convert JSON from a client's string to standard JSON. Like a request body, it may have single quotes and NaN."""
    json = text.encode(errors="replace")
    return strict_json(json) or json


def fields_of(json: bytes) -> RawObject:
    """The properties of a JSON object, each as its text."""
    return _object(json)


def cut(fields: RawObject, parts: Sequence[str]) -> bytes | None:
    """Return the JSON text at a path, or None. `fields` are the properties of the object where the path begins."""
    if len(parts) == 1 and not parts[0].endswith("]"):
        value = fields.get(parts[0])
        return None if value is None else bytes(value)
    name, entered = split_part(parts[0])
    value = fields.get(name)
    if value is None and parts[0] in fields:
        value, entered = fields[parts[0]], None
    text = b"" if value is None else bytes(value)
    nested = _cut_value(text, entered, parts[1:]) if text else None
    if len(parts) == 1 or (nested is not None and text.startswith(b"{")):
        return nested
    # Try the first two parts as the name of one property, which then contains a dot.
    return cut(fields, (f"{parts[0]}.{parts[1]}", *parts[2:])) or nested


def _cut_value(text: bytes, entered: int | str | None, rest: Sequence[str]) -> bytes | None:
    """The JSON text at the rest of a path, below one value. entered: how the path enters the value's array."""
    if entered is None:
        return _cut_below(text, rest) if rest else text
    if text.startswith(b"{") and entered == "[]" and rest:
        return _cut_entries(_object(text), rest)
    if not text.startswith(b"["):
        return None
    if isinstance(entered, int):
        items = _array(text)
        return _cut_value(bytes(items[entered]), None, rest) if entered < len(items) else None
    return _cut_items(_array(text), rest, b"null") if rest else text


def _cut_below(text: bytes, rest: Sequence[str]) -> bytes | None:
    """The JSON text at a path that begins with a property of this value."""
    name = computed_name(rest[0])
    is_counted = name == LENGTH and len(rest) == 1
    if text.startswith(b"{"):
        fields = _object(text)
        return cut(fields, rest) or (b"%d" % len(fields) if is_counted else None)
    if text.startswith(b"["):
        # An array on the way is entered although the path does not say so.
        return b"%d" % len(_array(text)) if is_counted else _cut_items(_array(text), rest, None)
    value = computed_value(text, name) if name is not None and text.startswith(b'"') else None
    return None if value is None else _cut_value(encode(value), None, rest[1:])


def _cut_entries(fields: RawObject, rest: Sequence[str]) -> bytes:
    """Return an array of the values at a path in each entry of an object, as `[]` after an object means."""
    if split_part(rest[0])[0] not in ("Key", "Value"):
        name, _ = split_part(rest[0])
        is_own_property = name in fields and not any(_has_name(bytes(value), name) for value in fields.values())
        return _cut_items([encode(fields)] if is_own_property else fields.values(), rest, b"null")
    return _cut_items((encode({"Key": name, "Value": value}) for name, value in fields.items()), rest, b"null")


def _has_name(text: bytes, name: str) -> bool:
    """Whether an object, or one within an array, has a property of this name."""
    if text.startswith(b"["):
        return any(_has_name(bytes(item), name) for item in _array(text))
    return text.startswith(b"{") and name in _object(text)


def _cut_items(items: Iterable[bytes | msgspec.Raw], rest: Sequence[str], missing: bytes | None) -> bytes:
    """Return an array of each item's value at a path. An item without one gives `missing`, or nothing for None."""
    values = []
    for item in map(bytes, items):
        # In `Lines[].Count`, an object without a stored `Count` has no value. Its properties are not counted.
        value = (cut(_object(item), rest) if item.startswith(b"{") else _cut_below(item, rest)) or missing
        if value is not None:
            # Arrays of arrays come out flat, as the terms of an index over the same path do.
            values += [bytes(element) for element in _array(value)] if value.startswith(b"[") else [value]
    return b"[" + b",".join(values) + b"]"


def split_part(part: str) -> tuple[str, int | str | None]:
    """Split a part of a path into its name and its index: None, "[]" for all items, or the number of one item."""
    if not part.endswith("]"):
        return part, None
    name, bracket, inner = part[:-1].rpartition("[")
    if not bracket:
        return part, None
    return (name, int(inner)) if inner.isdecimal() else (name, "[]")


def texts_at(fields: RawObject, parts: Sequence[str]) -> list[str]:
    """Return every string at a path, such as the ids of documents to load. Other values are skipped."""
    json = cut(fields, parts)
    if json is None:
        return []
    value = _decode_any(json)
    if isinstance(value, str):
        return [value]
    texts = []
    pending = [value]
    while pending:
        value = pending.pop()
        if isinstance(value, str):
            texts.append(value)
        elif isinstance(value, list):
            pending.extend(reversed(value))
    return texts


def quoted(text: str) -> bytes:
    """A string as JSON."""
    return encode(text)


def with_metadata(json: bytes, more: bytes) -> bytes:
    """A stored document's JSON with more properties in its metadata, which is the last property.

    more: `"name":value` pairs, joined by commas.
    """
    assert json.endswith(b"}}"), "a stored document ends with its metadata"
    return json[:-2] + b"," + more + b"}}"
