"""The vector store passes LangChain's own tests."""

from collections.abc import Iterator

import pytest
from langchain_tests.integration_tests import VectorStoreIntegrationTests

import pynori
from pynori.contrib.langchain import PynoriVectorStore

pytestmark = [pytest.mark.asyncio, pytest.mark.filterwarnings("ignore:.*but it is not an async function")]


class TestStore(VectorStoreIntegrationTests):
    @pytest.fixture
    def vectorstore(self) -> Iterator[PynoriVectorStore]:
        with pynori.open("mem://") as db:
            yield PynoriVectorStore(db, self.get_embeddings())
