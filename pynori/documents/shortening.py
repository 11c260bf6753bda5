"""Shortens the JSON of a large document for a table, which shows only the beginning of each value."""

from __future__ import annotations

import re
from typing import Final

import msgspec

WHOLE_SIZE_BYTES_MAX: Final = 16_384  # a larger document is shortened, to about this size
VALUE_SIZE_BYTES_MAX: Final = 1_024
_KEPT_METADATA: Final = ("@id", "@collection", "@change-vector", "@last-modified", "@flags")
_TOKEN: Final = re.compile(rb'"(?:[^"\\]|\\u[0-9a-fA-F]{4}|\\[^u])*+("?)|[][{},:]')
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def shortened(json: bytes) -> msgspec.Raw:
    """Return a small document unchanged, and of a large one the start of its first members, marked `@shortened`."""
    if len(json) <= WHOLE_SIZE_BYTES_MAX:
        return msgspec.Raw(json)
    members, size_bytes = _decode_members(json), 0
    metadata = _decode_members(members.pop("@metadata", b"{}"))
    kept: dict[str, object] = {}
    for name, value in members.items():
        beginning = _truncate(memoryview(value))
        kept[name] = msgspec.Raw(beginning)
        size_bytes += len(name) + len(beginning)
        if size_bytes > WHOLE_SIZE_BYTES_MAX:
            break
    kept["@metadata"] = {name: metadata[name] for name in _KEPT_METADATA if name in metadata} | {"@shortened": True}
    return msgspec.Raw(msgspec.json.encode(kept))


def _truncate(value: memoryview) -> bytes:
    """Truncate a JSON value after a whole item or inside a string, and close its brackets so that it stays valid."""
    if len(value) <= VALUE_SIZE_BYTES_MAX or value[0] not in b'"[{':
        return bytes(value)
    text = bytes(value[:VALUE_SIZE_BYTES_MAX])
    closers = b""  # the brackets that would close all that is open, innermost first
    previous = b""  # the token before this one
    end = 0  # the last offset at which the text can be cut
    ending = b""  # what has to follow a cut at `end`
    for token in _TOKEN.finditer(text):
        if token[1] == b"":  # a string that does not end
            is_value = previous == b":" or not closers.startswith(b"}")  # and not the name of a member
            if is_value:
                end, ending = token.end(), '…"'.encode() + closers
            break
        previous = token[0]
        if previous in (b"[", b"{"):
            closers = (b"]" if previous == b"[" else b"}") + closers
            end, ending = token.end(), closers
        elif previous in (b"]", b"}"):
            closers = closers[1:]
        elif previous == b",":
            end, ending = token.start(), closers
    return text[:end].decode(errors="ignore").encode() + ending
