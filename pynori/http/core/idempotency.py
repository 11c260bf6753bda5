"""Runs a request with a `Pynori-Idempotency-Key` once, and gives a repetition of it the first response.

Browsers and proxies send a request again by themselves when its connection breaks before the response, and the program
that made the request is not told. The responses are kept in this node's memory, so a repetition that reaches another
node, or this one after a restart, is a new request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from hashlib import sha256

from pynori.errors import InvalidArgument, OutcomeNotKnown
from pynori.http.core.body import BodyBroken, BodyStream
from pynori.http.core.response import Answer, Reply, Response, StreamResponse, close_chunks, settle
from pynori.http.core.shapes import as_pynori_error, error_response
from pynori.limits import IDEMPOTENCY_CACHE_SIZE_BYTES, IDEMPOTENT_RESPONSE_SIZE_BYTES_MAX, LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.threadsafe.cache import LruCache

IDEMPOTENCY_KEY = b"pynori-idempotency-key"  # `Idempotency-Key` belongs to the key-value service, and has other rules

_ENTRY_SIZE_BYTES = 512  # an estimate of what an entry takes beside the body of its response
_FIRST_ERROR = 400
_UNAVAILABLE = 503  # the status of a request that wrote nothing, and is meant to be retried
# How long a request goes on without its connection. It then counts against no limit, and its token may be revoked.
_GRACE_S = 1.0
_INTERRUPTED = "the connection broke, and the request may have been carried out in whole or in part"


async def hash_request(parts: list[bytes], body: bytes) -> bytes:
    """Return a hash that is equal only for requests with the same parts and body. No part may contain a line end."""
    digest = sha256(b"\n".join([*parts, b""]))
    await gil.run(len(body) > LOOP_BODY_SIZE_BYTES_MAX, partial(digest.update, body))
    return digest.digest()


class IdempotentRequests:
    """The running and the latest requests with an idempotency key, by their hash. It belongs to the event loop."""

    def __init__(self) -> None:
        self._running: dict[bytes, asyncio.Task[Answer]] = {}
        # Each response has the digest of its request's streamed body, if that has succeeded.
        self._responses = LruCache[bytes, tuple[Response, bytes]](IDEMPOTENCY_CACHE_SIZE_BYTES)

    async def run_once(
        self, request_hash: bytes, url: str, stream: BodyStream | None, run: Callable[[], Reply]
    ) -> Answer:
        """Call `run`, unless the same request came before. Then wait for that one, and return its response.

        Raises InvalidArgument if that had another streamed body.
        """
        if stream is not None:
            stream.digest = sha256()
        while (earlier := self._running.get(request_hash)) is not None and not earlier.done():
            await asyncio.wait([earlier])
        if (kept := self._responses.get(request_hash)) is not None:
            response, first_digest = kept
            # A browser reads no response until it has sent its whole body.
            if await _digest_of_rest(stream) != first_digest and first_digest:
                raise InvalidArgument("the idempotency key was used for another body. Use a new key for each request.")
            return response

        task = asyncio.create_task(self._run_and_keep(request_hash, url, run, stream))
        self._running[request_hash] = task
        try:
            return await shield(task)
        except asyncio.CancelledError:
            # The connection is lost, but the repetition needs the result. The body is freed when this coroutine ends.
            deadline = asyncio.get_running_loop().call_later(_GRACE_S, task.cancel)
            (answer,) = await asyncio.gather(task, return_exceptions=True)
            deadline.cancel()
            if isinstance(answer, StreamResponse):
                await close_chunks(answer.chunks)
            raise

    async def _run_and_keep(
        self, request_hash: bytes, url: str, run: Callable[[], Reply], stream: BodyStream | None
    ) -> Answer:
        try:
            answer = await settle(run())
            is_success = isinstance(answer, Response) and answer.status < _FIRST_ERROR
            digest = await _digest_of_rest(stream) if is_success else b""
        except BodyBroken, asyncio.CancelledError:
            self._keep(request_hash, _unknown_outcome(_INTERRUPTED, url))
            raise
        except Exception as failure:
            error = as_pynori_error(failure, url)
            if error.status != _UNAVAILABLE or stream is not None:
                self._keep(request_hash, error_response(error, url))
            raise error from None
        finally:
            del self._running[request_hash]
        if isinstance(answer, Response) and _may_keep(answer):
            self._keep(request_hash, answer, digest)
        else:
            self._keep(request_hash, _unknown_outcome("the request was carried out, but its response was lost", url))
        return answer

    def _keep(self, request_hash: bytes, response: Response, digest: bytes = b"") -> None:
        self._responses.put(request_hash, (response, digest), _ENTRY_SIZE_BYTES + len(response.body))


async def _digest_of_rest(stream: BodyStream | None) -> bytes:
    """Read a streamed body to its end, and return the digest of all of it. Return b"" if there is none."""
    if stream is None or stream.digest is None:
        return b""
    while await stream.read():
        pass
    return stream.digest.digest()


def _may_keep(response: Response) -> bool:
    """Return False for a response that is large, or that may hold a secret."""
    return len(response.body) <= IDEMPOTENT_RESPONSE_SIZE_BYTES_MAX and b"no-store" not in response.fields


def _unknown_outcome(reason: str, url: str) -> Response:
    return error_response(OutcomeNotKnown(f"{reason}. Check the result before you repeat it."), url)
