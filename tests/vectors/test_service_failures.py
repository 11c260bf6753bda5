"""An embedding service that fails for one text, is slow for many, or asks for a pause."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

import pynori
from pynori.errors import OperationFailed
from pynori.runtime.time.clock import ManualClock
from pynori.vectors import service as service_module
from pynori.vectors.embedder import Embedder
from pynori.vectors.service import EmbeddingService
from pynori.vectors.values import Vector

NOTES = [f"note {number}" for number in range(20)]


class Service(ThreadingHTTPServer):
    """`status` decides about the texts of each request; None: no response comes."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.client = EmbeddingService(f"http://127.0.0.1:{self.server_port}/v1/embeddings")
        self.status: Callable[[list[str]], int | None] = lambda texts: 200
        self.retry_after = ""
        self.requests: list[list[str]] = []
        self.user_agent = ""


class Handler(BaseHTTPRequestHandler):
    server: Service

    def do_POST(self) -> None:
        texts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"]
        self.server.requests.append(texts)
        self.server.user_agent = self.headers["User-Agent"]
        if (status := self.server.status(texts)) is None:
            self.rfile.read()  # until the client gives up
            return
        self.send_response_only(status)
        self.send_header("Retry-After", self.server.retry_after)
        self.end_headers()
        body: Any = {"data": [{"index": n, "embedding": [1, len(text)]} for n, text in enumerate(texts)]}
        self.wfile.write(json.dumps(body if status == 200 else "input is too large to process").encode())


@pytest.fixture
def service() -> Iterator[Service]:
    with Service() as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield running
        running.shutdown()


def test_a_request_names_pynori(service: Service) -> None:
    """Proxies in front of such services refuse the name of Python's library."""
    Embedder(service.client).vectors(["note"])
    assert service.user_agent == f"Pynori/{pynori.__version__}"


def test_a_500_for_one_text_fails_one_document(service: Service) -> None:
    """The other documents are found."""
    service.status = lambda texts: 500 if max(map(len, texts)) > 100 else 200
    refusal = Embedder(service.client).vectors([*NOTES, "x" * 200])["x" * 200]
    assert isinstance(refusal, ValueError) and "input is too large" in str(refusal)
    with pynori.open("mem://", embed=service.client) as db:
        for text in (*NOTES[:7], "x" * 200, *NOTES[7:]):
            db.collection("Notes").put({"Text": text})
        found = db.query("from Notes where vector.search(embedding.text(Text), 'note', null, 99)")
        assert sorted(each["Text"] for each in found) == sorted(NOTES)


def test_an_outage_refuses_no_text(service: Service) -> None:
    """When the plain text fails too the caller tries again later, and a failure that passes costs nothing."""
    embedder = Embedder(service.client)
    service.status = lambda texts: 500
    with pytest.raises(OperationFailed, match="responded with 500"):
        embedder.vectors(NOTES)
    assert len(service.requests) == 2
    statuses = iter([503, 200, 502, 200])
    service.status = lambda texts: next(statuses, 200)
    assert isinstance(embedder.vectors(["a"])["a"], Vector)


def test_a_time_out_makes_requests_smaller(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next batch does not wait for the time-out again."""
    monkeypatch.setattr(service_module, "EMBEDDING_TIMEOUT_MS", 1_500)
    service.status = lambda texts: None if len(texts) > 10 else 200
    embedder = Embedder(service.client)
    for _ in range(2):
        assert all(isinstance(each, Vector) for each in embedder.vectors(NOTES).values())
    assert sum(len(texts) > 10 for texts in service.requests) == 1


@pytest.mark.parametrize("status", [429, 503])
@pytest.mark.parametrize("as_date", [False, True])
def test_retry_after_is_obeyed(service: Service, status: int, as_date: bool) -> None:
    """Until then neither an index nor a query calls the service."""
    embedder = Embedder(service.client, clock=(clock := ManualClock()))
    service.status = lambda texts: status
    service.retry_after = format_datetime(datetime.now(UTC) + timedelta(seconds=60), True) if as_date else "60"
    for _ in range(5):
        for call in (lambda: embedder.vectors(NOTES), lambda: embedder.question("a")):
            with pytest.raises(OperationFailed, match="retry after"):
                call()
        clock.advance(5_000)
    assert len(service.requests) == 1
    service.status = lambda texts: 200
    clock.advance(36_000)
    assert len(embedder.vectors(NOTES)) == len(NOTES)
