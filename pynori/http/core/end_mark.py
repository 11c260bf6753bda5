"""Shows by the content of a response whether it is complete.

HTTP's framing does not survive every proxy: one may end a response in good order although the server has cut it. So a
client can ask for an end mark. The response names the mark in a header field, and its body ends with it. The mark is
random, so that no stored value can imitate it. `runtime/net/http_connection.py` and the Studio check and remove it.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from functools import cache

from pynori.http.core.request import Request
from pynori.http.core.response import Response, StreamResponse, field
from pynori.runtime.net.http_connection import END_MARK_FIELD, MARK_ALWAYS, MARK_STREAMED
from pynori.runtime.system.rand import SystemRand

_FIELD_NAME = END_MARK_FIELD.lower().encode("ascii")
_WISHES = (MARK_STREAMED.encode("ascii"), MARK_ALWAYS.encode("ascii"))
_RANDOM_SIZE_BYTES = 16
_HELD_SIZE_BYTES = 3  # a line end, which may be CR LF, and the character before it

log = logging.getLogger("pynori.http")


def mark_whole(response: Response) -> Response:
    """Return a copy of a successful response with an end mark, and any other response as it is."""
    if response.status != 200:
        return response
    mark = _new_mark()
    marked = Response(200, response.body + mark, response.fields + mark_fields(mark), response.content_type)
    marked.close = response.close
    marked.is_encodable = response.is_encodable
    return marked


def choose_mark(request: Request, response: StreamResponse) -> bytes:
    """Return the end mark for a streamed response, or b"" if it gets none."""
    is_wanted = request.fields.get(_FIELD_NAME) in _WISHES
    return _new_mark() if is_wanted and response.status == 200 and response.size_bytes is None else b""


def mark_fields(mark: bytes) -> bytes:
    """Return the header lines of a response that ends with this mark."""
    return field(END_MARK_FIELD, mark.decode("ascii")) + field("Vary", END_MARK_FIELD)


async def with_evident_end(chunks: AsyncIterator[bytes], mark: bytes) -> AsyncIterator[bytes]:
    """Yield the bytes of the chunks, and then the mark.

    The last bytes of each chunk are held back until the next chunk arrives. If a stream of lines is cut between two
    chunks, it then ends within a line, which a parser of JSON lines notices even without a mark.
    """
    held = b""
    async for chunk in chunks:
        if len(chunk) <= _HELD_SIZE_BYTES:
            held += chunk
            continue
        yield b"".join((held, memoryview(chunk)[:-_HELD_SIZE_BYTES]))
        held = chunk[-_HELD_SIZE_BYTES:]
    if held or mark:
        yield held + mark


@cache
def warn_once_of_old_proxy() -> None:
    """Tell the operator that a proxy has asked for a stream by HTTP/1.0, for a client that has asked for no mark."""
    log.warning(
        "a proxy speaks HTTP/1.0 to this server, so its clients may take a streamed response that was cut for a "
        "complete one. Make it use HTTP/1.1, in nginx with proxy_http_version 1.1."
    )


def _new_mark() -> bytes:
    return SystemRand().random_bytes(_RANDOM_SIZE_BYTES).hex().encode("ascii")
