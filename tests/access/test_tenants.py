"""The admin of one database reaches no other database, no file, no secret and nobody else's operation."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import replace
from http.client import IncompleteRead
from pathlib import Path

import pytest

from pynori.http.core.access import Permission
from pynori.http.routes import ROUTES
from pynori.runtime.reporting.problems import Problem, Severity
from tests.access.conftest import Client, Node, received_by, started
from tests.waiting import wait_until

OWN = "/databases/own"


@pytest.fixture
def tenant(node: Node) -> Client:
    return node.user(own="Admin")


def test_no_answer_names_another_database(node: Node, tenant: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """Lists and health show the tenant's database alone, and so does every other page that it may read."""
    node.create("own-neighbour")
    problems = [Problem("a", "broken", database=name) for name in ("own-neighbour", "Own")]
    problems.append(Problem("disk", "database own: the disk of /own-neighbour is full"))
    monkeypatch.setattr(node.server.scrubber, "problems", lambda: problems)
    hints = [replace(each, key="hint", severity=Severity.HINT) for each in problems]
    monkeypatch.setattr(node.server.pressure, "problems", lambda: hints)
    assert tenant.call("GET", "/databases?namesOnly=true&pageSize=1") == {"Databases": ["own"]}
    health = tenant.call("GET", "/health")
    assert (health["databases"], health["problems"]) == (1, ["database Own: broken"])
    assert node.root.call("GET", "/health")["problems"] == list(map(str, problems))
    for route in ROUTES:
        if route.method == "GET" and route.permission < Permission.OPERATOR:
            assert b"neighbour" not in tenant.send("GET", route.path.replace("{db}", "own")).read(), route


@pytest.mark.parametrize(
    "line",
    [
        "GET /databases/{}/docs?id=a",
        "GET /databases?name={}",
        "GET /topology?name={}",
        "GET /info/remote-task/tcp?verify-database=true&database={}",
        "POST /admin/replication/conflicts/solver?name={}",
    ],
)
def test_another_database_looks_like_none(tenant: Client, line: str) -> None:
    """Status, header fields and body do not tell whether it exists. The same request works for the tenant's own."""

    def answer(name: str) -> tuple[int, str]:
        response = tenant.send(*line.format(name).split(), {}, Topology_Etag="0", Client_Configuration_Etag="-1")
        del response.headers["Date"]
        return response.status, f"{response.headers}{response.read()}".replace(name, "")

    assert answer("other") == answer("ghost") and answer("other")[0] in (403, 404)
    assert answer("own")[0] == 200


def test_detours(tenant: Client) -> None:
    """Neither the spelling of a path, nor a multi-get, nor the fields of a proxy lead to another database."""
    urls = ["/databases/other/docs", "/databases/own/../other/docs", "/databases/own%2F..%2Fother/docs", "/metrics"]
    for url in urls:
        response = tenant.send("GET", f"{url}?id=a", X_Forwarded_For="127.0.0.1", X_Original_URL=f"{OWN}/docs")
        assert response.read() and response.status in (400, 403)
    inner = [{"Url": url, "Query": "?id=a"} for url in urls]
    inner.append({"Url": f"{OWN}/admin/connection-strings", "Method": "PUT"})
    results = tenant.call("POST", f"{OWN}/multi_get", {"Requests": inner})["Results"]
    assert [each["StatusCode"] for each in results] == [400, 400, 400, 400, 403]
    assert tenant.call("GET", f"{OWN}/docs?id=a&database=other")["Results"][0]["Place"] == "own"


def test_a_reader_changes_nothing(node: Node) -> None:
    """Not by an update clause, and not by the functions of a patch within a projection or an export."""
    reader = node.user(own="Read")
    before = reader.call("GET", f"{OWN}/export")
    calls = ("put('new', {})", "del('a')", "incrementCounter(n, 'c', 1)", "timeseries(n, 't').append(new Date(), 1)")
    queries = [f"declare function f(n) {{ {call}; return {{}} }} from Notes as n select f(n)" for call in calls]
    for query in ("from Notes update { this.Place = 1 }", *queries):
        for path in ("queries", "streams/queries"):
            with suppress(IncompleteRead):  # a stream fails behind its status
                Client(node, reader.credential).send("POST", f"{OWN}/{path}", {"Query": query}).read()
    for call in calls:
        reader.send("POST", f"{OWN}/smuggler/export", {"TransformScript": f"var n = this; {call}"}).read()
    assert reader.call("GET", f"{OWN}/export") == before


def test_a_reader_cannot_use_up_the_ids_of_operations(node: Node, tenant: Client) -> None:
    """After an export under the highest id, others still get ids that they can use."""
    node.user(own="Read").call("POST", f"{OWN}/smuggler/export?operationId={2**63 - 1}", {})
    id = tenant.call("GET", f"{OWN}/operations/next-operation-id")["Id"]
    tenant.call("POST", f"{OWN}/smuggler/export?operationId={id}", {})


