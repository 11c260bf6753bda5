"""The table of commands: what each kind answers, where it may stand, and that nothing has to be added elsewhere."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from pynori.http.batch.commands import KINDS, BatchCommand, Delete, Put

PLACES = {
    "batch": ("bulk_docs", '{"Commands":[%s]}'),
    "cluster-wide batch": ("bulk_docs", '{"Commands":[%s],"TransactionMode":"ClusterWide"}'),
    "bulk insert": ("bulk_insert", "[%s]"),
}


def test_command_results() -> None:
    """PUT results have metadata names; DELETE results have plain ones; flags are there when there are any."""
    put = SimpleNamespace(
        kind="PUT", id="users/1", change_vector="A:1-x", collection="Users", last_modified="2026", flags=""
    )
    assert Put().answer(put) == {
        "Type": "PUT",
        "@id": "users/1",
        "@collection": "Users",
        "@change-vector": "A:1-x",
        "@last-modified": "2026",
    }
    put.flags = "HasRevisions"
    assert Put().answer(put)["@flags"] == "HasRevisions"
    gone = SimpleNamespace(kind="DELETE", id="users/1", change_vector="", deleted=False)
    assert Delete().answer(gone) == {"Id": "users/1", "Type": "DELETE", "Deleted": False, "ChangeVector": None}


def kinds(above: type[BatchCommand]) -> set[str]:
    """Names of the kinds below a class; a class that others are made of has none."""
    below = above.__subclasses__()
    if not below:
        return {str(above.__struct_config__.tag)}
    return set[str]().union(*(kinds(each) for each in below))


def test_the_table_is_complete() -> None:
    """Each class that states a kind is read from batches."""
    assert kinds(BatchCommand) == KINDS


@pytest.mark.parametrize("place", PLACES)
def test_kinds_that_are_not_taken(run, open_api, place: str) -> None:
    """A kind that the server does not know, or takes elsewhere alone, is refused by its name; nothing is written."""

    async def main() -> None:
        path, body = PLACES[place]
        strange = {
            "batch": ("CompareExchangePUT", "HeartBeat"),
            "cluster-wide batch": ("PATCH", "JsonPatch"),
            "bulk insert": ("PATCH", "CompareExchangeDELETE"),
        }[place]
        async with open_api() as api:
            for kind in ("Leap", *strange):
                good = '{"Type":"PUT","Id":"a","Document":{}}'
                commands = good + f',{{"Id":"b","Type":"{kind}","Document":{{"Object":1}}}}'
                answer = await api.call("POST", f"/databases/db/{path}", (body % commands).encode())
                assert answer.status == 400, (kind, answer)
                assert f"'{kind}'" in json.loads(answer.body)["Message"]
                assert (await api.call("GET", "/databases/db/docs?id=a")).status == 404

    run(main())
