"""Runs a request with an `Idempotency-Key` once, and gives a repetition of it the first response.

Browsers and proxies send a request again by themselves when its connection breaks before the response, and the program
that made the request is not told. The responses are kept in this node's memory, so a repetition that reaches another
node, or this one after a restart, is a new request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from hashlib import sha256

from pynori.errors import OutcomeNotKnown
from pynori.http.core.body import BodyStream
from pynori.http.core.response import Answer, Reply, Response, settle
from pynori.http.core.shapes import as_pynori_error, error_response
from pynori.limits import IDEMPOTENCY_CACHE_SIZE_BYTES, IDEMPOTENT_RESPONSE_SIZE_BYTES_MAX, LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.cache import LruCache
from pynori.runtime.scheduling import gil

IDEMPOTENCY_KEY = b"idempotency-key"

_ENTRY_SIZE_BYTES = 512  # an estimate of what an entry takes beside its response
_UNAVAILABLE = 503  # the status of a request that wrote nothing, and is meant to be retried
_INTERRUPTED = (
    "the connection broke while the server was carrying out the request. Check the result before repeating it."
)


async def fingerprint(parts: list[bytes], body: bytes) -> bytes:
    """Return a hash that is equal only for requests with the same parts and body. No part may contain a line end."""
    digest = sha256(b"\n".join([*parts, b""]))
    await gil.run(len(body) > LOOP_BODY_SIZE_BYTES_MAX, partial(digest.update, body))
    return digest.digest()


class IdempotentRequests:
    """The latest requests with an idempotency key. It belongs to the event loop."""

    def __init__(self) -> None:
        # The result of a future is None if the request may run again.
        self._responses = LruCache[bytes, asyncio.Future[Response | None]](IDEMPOTENCY_CACHE_SIZE_BYTES)

    async def run_once(
        self, fingerprint: bytes, url: str, stream: BodyStream | None, run: Callable[[], Reply]
    ) -> Answer:
        """Call `run`, unless a request with this fingerprint came before. Then wait for its response."""
        while (earlier := self._responses.get(fingerprint)) is not None:
            if (response := await asyncio.shield(earlier)) is not None:
                # A browser reads no response until it has sent its whole body.
                while stream is not None and await stream.read():
                    pass
                return response

        pending: asyncio.Future[Response | None] = asyncio.get_running_loop().create_future()
        self._responses.put(fingerprint, pending, _ENTRY_SIZE_BYTES)
        try:
            answer = await settle(run())
        except asyncio.CancelledError:
            self._finish(fingerprint, pending, error_response(OutcomeNotKnown(_INTERRUPTED), url))
            raise
        except Exception as failure:
            error = as_pynori_error(failure, url)
            wrote_nothing = error.status == _UNAVAILABLE and stream is None
            self._finish(fingerprint, pending, None if wrote_nothing else error_response(error, url))
            raise error from None
        # A streamed response is an export, which changes nothing.
        self._finish(fingerprint, pending, _response_to_keep(answer, url) if isinstance(answer, Response) else None)
        return answer

    def _finish(self, fingerprint: bytes, pending: asyncio.Future[Response | None], response: Response | None) -> None:
        if response is None:
            self._responses.pop(fingerprint)
        else:
            self._responses.put(fingerprint, pending, _ENTRY_SIZE_BYTES + len(response.body))
        pending.set_result(response)


def _response_to_keep(response: Response, url: str) -> Response:
    """Return the response, or an error in its place if it is too large to keep or may hold a secret."""
    if len(response.body) <= IDEMPOTENT_RESPONSE_SIZE_BYTES_MAX and b"no-store" not in response.fields:
        return response
    message = (
        f"the request was carried out with status {response.status}, but its response was lost and cannot be sent "
        "again. Check the result before repeating it."
    )
    return error_response(OutcomeNotKnown(message), url)
