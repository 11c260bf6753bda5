"""Returns a definition with its version, and makes the routes that change one obey `If-Match` and `If-None-Match`.

A definition is a part of the configuration, such as an index or a task; see `core/definition_kinds.py`. The table
CHANGES lists the routes that change one, and `with_conditions` wraps their handlers.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import wraps
from typing import Any, NamedTuple

from pynori.cluster.commands import backups
from pynori.cluster.commands.conditions import digest
from pynori.cluster.consensus.preconditions import Precondition
from pynori.errors import InvalidArgument, SubscriptionDoesNotExist
from pynori.http.core.conditions import IF_MATCH, IF_NONE_MATCH, expected_version
from pynori.http.core.definition_kinds import DATABASE_KINDS, SERVER_KINDS, Kind, Stored
from pynori.http.core.request import Handler, Request, Route
from pynori.http.core.response import Answer, Reply, Response, etag_field, json_response, settle
from pynori.http.core.secrets import shown_to
from pynori.http.handlers import subscriptions
from pynori.letters import to_lower

NameOf = Callable[[Request], object]  # returns the name of the definition that a request changes


class Change(NamedTuple):
    """What a route changes."""

    kind: str
    name_of: NameOf = lambda request: ""


def get(request: Request) -> Response:
    """Return the definition of a `kind`, which may need a `name`, and its version for a conditional change."""
    kinds = DATABASE_KINDS if request.database_name else SERVER_KINDS
    kind_name = to_lower(request.required("kind"))
    kind = kinds.get(kind_name)
    if kind is None:
        raise InvalidArgument(f"'kind' must be one of {', '.join(kinds)}, got '{kind_name[:40]}'")
    request.require(kind.permission)
    name = request.required("name") if kind.is_named else ""
    stored = _read(request, kind, request.database_name, name)
    version = _version_of(stored)
    body = {"Name": stored.lasting_name or name or None, "Version": version or None, "Definition": stored.definition}
    response = json_response(body, fields=etag_field(version) if version else b"")
    if kind is DATABASE_KINDS["connection-string"] and (line := request.begin_audit()):
        line.write(response)  # as for the route that lists them
    return response


def _read(request: Request, kind: Kind, database: str, name: str) -> Stored:
    """Return a definition as the caller may see it. A version that covered hidden secrets would let one guess them."""
    stored = kind.find(request.server.state, database, name)
    return stored._replace(definition=shown_to(request, stored.definition)) if kind.has_secrets else stored


def _version_of(stored: Stored) -> str:
    return "" if stored.definition is None else digest(stored.definition)


def with_conditions(route: Route) -> Route:
    """Return the route with its change, if it is among CHANGES, subject to the conditions of its requests."""
    change = CHANGES.get((route.method, route.path))
    if change is None:
        return route

    @wraps(route.handler)
    def handle(request: Request) -> Reply:
        if IF_MATCH in request.fields or IF_NONE_MATCH in request.fields:
            return _change_if(request, route.handler, change.kind, str(change.name_of(request)))
        return route.handler(request)

    return replace(route, handler=handle)


async def _change_if(request: Request, handler: Handler, kind_name: str, name: str) -> Answer:
    """Run a handler under the condition that the definition has the version that the request expects."""
    database, state = request.database_name, request.server.state
    if kind_name == "conflict-solver":  # its route has the database in the query string
        database = state.sharded.record_name(request.named_database())
    elif kind_name == "task" and subscriptions.is_meant(request):
        kind_name = "subscription"
    kind = (DATABASE_KINDS if database else SERVER_KINDS)[kind_name]
    request.require(kind.permission, database_name=database)

    def check() -> None:
        expected_version(request, _version_of(_read(request, kind, database, name)))

    async def change() -> Answer:
        return await settle(handler(request))

    await request.server.databases.catch_up("")
    check()  # also for a request that turns out to change nothing
    row = kind.find(state, database, name).row
    return await Precondition(check, kind.commands, row).run(change())


# ---- where a request names its definition


def in_query(key: str) -> NameOf:
    return lambda request: request.text(key)


def in_body(*path: str) -> NameOf:
    """Return a function that reads a definition's name at a path of members in the body, or "" if it is absent."""

    def name_of(request: Request) -> object:
        value: Any = request.json_object()
        for member in path:
            value = value.get(member) if isinstance(value, dict) else None
        return value or ""

    return name_of


def only_item(list_name: str) -> NameOf:
    """Return a function that reads the name of the one definition in a list of the body."""

    def name_of(request: Request) -> object:
        items = request.json_object().get(list_name)
        if not isinstance(items, list) or len(items) != 1 or not isinstance(items[0], dict):
            raise InvalidArgument(f"a request with a condition must have exactly one definition in '{list_name}'")
        return items[0].get("Name") or ""

    return name_of


def connection_string(request: Request) -> str:
    """Return `type/name` for the connection string that a request changes."""
    if request.method == "DELETE":
        return f"{request.text('type')}/{request.text('connectionstring')}"
    return f"{in_body('Type')(request)}/{in_body('Name')(request)}"


