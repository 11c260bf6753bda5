"""A secured server in a thread, with the databases `own` and `other`, and clients that keep their connection."""

from __future__ import annotations

import asyncio
import http.client
import itertools
import json
import threading
from collections.abc import Coroutine, Iterator
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import uvloop
from websockets.sync.client import ClientConnection, connect

from pynori import limits
from pynori.security.credentials import Credential
from pynori.security.tokens import token_id
from tests.secured import Certificates, secured_server

WAIT_S = 60
CERTIFICATES = "/admin/certificates"
TOKENS = "/admin/tokens"


class Client:
    """One connection, which opens again after the server has closed it with an answer."""

    def __init__(self, node: Node, credential: Credential | None, port: int = 0, token: str = "") -> None:
        self.token = token
        self._fields = {"Authorization": f"Bearer {token}"} if token else {}
        self.credential = credential
        self.thumbprint = credential.certificate.thumbprint if credential else ""
        self._context = node.certificates.context(credential)
        self.connection = http.client.HTTPSConnection(
            "127.0.0.1", port or node.listener.address.port, timeout=WAIT_S, context=self._context
        )
        node.stack.enter_context(closing(self.connection))

    def send(self, method: str, target: str, body: Any = None, **fields: str) -> http.client.HTTPResponse:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        given = {name.replace("_", "-"): each for name, each in fields.items()}
        self.connection.request(method, target, data, self._fields | given)
        return self.connection.getresponse()

    def call(self, method: str, target: str, body: Any = None, status: int = 200, **fields: str) -> Any:
        """The body of an answer that must have this status: JSON values, or else bytes."""
        response = self.send(method, target, body, **fields)
        data = response.read()
        assert response.status == status, (method, target, data)
        return json.loads(data) if data.startswith(b"{") and "/json" in response.headers["Content-Type"] else data

    def refusal(self, method: str = "GET", target: str = "/databases", body: Any = None, **fields: str) -> str:
        return self.call(method, target, body, 403, **fields)["Message"]

    @contextmanager
    def watch(self, database: str, subject: str, **options: Any) -> Iterator[ClientConnection]:
        url = f"wss://127.0.0.1:{self.connection.port}/databases/{database}/changes"
        options = {"additional_headers": self._fields, **options}
        with connect(url, ssl=self._context, proxy=None, open_timeout=WAIT_S, **options) as socket:
            received_by(socket, subject)
            yield socket


def received_by(socket: ClientConnection, subject: str = "docs") -> str:
    """All that comes before the confirmation of one more command."""
    socket.send(json.dumps({"Command": f"watch-{subject}"}))
    text = ""
    while "Confirm" not in text:
        text += socket.recv(WAIT_S)
    return text


class Node:
    """`root` shows the server's own certificate."""

    def __init__(self, certificates: Certificates, stack: ExitStack, **settings: Any) -> None:
        self.certificates, self.stack = certificates, stack
        self._loop = stack.enter_context(closing(uvloop.new_event_loop()))
        thread = threading.Thread(target=self._loop.run_forever)
        thread.start()
        stack.callback(thread.join)
        stack.callback(self._loop.call_soon_threadsafe, self._loop.stop)
        self.inner_stack = AsyncExitStack()
        stack.callback(lambda: self.run(self.inner_stack.aclose()))
        secured = self.run(self.inner_stack.enter_async_context(secured_server(certificates, **settings)))
        self.server, self.listener, self.url = secured.server, secured.listener, secured.url
        self._numbers = itertools.count(1)
        self.root = Client(self, self.server.tls.credential)

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(WAIT_S)

    def create(self, name: str, **record: Any) -> None:
        self.root.call("PUT", f"/admin/databases?name={name}&replicationFactor=3", record, 201)
        note = {"Place": name, "@metadata": {"@collection": "Notes"}}
        self.root.call("PUT", f"/databases/{name}/docs?id=a", note, 201)

    def user(self, clearance: str = "ValidUser", credential: Credential | None = None, **permissions: str) -> Client:
        """A client with a newly registered certificate."""
        credential = credential or self.certificates.client("user")
        self.root.call("PUT", CERTIFICATES, definition(credential, clearance, **permissions), 201)
        return Client(self, credential)

    def bearer(self, clearance: str = "ValidUser", not_after: str | None = None, **permissions: str) -> Client:
        """A client with a new token, and without a certificate."""
        rights = {"Name": f"token {next(self._numbers)}", "SecurityClearance": clearance, "Permissions": permissions}
        created = self.root.call("POST", TOKENS, {**rights, "NotAfter": not_after}, 201)
        return Client(self, None, token=created["Token"])

    def revoke(self, client: Client) -> None:
        assert self.root.call("DELETE", f"{TOKENS}?id={token_id(client.token)}") == {"UnconfirmedNodes": []}

    def edit(self, client: Client, clearance: str = "ValidUser", **permissions: str) -> None:
        self.root.call("POST", f"{CERTIFICATES}/edit", definition(client.credential, clearance, **permissions), 201)

    def delete(self, client: Client) -> None:
        self.root.call("DELETE", f"{CERTIFICATES}?thumbprint={client.thumbprint}", status=204)


def definition(credential: Credential, clearance: str = "ValidUser", **permissions: str) -> dict[str, Any]:
    certificate = credential.certificate
    return {
        "Name": certificate.name, "Certificate": certificate.base64, "Thumbprint": certificate.thumbprint,
        "SecurityClearance": clearance, "Permissions": permissions,
    }  # fmt: skip


def audit_lines(folder: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for path in sorted(folder.glob("*.log")) for line in path.read_text().split("\n")[:-1]]


@contextmanager
def started(certificates: Certificates, **settings: Any) -> Iterator[Node]:
    with ExitStack() as stack:
        yield Node(certificates, stack, **settings)


@pytest.fixture(autouse=True)
def patient_door(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a loaded machine, a client and a node's catching up may need more time than the door gives them."""
    for name in ("STRANGER_TIME_MS", "STRANGER_CATCH_UP_MS"):
        monkeypatch.setattr(limits, name, 10 * WAIT_S * 1_000)


@pytest.fixture(scope="module")
def node(certificates: Certificates, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with started(certificates, audit_directory=tmp_path_factory.mktemp("audit")) as running:
        running.create("own")
        running.create("other")
        yield running
