"""The whole table of routes, walked over TLS with every kind of certificate and of token."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from itertools import cycle

import pytest

from pynori import limits
from pynori.http.connection.deadlines import ListenerLimits
from pynori.http.connection.listener import Listener
from pynori.http.core.request import Body
from pynori.http.core.router import Router
from pynori.runtime.net.address import Address
from tests.access.conftest import Client, Node, started
from tests.http.test_access import TABLE

READER = {"none", "read"}
WRITER = READER | {"write"}
ADMIN = WRITER | {"database admin"}
OPERATOR = ADMIN | {"operator"}
EVERYTHING = OPERATOR | {"cluster admin"}
# The routes whose permission does not follow from their path and method. ~ is the path of a database.
UNUSUAL = {
    "none": (
        "GET /, GET /build/version, GET /health/quick, GET /healthz, GET /livez, GET /readyz, "
        "GET /setup/alive, GET /studio, "
        "GET /studio/{file}, DELETE /session, OPTIONS /"
    ),
    "read": (
        "POST ~/attachments, POST ~/attachments/bulk, POST ~/docs, POST ~/docs/versions, POST ~/indexes/has-changed, "
        "POST ~/multi_get, POST ~/queries, POST ~/smuggler/export, POST ~/streams/queries, "
        "POST ~/subscriptions/try, POST ~/queries/check, "
        "POST ~/changes/page, POST ~/queries/page, POST ~/queries/values, "
        "POST ~/queries/snapshots, POST ~/queries/snapshots/query, POST ~/queries/snapshots/release, "
        "PUT /kv/{key}, DELETE /kv/{key}, POST /admin/alerts/dismiss, POST /session, "
        "POST ~/schema-validation/validate, "
        "POST /admin/backup-task/delay, POST /admin/replication/conflicts/solver"  # their handlers ask for more
    ),
    "write": "GET ~/hilo/next, GET ~/collections/operations, GET ~/collections/operations/unfinished",
    "database admin": "POST ~/debug/queries/kill, GET ~/debug/queries/running, POST ~/studio/sample-data",
    "operator": (
        "PUT ~/admin/connection-strings, POST ~/admin/connection-strings/test, PUT ~/admin/journals, "
        "POST ~/admin/replication/pause, GET /metrics"
    ),
    "cluster admin": (
        "POST /admin/certificates/replace-cluster-cert, POST /admin/cluster/demote, POST /admin/cluster/promote, "
        "DELETE /admin/cluster/node, PUT /admin/cluster/node, POST /admin/console, "
        "POST /admin/cluster/resume-voting, POST /admin/cluster/node/keep, POST /admin/cluster/node/replace, "
        "GET /admin/cluster/node/replace/preview, POST /admin/cluster/node/locate, "
        "POST /admin/certificates/replace-cluster-cert/preview, POST /admin/cluster/resume-tasks"
    ),
}


def test_an_unusual_permission_is_stated_twice() -> None:
    """Administration needs an admin, and a change needs a writer, unless this file says otherwise too."""
    unusual = {line: permission for permission, lines in UNUSUAL.items() for line in lines.split(", ")}
    for route in TABLE:
        admin, writer = ("database admin", "write") if "{db}" in route.path else ("operator", "operator")
        usual = admin if "/admin/" in route.path else "read" if route.method in ("GET", "HEAD") else writer
        line = f"{route.method} {route.path.replace('/databases/{db}', '~')}"
        assert route.permission.text == unusual.pop(line, usual), line
    assert not unusual


@pytest.fixture(scope="module")
def port(node: Node) -> int:
    return listen_harmlessly(node)


def listen_harmlessly(node: Node) -> int:
    """Open a second address whose handlers change nothing. Without bodies, a refusal keeps its connection."""

    async def start() -> int:
        listener = Listener(node.server, Router([replace(each, body=Body.NONE) for each in TABLE]), ListenerLimits())
        node.inner_stack.callback(listener.close)
        await listener.start(Address("https", "127.0.0.1", 0))
        return listener.address.port

    return node.run(start())


RIGHTS = [
    ("ValidUser", {}, READER, set(), set()),
    ("ValidUser", {"own": "Read"}, READER, READER, set()),
    ("ValidUser", {"Own": "ReadWrite"}, READER, WRITER, set()),
    ("ValidUser", {"own": "Admin"}, READER, ADMIN, set()),
    ("ValidUser", {"own": "Read", "other": "Admin"}, READER, READER, ADMIN),
    ("Operator", {"own": "Read"}, OPERATOR, OPERATOR, OPERATOR),
    ("ClusterAdmin", {}, EVERYTHING, EVERYTHING, EVERYTHING),
    ("ClusterNode", {}, EVERYTHING, EVERYTHING, EVERYTHING),
]
# A token cannot be a node's, and an operator's token is refused if it names databases.
TOKEN_RIGHTS = [row for row in RIGHTS if row[0] in ("ValidUser", "ClusterAdmin")]
TOKEN_RIGHTS.append(("Operator", {}, OPERATOR, OPERATOR, OPERATOR))
CASES = [("certificate", *row) for row in RIGHTS] + [("token", *row) for row in TOKEN_RIGHTS]


@pytest.mark.parametrize(("proof", "clearance", "permissions", "of_server", "of_own", "of_other"), CASES)
def test_every_clearance(node: Node, port: int, proof, clearance, permissions, of_server, of_own, of_other) -> None:
    """Each route serves exactly those who hold what its row states."""
    if proof == "token":
        client = Client(node, None, port, node.bearer(clearance, **permissions).token)
    else:
        client = Client(node, node.user(clearance, **permissions).credential, port)
    of_missing = set() if clearance == "ValidUser" else of_server
    for route in TABLE:
        places = {"OWN": of_own, "other": of_other, "System": of_missing} if "{db}" in route.path else {"": of_server}
        for name, held in places.items():
            status = 200 if route.permission.text in held else 403
            client.call(route.method, route.path.replace("{db}", name), status=status)


def test_strangers(certificates) -> None:
    """Until a token is created, no route serves a client whose certificate is missing, unknown or expired."""
    with started(certificates) as node:
        port = listen_harmlessly(node)
        expired = node.certificates.client(
            "old", key=node.user("ClusterAdmin").credential.key, not_after=datetime(2020, 1, 1, tzinfo=UTC)
        )
        strangers = [Client(node, each, port) for each in (None, node.certificates.client("unknown"), expired)]
        for route, client in zip(TABLE, cycle(strangers)):  # in turns, since each request costs a handshake
            client.call(route.method, route.path.replace("{db}", "own"), status=403)


def test_bearers_of_bad_tokens(node: Node, port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the Studio's files and the sign-out serve a client whose token is missing, wrong or revoked."""
    monkeypatch.setattr(limits, "TOKEN_FAILURES_MAX", len(TABLE))
    valid, revoked = node.bearer("ClusterAdmin"), node.bearer("ClusterAdmin")
    node.revoke(revoked)
    clients = [Client(node, None, port, token) for token in ("", valid.token[:-64] + "0" * 64, revoked.token)]
    public = {"GET /", "GET /studio", "GET /studio/{file}", "DELETE /session"}
    for route, client in zip(TABLE, cycle(clients)):
        status = 200 if f"{route.method} {route.path}" in public else 401
        client.call(route.method, route.path.replace("{db}", "own"), status=status)
