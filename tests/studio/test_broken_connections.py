"""Chromium sends a request again when its connection breaks before the response. The change is still made once."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from socketserver import BaseRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page, expect

from tests.studio.conftest import confirm, note, press, run_query, visit
from tests.system.scenarios.scenario import Scenario


class LossyRelay(ThreadingTCPServer):
    """Forwards connections to a node, and closes one in place of the first response to a request with `prefix`."""

    daemon_threads = True

    def __init__(self, node_url: str) -> None:
        super().__init__(("127.0.0.1", 0), RelayedConnection)
        self.node = urlsplit(node_url)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.prefix = b"none"
        self.request_count = 0


class RelayedConnection(BaseRequestHandler):
    loses_response = False

    def handle(self) -> None:
        with socket.create_connection((self.server.node.hostname, self.server.node.port)) as node:
            threading.Thread(target=self.forward_requests, args=(node,), daemon=True).start()
            with contextlib.suppress(OSError):
                while (data := node.recv(65_536)) and not self.loses_response:
                    self.request.sendall(data)

    def forward_requests(self, node: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := self.request.recv(65_536):
                if data.startswith(self.server.prefix):
                    self.server.request_count += 1
                    self.loses_response = self.server.request_count == 1
                node.sendall(data)
            node.shutdown(socket.SHUT_WR)


@pytest.fixture
def relay(scenario: Scenario) -> Iterator[LossyRelay]:
    with LossyRelay(scenario.url(1)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_a_resent_patch_runs_once(page: Page, scenario: Scenario, db: str, relay: LossyRelay) -> None:
    scenario.put(1, db, "notes/1", note(N=0))
    relay.prefix = b"PATCH "
    visit(page, relay.url, "databases/query", database=db)
    run_query(page, "from Notes update { this.N += 10 }")
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(page.get_by_text("The patch is complete: 1 document")).to_be_visible()
    assert relay.request_count == 2
    assert scenario.field(1, db, "notes/1", "N") == 10


def test_a_resent_save_makes_one_document(page: Page, scenario: Scenario, db: str, relay: LossyRelay) -> None:
    relay.prefix = b"PUT "
    visit(page, relay.url, "databases/edit", database=db, collection="Notes")
    press(page, "Save")
    expect(page.get_by_text("The document is saved")).to_be_visible()
    assert relay.request_count == 2
    assert scenario.ask(1, "GET", f"/databases/{db}/stats")["CountOfDocuments"] == 1
