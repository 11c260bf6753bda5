"""Compares and merges the contents of documents.

The *content* of a document is its JSON without the metadata that a database or a query adds. The order of members,
spaces, the spelling of a number and the case of the collection's name are not part of it.
"""

from __future__ import annotations

from collections.abc import Container
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from typing import Any

import msgspec
from pynori_core.base import xxh3_64_of

from pynori.text.filters import lower

QUERY_METADATA = ("@projection", "@index-score", "@spatial")  # describes a result, and not its document
ADDED_METADATA = (
    *("@id", "@change-vector", "@last-modified", "@flags", "@attachments", "@counters", "@timeseries"),
    *QUERY_METADATA,
)
_NO_COLLECTION = "@empty"
_EXACT = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)
_INTEGER_DIGITS_MAX = 400  # A longer integer keeps its exponent, so that 1e999999 takes no memory.
_UNREADABLE = (msgspec.DecodeError, ValueError, ArithmeticError, RecursionError)


def _one_spelling(text: str) -> int | msgspec.Raw:
    number = _EXACT.normalize(Decimal(text))
    if number.adjusted() < _INTEGER_DIGITS_MAX and number == number.to_integral_value():
        return int(number)
    return msgspec.Raw(str(number).encode())


_decode = msgspec.json.Decoder(float_hook=_one_spelling).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_encode_sorted = msgspec.json.Encoder(order="sorted").encode


def _canonical_content(json: bytes) -> bytes:
    try:
        document = _decode(json)
        metadata = document.get("@metadata") or {}
        if isinstance(metadata, dict):
            if len(metadata) != 1 or "@collection" not in metadata:
                metadata = {name: value for name, value in metadata.items() if name not in ADDED_METADATA}
            metadata["@collection"] = _collection_key(metadata.get("@collection"))
            document["@metadata"] = metadata
        return _encode_sorted(document)
    except _UNREADABLE:
        return json


def is_same_document(stored: bytes, new: bytes) -> bool:
    """Return whether two documents have the same content."""
    return _canonical_content(stored) == _canonical_content(new)


def content_digest(json: bytes) -> int:
    """Return a hash of a document's content."""
    return xxh3_64_of(_canonical_content(json))


def with_ttl(json: bytes) -> bytes:
    """Return a document with the mark by which its `@expires` holds in any database. Other JSON stays as it is."""
    if b'"@expires"' not in json:
        return json
    try:
        members = _decode_members(json)
        metadata = _decode_members(members.get("@metadata", b"{}"))
    except _UNREADABLE:
        return json
    expires = bytes(metadata.get("@expires", b""))
    if not expires.startswith(b'"') or expires == b'""' or bytes(metadata.get("@ttl", b"")) == b"true":
        return json
    return msgspec.json.encode({**members, "@metadata": {**metadata, "@ttl": True}})


def collection_of(json: bytes) -> str:
    """Return the name of a document's collection in lower case."""
    try:
        metadata = _decode_members(_decode_members(json).get("@metadata", b"{}"))
        return _collection_key(_decode(metadata.get("@collection", b"null")))
    except _UNREADABLE:
        return _NO_COLLECTION


def _collection_key(name: Any) -> str:
    return lower(name) if name and isinstance(name, str) else _NO_COLLECTION


def merged(stored: bytes, new: bytes, ignored_names: Container[str] = ()) -> bytes:
    """Return the stored value with the members of the new one, also in nested objects. Numbers keep their digits."""
    if not (stored.lstrip().startswith(b"{") and new.lstrip().startswith(b"{")):
        return new
    members = _decode_members(stored)
    for name, value in _decode_members(new).items():
        if name in ignored_names:
            continue
        members[name] = msgspec.Raw(merged(bytes(members[name]), bytes(value))) if name in members else value
    return msgspec.json.encode(members)