def subscription(request: Request) -> object:
    """Return the id of the subscription that a request names by its id or its name."""
    if request.method == "DELETE":
        id, name = None, request.text("taskname")
    else:
        id, name = in_body("Id")(request), str(in_body("Name")(request))
    try:
        return id or request.open_database().subscriptions.known(name)["SubscriptionId"]
    except SubscriptionDoesNotExist:
        return ""


def server_wide_backup(request: Request) -> object:
    """Return the id of the server-wide task that a request names by its id or its name."""
    tasks = request.server.state.tables["cluster"].get(backups.SERVER_WIDE) or ()
    if request.method == "DELETE":
        id, name = None, request.text("name")
    else:
        id, name = in_body("TaskId")(request), str(in_body("Name")(request))
    by_name = (task["TaskId"] for task in tasks if to_lower(task["Name"]) == to_lower(name))
    return id if any(task["TaskId"] == id for task in tasks) else next(by_name, "")


# For each route that changes a definition: the kind of that, and where the request names it.
CHANGES: dict[tuple[str, str], Change] = {
    ("DELETE", "/admin/analyzers"): Change("analyzer", in_query("name")),
    ("PUT", "/admin/analyzers"): Change("analyzer", only_item("Analyzers")),
    ("DELETE", "/admin/certificates"): Change("certificate", in_query("thumbprint")),
    ("POST", "/admin/certificates/edit"): Change("certificate", in_body("Thumbprint")),
    ("PUT", "/admin/configuration/client"): Change("client"),
    ("PUT", "/admin/configuration/server-wide/backup"): Change("backup", server_wide_backup),
    ("DELETE", "/admin/configuration/server-wide/task"): Change("backup", server_wide_backup),
    ("POST", "/admin/replication/conflicts/solver"): Change("conflict-solver"),
    ("DELETE", "/admin/shards/schedules"): Change("snapshot-schedule", in_query("name")),
    ("PUT", "/admin/shards/schedules"): Change("snapshot-schedule", in_body("Name")),
    ("DELETE", "/admin/sorters"): Change("sorter", in_query("name")),
    ("PUT", "/admin/sorters"): Change("sorter", only_item("Sorters")),
    ("DELETE", "/databases/{db}/admin/analyzers"): Change("analyzer", in_query("name")),
    ("PUT", "/databases/{db}/admin/analyzers"): Change("analyzer", only_item("Analyzers")),
    ("PUT", "/databases/{db}/admin/cdc-sink"): Change("task", in_query("id")),
    ("PUT", "/databases/{db}/admin/configuration/client"): Change("client"),
    ("PUT", "/databases/{db}/admin/configuration/settings"): Change("settings"),
    ("DELETE", "/databases/{db}/admin/connection-strings"): Change("connection-string", connection_string),
    ("PUT", "/databases/{db}/admin/connection-strings"): Change("connection-string", connection_string),
    ("POST", "/databases/{db}/admin/data-archival/config"): Change("data-archival"),
    ("POST", "/databases/{db}/admin/documents-compression/config"): Change("documents-compression"),
    ("PUT", "/databases/{db}/admin/etl"): Change("task", in_query("id")),
    ("POST", "/databases/{db}/admin/expiration/config"): Change("expiration"),
    ("PUT", "/databases/{db}/admin/indexes"): Change("index", only_item("Indexes")),
    ("POST", "/databases/{db}/admin/periodic-backup"): Change("task", in_body("TaskId")),
    ("POST", "/databases/{db}/admin/refresh/config"): Change("refresh"),
    ("POST", "/databases/{db}/admin/revisions/bin-cleaner/config"): Change("revisions-bin"),
    ("POST", "/databases/{db}/admin/revisions/config"): Change("revisions"),
    ("POST", "/databases/{db}/admin/revisions/conflicts/config"): Change("conflict-revisions"),
    ("POST", "/databases/{db}/admin/schema-validation/config"): Change("schemas"),
    ("DELETE", "/databases/{db}/admin/sorters"): Change("sorter", in_query("name")),
    ("PUT", "/databases/{db}/admin/sorters"): Change("sorter", only_item("Sorters")),
    ("DELETE", "/databases/{db}/admin/tasks"): Change("task", in_query("id")),
    ("POST", "/databases/{db}/admin/tasks/external-replication"): Change("task", in_body("Watcher", "TaskId")),
    ("POST", "/databases/{db}/admin/timeseries/config"): Change("time-series"),
    ("DELETE", "/databases/{db}/admin/timeseries/policy"): Change("time-series"),
    ("PUT", "/databases/{db}/admin/timeseries/policy"): Change("time-series"),
    ("DELETE", "/databases/{db}/indexes"): Change("index", in_query("name")),
    ("PUT", "/databases/{db}/indexes"): Change("index", only_item("Indexes")),
    ("DELETE", "/databases/{db}/subscription-tasks"): Change("subscription", in_query("id")),
    ("DELETE", "/databases/{db}/subscriptions"): Change("subscription", subscription),
    ("POST", "/databases/{db}/subscriptions/update"): Change("subscription", subscription),
    ("POST", "/databases/{db}/timeseries/names/config"): Change("time-series"),
}
