"""Vector search through the official Python client."""

from dataclasses import dataclass

from ravendb import AbstractIndexCreationTask, DocumentStore, GetDatabaseRecordOperation, GetIndexesOperation
from ravendb.documents.indexes.vector.embedding import VectorEmbeddingType
from ravendb.documents.indexes.vector.options import VectorOptions

MAGNITUDE = [0, 0, -128, 63]  # 1.0


@dataclass
class Spot:
    name: str
    floats: list[float]
    codes: list[int]
    bits: list[int]


class Near(AbstractIndexCreationTask):
    def __init__(self) -> None:
        super().__init__()
        self.map = "from s in docs.Spots select new { floats = CreateVector(s.floats), codes = CreateVector(s.codes) }"
        self._vector("codes", VectorOptions(VectorEmbeddingType.INT8))


def test_each_form_finds_the_nearest(store: DocumentStore) -> None:
    """The query builder's forms find the same documents, and the client reads the indexes that they made."""
    Near().execute(store)
    with store.open_session() as session:
        same = Spot("same", [1, 0], [127, 0, *MAGNITUDE], [255])
        session.store(Spot("far", [-1, 0], [-127, 0, *MAGNITUDE], [0]))
        session.store(Spot("near", [3, 1], [90, 30, *MAGNITUDE], [254]))
        session.store(same, "same")
        session.save_changes()
        queries = [
            session.query(object_type=Spot).vector_search("floats", same.floats, 0.8, is_exact=True),
            session.query(object_type=Spot).vector_search_with_base64("floats", "AACAPwAAAAA=", number_of_candidates=2),
            session.query(object_type=Spot).vector_search_i8("codes", same.codes, 0.8),
            session.query(object_type=Spot).vector_search_i1("bits", same.bits, 0.8),
            session.query_index_type(Near, Spot).vector_search_with_field("floats", same.floats, 0.8),
            session.query_index_type(Near, Spot).vector_search_with_i8_field("codes", same.codes, 0.8),
        ]
        for query in queries:
            assert [each.name for each in query.wait_for_non_stale_results()] == ["same", "near"], query._to_string()
    name = "Auto/Spots/ByVector.search(floats)"
    assert name in [each.name for each in store.maintenance.send(GetIndexesOperation(0, 10))]
    assert name in store.maintenance.server.send(GetDatabaseRecordOperation(store.database)).auto_indexes
