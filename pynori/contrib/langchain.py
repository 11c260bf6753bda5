"""A vector store for LangChain. docs/web.md has an example."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Self

from langchain_core.documents import Document
from langchain_core.embeddings import Embeddings
from langchain_core.vectorstores import VectorStore

import pynori
from pynori.api.mapping.vector import vector_text
from pynori.errors import InvalidArgument
from pynori.runtime.rand import SystemRand, guid

Filter = Mapping[str, Any] | None


class PynoriVectorStore(VectorStore):
    """Stores each text as a document with `key`, `text`, `metadata` and `embedding`.

    Scores are cosine similarities. `filter={"source": "a"}` restricts a search by metadata; a list matches any of its
    values.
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
        return [each for each, _ in self.similarity_search_with_score(query, k, filter)]

    def similarity_search_with_score(
        self, query: str, k: int = 4, filter: Filter = None, **kwargs: Any
    ) -> list[tuple[Document, float]]:
        return self._nearest(self._embedding.embed_query(query), k, filter)

    def similarity_search_by_vector(
        self, embedding: list[float], k: int = 4, filter: Filter = None, **kwargs: Any
    ) -> list[Document]:
        return [each for each, _ in self._nearest(embedding, k, filter)]

    def _nearest(self, vector: list[float], k: int, filter: Filter) -> list[tuple[Document, float]]:
        fields = self._texts.fields
        conditions = [
            fields.metadata[name].is_in(value) if isinstance(value, list) else fields.metadata[name] == value
            for name, value in (filter or {}).items()
        ]
        found = self._texts.where(*conditions).nearest(vector, k, field=fields.embedding)
        return [(_document_of(each.value), each.score) for each in found]

    def _select_relevance_score_fn(self) -> Callable[[float], float]:
        return lambda cosine: min(1.0, max(0.0, (1 + cosine) / 2))


def _document_of(stored: pynori.Document) -> Document:
    return Document(stored["text"], id=stored["key"], metadata=stored["metadata"])
