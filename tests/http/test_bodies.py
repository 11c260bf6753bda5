"""Bodies of administration mean what they say, or are refused by the name of their field and change nothing."""

from collections.abc import Callable
from typing import Any

import pytest

Fixture = Callable[..., Any]
INDEX = {"Name": "Names", "Maps": ["from u in docs.Users select new { u.Name }"]}
CREATE = "PUT /admin/databases?name=new"
TASK = "POST /databases/db/admin/tasks/external-replication"
CLIENT = "PUT /databases/db/admin/configuration/client"


@pytest.mark.parametrize(
    ("line", "body", "said"),
    [
        (CREATE, {"Disabled": "no"}, "'Disabled' must be true or false, got \"no\""),
        (CREATE, {"Encrypted": True}, "needs a secured server"),
        (CREATE, {"Expiration": {"DeleteFrequencyInSec": 0}}, "'DeleteFrequencyInSec' must be"),
        (CREATE, {"Revisions": {"Collections": {"Users": {"Disabled": "no"}}}}, "'Disabled' must be"),
        (CREATE, {"PeriodicBackups": [{"Name": "nightly"}]}, "must have a 'FullBackupFrequency'"),
        (CREATE, {"Sharding": {"Shards": {"first": {}}}}, "'Shards' of 'Sharding' must be"),
        (CREATE, {"Settings": ["a"]}, "'Settings' must be an object"),
        (CREATE, {"Settings": {"Indexing.MapBatchSize": "many"}}, "'Indexing.MapBatchSize' must be an integer"),
        (CREATE, {"Topology": "A"}, "'Topology' must be an object"),
        (CREATE, {"Analyzers": {"a": {}}}, "must have a 'Code'"),
        (CREATE, {"ConflictSolverConfig": {"ResolveByCollection": {"Users": "x"}}}, "'ResolveByCollection' must"),
        (CREATE, {"RavenConnectionStrings": {"a": {"TopologyDiscoveryUrls": "x"}}}, "'TopologyDiscoveryUrls' must"),
        (CREATE, {"ExternalReplications": [{"TaskId": [1]}]}, "'TaskId' must"),
        ("DELETE /admin/databases", {"DatabaseNames": ["db"], "HardDelete": "never"}, "'HardDelete' must"),
        ("POST /admin/databases/reorder?name=db", {"MembersOrder": ["A"], "Fixed": []}, "'Fixed' must"),
        ("POST /databases/db/indexes/set-lock", {"IndexNames": ["Names"]}, "Mode must be one of"),
        ("POST /databases/db/indexes/set-priority", {"IndexNames": ["Names"]}, "Priority must be one of"),
        (CLIENT, {"MaxNumberOfRequestsPerSession": "many"}, "'MaxNumberOfRequestsPerSession' must"),
        (CLIENT, {"ReadBalanceBehavior": "Random"}, "'ReadBalanceBehavior' must"),
        (TASK, {"Watcher": {"DelayReplicationFor": 3600}}, "'DelayReplicationFor' must be a duration"),
        (TASK, {"Watcher": {"DelayReplicationFor": "-01:00:00"}}, "'DelayReplicationFor' must be a duration"),
        (TASK, {"Watcher": {"PinToMentorNode": True}}, "needs a 'MentorNode'"),
        (TASK, {"Watcher": {"MentorNode": ["A"]}}, "'MentorNode' must"),
    ],
)
def test_refusals(run: Fixture, open_api: Fixture, line: str, body: dict[str, Any], said: str) -> None:
    """The answer is 400 with the field's name, and the cluster's state is as before."""

    async def main() -> None:
        async with open_api() as api:
            await api.server.databases.find("db").indexes.put(INDEX)
            records = api.server.state.records
            before = records.get("db")
            assert said in (await api.json(*line.split(), body, 400))["Message"]
            assert (records.names(), records.get("db")) == (["db"], before)

    run(main())


def test_other_spellings_are_stored_as_what_they_mean(run: Fixture, open_api: Fixture) -> None:
    """A switch as a text and a setting as a number are read as RavenDB reads them; what is switched off may stay."""

    async def main() -> None:
        async with open_api() as api:
            given = {
                "Disabled": "false", "Encrypted": 0, "Expiration": {"Disabled": True},
                "Settings": {"Indexing.MapBatchSize": 100, "Indexing.Disable": False},
                "ConflictSolverConfig": {"ResolveToLatest": "False"},
            }  # fmt: skip
            await api.json(*CREATE.split(), given, 201)
            record = api.server.databases.find("new").record
            assert record["Settings"] == {"Indexing.MapBatchSize": "100", "Indexing.Disable": "False"}
            assert record["ConflictSolverConfig"]["ResolveToLatest"] is False

    run(main())


@pytest.mark.parametrize(("hard", "is_kept"), [("false", True), (None, True), ("true", False)])
def test_hard_delete_as_a_text(run: Fixture, open_api: Fixture, tmp_path: Any, hard: str | None, is_kept: bool) -> None:
    """Only a switch that means true removes the files."""

    async def main() -> None:
        async with open_api(data_dir=tmp_path) as api:
            await api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": hard})
            assert (tmp_path / "Databases" / "db").exists() == is_kept

    run(main())
