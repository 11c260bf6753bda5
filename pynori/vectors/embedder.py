"""Turns texts into vectors by calling the user's embedding function. Calls block, so they must run in a thread.

The main task is to tell a bad text from a failing model. A batch that fails is halved until the text at fault stands
alone. That text is rejected permanently if the function raises ValueError for it, or CallFailed several times, while it
still accepts a plain test sentence. Any other failure is raised as OperationFailed, and the index tries again later.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from pynori_core.base import xxh3_64_of

from pynori.errors import NoEmbeddingModel, OperationFailed
from pynori.limits import (
    EMBEDDING_CALL_TEXTS_MAX,
    EMBEDDING_PAUSE_MS_MAX,
    EMBEDDING_QUESTIONS_KEPT,
    EMBEDDING_TEXT_TRIES_MAX,
    EMBEDDING_UNWRITTEN_KEPT,
)
from pynori.runtime.scheduling import jobs
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.clock import Clock, SystemClock
from pynori.vectors.values import SINGLE, Vector, read_vector

Embed = Callable[[list[str]], Iterable[Iterable[float]]]

NO_EMBEDDER = (
    "a search by text requires an embedding model. Start the server with --embedding-url, or pass the argument embed "
    "to pynori.open()."
)
_PLAIN_TEXT = "This is a test."


class CallFailed(OperationFailed):
    """The service has failed, and one of the texts may be the cause."""

    code = "embedding_failed"


class CallTimedOut(CallFailed):
    """The service may be too slow for so many texts."""

    code = "embedding_timed_out"


class RetryLater(OperationFailed):
    """The service asks for a pause."""

    code = "embedding_paused"

    wait_ms = 0.0


class Embedder:
    """Wraps an embedding function with batching, retries and caches.

    model: the name of the model, if it has one.
    parallel: whether several threads may call the function at once.
    """

    def __init__(self, embed: Embed, model: str = "", *, parallel: bool = False, clock: Clock | None = None) -> None:
        self._clock = clock or SystemClock()
        self._pause = (-1.0, "")  # until when the function is not called, and why
        self._call_size: float = EMBEDDING_CALL_TEXTS_MAX  # texts; a time-out halves it, and it grows back slowly
        self.model = model
        self._embed = embed
        self._turn: AbstractContextManager[Any] = nullcontext() if parallel else threading.Lock()
        self._questions: LruCache[str, Vector] = LruCache(EMBEDDING_QUESTIONS_KEPT)
        self._unwritten: LruCache[int, Vector] = LruCache(EMBEDDING_UNWRITTEN_KEPT)  # by the hash of their text

    def vectors(self, texts: Sequence[str]) -> dict[str, Vector | ValueError]:
        """Return the vector of each text, or the ValueError with which it was rejected. Raises: OperationFailed.

        Vectors that were computed before a failure are cached for the next attempt. Otherwise a rate limit would stop
        each attempt at the same text, and the user would pay for the earlier texts again and again.
        """
        found: dict[str, Vector | ValueError] = {
            text: vector for text in texts if (vector := self._unwritten.pop(_hash(text)))
        }
        missing = [text for text in texts if text not in found]
        try:
            while part := missing[: int(self._call_size)]:
                self._add(part, found)
                del missing[: len(part)]
        except OperationFailed:
            for text, outcome in found.items():
                if isinstance(outcome, Vector):
                    self._unwritten.put(_hash(text), outcome)
            raise
        return found

    def question(self, text: str) -> Vector:
        """Return the vector of a query's text. It is cached for the next pages. Raises: ValueError, OperationFailed."""
        vector = self._questions.get(text) or self._call([text])[0]
        if len(text) <= len(vector.data):  # Long texts are not cached, which bounds the cache's memory.
            self._questions.put(text, vector)
        return vector

    def _add(self, texts: Sequence[str], found: dict[str, Vector | ValueError], tries: int = 1) -> None:
        """Embed texts into `found`, halving the batch until the rejected ones stand alone.

        `tries` counts the attempts for a single text, including this one.
        """
        try:
            found.update(zip(texts, self._call(texts), strict=True))
            self._call_size = min(self._call_size + 1 / EMBEDDING_CALL_TEXTS_MAX, EMBEDDING_CALL_TEXTS_MAX)
            return
        except (ValueError, CallFailed) as error:
            failure = error
        half = len(texts) // 2
        if isinstance(failure, CallFailed) or not half:
            self._check_model()
        if half:
            if isinstance(failure, CallTimedOut):
                self._call_size = min(self._call_size, half)
            self._add(texts[:half], found)
            self._add(texts[half:], found)
        elif isinstance(failure, ValueError):
            found[texts[0]] = failure
        elif tries < EMBEDDING_TEXT_TRIES_MAX:
            self._add(texts, found, tries + 1)
        else:
            found[texts[0]] = ValueError(f"the embedding model failed {tries} times for this text: {failure}")

    def _check_model(self) -> None:
        """Raise OperationFailed if the model rejects even a plain sentence.

        Services report a wrong key or a missing model name in the same way as a bad text, and this tells them apart.
        """
        try:
            self._call([_PLAIN_TEXT])
        except ValueError as error:
            why = error.__cause__ or error
            raise OperationFailed(f"the embedding model refuses even the text '{_PLAIN_TEXT}': {why}") from error

    def _call(self, texts: Sequence[str]) -> list[Vector]:
        jobs.check()
        until_ms, why = self._pause
        if self._clock.monotonic_ms() < until_ms:
            raise OperationFailed(why)
        try:
            with self._turn:
                made = [list(each) for each in self._embed(list(texts))]
        except ValueError as error:
            raise ValueError(f"the embedding model refused the text: {error}") from error
        except RetryLater as error:
            self._pause = self._clock.monotonic_ms() + min(error.wait_ms, EMBEDDING_PAUSE_MS_MAX), str(error)
            raise
        except OperationFailed:
            raise
        except Exception as error:
            raise OperationFailed(
                f"the embedding function, which takes a list of texts and returns a vector for each, failed: {error!r}"
            ) from error
        if len(made) != len(texts):
            raise OperationFailed(f"the embedding model returned {len(made)} vectors for {len(texts)} texts")
        return [read_vector(each, SINGLE) for each in made]


def _hash(text: str) -> int:
    return xxh3_64_of(text.encode())


def embedder_for(embedder: Embedder | None, model: str) -> Embedder:
    """Return the embedder, or raise OperationFailed if there is none or it has another model than the index."""
    if embedder is None:
        raise NoEmbeddingModel(NO_EMBEDDER)
    if model and embedder.model and model != embedder.model:
        raise OperationFailed(
            f"the index holds vectors of the model '{model}', but the model is now '{embedder.model}'. Reset the index."
        )
    return embedder
