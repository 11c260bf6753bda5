"""With a tracer provider, calls are spans without values, and a server logs their trace id."""

import asyncio
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import pynori
from pynori.api import tracing
from pynori.client.http import HttpClient
from pynori.client.node import Node
from pynori.runtime.net.address import Address
from pynori.server.monitor.queries import SlowQueries
from tests.ports import free_port
from tests.waiting import wait_until


@pytest.fixture
def exporter(monkeypatch: pytest.MonkeyPatch) -> Iterator[InMemorySpanExporter]:
    """The provider is not set globally, which a process can do only once."""
    provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: provider)
    yield exporter
    tracing.uninstrument()
    provider.shutdown()


def test_nothing_is_wrapped_without_a_provider(memory: pynori.Database) -> None:
    assert not hasattr(type(memory.collection("Users")).get, "__wrapped__")


def test_calls_are_spans_without_values(exporter: InMemorySpanExporter, memory: pynori.Database) -> None:
    users = memory.collection("Users")
    users.put({"name": "secret"}, id="users/secret")
    users.where(users.fields.name == "secret").update(name="secret too")
    with pytest.raises(pynori.errors.DocumentDoesNotExist):
        users.update("users/secret-2", name="secret")
    memory.transaction(lambda session: session.get(users, "users/secret"))
    with memory.batch() as batch:
        batch.delete("users/secret")
    asyncio.run(pynori.AsyncDatabase(memory).query("from Users where name = 'secret'"))
    spans = exporter.get_finished_spans()
    assert [span.name for span in spans] == [
        *("put Users", "update Users", "update Users"),
        *("get memory", "save memory", "transaction memory", "commit memory", "query memory"),
    ]
    assert spans[2].attributes == {
        "db.system.name": "pynori",
        "db.operation.name": "update",
        "db.collection.name": "Users",
        "db.namespace": "memory",
        "error.type": "pynori.errors.DocumentDoesNotExist",
    }
    assert spans[2].status.status_code is trace.StatusCode.ERROR and spans[3].parent == spans[5].context
    assert {span.kind for span in spans} == {trace.SpanKind.CLIENT}
    assert not any("secret" in span.to_json() for span in spans)


def test_a_coroutine_is_the_parent_of_its_calls(exporter: InMemorySpanExporter, memory: pynori.Database) -> None:
    db = pynori.AsyncDatabase(memory)
    users = db.collection("Users")

    async def rename(session: pynori.AsyncSession) -> None:
        await session.where(users).update(name="Bob")

    async def handle() -> None:
        with trace.get_tracer_provider().get_tracer("shop").start_as_current_span("request"):
            await users.get(await users.put({"name": "Ada"}))
            await db.transaction(rename)

    asyncio.run(handle())
    spans = exporter.get_finished_spans()
    names = {span.context.span_id: span.name for span in spans}
    assert [(span.name, names[span.parent.span_id]) for span in spans[:-1]] == [
        ("put Users", "request"),
        ("get Users", "request"),
        ("update Users", "transaction memory"),
        ("save memory", "transaction memory"),
        ("transaction memory", "request"),
    ]


def test_a_slow_query_has_its_trace_id(
    exporter: InMemorySpanExporter, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SlowQueries, "threshold_ms", property(lambda self: 0), raising=False)
    address, _, name = url.rpartition("/")
    with pynori.open(url) as db, HttpClient(address) as client:
        db.put("users/1", {"name": "Ada"})
        db.query("from Users where name = 'Ada'")
        span = exporter.get_finished_spans()[-1]
        assert span.attributes["server.address"] == "127.0.0.1"

        def trace_ids() -> list[str]:
            return [
                entry["TraceId"] for entry in client.call("GET", f"/databases/{name}/admin/slow-queries")["Entries"]
            ]

        wait_until(lambda: trace_ids() == [f"{span.context.trace_id:032x}"])


def test_no_request_is_missing_from_the_trace(exporter: InMemorySpanExporter, url: str) -> None:
    with pynori.open(url) as db:
        users = db.collection("Users")
        users.put({"name": "secret"}, id="users/secret")
        exporter.clear()
        assert len(users) == 1
        assert "users/secret" in users
        assert db.session().lazy_get("Users", "users/secret").value["name"] == "secret"
        assert [user["name"] for user in users] == ["secret"]
        assert db.indexes() is not None
        spans = exporter.get_finished_spans()
    operations = [span.attributes["db.operation.name"] for span in spans]
    assert operations == ["count", "exists", "lazy", "GET /streams/queries", "GET /indexes"]
    assert {span.attributes["server.port"] for span in spans} == {urlsplit(url).port}
    assert not any("secret" in span.to_json() for span in spans)


@pytest.mark.parametrize("fixture", ["url", None])
def test_a_put_into_a_batch_is_not_a_span(
    exporter: InMemorySpanExporter, request: pytest.FixtureRequest, fixture: str | None
) -> None:
    with pynori.open(request.getfixturevalue(fixture) if fixture else "mem://") as db:
        users = db.collection("Users")
        with db.batch() as batch:
            for number in range(50):
                users.put({}, id=f"users/{number}", batch=batch)
    assert [span.attributes["db.operation.name"] for span in exporter.get_finished_spans()] == ["commit"]


def test_a_call_that_sends_nothing_is_not_a_span(exporter: InMemorySpanExporter, url: str) -> None:
    with pynori.open(url) as db:
        db.put("users/1", {}, collection="Users")
        exporter.clear()
        with db.session() as session:
            assert session.get("Users", "users/1") is session.get("Users", "users/1")
    assert [span.attributes["db.operation.name"] for span in exporter.get_finished_spans()] == ["get"]


def test_a_span_names_the_node_that_responded(exporter: InMemorySpanExporter, url: str) -> None:
    with pynori.open(url) as db:
        db.backend.router.nodes.insert(0, Node(Address.parse(f"http://127.0.0.1:{free_port()}")))
        db.transaction(lambda session: session.get("Users", "users/1"))
    spans = exporter.get_finished_spans()
    assert spans[-1].attributes["db.operation.name"] == "transaction"
    assert {span.attributes["server.port"] for span in spans} == {urlsplit(url).port}
