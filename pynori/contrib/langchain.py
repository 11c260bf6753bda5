"""A vector store for LangChain. docs/web.md has an example."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Self

from langchain_core.documents import Document
from langchain_core.embeddings import Embeddings
from langchain_core.vectorstores import VectorStore
from langchain_core.vectorstores.utils import maximal_marginal_relevance

import pynori
from pynori.api.mapping.vector import as_vector, vector_text
from pynori.contrib.metadata_filters import condition_of
from pynori.errors import InvalidArgument
from pynori.runtime.system.rand import SystemRand, guid

Filter = Mapping[str, Any] | None
# Filters apply before the search, so `fetch_k`, which other stores need to filter afterwards, changes nothing.
_SEARCH_OPTIONS = ("where", "pre_filter", "score_threshold", "fetch_k")


class PynoriVectorStore(VectorStore):
    """Stores each text as a document with `key`, `text`, `metadata` and `embedding`.

    Scores are cosine similarities, and `score_threshold` is the lowest that a result may have. `filter`, or `where` or
    `pre_filter`, restricts a search by metadata: `{"source": "a", "year": {"$gte": 2021}}`.
    """

    def __init__(self, db: pynori.Database, embedding: Embeddings, collection: str = "Texts") -> None:
        self._db = db
        self._embedding = embedding
        self._texts = db.collection(collection)

    @property
    def embeddings(self) -> Embeddings:
        return self._embedding

    @classmethod
    def from_texts(
        cls, texts: list[str], embedding: Embeddings, metadatas: list[dict[str, Any]] | None = None, *,
        ids: list[str] | None = None, **kwargs: Any,
    ) -> Self:  # fmt: skip
        """Create a store with these texts. `db` defaults to a new in-memory database."""
        store = cls(kwargs.pop("db") if "db" in kwargs else pynori.open("mem://"), embedding, **kwargs)
        store.add_texts(texts, metadatas, ids=ids)
        return store

    def _id(self, key: str) -> str:
        """LangChain's ids are case-sensitive, and often URLs."""
        return self._texts.documents.prefix + hashlib.sha256(key.encode()).hexdigest()[:32]

    def add_texts(
        self, texts: Iterable[str], metadatas: list[dict[str, Any]] | None = None, *, ids: list[str] | None = None,
        **kwargs: Any,
    ) -> list[str]:  # fmt: skip
        texts = list(texts)
        keys = [each or guid(SystemRand()) for each in ids or [""] * len(texts)]
        if len(keys) != len(texts) or len(metadatas or texts) != len(texts):
            raise ValueError(f"expected an id and metadata for each of the {len(texts)} texts")
        vectors = self._embedding.embed_documents(texts) if texts else []
        rows = [
            {
                "id": self._id(key),
                "key": key,
                "text": text,
                "metadata": metadata,
                "embedding": vector_text(vector, None),
            }
            for key, text, metadata, vector in zip(keys, texts, metadatas or [{}] * len(texts), vectors, strict=True)
        ]
        self._texts.put_many(rows, id="id")
        return keys

    def get_by_ids(self, ids: Sequence[str], /) -> list[Document]:
        return [_document_of(each) for each in self._texts.get_many(map(self._id, ids)) if each is not None]

    def delete(self, ids: list[str] | None = None, **kwargs: Any) -> bool:
        """Delete these texts; with `ids=None`, all of them."""
        if kwargs:
            raise InvalidArgument(f"delete() takes only ids, got {min(kwargs)}=")
        if ids is None:
            self._texts.where().delete()
        with self._db.batch() as batch:
            for each in ids or ():
                batch.delete(self._id(each))
        return True

    def similarity_search(self, query: str, k: int = 4, filter: Filter = None, **kwargs: Any) -> list[Document]:
        return [document for document, _ in self.similarity_search_with_score(query, k, filter, **kwargs)]

    def similarity_search_with_score(
        self, query: str, k: int = 4, filter: Filter = None, **kwargs: Any
    ) -> list[tuple[Document, float]]:
        matches = self._nearest(self._embedding.embed_query(query), k, filter, kwargs)
        return [(_document_of(match.value), match.score) for match in matches]

    def similarity_search_by_vector(
        self, embedding: list[float], k: int = 4, filter: Filter = None, **kwargs: Any
    ) -> list[Document]:
        return [_document_of(match.value) for match in self._nearest(embedding, k, filter, kwargs)]

    def max_marginal_relevance_search(
        self, query: str, k: int = 4, fetch_k: int = 20, lambda_mult: float = 0.5, **kwargs: Any
    ) -> list[Document]:
        embedding = self._embedding.embed_query(query)
        return self.max_marginal_relevance_search_by_vector(embedding, k, fetch_k, lambda_mult, **kwargs)

    def max_marginal_relevance_search_by_vector(
        self, embedding: list[float], k: int = 4, fetch_k: int = 20, lambda_mult: float = 0.5, **kwargs: Any
    ) -> list[Document]:
        matches = self._nearest(embedding, max(k, fetch_k), kwargs.pop("filter", None), kwargs)
        vectors = [as_vector(match.value["embedding"], None).tolist() for match in matches]
        chosen = maximal_marginal_relevance(as_vector(embedding, None), vectors, lambda_mult, k)
        return [_document_of(matches[place].value) for place in chosen]

    def _nearest(
        self, vector: list[float], k: int, filter: Filter, options: Mapping[str, Any]
    ) -> list[pynori.Match[pynori.Document]]:
        if unknown := options.keys() - set(_SEARCH_OPTIONS):
            raise InvalidArgument(f"a search takes k, filter, {', '.join(_SEARCH_OPTIONS)}, got {min(unknown)}=")
        fields, filters = self._texts.fields, (filter, options.get("where"), options.get("pre_filter"))
        conditions = [condition_of(fields.metadata, given) for given in filters if given is not None]
        matches = self._texts.where(*conditions).nearest(vector, k, field=fields.embedding)
        threshold = options.get("score_threshold")
        return [match for match in matches if threshold is None or match.score >= threshold]

    def _select_relevance_score_fn(self) -> Callable[[float], float]:
        return lambda cosine: min(1.0, max(0.0, (1 + cosine) / 2))


def _document_of(stored: pynori.Document) -> Document:
    return Document(stored["text"], id=stored["key"], metadata=stored["metadata"] or {})
