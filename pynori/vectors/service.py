"""Asks a service for the vectors of texts, in the form of OpenAI's `/v1/embeddings`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC
from pathlib import Path
from typing import Final

import msgspec

from pynori.errors import OperationFailed
from pynori.limits import EMBEDDING_ANSWER_SIZE_BYTES_MAX, EMBEDDING_TIMEOUT_MS
from pynori.runtime.net.sockets import post_to_service
from pynori.runtime.time.clock import SystemClock
from pynori.vectors.embedder import CallFailed, CallTimedOut, RetryLater

_ABOUT_THE_TEXT: Final = (400, 413, 422)  # statuses
_ABOUT_THE_KEY: Final = (401, 403)  # their bodies may quote it
_QUOTED_SIZE_MAX: Final = 300


class _Embedding(msgspec.Struct):
    embedding: list[float]
    index: int = 0


class _Answer(msgspec.Struct):
    data: list[_Embedding]


@dataclass(frozen=True, slots=True)
class EmbeddingService:
    """An embedding function (`Embed`) that calls a service over HTTP.

    `key_file` holds the bearer token. It is read for each request, so that the token can be changed.
    """

    url: str
    model: str | None = None
    key_file: Path | None = None

    def __call__(self, texts: list[str]) -> list[list[float]]:
        asked = msgspec.json.encode({"input": texts, **({"model": self.model} if self.model else {})})
        try:
            key = None if self.key_file is None else _key_in(self.key_file)
            status, body, retry_after = post_to_service(
                self.url, asked, key, EMBEDDING_TIMEOUT_MS, EMBEDDING_ANSWER_SIZE_BYTES_MAX
            )
        except TimeoutError:  # while it waits for the response; a connection that times out is another OSError
            waited = f"{EMBEDDING_TIMEOUT_MS / 1_000:g} s"
            raise CallTimedOut(f"the service at Embedding.Url did not respond within {waited}") from None
        except OSError as error:
            raise OperationFailed(f"the request to the service at Embedding.Url failed: {error}") from None
        said = body[:_QUOTED_SIZE_MAX].decode(errors="replace")
        if status in _ABOUT_THE_TEXT:
            raise ValueError(said)
        if status != 200:
            why = "check Embedding.KeyFile" if status in _ABOUT_THE_KEY else said
            raise _failure(status, f"the service at Embedding.Url responded with {status}: {why}", retry_after)
        try:
            answer = msgspec.json.decode(body, type=_Answer)
        except (msgspec.DecodeError, ValueError) as error:
            raise OperationFailed(f"the response of Embedding.Url is not that of /v1/embeddings: {error}") from None
        return [each.embedding for each in sorted(answer.data, key=lambda each: each.index)]


def _failure(status: int, message: str, retry_after: str) -> OperationFailed:
    wait_s = _seconds(retry_after.strip())
    if wait_s <= 0:
        return CallFailed(message) if status >= 500 else OperationFailed(message)
    error = RetryLater(f"{message} (it asks to retry after {wait_s:.0f} s)")
    error.wait_ms = wait_s * 1_000
    return error


def _seconds(retry_after: str) -> float:
    """Return the delay in a Retry-After header, which holds either seconds or a date, or 0 if it is invalid."""
    from email.utils import parsedate_to_datetime

    if retry_after.isdecimal():
        return float(retry_after)
    try:
        at = parsedate_to_datetime(retry_after)
    except ValueError, OverflowError:
        return 0
    return (at.replace(tzinfo=at.tzinfo or UTC) - SystemClock().now()).total_seconds()


def _key_in(path: Path) -> str:
    key = path.read_text(encoding="utf-8-sig", errors="replace").strip()
    if not (key and key.isascii() and key.isprintable()):
        raise OperationFailed(f"Embedding.KeyFile ({path}) must contain only the key, on one line")
    return key
