"""The queries of an embedded database run in the calling thread."""

import threading

import pytest

import pynori
from pynori.indexes.index import Index
from pynori.queries.pipeline.stages import Pipeline


@pytest.mark.parametrize(
    ("text", "is_native"),
    [
        ("from Users", True),
        ("from Users where id() = 'users/1' limit 0, 5", True),
        ("from Users where id() in ('users/1', 'selection')", True),
        ("from Users // select Name", True),
        ("from Users u select { Name: u.Name }", True),
        ("declare function f(u) { return u.Name.length > 0 } from Users u filter f(u)", True),
        ("from Users u select { Name: Object.values(u)[0] }", False),
        ("from Users include counters()", True),
        ("from Users u select u.Name, counter(u, 'Likes') as Likes", False),
    ],
)
def test_a_query_runs_in_the_calling_thread_and_in_the_engine_if_it_can(monkeypatch, text, is_native):
    monkeypatch.setattr("pynori.queries.pipeline.cache.QUERY_LOOP_MS_MAX", 60_000)
    monkeypatch.setattr("pynori.queries.pipeline.shape.slow_ms", lambda: 60_000)
    python_threads = []
    respond = Pipeline.respond

    def note_thread(*arguments):
        python_threads.append(threading.current_thread())
        return respond(*arguments)

    monkeypatch.setattr(Pipeline, "respond", note_thread)
    with pynori.open("mem://", scan_first=False) as db:
        db.put("users/1", {"Name": "Ann", "@metadata": {"@collection": "Users"}})
        for _ in range(5):
            assert [user["Name"] for user in db.query(text)] == ["Ann"]
    assert python_threads == ([] if is_native else [threading.current_thread()] * 5)


@pytest.mark.parametrize("source", ["Users", "index 'Users/ByName'"])
def test_the_first_call_of_a_query_on_an_existing_index_does_not_wait_for_the_event_loop(monkeypatch, source):
    finding_threads = []
    note_query = Index.note_query

    def note_thread(index):
        finding_threads.append(threading.current_thread())
        note_query(index)

    with pynori.open("mem://", scan_first=False) as db:
        db.put("users/1", {"Name": "Ann"}, collection="Users")
        db.put_index("Users/ByName", "map('Users', u => ({ Name: u.Name }))")
        assert len(db.query(f"from {source} where Name = 'Ann'")) == 1
        monkeypatch.setattr(Index, "note_query", note_thread)
        assert len(db.query(f"from {source} where Name != 'Bob'")) == 1
    assert set(finding_threads) == {threading.current_thread()}
