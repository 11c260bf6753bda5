"""Pynori's clients and servers refuse each other's protocol numbers before a write. Other programs are served."""

import http.client
import json
import threading
from collections.abc import Iterator
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

import pynori
from pynori.client.http import HttpClient, RequestFailed
from pynori.errors import ProtocolMismatch
from pynori.protocol.hello import PROTOCOL, RELEASE
from pynori.testing.server import LocalServer

NEXT = f"{PROTOCOL + 1} 99.0.0"
OWN_FIELDS = {"Accept-Encoding": "identity", "Pynori-End-Mark": "streamed"}  # those of Pynori's client


class Stranger(ThreadingHTTPServer):
    """A server of the database Shop. It compares no numbers, and notes the writes that it carries out."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.build: dict[str, Any] = {"PynoriVersion": "0.0.7"}
        self.build_status = 200
        self.fields: dict[str, str] = {}
        self.writes: list[str] = []


class Handler(BaseHTTPRequestHandler):
    server: Stranger

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, value = 200, {"Nodes": [{"Url": self.server.url}], "Etag": 1, "ClusterId": "id"}
        if self.path == "/build/version":
            status, value = self.server.build_status, self.server.build
        elif self.headers.get("Pynori-Cluster", "id") != "id":
            status = 503
        elif self.command != "GET":
            self.server.writes.append(self.path)
        body = json.dumps(value).encode()
        self.send_response(status)
        for name, text in {"Raven-Server-Version": "7.2.0", "Content-Length": len(body), **self.server.fields}.items():
            self.send_header(name, str(text))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PUT = do_DELETE = do_GET

    def log_message(self, *arguments: object) -> None:
        pass


@pytest.fixture
def stranger() -> Iterator[Stranger]:
    with Stranger() as stranger:
        threading.Thread(target=stranger.serve_forever, args=[0.01], daemon=True).start()
        yield stranger
        stranger.shutdown()


def send(url: str, method: str, body: bytes | None, fields: dict[str, str]) -> tuple[int, str | None]:
    """Send a request without `User-Agent`, and return its status and the code of its error."""
    host, _, path = url.removeprefix("http://").partition("/")
    with closing(http.client.HTTPConnection(host)) as connection:
        connection.request(method, f"/{path}", body, fields)
        response = connection.getresponse()
        return response.status, response.getheader("Pynori-Error")


def test_open_and_restore_name_the_release_of_a_server_without_a_number(stranger: Stranger, tmp_path: Path) -> None:
    with pytest.raises(ProtocolMismatch, match=rf"runs Pynori 0\.0\.7 from before .* Pynori {RELEASE} with"):
        pynori.open(f"{stranger.url}/Shop")
    assert stranger.writes == []
    with pytest.raises(ProtocolMismatch):
        pynori.restore(tmp_path, f"{stranger.url}/Shop")
    assert stranger.writes == ["/admin/restore/points?type=Local"]  # which only lists


def test_no_database_is_created_beside_a_server_that_is_refused(stranger: Stranger, server: LocalServer) -> None:
    stranger.fields = {"Pynori-Protocol": NEXT}
    with pytest.raises(ProtocolMismatch, match="Upgrade this client"):
        pynori.open(f"{server.url}/Beside", stranger.url)
    with pytest.raises(pynori.errors.DatabaseDoesNotExist):
        pynori.open(f"{server.url}/Beside", create=False)


def test_a_server_that_is_replaced_under_a_client_gets_no_write(stranger: Stranger) -> None:
    stranger.fields = {"Pynori-Protocol": f"{PROTOCOL} 99.0.0"}
    with pynori.open(f"{stranger.url}/Shop") as db:
        stranger.fields = {}
        for call in (lambda: db.put("notes/1", {}), lambda: db.get("notes/1"), lambda: db.delete("notes/1")):
            with pytest.raises(ProtocolMismatch, match="Upgrade the server"):
                call()
    assert stranger.writes == []


@pytest.mark.parametrize("method", ["GET", "PUT", "POST", "DELETE"])
def test_the_client_of_commands_and_etl_refuses_pynori_and_accepts_ravendb(stranger: Stranger, method: str) -> None:
    with HttpClient(stranger.url) as client:
        with pytest.raises(RequestFailed, match=r"Pynori 0\.0\.7") as raised:
            client.request(method, "/admin/databases")
        assert raised.value.code == ProtocolMismatch.code and stranger.writes == []
        stranger.build = {"ProductVersion": "7.2"}
        client.request(method, "/admin/databases")
    assert len(stranger.writes) == (method != "GET")


def test_a_server_that_cannot_say_what_it_is_gets_no_write(stranger: Stranger) -> None:
    stranger.build = {}
    stranger.build_status = 503
    with HttpClient(stranger.url) as client, pytest.raises(RequestFailed) as raised:
        client.request("PUT", "/admin/databases")
    assert raised.value.status == 503 and stranger.writes == []


def test_a_server_refuses_a_client_with_another_number(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with pynori.open(url) as db:
        with monkeypatch.context() as patch:
            patch.setattr("pynori.client.node.HELLO", NEXT)
            with pytest.raises(ProtocolMismatch, match=r"the client runs Pynori 99\.0\.0 .* Upgrade the server"):
                db.put("notes/1", {})
        assert "notes/1" not in db


def test_a_server_tells_its_own_client_without_a_number_from_other_programs(url: str, server: LocalServer) -> None:
    with pynori.open(url) as db:
        document = f"{server.url}/databases/{db.name}/docs?id=notes/1"
        own_write = OWN_FIELDS | {"Pynori-Literal-Ids": "true"}
        refusal = (412, ProtocolMismatch.code)
        assert send(f"{server.url}/topology?name={db.name}", "GET", None, OWN_FIELDS) == refusal
        assert send(document, "PUT", b"{}", own_write) == refusal and "notes/1" not in db
        for fields in ({}, OWN_FIELDS, own_write | {"User-Agent": "curl/8"}):
            assert send(document, "PUT", b"{}", fields) == (201, None)
        assert send(document, "DELETE", None, OWN_FIELDS) == refusal
        assert send(document, "GET", None, OWN_FIELDS) == (200, None)


@pytest.mark.parametrize("hello", [1, {"protocol": PROTOCOL + 1, "release": "99.0.0"}])
def test_a_holder_with_another_number_gets_no_call(tmp_path: Path, monkeypatch, hello: object) -> None:
    from pynori.embed.channel import Channel

    sent = []
    send_message = Channel.send

    def send_other_hello(channel: Channel, *message: object) -> None:
        sent.append(message)
        send_message(channel, hello, *message[1:])

    with pynori.open(tmp_path):
        monkeypatch.setattr(Channel, "send", send_other_hello)
        for options in ({}, {"read_only": True}):
            with pytest.raises(ProtocolMismatch, match=f"the process that holds {tmp_path} runs"):
                pynori.open(tmp_path, **options)
    assert [message[0] for message in sent] == [{"protocol": PROTOCOL, "release": RELEASE}] * 2
