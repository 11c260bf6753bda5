"""Spans of OpenTelemetry for the calls of `pynori.open`, by its conventions for databases.

The methods are wrapped once a program has set a tracer provider, so other programs pay nothing. A span has no id, query
or error message, for those may contain values.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from importlib import import_module
from typing import Any

import pynori

_TRACED = {
    "database.Database": "get get_json query put update delete transaction put_index delete_index backup",
    "aio.AsyncDatabase": "transaction",  # its other methods call those of Database
    "collection.Collection": "get get_versioned get_many query count put insert upsert put_many update increment "
    "delete migrate revisions",
    "querying.selection.Selection": "all __iter__ first count select sum avg min max group_by nearest update "
    "claim delete",
    "session.Session": "get get_many query save",
    "batch.Batch": "commit",
    "extensions.Attachments": "all put open delete",
    "extensions.Counters": "all increment delete",
    "extensions.TimeSeries": "append get delete",
}
_lock = threading.Lock()
_originals: dict[tuple[type, str], Callable[..., Any]] = {}
_traceparent: ContextVar[str | None] = ContextVar("traceparent", default=None)  # of the call that is running


def trace_if_wanted() -> None:
    """Call it when a database or a collection is made."""
    trace: Any = sys.modules.get("opentelemetry.trace")
    if _originals or not hasattr(trace, "get_tracer_provider"):
        return
    if not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider | trace.NoOpTracerProvider):
        instrument(trace.get_tracer("pynori", pynori.__version__))


def instrument(tracer: Any) -> None:
    classes = {}
    for place, names in _TRACED.items():
        module, _, name = place.rpartition(".")
        classes[getattr(import_module(f"pynori.api.{module}"), name)] = names.split()
    with _lock:
        for kind, methods in classes.items():
            for name in methods:
                setattr(kind, name, _traced(tracer, _originals.setdefault((kind, name), vars(kind)[name]), kind))


def uninstrument() -> None:
    with _lock:
        while _originals:
            (kind, name), method = _originals.popitem()
            setattr(kind, name, method)


def trace_fields() -> dict[str, str]:
    """The header field that tells a server which span a request belongs to."""
    traceparent = _traceparent.get()
    return {"traceparent": traceparent} if traceparent else {}


def _traced(tracer: Any, method: Callable[..., Any], kind: type) -> Callable[..., Any]:
    from inspect import iscoroutinefunction

    operation = "all" if method.__name__ == "__iter__" else method.__name__
    if kind.__module__.endswith(".extensions"):
        operation = f"{kind.__name__.lower()}.{operation}"

    @wraps(method)
    def traced(self: Any, /, *arguments: Any, **keywords: Any) -> Any:
        if _traceparent.get() is not None:  # one call of the API makes another
            return method(self, *arguments, **keywords)
        with _span(tracer, operation, self):
            return method(self, *arguments, **keywords)

    @wraps(method)
    async def traced_coroutine(self: Any, /, *arguments: Any, **keywords: Any) -> Any:
        with _span(tracer, operation, self.sync):
            return await method(self, *arguments, **keywords)

    return traced_coroutine if iscoroutinefunction(method) else traced


@contextmanager
def _span(tracer: Any, operation: str, owner: Any) -> Iterator[None]:
    trace = sys.modules["opentelemetry.trace"]
    attributes = {"db.system.name": "pynori", "db.operation.name": operation, **_attributes_of(owner)}
    target = attributes.get("db.collection.name") or attributes.get("db.namespace", "")
    with tracer.start_as_current_span(
        f"{operation} {target}".rstrip(),
        kind=trace.SpanKind.CLIENT,
        attributes=attributes,
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        context = span.get_span_context()
        header = f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"
        # The calls in the function of a transaction are spans of their own.
        token = _traceparent.set(None if operation == "transaction" else header if context.is_valid else "")
        try:
            yield
        except Exception as error:
            span.set_attribute("error.type", f"{type(error).__module__}.{type(error).__qualname__}")
            span.set_status(trace.StatusCode.ERROR)
            raise
        finally:
            _traceparent.reset(token)


def _attributes_of(owner: Any) -> dict[str, Any]:
    """owner: an object of one of the traced classes."""
    documents = getattr(owner, "documents", None) or getattr(owner, "_documents", None)
    if documents is None:  # a session has its database, and a batch a method of it
        connected = getattr(owner, "_database", None) or getattr(
            getattr(owner._write, "__self__", None), "connected", None
        )
    else:
        connected = documents.database
    attributes: dict[str, Any] = {"db.collection.name": documents.name} if documents and documents.name else {}
    if connected is not None:
        attributes["db.namespace"] = connected.backend.name
        if connected.backend.is_remote:
            from pynori.runtime.net.address import Address

            nodes = connected.backend.location.removesuffix(f"/{connected.backend.name}")
            address = Address.parse(nodes.partition(",")[0])
            attributes |= {"server.address": address.host, "server.port": address.port}
    return attributes
