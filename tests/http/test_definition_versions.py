"""Every definition has a version, and the routes that change it obey `If-Match` and `If-None-Match`."""

import asyncio
import json
import re
from pathlib import Path

import pytest

from pynori.errors import RaftConcurrency
from pynori.http.handlers.definitions import CHANGES
from pynori.http.routes import ROUTES
from tests.cluster import cluster_of_nodes
from tests.http.conftest import Api

DB = "/databases/db"
GOLDEN = Path(__file__).parents[1] / "compat" / "levels" / "4.json"
STRING = {"Type": "Raven", "Name": "other", "Database": "other", "TopologyDiscoveryUrls": ["http://127.0.0.1:1"]}
# Routes with a body and a path like that of a configuration, which replace no definition.
WITHOUT_VERSION = {
    "/admin/logs/configuration",  # of this process alone
    "/databases/{db}/admin/revisions/config/enforce",
}


def index(n):
    return {"Indexes": [{"Name": "I", "Maps": [f"map('As', a => ({{ n{n}: a.n }}))"]}]}


def task(n, id):
    return {"TaskId": id, "Name": f"task {n}", "Disabled": True, "ConnectionStringName": "other"}


def backup(n, id):
    return {**task(n, id), "FullBackupFrequency": "0 2 * * *", "LocalSettings": {"FolderPath": "/nowhere"}}


def etl(n, id):
    return {**task(n, id), "EtlType": "Raven", "Transforms": [{"Name": "all", "Collections": ["As"]}]}


def sorter(n, id):
    return {"Sorters": [{"Name": "S", "Code": f"(a, b) => {n}"}]}


def client(n, id):
    return {"MaxNumberOfRequestsPerSession": n}


# The kind, the name (None for the id of a task), the request that stores it, and its body for a number and an id.
CASES = [
    ("revisions", "", f"POST {DB}/admin/revisions/config", lambda n, id: {"Default": {"MinimumRevisionsToKeep": n}}),
    (
        "conflict-revisions",
        "",
        f"POST {DB}/admin/revisions/conflicts/config",
        lambda n, id: {"MinimumRevisionsToKeep": n},
    ),
    ("revisions-bin", "", f"POST {DB}/admin/revisions/bin-cleaner/config", lambda n, id: {"CleanerFrequencyInSec": n}),
    (
        "schemas",
        "",
        f"POST {DB}/admin/schema-validation/config",
        lambda n, id: {"ValidatorsPerCollection": {"As": {"Schema": f'{{"maxProperties": {n}}}'}}},
    ),
    ("expiration", "", f"POST {DB}/admin/expiration/config", lambda n, id: {"DeleteFrequencyInSec": n}),
    ("refresh", "", f"POST {DB}/admin/refresh/config", lambda n, id: {"RefreshFrequencyInSec": n}),
    (
        "documents-compression",
        "",
        f"POST {DB}/admin/documents-compression/config",
        lambda n, id: {"Collections": [f"C{n}"]},
    ),
    ("data-archival", "", f"POST {DB}/admin/data-archival/config", lambda n, id: {"ArchiveFrequencyInSec": n}),
    ("time-series", "", f"POST {DB}/admin/timeseries/config", lambda n, id: {"NamedValues": {"As": {"T": [f"v{n}"]}}}),
    ("settings", "", f"PUT {DB}/admin/configuration/settings", lambda n, id: {"Limits.MaxSizeInMb": f"{n}00"}),
    ("client", "", f"PUT {DB}/admin/configuration/client", client),
    ("client", "", "PUT /admin/configuration/client", client),
    ("sorter", "s", f"PUT {DB}/admin/sorters", sorter),
    ("sorter", "s", "PUT /admin/sorters", sorter),
    ("index", "i", f"PUT {DB}/admin/indexes", lambda n, id: index(n)),
    ("index", "i", f"PUT {DB}/indexes", lambda n, id: index(n)),
    (
        "connection-string",
        "Raven/other",
        f"PUT {DB}/admin/connection-strings",
        lambda n, id: STRING | {"Database": f"d{n}"},
    ),
    ("task", None, f"POST {DB}/admin/periodic-backup", backup),
    ("task", None, f"POST {DB}/admin/tasks/external-replication", lambda n, id: {"Watcher": task(n, id)}),
    ("task", None, f"PUT {DB}/admin/etl?id={{id}}", etl),
    (
        "conflict-solver",
        "",
        "POST /admin/replication/conflicts/solver?name=db",
        lambda n, id: {"ResolveByCollection": {"As": {"Script": f"return docs[{n}]"}}},
    ),
]


async def read(api, kind, name, root=DB):
    return await api.json("GET", f"{root}/definition?kind={kind}&name={name}")


def matching(stored):
    return {"if_match": f'"{stored["Version"]}"'}


