"""The vector store passes LangChain's own tests."""

from collections.abc import Iterator

import pytest
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_tests.integration_tests import VectorStoreIntegrationTests

import pynori
from pynori.contrib.langchain import PynoriVectorStore

pytestmark = [pytest.mark.asyncio, pytest.mark.filterwarnings("ignore:.*but it is not an async function")]


class TestStore(VectorStoreIntegrationTests):
    @pytest.fixture
    def vectorstore(self) -> Iterator[PynoriVectorStore]:
        with pynori.open("mem://") as db:
            yield PynoriVectorStore(db, self.get_embeddings())


def test_a_search_applies_or_refuses_each_option() -> None:
    metadata = [
        {"tenant": "x", "year": 2020, "tags": ["a"]},
        {"tenant": "x", "year": 2022},
        {"tenant": "y", "year": 2023},
    ]
    with pynori.open("mem://") as db:
        store = PynoriVectorStore.from_texts(["a", "b", "c"], DeterministicFakeEmbedding(size=8), metadata, db=db)
        for options, expected in (
            ({"where": {"tenant": "x"}}, "ab"),
            ({"pre_filter": {"tenant": {"$eq": "y"}}}, "c"),
            ({"filter": {"year": {"$gte": 2021, "$lt": 2023}}}, "b"),
            ({"filter": {"$and": [{"tenant": {"$in": ["x", "z"]}}, {"year": {"$ne": 2020}}]}}, "b"),
            ({"filter": {"$or": [{"tags": "a"}, {"$not": {"tenant": {"$nin": ["y"]}}}]}}, "ac"),
            ({"filter": {}, "score_threshold": 0.99}, "a"),
        ):
            assert "".join(sorted(text.page_content for text in store.similarity_search("a", **options))) == expected
        for options in ({"filter": {"year": {"$near": 1}}}, {"filter": {"$xor": []}}, {"tenant": "x"}, {"where": "x"}):
            with pytest.raises(pynori.errors.InvalidArgument):
                store.similarity_search("a", **options)
        retriever = store.as_retriever(search_type="mmr", search_kwargs={"k": 2, "filter": {"tenant": "x"}})
        assert [text.page_content for text in retriever.invoke("b")] == ["b", "a"]


def test_a_text_without_metadata_is_found() -> None:
    with pynori.open("mem://") as db:
        store = PynoriVectorStore.from_texts(["a"], DeterministicFakeEmbedding(size=8), [None], db=db)
        assert [(text.page_content, text.metadata) for text in store.similarity_search("a")] == [("a", {})]
