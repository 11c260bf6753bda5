"""Turns texts into vectors by the user's function. Its calls block, and belong in a thread.

A ValueError of the function refuses a text for good. Any other failure is taken to pass, so an index tries again.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from pynori.errors import OperationFailed
from pynori.limits import EMBEDDING_CALL_TEXTS_MAX, EMBEDDING_QUESTIONS_KEPT
from pynori.runtime import jobs
from pynori.vectors.values import SINGLE, Vector, read_vector

Embed = Callable[[list[str]], Iterable[Iterable[float]]]

NO_EMBEDDER = (
    "Texts need a model that turns them into vectors: start the server with --embedding-url, or give "
    "pynori.open() the argument embed"
)


class Embedder:
    """model: its name, if it has one. parallel: several threads may be in the function at once."""

    def __init__(self, embed: Embed, model: str = "", *, parallel: bool = False) -> None:
        self.model = model
        self._embed = embed
        self._turn: AbstractContextManager[Any] = nullcontext() if parallel else threading.Lock()
        self._questions: OrderedDict[str, Vector] = OrderedDict()
        self._questions_lock = threading.Lock()

    def vectors(self, texts: Sequence[str]) -> dict[str, Vector | ValueError]:
        """The vector of each text, or why it was refused. Raises: OperationFailed."""
        found: dict[str, Vector | ValueError] = {}
        for start in range(0, len(texts), EMBEDDING_CALL_TEXTS_MAX):
            part = texts[start : start + EMBEDDING_CALL_TEXTS_MAX]
            try:
                found.update(zip(part, self._call(part), strict=True))
            except ValueError as error:
                half = len(part) // 2
                found |= self.vectors(part[:half]) | self.vectors(part[half:]) if half else {part[0]: error}
        return found

    def question(self, text: str) -> Vector:
        """The vector of a query's text, which is kept for its next pages. Raises: ValueError, OperationFailed."""
        vector = self._questions.get(text) or self._call([text])[0]
        if len(text) <= len(vector.data):  # so the memory is bounded
            with self._questions_lock:
                self._questions[text] = vector
                if len(self._questions) > EMBEDDING_QUESTIONS_KEPT:
                    self._questions.popitem(last=False)
        return vector

    def _call(self, texts: Sequence[str]) -> list[Vector]:
        jobs.check()
        try:
            with self._turn:
                made = [list(each) for each in self._embed(list(texts))]
        except ValueError as error:
            raise ValueError(f"the embedding model refused the text: {error}") from error
        except OperationFailed:
            raise
        except Exception as error:
            raise OperationFailed(
                f"The embedding function, which takes a list of texts and returns a vector for each, failed: {error!r}"
            ) from error
        if len(made) != len(texts):
            raise OperationFailed(f"The embedding model returned {len(made)} vectors for {len(texts)} texts")
        return [read_vector(each, SINGLE) for each in made]


def embedder_for(embedder: Embedder | None, model: str) -> Embedder:
    """The embedder, if its vectors can be compared with those of a model. Raises: OperationFailed."""
    if embedder is None:
        raise OperationFailed(NO_EMBEDDER)
    if model and embedder.model and model != embedder.model:
        raise OperationFailed(
            f"The index holds vectors of the model '{model}', but the model is now '{embedder.model}'; reset the index"
        )
    return embedder
