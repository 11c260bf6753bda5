"""The audit log says who did what with which outcome, holds no secret, and shows when a line is missing."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import uvloop
from click.testing import CliRunner

from pynori import limits
from pynori.cli.main import cli
from pynori.errors import CannotStart
from pynori.runtime.time.clock import ManualClock
from pynori.server.security.audit import AuditLog
from tests.access.conftest import CERTIFICATES, Client, Node, audit_lines
from tests.http.conftest import opened_api
from tests.waiting import wait_until

DAY_MS = 24 * 3_600_000


def verified(folder: Path) -> tuple[int, str]:
    result = CliRunner().invoke(cli, ["audit", str(folder)])
    return result.exit_code, result.output


def test_who_did_what(node: Node) -> None:
    """Administration and refusals have one line each, also inside a multi-get. Reads and writes have none."""
    user = node.user(own="Admin")
    user.call("PUT", "/databases/own/docs?id=b", {}, 201)
    address = "{}:{}".format(*user.connection.sock.getsockname())
    user.call("POST", "/databases/own/admin/indexes/stop", status=204)
    inner = {"Url": "/databases/own/admin/indexes/start", "Method": "POST"}
    user.call("POST", "/databases/own/multi_get", {"Requests": [inner]})
    user.call("PUT", "/databases/own/admin/indexes", {}, 400)
    for _ in range(3):
        user.refusal("GET", "/databases/other/docs?id=a")
    user.refusal("POST", "/admin/replication/conflicts/solver?name=other", {})
    node.delete(user)
    Client(node, user.credential).refusal()
    lines = audit_lines(node.server.settings.audit_directory)
    own = [each for each in lines if each.get("thumbprint") == user.thumbprint]
    assert {(each["name"], each["address"]) for each in own} == {("user", address)}
    assert [(each.get("action"), each.get("database"), each["outcome"]) for each in own] == [
        (None, None, "accepted"),
        ("POST /databases/{db}/admin/indexes/stop", "own", "done"),
        ("POST /databases/{db}/admin/indexes/start", "own", "done"),
        ("PUT /databases/{db}/admin/indexes", "own", "failed"),
        *[("GET /databases/{db}/docs", "other", "refused")] * 3,
        ("POST /admin/replication/conflicts/solver", None, "refused"),
        (None, None, "cut"),
    ]
    put, deleted = (each for each in lines if each.get("details", {}).get("thumbprint") == user.thumbprint)
    assert put["details"]["rights"]["permissions"] == {"own": "Admin"} and deleted["name"] == "Server Certificate"
    assert lines[-1]["outcome"] == "refused" and user.thumbprint in lines[-1]["reason"]


def outcomes(node: Node, client: Client) -> list[str]:
    lines = audit_lines(node.server.settings.audit_directory)
    return [each["outcome"] for each in lines if "action" in each and each["thumbprint"] == client.thumbprint]


@pytest.mark.parametrize(
    ("line", "body", "outcome"),
    [
        ("DELETE /databases/own/queries", {"Query": "from Nothing"}, "done"),
        ("PATCH /databases/own/queries", {"Query": "from Notes update { throw 's3cret' }"}, "failed"),
        ("POST /databases/own/admin/revisions/config/enforce", {}, "done"),
        ("GET /databases/own/export", None, "done"),
        ("POST /databases/own/smuggler/export", {}, "done"),
        ("POST /databases/own/smuggler/import", b'{"Docs":[', "failed"),
        ("POST /databases/own/import?collection=Words", b"word\none\n", "done"),
        ("POST /admin/compact", {"DatabaseName": "missing"}, "failed"),
        ("POST /admin/restore/stream", b"{}\n", "failed"),
    ],
)
def test_the_outcome_of_long_work(node: Node, monkeypatch: pytest.MonkeyPatch, line: str, body, outcome: str) -> None:
    """It follows the line that says `begun`, also when the caller has used up its budget of lines."""
    operator = node.user("Operator")
    monkeypatch.setattr(limits, "AUDIT_FREQUENT_LINES_MAX", 0)
    operator.send(*line.split(), body).read()
    wait_until(lambda: outcomes(node, operator) != ["begun"])
    assert outcomes(node, operator) == ["begun", outcome]
    assert "s3cret" not in json.dumps(audit_lines(node.server.settings.audit_directory))


def test_canceled_work(node: Node) -> None:
    """An operation that is killed and an export that is not read are not done."""
    writer, reader = node.user(own="ReadWrite"), node.user(own="Read")
    writer.connection.request("POST", "/databases/own/smuggler/import", headers={"Content-Length": "1000"})
    wait_until(lambda: outcomes(node, writer) == ["begun"])
    id = audit_lines(node.server.settings.audit_directory)[-1]["details"]["operation"]
    node.root.call("POST", f"/databases/own/operations/kill?id={id}", status=204)
    reader.call("HEAD", "/databases/own/export")
    wait_until(lambda: outcomes(node, writer) == outcomes(node, reader) == ["begun", "canceled"])


def test_a_long_value_hides_no_other(node: Node) -> None:
    """Each value of the query string is cut by itself."""
    node.root.call("DELETE", f"/databases/own/indexes?value={'%01' * 2_000}&name=Wanted", status=204)
    cut = "?" * limits.AUDIT_QUERY_VALUE_SIZE_MAX + "…"
    assert audit_lines(node.server.settings.audit_directory)[-1]["query"] == {"value": cut, "name": "Wanted"}


def test_no_secrets(node: Node) -> None:
    """Not of a body, of a query string, of a URL, or of the message of an error."""
    string = {"Type": "Sql", "Name": "reports", "ConnectionString": "Password=s3cret"}
    node.root.call("PUT", "/databases/own/admin/connection-strings?key=s3cret&url=https://a:s3cret@b", string)
    node.root.call("PUT", "/databases/own/admin/configuration/settings", {"Token": "s3cret"}, 204)
    assert "s3cret" in node.root.call("POST", CERTIFICATES, {"Password": ["s3cret"]}, 400)["Message"]
    text = json.dumps(audit_lines(node.server.settings.audit_directory))
    assert "reports" in text and "Token" in text and "s3cret" not in text


def test_an_unsecured_server(tmp_path: Path) -> None:
    """It keeps the log when a setting asks for one, and it takes no certificates."""

    async def main() -> None:
        async with opened_api(audit_directory=tmp_path) as api:
            await api.call("POST", "/admin/cluster/observer/suspend?value=true")
            assert (await api.json("GET", CERTIFICATES))["Results"] == []
            await api.json("GET", "/certificates/whoami", status=204)
            assert "Security.Certificate.Path" in (await api.json("PUT", CERTIFICATES, {}, 400))["Message"]

    uvloop.run(main())
    _, created, suspended, _, _ = audit_lines(tmp_path)
    assert created["details"] == {"database": "db"} and created["address"].startswith("127.0.0.1:")
    assert (suspended["query"], suspended["outcome"]) == ({"value": "true"}, "done")


def test_the_chain(tmp_path: Path) -> None:
    """It leads through days, restarts and any text. A changed, a missing and a cut line show; old files go."""
    clock = ManualClock()
    assert verified(tmp_path)[0] == 5
    for _ in range(4):
        audit = AuditLog(tmp_path, 48, clock)
        clock.advance(DAY_MS)
        audit.write("request", name="a\n\u2028\x1b[2J", half="\ud800", long="x" * 10 * limits.AUDIT_VALUE_SIZE_MAX)
        audit.close()
    _, middle, last = sorted(tmp_path.iterdir())
    assert verified(tmp_path)[0] == 0 and audit_lines(tmp_path)[0]["name"] == "a\n\u2028\x1b[2J"
    assert last.stat().st_mode & 0o077 == 0 and last.stat().st_size < 2 * limits.AUDIT_VALUE_SIZE_MAX
    whole = middle.read_bytes()
    for damaged in (whole.replace(b"stop", b"stoP"), whole.partition(b"\n")[2], b""):
        middle.write_bytes(damaged)
        code, said = verified(tmp_path)
        assert code == 7 and said.count("changed or removed") == 1
    middle.write_bytes(whole)
    last.write_bytes(last.read_bytes()[:-9])
    AuditLog(tmp_path, 48, clock)
    assert verified(tmp_path)[1].startswith(f"{last.name}, line 2: the line is truncated or damaged\npynori:")


def test_a_flood_hides_nobody_else(tmp_path: Path) -> None:
    """Lines beyond a caller's budget are counted."""
    audit = AuditLog(tmp_path, 1, ManualClock())
    for name in ["loud"] * (limits.AUDIT_FREQUENT_LINES_MAX + 5) + ["quiet"]:
        audit.write_frequent("request", name, name=name)
    audit.end_period()
    audit.write_frequent("request", "loud", name="again")
    rest = audit_lines(tmp_path)[1 + limits.AUDIT_FREQUENT_LINES_MAX :]
    assert [(each["name"], each.get("count")) for each in rest] == [("quiet", None), ("loud", 5), ("again", None)]


def test_a_log_that_cannot_be_written(tmp_path: Path) -> None:
    """It stops a start. Later it is a problem of health, and the next line counts what was lost."""
    folder, away = tmp_path / "audit", tmp_path / "away"
    audit = AuditLog(folder, 1, ManualClock())
    folder.rename(away)
    folder.touch()
    with pytest.raises(CannotStart, match="cannot be written"):
        AuditLog(folder, 1, ManualClock())
    audit.write("request")
    assert "lost lines: 1" in audit.problems()[0].text
    folder.unlink()
    away.rename(folder)
    audit.write("request")
    assert audit_lines(folder)[-1]["lost_lines"] == 1 and not audit.problems() and verified(folder)[0] == 0
