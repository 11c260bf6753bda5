"""Ongoing tasks over HTTP: whatever their type, the same requests define, show, switch off and end them."""

from __future__ import annotations

import json
from typing import Any

import pytest

from pynori.server.databases.ongoing import CONNECTION_STRINGS, TASK_TYPES, TaskType

DATABASE = "/databases/db"


async def answered(api: Any, method: str, target: str, body: Any = None) -> Any:
    """A request that succeeds; its answer."""
    answer = await api.call(method, DATABASE + target, body)
    assert answer.status == 200, answer
    return json.loads(answer.body)


@pytest.mark.parametrize("kind", [kind for kind in TASK_TYPES if kind.path], ids=lambda kind: kind.name)
def test_a_task_of_each_type_lives_by_the_same_requests(run, open_api, kind: TaskType) -> None:
    """Every row of the table of types is defined, read, listed, switched off and ended, and has something to run it."""

    async def main() -> None:
        async with open_api() as api:
            definition = {"Name": "mine", "ConnectionStringName": "there"}
            string = {"Name": "there", "Database": "none", "TopologyDiscoveryUrls": [api.server.url]}
            for string_type in kind.string_types:
                await answered(api, "PUT", "/admin/connection-strings", {**string, "Type": string_type})
            made = await answered(api, "POST", f"/admin/tasks/{kind.path}", {kind.body_field: definition})
            task_id = made["TaskId"]
            assert task_id and made["ResponsibleNode"] == "A"
            one = f"key={task_id}&type={kind.name}"
            task = await answered(api, "GET", f"/task?{one}")
            assert (task["TaskName"], task["TaskType"], task["TaskState"]) == ("mine", kind.name, "Enabled")
            runner = api.server.databases.find("db").tasks
            assert runner.status(task_id) is not None
            listed = (await answered(api, "GET", "/tasks"))["OngoingTasks"]
            assert [each["TaskId"] for each in listed] == [task_id]
            off = await answered(api, "POST", f"/admin/tasks/state?{one}&disable=true")
            assert off["TaskId"] == task_id and runner.status(task_id) is None
            assert (await answered(api, "GET", f"/task?type={kind.name}&taskName=mine"))["TaskState"] == "Disabled"
            gone = await answered(api, "DELETE", f"/admin/tasks?id={task_id}&type={kind.name}")
            assert gone["ResponsibleNode"] is None
            assert (await api.call("GET", f"{DATABASE}/task?{one}")).status == 404
            assert (await answered(api, "GET", "/tasks"))["OngoingTasks"] == []

    run(main())


def test_a_type_that_is_not_there_is_refused_by_name(run, open_api) -> None:
    """Every request that states a type says which one is unknown, and which there are."""

    async def main() -> None:
        async with open_api() as api:
            for method, target in (("GET", "/task?key=1"), ("DELETE", "/admin/tasks?id=1"),
                                   ("POST", "/admin/tasks/state?key=1")):  # fmt: skip
                answer = await api.call(method, f"{DATABASE}{target}&type=Wish")
                assert answer.status == 400 and b"'Wish'" in answer.body and b"Replication" in answer.body

    run(main())


def test_a_record_may_bring_tasks(run, open_api) -> None:
    """Tasks of a new database's record get the ids and names that they lack; what is no task is refused."""

    async def main() -> None:
        async with open_api() as api:
            tasks = [{"ConnectionStringName": "there"}, {"TaskId": 1, "Name": "first"}]
            for given, status in ((tasks, 201), ([7], 400), ([{"TaskId": "one"}], 400)):
                record = {"DatabaseName": f"new{status}", "ExternalReplications": given}
                answer = await api.call("PUT", f"/admin/databases?name=new{status}&replicationFactor=1", record)
                assert answer.status == status, answer
            listed = json.loads((await api.call("GET", "/databases/new201/tasks")).body)["OngoingTasks"]
            names = [(each["TaskId"], each["TaskName"]) for each in listed]
            assert names == [(2, "External Replication to there"), (1, "first")]

    run(main())


def test_connection_strings_of_types_have_a_place() -> None:
    """Each type of tasks names connection strings of a type that the record holds."""
    assert all(CONNECTION_STRINGS.keys() >= set(kind.string_types) for kind in TASK_TYPES)


def test_a_definition_that_is_none_is_refused(run, open_api) -> None:
    """Values of the wrong kind get an error that names the field, and no task is made."""

    async def main() -> None:
        async with open_api() as api:
            string = {"Type": "Raven", "Name": "there", "Database": "none", "TopologyDiscoveryUrls": [api.server.url]}
            await answered(api, "PUT", "/admin/connection-strings", string)
            for wrong, words in (
                ({"ConnectionStringName": ["there"]}, b"must be a string"),
                ({"Name": 7}, b"'Name'"),
                ({"TaskId": "one"}, b"an integer"),
                ({"MentorNode": "Z"}, b"'Z'"),
            ):
                body = {"Watcher": {"ConnectionStringName": "there", **wrong}}
                answer = await api.call("POST", f"{DATABASE}/admin/tasks/external-replication", body)
                assert answer.status == 400 and words in answer.body, answer
            assert (await answered(api, "GET", "/tasks"))["OngoingTasks"] == []

    run(main())


def test_tasks_of_one_name_are_measured_apart(run, open_api) -> None:
    """Two tasks without a name have the same one; no metric comes twice with the same labels."""

    async def main() -> None:
        async with open_api() as api:
            string = {"Type": "Raven", "Name": "there", "Database": "none", "TopologyDiscoveryUrls": [api.server.url]}
            await answered(api, "PUT", "/admin/connection-strings", string)
            for _ in range(2):
                body = {"Watcher": {"ConnectionStringName": "there"}}
                await answered(api, "POST", "/admin/tasks/external-replication", body)
            lines = (await api.call("GET", "/metrics")).body.decode().splitlines()
            links = [line.rpartition(" ")[0] for line in lines if line.startswith("pynori_replication_connected")]
            assert len(links) == len(set(links)) == 2

    run(main())
