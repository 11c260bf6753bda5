"""An index that has stopped for its errors does not serve partial results after it is opened again."""

import pytest

import pynori
from pynori.errors import OperationFailed


def expect_failure(db):
    with pytest.raises(OperationFailed, match="could not be indexed"):
        list(db.query("from index Numbers"))


@pytest.mark.parametrize("count", [10, 500])
@pytest.mark.parametrize("later_write", [None, "Texts", "Others"])
@pytest.mark.parametrize("read_only", [False, True])
def test_a_failed_index_stays_failed(tmp_path, count, later_write, read_only):
    with pynori.open(tmp_path) as db:
        db.collection("Texts").put_many({"text": "1" if number < 3 else "x"} for number in range(count))
        db.put_index("Numbers", "from t in docs.Texts select new { number = int.Parse(t.text) }")
        expect_failure(db)
        if later_write:
            db.collection(later_write).put_many({"text": "2"} for _ in range(50))
    with pynori.open(tmp_path, read_only=read_only) as db:
        expect_failure(db)
    with pynori.open(tmp_path) as db:
        db.put_index("Numbers", "from t in docs.Texts select new { number = t.text }")
        assert len(db.query("from index Numbers")) == len(db.collection("Texts"))


def test_a_failure_that_was_not_stored_follows_from_the_counts_until_a_reset(tmp_path, monkeypatch):
    monkeypatch.setattr("pynori.indexes.indexer.Indexer._store_failure", lambda *arguments: None)
    with pynori.open(tmp_path) as db:
        db.collection("Texts").put({"text": "x"}, id="texts/1")
        db.put_index("Numbers", "from t in docs.Texts select new { number = int.Parse(t.text) }")
        expect_failure(db)
    with pynori.open(tmp_path) as db:
        expect_failure(db)
        db.collection("Texts").put({"text": "1"}, id="texts/1")
        db.reset_index("Numbers")
        assert len(db.query("from index Numbers")) == 1
