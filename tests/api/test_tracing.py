"""With a tracer provider, calls are spans without values, and a server logs their trace id."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from opentelemetry import trace

import pynori
from pynori.api import tracing
from pynori.client.http import HttpClient
from pynori.server.monitor.queries import SlowQueries
from tests.waiting import wait_until

TRACE_ID = 0xABC


class Span(trace.NonRecordingSpan):
    def __init__(self, name: str, attributes: dict[str, Any]) -> None:
        super().__init__(trace.SpanContext(TRACE_ID, 1, is_remote=False))
        self.name = name
        self.attributes = attributes

    def set_attribute(self, key: str, value: Any) -> None:
        self.attributes[key] = value


class Recorder:
    """A provider and its tracer."""

    def __init__(self) -> None:
        self.spans: list[Span] = []

    def get_tracer(self, *names: Any, **more: Any) -> "Recorder":
        return self

    @contextmanager
    def start_as_current_span(self, name: str, attributes: dict[str, Any], **options: Any) -> Iterator[Span]:
        assert options == {"kind": trace.SpanKind.CLIENT, "record_exception": False, "set_status_on_exception": False}
        self.spans.append(Span(name, attributes))
        yield self.spans[-1]


@pytest.fixture
def spans(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Span]]:
    recorder = Recorder()
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: recorder)
    yield recorder.spans
    tracing.uninstrument()


def test_nothing_is_wrapped_without_a_provider(memory: pynori.Database) -> None:
    assert not hasattr(type(memory.collection("Users")).get, "__wrapped__")


def test_calls_are_spans_without_values(spans: list[Span], memory: pynori.Database) -> None:
    users = memory.collection("Users")
    users.put({"name": "secret"}, id="users/secret")
    users.where(users.fields.name == "secret").update(name="secret too")
    with pytest.raises(pynori.errors.DocumentDoesNotExist):
        users.update("users/secret-2", name="secret")
    memory.transaction(lambda session: session.get(users, "users/secret"))
    with memory.batch() as batch:
        batch.delete("users/secret")
    asyncio.run(pynori.AsyncDatabase(memory).query("from Users where name = 'secret'"))
    assert [span.name for span in spans] == [
        *("put Users", "update Users", "update Users"),
        *("transaction memory", "get memory", "save memory", "commit memory", "query memory"),
    ]
    assert spans[2].attributes == {
        "db.system.name": "pynori",
        "db.operation.name": "update",
        "db.collection.name": "Users",
        "db.namespace": "memory",
        "error.type": "pynori.errors.DocumentDoesNotExist",
    }
    assert "secret" not in repr([span.attributes for span in spans])


def test_a_slow_query_has_its_trace_id(spans: list[Span], url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SlowQueries, "threshold_ms", property(lambda self: 0), raising=False)
    address, _, name = url.rpartition("/")
    with pynori.open(url) as db, HttpClient(address) as client:
        db.put("users/1", {"name": "Ada"})
        db.query("from Users where name = 'Ada'")
        assert spans[-1].attributes["server.address"] == "127.0.0.1"

        def trace_ids() -> list[str]:
            return [
                entry["TraceId"] for entry in client.call("GET", f"/databases/{name}/admin/slow-queries")["Entries"]
            ]

        wait_until(lambda: trace_ids() == [f"{TRACE_ID:032x}"])