@pytest.mark.parametrize(("kind", "name", "line", "body"), CASES, ids=[case[2] for case in CASES])
def test_a_change_from_an_outdated_version_is_refused(run, open_api, kind, name, line, body):
    method, target = line.split()
    root = DB if "db" in target else "/admin"

    async def main():
        async with open_api() as api:

            async def store(n, id, **fields):
                return await api.call(method, target.format(id=id), body(n, id), **fields)

            await api.json("PUT", f"{DB}/admin/connection-strings", STRING)
            created = await store(1, 0)
            assert created.status < 300, created
            key = json.loads(created.body)["TaskId"] if name is None else name
            first = await read(api, kind, key, root)
            await api.json(
                "POST", "/admin/databases/set-lock", {"DatabaseNames": ["db"], "Mode": "PreventDeletesError"}, 204
            )
            assert (await store(2, first["Definition"].get("TaskId"), **matching(first))).status < 300
            second = await read(api, kind, key, root)
            assert second["Version"] != first["Version"]
            for condition in (matching(first), {"if_none_match": "*"}):
                assert (await store(3, second["Definition"].get("TaskId"), **condition)).status == 412
            assert await read(api, kind, key, root) == second

    run(main())


def test_a_deletion_and_a_creation_have_conditions_too(run, open_api):
    async def main():
        async with open_api() as api:
            assert await read(api, "index", "I") == {"Name": "I", "Version": None, "Definition": None}
            await api.json("PUT", f"{DB}/indexes", index(1), 412, if_match="*")
            await api.json("PUT", f"{DB}/indexes", index(1), 201, if_none_match="*")
            first = await read(api, "index", "I")
            await api.json("POST", f"{DB}/indexes/set-lock", {"IndexNames": ["I"], "Mode": "LockedIgnore"}, 204)
            await api.json("PUT", f"{DB}/indexes", index(2), 412, **matching(first))
            await api.json("DELETE", f"{DB}/indexes?name=I", None, 412, **matching(first))
            await api.json("POST", f"{DB}/indexes/set-lock", {"IndexNames": ["I"], "Mode": "Unlock"}, 204)
            await api.json("DELETE", f"{DB}/indexes?name=I", None, 204, **matching(first))
            two = {"Indexes": index(1)["Indexes"] * 2}
            refusal = await api.call("PUT", f"{DB}/indexes", two, if_none_match="*")
            assert b"exactly one definition" in refusal.body
            assert b"'kind' must be one of" in (await api.call("GET", f"{DB}/definition?kind=x")).body

    run(main())


def test_a_subscription_and_a_server_wide_backup_are_found_by_id_or_name(run, open_api):
    async def main():
        async with open_api() as api:
            await api.json("PUT", f"{DB}/subscriptions?id=7", {"Name": "S", "Query": "from As"}, 201)
            first = await read(api, "subscription", 7)
            update = f"{DB}/subscriptions/update?raft-request-id=a"
            await api.json(
                "POST", update, {"Name": "S", "Query": "from Bs", "ChangeVector": "DoNotChange"}, 201, **matching(first)
            )
            await api.json("POST", f"{DB}/subscriptions/update", {"Id": 7, "Query": "from Cs"}, 412, **matching(first))
            await api.json("DELETE", f"{DB}/admin/tasks?type=Subscription&id=7", None, 412, **matching(first))
            await api.json(
                "DELETE", f"{DB}/subscriptions?taskName=S", None, 204, **matching(await read(api, "subscription", 7))
            )

            root = "/admin/configuration/server-wide"
            id = (await api.json("PUT", f"{root}/backup", backup(1, 0)))["RaftCommandIndex"]
            first = await read(api, "backup", id, "/admin")
            await api.json("PUT", f"{root}/backup", backup(1, 0), 412, if_none_match="*")
            await api.json("PUT", f"{root}/backup", backup(2, id), **matching(first))
            await api.json("DELETE", f"{root}/task?name=task+2", None, 412, **matching(first))

    run(main())


def test_every_route_that_stores_a_configuration_has_conditions():
    routes = {(route.method, route.path): route for route in ROUTES}
    assert CHANGES.keys() <= routes.keys()
    storing = {key for key, route in routes.items() if route.reads_values and re.search("config", route.path)}
    assert {path for _, path in storing - CHANGES.keys()} == WITHOUT_VERSION


def test_of_simultaneous_changes_on_three_nodes_one_wins(tmp_path):

    async def steps(cluster):
        nodes = await cluster.of(3)
        await nodes[0].server.databases.create({"DatabaseName": "db"}, 3)
        apis = [Api(node.server, node.listener) for node in nodes]
        for kind, name, line, body in CASES:
            if kind not in ("expiration", "index"):
                continue
            method, target = line.split()
            assert (await apis[0].call(method, target, body(9, 0))).status < 300
            condition = matching(await read(apis[0], kind, name))
            changes = [api.call(method, target, body(n + 1, 0), **condition) for n, api in enumerate(apis * 2)]
            statuses = sorted(response.status for response in await asyncio.gather(*changes))
            assert statuses[0] < 300
            assert statuses[1:] == [412] * 5
        assert (await apis[1].call("PUT", f"{DB}/indexes", index(20), if_match='"old"')).status == 412
        assert (await apis[1].call("PUT", "/admin/sorters", sorter(1, 0), if_none_match="*")).status == 201

    cluster_of_nodes.run(tmp_path, steps)


def test_the_conditional_command_keeps_its_form(run, open_api):
    fields = json.loads(GOLDEN.read_text())["if_unchanged"]

    async def main():
        async with open_api() as api:
            await api.server.state.driver.propose("if_unchanged", fields)
            assert (await read(api, "sorter", "s"))["Definition"]["Code"] == "(a, b) => 0"
            with pytest.raises(RaftConcurrency):
                await api.server.state.driver.propose("if_unchanged", fields)

    run(main())