def test_limits_are_the_operators(node: Node) -> None:
    """A tenant neither raises a limit nor drops it."""
    limit = {"Limits.MaxSizeInMb": "100"}
    node.create("limited", Settings=limit)
    tenant, base = node.user(limited="Admin"), "/databases/limited/admin"
    tenant.refusal("PUT", f"{base}/configuration/settings", {" limits.maxsizeinmb": 0})
    tenant.refusal("PUT", f"{base}/configuration/settings", {"Sharding.MaxShardSizeInMb": 1})
    for settings in ({}, dict.fromkeys(limit)):
        tenant.call("PUT", f"{base}/configuration/settings", settings, 204)
    assert tenant.call("GET", f"{base}/record")["Settings"] == limit


def test_a_repeated_request_id(node: Node, tenant: Client) -> None:
    """The cluster repeats an answer to the caller who got it, and to nobody else."""
    target = "cmpxchg?key=k&index=0&raft-request-id=1"
    node.root.call("PUT", f"/databases/other/{target}", {"Object": "theirs"})
    first, again = (tenant.call("PUT", f"{OWN}/{target}", {"Object": "mine"}) for _ in range(2))
    assert first == again and first["Successful"] and first["Value"]["Object"] == "mine"


def test_operations_have_owners(node: Node, tenant: Client) -> None:
    """Only its owner and operators read an operation, hear of it and end it."""
    owner = node.user(own="ReadWrite")
    with owner.watch("own", "operations") as hearing, tenant.watch("own", "operations") as deaf:
        id = owner.call("DELETE", f"{OWN}/queries", {"Query": "from Nothing"})["OperationId"]
        wait_until(lambda: "Completed" in received_by(hearing))
        assert "Operation" not in received_by(deaf)
    for method, action, status in (("GET", "state", 200), ("POST", "kill", 204)):
        tenant.refusal(method, f"{OWN}/operations/{action}?id={id}")
        for allowed in (owner, node.user("Operator")):
            allowed.call(method, f"{OWN}/operations/{action}?id={id}", status=status)
    id = node.root.call("POST", "/admin/compact", {"DatabaseName": "missing"})["OperationId"]
    tenant.refusal("GET", f"/operations/state?id={id}")


def test_connection_strings(node: Node) -> None:
    """An operator chooses where the node connects with its own certificate. The tenant sees no secret of it."""
    urls = [node.url.replace("//", "//user:s3cret@")]
    maps = ["from n in docs.Notes select new { n.Key }"]
    index = {"Name": "ByKey", "Maps": maps, "Fields": {"Key": {"Storage": "Yes"}}}
    node.create(
        "linked",
        RavenConnectionStrings={
            "fixed": {"Name": "fixed", "Database": "copy", "TopologyDiscoveryUrls": urls},
            "open": {"Name": "open", "TopologyDiscoveryUrls": urls},
        },
        SqlConnectionStrings={"MyKey": {"Name": "MyKey", "ConnectionString": "Password=s3cret"}},
        OlapConnectionStrings={"o": {"Name": "o", "S3Settings": {"AwsSecretKey": "s3cret"}}},
        QueueConnectionStrings={"q": {"KafkaConnectionSettings": {"ConnectionOptions": {"sasl": "s3cret"}}}},
        Indexes={"ByKey": index},
    )
    tenant, base = node.user(linked="Admin"), "/databases/linked"
    string = {"Type": "Raven", "Name": "fixed", "Database": "other", "TopologyDiscoveryUrls": [node.url]}
    tenant.refusal("PUT", f"{base}/admin/connection-strings", string)
    task, put = {"Database": "other", "Disabled": True}, f"{base}/admin/tasks/external-replication"
    tenant.refusal("POST", put, {"Watcher": task | {"ConnectionStringName": "open"}})
    tenant.call("POST", put, {"Watcher": task | {"ConnectionStringName": "fixed"}})
    assert tenant.call("GET", f"{base}/tasks")["OngoingTasks"][0]["DestinationDatabase"] == "copy"
    marked = tenant.call("POST", put, {"Watcher": task | {"ConnectionStringName": "fixed", "ServerWideTaskId": 1}})
    node.root.call("DELETE", f"{base}/admin/tasks?type=Replication&id={marked['TaskId']}")
    strings = "admin/connection-strings"
    for path in ("tasks", "admin/record", strings, f"{strings}?type=Sql&connectionStringName=MyKey"):
        assert "s3cret" in json.dumps(node.root.call("GET", f"{base}/{path}"))
        assert "s3cret" not in json.dumps(tenant.call("GET", f"{base}/{path}"))
    record, whole = (each.call("GET", f"{base}/admin/record") for each in (tenant, node.root))
    assert record["SqlConnectionStrings"] == {"MyKey": {"Name": "MyKey", "ConnectionString": None}}
    assert (record["Indexes"], record["Topology"]) == (whole["Indexes"], whole["Topology"])


