"""Puts a short, complete response of /queries into the formats of /streams/queries."""

from __future__ import annotations

import msgspec

from pynori.queries.json_text import encode


class _Stream(msgspec.Struct, rename="pascal", gc=False):
    """The members of a response that a stream has too, in the order of the stream."""

    result_etag: int
    is_stale: bool
    index_name: str
    total_results: int
    index_timestamp: str
    results: list[msgspec.Raw] | msgspec.UnsetType


_decode = msgspec.json.Decoder(_Stream).decode


def as_object(response: bytes) -> bytes:
    """Return the stream as one JSON object."""
    return encode(_decode(response))


def as_lines(response: bytes) -> bytes:
    """Return the stream as JSON Lines."""
    stream = _decode(response)
    lines = [b'{"Item":%b}\n' % result for result in stream.results or ()]
    stream.results = msgspec.UNSET  # the first line has only the statistics
    return b"".join([b'{"Stats":%b}\n' % encode(stream), *lines])
