"""Which queries of an embedded database run in the calling thread."""

import pytest

import pynori
from pynori.embed.direct_queries import DirectQueries


@pytest.mark.parametrize(
    ("text", "is_direct"),
    [
        ("from Users", True),
        ("from Users where id() = 'users/1' limit 0, 5", True),
        ("from Users where id() in ('users/1', 'selection')", True),
        ("from Users // select Name", True),
        ("from Users u select { Name: u.Name }", False),
        ("declare function f(u) { return u.Name.length > 0 } from Users u filter f(u)", False),
    ],
)
def test_only_a_query_without_scripts_runs_in_the_calling_thread(monkeypatch, text, is_direct):
    responses = []
    run_directly = DirectQueries.run_directly

    def run_and_note(queries, body):
        responses.append(run_directly(queries, body))
        return responses[-1]

    monkeypatch.setattr(DirectQueries, "run_directly", run_and_note)
    with pynori.open("mem://") as db:
        db.put("users/1", {"Name": "Ann", "@metadata": {"@collection": "Users"}})
        for _ in range(5):
            assert [user["Name"] for user in db.query(text)] == ["Ann"]
    assert len(responses) == 5
    assert any(responses) == is_direct
