"""Asks a service for the vectors of texts, in the form of OpenAI's `/v1/embeddings`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from pynori.errors import OperationFailed
from pynori.limits import EMBEDDING_ANSWER_SIZE_BYTES_MAX, EMBEDDING_TIMEOUT_MS
from pynori.runtime.net.sockets import post_to_service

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
    """An `Embed`. key_file: holds the bearer token; it is read for each request, so that the token can change."""

    url: str
    model: str | None = None
    key_file: Path | None = None

    def __call__(self, texts: list[str]) -> list[list[float]]:
        asked = msgspec.json.encode({"input": texts, **({"model": self.model} if self.model else {})})
        try:
            key = None if self.key_file is None else _key_in(self.key_file)
            status, body = post_to_service(self.url, asked, key, EMBEDDING_TIMEOUT_MS, EMBEDDING_ANSWER_SIZE_BYTES_MAX)
        except OSError as error:
            raise OperationFailed(f"The service at Embedding.Url could not be asked: {error}") from None
        said = body[:_QUOTED_SIZE_MAX].decode(errors="replace")
        if status in _ABOUT_THE_TEXT:
            raise ValueError(said)
        if status != 200:
            why = "check Embedding.KeyFile" if status in _ABOUT_THE_KEY else said
            raise OperationFailed(f"The service at Embedding.Url answered {status}: {why}")
        try:
            answer = msgspec.json.decode(body, type=_Answer)
        except (msgspec.DecodeError, ValueError) as error:
            raise OperationFailed(f"Embedding.Url does not answer as /v1/embeddings does: {error}") from None
        return [each.embedding for each in sorted(answer.data, key=lambda each: each.index)]


def _key_in(path: Path) -> str:
    key = path.read_text(encoding="utf-8-sig", errors="replace").strip()
    if not (key and key.isascii() and key.isprintable()):
        raise OperationFailed(f"Embedding.KeyFile ({path}) must hold the key alone, on one line")
    return key
