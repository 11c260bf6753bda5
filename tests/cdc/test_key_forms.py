"""A sink finds a row again although its key has another form in JSON than in PostgreSQL."""

import pytest

from tests.cdc.sinks import root
from tests.waiting import wait_until


@pytest.mark.parametrize(
    ("key_type", "keys"),
    [
        ("date", ["infinity", "-infinity"]),
        ("interval", ["-26:00:00.5", "1 month"]),
        ("text[]", [r'{"a\"b",NULL}', "[0:0]={a}"]),
    ],
    ids=["date", "interval", "array"],
)
def test_a_document_that_is_read_again_stays(target, key_type, keys):
    target.sql(f"create table t (id {key_type} primary key, n int, big text)")
    target.sql("alter table t alter big set storage external")
    for key in keys:
        target.sql(f"insert into t values ('{key}', 1, repeat('x', 9000))")
    target.define(root("t", "id n big", Patch="if ($row.n < 0) throw new Error('negative')"))

    def numbers():
        return [document["n"] for document in target.documents("T/").values()]

    target.becomes(numbers, [1, 1])
    target.sql("update t set n = -1")
    wait_until(lambda: len(target.failures()) == 2)
    target.sql("update t set n = 2")  # a change of a failed document has it read again
    wait_until(lambda: not target.failures())
    assert numbers() == [2, 2]