def test_scripts(node: Node, tenant: Client) -> None:
    """A script sees no host, and nothing that the same script has left in another database, even one of its name."""
    script = """
        globalThis.first = globalThis.first || args.word;
        this.Seen = [globalThis.first, load('a').Place, typeof std, typeof os, typeof require, typeof fetch];"""

    def seen(client: Client, name: str, word: str) -> list[str]:
        patch = {"Patch": {"Script": script, "Values": {"word": word}}}
        return client.call("PATCH", f"/databases/{name}/docs?id=a", patch)["ModifiedDocument"]["Seen"]

    for word in ("earlier tenant", "later tenant"):
        node.create("reused")
        assert seen(node.root, "reused", word)[0] == word
        node.root.call("DELETE", "/admin/databases", {"DatabaseNames": ["reused"], "HardDelete": True})
    assert seen(tenant, "own", "mine") == ["mine", "own", *["undefined"] * 4]


def test_names_and_settings_reach_no_file(certificates, tmp_path: Path, dead_url: str) -> None:
    """Settings of a database are not the server's, and no name is a path. The node has no socket in its folder."""
    outside = tmp_path / "outside.csv"
    outside.write_text("word\nprivate\n")
    with started(certificates, data_dir=tmp_path / "data") as node:
        node.create("own")
        tenant = node.user(own="Admin")
        settings = {
            "DataDir": str(tmp_path / "moved"), "Storage.TempPath": str(tmp_path / "moved"), "embedding-url": dead_url,
            "Security.WellKnownCertificates.Admin": tenant.thumbprint,
        }  # fmt: skip
        tenant.call("PUT", f"{OWN}/admin/configuration/settings", settings, 204)
        for action in ("disable", "enable"):
            node.root.call("POST", f"/admin/databases/{action}", {"DatabaseNames": ["own"]})
        Client(node, tenant.credential).refusal("GET", "/metrics")
        by_text = {"Query": "from Notes where vector.search(embedding.text(Place), 'own')"}
        assert b"requires an embedding model" in tenant.send("POST", f"{OWN}/queries", by_text).read()
        for name in (str(outside), "../../../../outside.csv", "../../made.csv"):
            tenant.call("POST", f"{OWN}/import?collection=Words&name={name}", b"word\nsent\n")
            tenant.call("PUT", f"{OWN}/attachments?id=a&name={name}", b"sent", 201)
            index = {"Name": name, "Maps": ["from n in docs.Notes select new { n.Place }"]}
            tenant.send("PUT", f"{OWN}/admin/indexes", {"Indexes": [index]}).read()
        assert b"private" not in tenant.call("GET", f"{OWN}/export")
        for route in ROUTES:
            if route.method == "GET":
                assert bytes(tmp_path / "data") not in tenant.send("GET", route.path.replace("{db}", "own")).read()
        assert not any(path.is_socket() for path in tmp_path.rglob("*"))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["data", "outside.csv"]
    assert outside.read_text() == "word\nprivate\n"


def test_a_definition_and_its_version_show_no_more_than_other_routes(node: Node) -> None:
    reader, admin = node.user(own="Read"), node.user(own="Admin")
    strings, target = (
        "/databases/own/admin/connection-strings",
        "/databases/own/definition?kind=connection-string&name=Sql/v",
    )
    seen = []
    for password in ("first", "second"):
        string = {"Type": "Sql", "Name": "v", "ConnectionString": f"postgresql://u:{password}@127.0.0.1:1/d"}
        node.root.call("PUT", strings, string)
        assert node.root.call("GET", target)["Definition"] == string
        seen.append(admin.call("GET", target))
    assert seen[0] == seen[1]
    assert seen[0]["Definition"]["ConnectionString"] is None
    reader.refusal("GET", target)
    reader.call("GET", "/databases/own/definition?kind=revisions")
    reader.refusal("POST", "/admin/replication/conflicts/solver?name=other", {}, If_Match='"x"')
    admin.call("DELETE", f"{strings}?type=Sql&connectionString=v", If_Match=f'"{seen[0]["Version"]}"')

    rights = node.root.call("GET", f"/admin/definition?kind=certificate&name={reader.thumbprint}")
    edit = ("POST", "/admin/certificates/edit", rights["Definition"] | {"Name": "renamed"})
    node.root.call(*edit, 201, If_Match=f'"{rights["Version"]}"')
    node.root.call(*edit, 412, If_Match=f'"{rights["Version"]}"')
