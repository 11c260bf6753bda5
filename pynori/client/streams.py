"""Reads the documents of a streamed response, which is one JSON object with the array `Results`.

Unlike JSON lines, that format has an end. So a stream that was cut is noticed with a server of any version, whatever a
proxy has made of its framing.
"""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator
from itertools import chain

import msgspec
from pynori_core.base import JsonError
from pynori_core.encoding import ArrayFramer

from pynori.errors import NodesNotReachable, OperationFailed

_RESULTS_NAME = re.compile(rb'"Results"\s*:\s*(?=\[)')
_BEFORE_ELEMENT = b"[, \t\r\n"
_split = msgspec.json.Decoder(list[msgspec.Raw]).decode


class _Ending(msgspec.Struct, rename="pascal"):
    """The members that follow the results. A stream that fails midway may end with its error."""

    error: str | None = None


def streamed_results(pieces: Iterator[bytes]) -> Iterator[msgspec.Raw]:
    """Yield the JSON of each result as it arrives.

    Raises NodesNotReachable if the stream is incomplete, and OperationFailed if it ends with an error.
    """
    beginning = _skip_to_results(pieces)
    try:
        if (results := _split_if_whole(beginning)) is not None:
            yield from results
            rest = b"".join([b"]}", *pieces])
        else:
            rest = yield from _split_pieces(chain([beginning], pieces))
        ending = msgspec.json.decode(b'{"Results":[' + rest, type=_Ending)
    except (JsonError, msgspec.DecodeError) as error:
        raise NodesNotReachable(f"the stream was interrupted before its end: {error}") from error
    if ending.error is not None:
        raise OperationFailed(f"the scan was interrupted: {ending.error}")


def _split_if_whole(beginning: bytes) -> list[msgspec.Raw] | None:
    """Return all results if the response has arrived in one piece, which then needs no search for their ends."""
    try:
        return _split(memoryview(beginning)[:-1]) if beginning.endswith(b"]}") else None
    except msgspec.DecodeError:  # Those brackets belong to a document.
        return None


def _split_pieces(pieces: Iterator[bytes]) -> Generator[msgspec.Raw, None, bytes]:
    """Yield the elements of an array, and return what follows the last one."""
    framer = ArrayFramer()
    unread: list[bytes] = []  # what has arrived after the last complete result
    for piece in pieces:
        end = framer.scan(piece)
        if end:
            elements = b"".join([*unread, piece[:end]]).lstrip(_BEFORE_ELEMENT)
            unread.clear()
            yield from _split(b"[%b]" % elements)
        unread.append(piece[end:])
    return b"".join(unread).lstrip(_BEFORE_ELEMENT)


def _skip_to_results(pieces: Iterator[bytes]) -> bytes:
    """Read up to the opening bracket of the results, and return what has arrived from there on."""
    beginning = b""
    for piece in pieces:
        beginning += piece
        if name := _RESULTS_NAME.search(beginning):
            return beginning[name.end() :]
    raise NodesNotReachable("the stream was interrupted before its first result")
