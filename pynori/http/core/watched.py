"""Reports finished requests to the monitor's live watches of traffic, and to the log at the levels debug and trace."""

from __future__ import annotations

import msgspec
from pynori_core.http import Shared, now_us

from pynori import limits
from pynori.errors import PynoriError
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.runtime.reporting import log
from pynori.runtime.reporting.log import mask_tokens
from pynori.runtime.time.clock import wire_time
from pynori.server.monitor.traffic import Traffic


class _Query(msgspec.Struct, rename="pascal"):
    query: str = ""


def follow(traffic: Traffic, shared: Shared) -> None:
    """Let the connections of a listener call `record` whenever requests are wanted."""

    def switch() -> None:
        shared.watcher = record if traffic.is_wanted else None

    traffic.listeners.append(switch)
    switch()


def record(request: Request, status: int) -> None:
    """Add a request to the open watches, and log it if the log level asks for that. Called for each response."""
    server, route = request.server, request.route
    if "/monitoring/" in route.path or route.path.endswith(("/alerts", "/admin/requests", "/admin/slow-queries")):
        return  # a watch would see itself
    duration_ms = round((now_us() - request.began_us) / 1_000, 3)
    traffic = server.monitor.traffic
    # A watch of one database shows only the requests of callers who may read that database.
    may_read_database = request.database_name and request.may(Permission.READ)
    if watches := traffic.watches(server.monitor.group_id(request.database_name) if may_read_database else ""):
        entry = {
            "Time": wire_time(server.clock.now()), "Method": request.method,
            "Url": mask_tokens(request.url)[: limits.MONITOR_TEXT_SIZE_MAX],
            "Database": mask_tokens(request.database_name[:200]),
            "Status": status, "DurationMs": duration_ms, "Caller": request.caller.name or request.caller.address,
            "Query": _query_of(request),
        }  # fmt: skip
        for watch in watches:
            traffic.add(watch, entry)
    is_change = request.method not in ("GET", "HEAD") and not route.operation
    is_notable = is_change or (status >= 400 and status != 404) or duration_ms >= limits.NOTABLE_REQUEST_MS
    if traffic.level == "trace" or (traffic.level == "debug" and is_notable):
        fields = {"db": request.database_name[:200]} if request.database_name else {}
        write = log.debug if is_notable else log.trace
        write("http", f"{request.method} {route.path or 'without a route'}", status=status, ms=duration_ms, **fields)


def _query_of(request: Request) -> str | None:
    """Return the shortened text of a request's query, or None if it has none that can be read."""
    if not request.route.path.endswith("/queries"):
        return None
    try:
        text = msgspec.json.decode(request.body, type=_Query).query if request.body else request.text("query")
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError, PynoriError:
        return None
    return mask_tokens(text[: limits.MONITOR_TEXT_SIZE_MAX])
