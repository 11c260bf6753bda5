"""Creates OpenTelemetry spans for the calls of the Python API, following its conventions for databases.

Once a program has set a tracer provider, the methods in `_TRACED` are replaced by wrappers. Other programs pay nothing.

With an embedded database, each such call is a span. With a server, the wrapper only prepares the span, and the call's
first request starts it (`traced_request`). So every request is inside a span, all requests of one call share one, and a
call that sends nothing has none.

A span never contains an id, a query or an error message, because those may contain the user's values.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import wraps
from importlib import import_module
from typing import Any

import pynori
from pynori.api.inline import NeedsThread
from pynori.letters import to_lower
from pynori.runtime.time.clock import SystemClock

_TRACED = {
    "database.Database": "get get_json query put update delete transaction put_index delete_index backup "
    "__len__ __contains__ conflicts conflict resolve_conflict migrate",
    "aio.AsyncDatabase": "transaction",  # its other methods call those of Database
    "collection.Collection": "get get_versioned get_many query count put insert upsert put_many update increment "
    "delete migrate drop rename revisions __len__ __contains__",
    "querying.selection.Selection": "all __iter__ first count select sum avg min max group_by nearest update "
    "claim delete one distinct search __bool__",
    "session.Session": "get get_many query refresh save _ask",
    "batch.Batch": "commit",
    "extensions.Attachments": "all put open delete",
    "extensions.Counters": "all increment delete",
    "extensions.TimeSeries": "append get delete",
}
# The operations of the methods whose names say little. `_ask` reads what a session has deferred.
_OPERATIONS = {"__iter__": "all", "__len__": "count", "__contains__": "exists", "__bool__": "exists", "_ask": "lazy"}
_lock = threading.Lock()
_tracer: Any = None  # while the methods are wrapped
_originals: dict[tuple[type, str], Callable[..., Any]] = {}
_running_call: ContextVar[_Call | None] = ContextVar("running_call", default=None)


def trace_if_wanted() -> None:
    """Wrap the methods if the program has set a tracer provider. Call it whenever a database or a collection is
    created.
    """
    trace: Any = sys.modules.get("opentelemetry.trace")
    if _originals or not hasattr(trace, "get_tracer_provider"):
        return
    if not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider | trace.NoOpTracerProvider):
        instrument(trace.get_tracer("pynori", pynori.__version__))


def instrument(tracer: Any) -> None:
    global _tracer
    classes = {}
    for place, names in _TRACED.items():
        module, _, name = place.rpartition(".")
        classes[getattr(import_module(f"pynori.api.{module}"), name)] = names.split()
    with _lock:
        _tracer = tracer
        for kind, methods in classes.items():
            for name in methods:
                setattr(kind, name, _traced(_originals.setdefault((kind, name), vars(kind)[name]), kind))


def uninstrument() -> None:
    global _tracer
    with _lock:
        _tracer = None
        while _originals:
            (kind, name), method = _originals.popitem()
            setattr(kind, name, method)


@contextmanager
def traced_request(url: str, database: str, route: str) -> Iterator[dict[str, str]]:
    """Put a request to a node into a span, and yield the header fields that name the span.

    That is the span of the running call. A request that no traced call makes gets its own, named after its route.
    """
    with ExitStack() as stack:
        call = _running_call.get()
        if call is None or not call.takes_requests:
            call = stack.enter_context(_running(route, {"db.namespace": database}))
        call.begin()
        call.note_node(url)
        yield call.header_fields()


def is_tracing() -> bool:
    return _tracer is not None


class _Call:
    """A call of the API. Its span may begin later than the call, and then still has the call's time and parent."""

    def __init__(self, operation: str, attributes: dict[str, Any]) -> None:
        self._operation = operation
        self._attributes = {"db.system.name": "pynori", "db.operation.name": operation, **attributes}
        self._outer_call = _running_call.get()
        self._context = import_module("opentelemetry.context").get_current()
        self._start_ns = round(SystemClock().now().timestamp() * 1e6) * 1_000
        self._tracer = _tracer
        self._lock = threading.Lock()  # a call may send its requests from several threads
        self.span: Any = None  # None until the span begins.
        # Whether nested calls and requests belong to this call's span. They do not in a transaction, where each call in
        # the function gets its own span, nor after this call has ended.
        self.takes_requests = operation != "transaction"

    def begin(self) -> None:
        """Start the span, unless it has begun."""
        target = self._attributes.get("db.collection.name") or self._attributes.get("db.namespace", "")
        with self._lock:
            if self.span is None:
                self.span = self._tracer.start_span(
                    f"{self._operation} {target}".rstrip(),
                    context=self._context,
                    kind=sys.modules["opentelemetry.trace"].SpanKind.CLIENT,
                    attributes=self._attributes,
                    start_time=self._start_ns,
                )

    def note_node(self, url: str) -> None:
        """Name the node that is asked now, also in a surrounding transaction. The last one is the one that responds."""
        from pynori.runtime.net.address import Address

        if self.span is not None and self.span.is_recording():
            address = Address.parse(url)
            self.span.set_attributes({"server.address": address.host, "server.port": address.port})
        if self._outer_call is not None:
            self._outer_call.note_node(url)

    def header_fields(self) -> dict[str, str]:
        """Return the header field that tells a server which span a request belongs to."""
        context = self.span.get_span_context()
        if not context.is_valid:
            return {}
        return {"traceparent": f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"}

    def note_error(self, error: Exception) -> None:
        if self.span is not None:
            self.span.set_attribute("error.type", f"{type(error).__module__}.{type(error).__qualname__}")
            self.span.set_status(sys.modules["opentelemetry.trace"].StatusCode.ERROR)

    def end(self) -> None:
        self.takes_requests = False
        if self.span is not None:
            self.span.end()


@contextmanager
def _running(operation: str, attributes: dict[str, Any]) -> Iterator[_Call]:
    """Make a new call the running one during the block, and end its span afterwards if it has begun."""
    call = _Call(operation, attributes)
    token = _running_call.set(call)
    try:
        yield call
    except NeedsThread:  # The call begins again with a new span. One that never ends is not exported.
        call.span = None
        raise
    except Exception as error:
        call.note_error(error)
        raise
    finally:
        _running_call.reset(token)
        call.end()


def _traced(method: Callable[..., Any], kind: type) -> Callable[..., Any]:
    from inspect import iscoroutinefunction

    operation = _OPERATIONS.get(method.__name__, method.__name__)
    if kind.__module__.endswith(".extensions"):
        operation = f"{to_lower(kind.__name__)}.{operation}"

    @wraps(method)
    def traced(self: Any, /, *arguments: Any, **keywords: Any) -> Any:
        outer_call = _running_call.get()
        if outer_call is not None and outer_call.takes_requests:  # one call of the API makes another
            return method(self, *arguments, **keywords)
        with _traced_call(operation, self, is_deferred=keywords.get("batch") is not None):
            return method(self, *arguments, **keywords)

    @wraps(method)
    async def traced_coroutine(self: Any, /, *arguments: Any, **keywords: Any) -> Any:
        with _traced_call(operation, self.sync, is_deferred=False):
            return await method(self, *arguments, **keywords)

    return traced_coroutine if iscoroutinefunction(method) else traced


@contextmanager
def _traced_call(operation: str, owner: Any, is_deferred: bool) -> Iterator[None]:
    """Trace a method of `owner`, an object of one of the traced classes. A deferred call only adds to a batch."""
    documents = getattr(owner, "documents", None) or getattr(owner, "_documents", None)
    if documents is None:  # A session has its database, and a batch has a bound method of it.
        connected = getattr(owner, "_database", None) or getattr(
            getattr(owner._write, "__self__", None), "connected", None
        )
    else:
        connected = documents.database
    attributes: dict[str, Any] = {"db.collection.name": documents.name} if documents and documents.name else {}
    if connected is not None:
        attributes["db.namespace"] = connected.backend.name
    with _running(operation, attributes) as call:
        is_remote = connected is not None and connected.backend.is_remote
        if (is_remote or is_deferred) and call.takes_requests:
            yield  # its first request begins the span
            return
        call.begin()
        trace = sys.modules["opentelemetry.trace"]
        with trace.use_span(call.span, record_exception=False, set_status_on_exception=False):
            yield
