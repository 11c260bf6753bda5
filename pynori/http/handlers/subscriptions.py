"""The administration of data subscriptions. Their workers connect by `connection/subscription_workers.py`."""

from __future__ import annotations

from functools import partial
from typing import Any

import msgspec
from pynori_core.bulk import object_end

from pynori import limits
from pynori.errors import SubscriptionDoesNotExist
from pynori.http.core.consumers import require_control
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.letters import to_lower
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.subscriptions.definitions import CONSUMERS, UNCHANGED, Entry, shown

TASK_TYPE = "Subscription"


async def create(request: Request) -> Response:
    """Create a subscription."""
    definition = request.with_tags(request.json_object(), "MentorNode")
    definition = {
        **definition,
        "Id": request.number("id", 0),
        "Disabled": request.flag("disabled") or definition.get("Disabled"),
    }
    return _named(request, await request.open_database().subscriptions.create(definition, request.raft_request_id()))


async def update(request: Request) -> Response:
    """Change a subscription, or create it with `CreateNew`. The status is 304 if nothing has changed."""
    subscriptions = request.open_database().subscriptions
    definition = request.with_tags(request.json_object(), "MentorNode")
    if request.is_from_ravendb_client:
        definition["ChangeVector"] = definition.get("ChangeVector") or UNCHANGED
    entry, is_changed = await subscriptions.update(
        definition, request.raft_request_id(), partial(require_control, request)
    )
    return _named(request, entry) if is_changed else Response(304)


def _named(request: Request, entry: Entry) -> Response:
    request.note(subscription=entry["SubscriptionName"])
    if CONSUMERS in entry:
        request.note(consumers=entry[CONSUMERS])
    return json_response({"Name": entry["SubscriptionName"], "RaftCommandIndex": request.server.state.raft_index}, 201)


async def delete(request: Request) -> Response:
    """Delete a subscription and disconnect its workers."""
    name = request.required("taskname")
    await _require_control(request, name)
    await request.open_database().subscriptions.delete(name)
    return Response(204)


async def drop(request: Request) -> Response:
    """Disconnect the workers of a subscription, or the one with `workerId`."""
    entry = _find_entry(request, "name", "id")
    await _require_control(request, entry["SubscriptionName"])
    await request.open_database().subscriptions.drop(entry, request.text("workerid"))
    return Response(204)


async def _require_control(request: Request, name: str) -> None:
    """Raise Forbidden unless the caller may change a subscription, whose consumers another node may just have set."""
    subscriptions = request.open_database().subscriptions
    await subscriptions.catch_up()
    if (entry := subscriptions.entry_of(name)) is not None:
        require_control(request, entry)


def list_all(request: Request) -> Response:
    """Return the subscriptions with their lag and their workers."""
    subscriptions = request.open_database().subscriptions
    is_one = request.text("name") or request.number("id", 0)
    entries = [_find_entry(request, "name", "id")] if is_one else subscriptions.store.all()
    page = entries[request.number("start", 0) :][: request.number("pagesize", limits.SUBSCRIPTIONS_MAX)]
    statuses = subscriptions.statuses(page)
    return json_response(
        {"Results": [status for status in statuses if status["Connections"] or not request.flag("running")]}
    )


def state(request: Request) -> Response:
    """Return one subscription with its lag and its workers."""
    return json_response(_status(request))


def connection_details(request: Request) -> Response:
    """Return the workers that a subscription has on this node."""
    return details_of(_status(request))


def details_of(status: dict[str, Any]) -> Response:
    workers = status["Connections"]
    mode = "None"
    if workers:
        mode = "Concurrent" if workers[0]["Strategy"] == "Concurrent" else "Single"
    return json_response({"Results": workers, "SubscriptionMode": mode})


def _status(request: Request) -> dict[str, Any]:
    subscriptions = request.open_database().subscriptions
    return subscriptions.statuses([subscriptions.known(request.required("name"))])[0]


def _find_entry(request: Request, name_key: str, id_key: str) -> Entry:
    """Return the subscription whose name is in the query key `name_key`, or else whose id is in `id_key`."""
    name = request.text(name_key)
    return request.open_database().subscriptions.known(name, 0 if name else request.number(id_key, 0))


async def preview(request: Request) -> Response:
    """Return the first documents that a subscription with this query would send."""
    count = min(request.number("pagesize", 1, minimum=1), limits.SUBSCRIPTION_BATCH_DOCUMENTS_MAX)
    text = (await request.open_database().subscriptions.preview(request.json_object(), count)).text
    results: list[Any] = []
    members: dict[str, Any] = {}
    start = 0
    while start < len(text):
        end = object_end(text, start)
        message = msgspec.json.decode(text[start:end], type=dict[str, msgspec.Raw])
        start = end
        if "Exception" in message:
            metadata = msgspec.json.decode(message["Data"])["@metadata"]
            named = {"Id": metadata["@id"], "ChangeVector": metadata["@change-vector"]}
            results.append({"Exception": message["Exception"], **named})
        elif "Data" in message:
            results.append(message["Data"])
        else:
            members |= {name: value for name, value in message.items() if name != "Type"}
    return json_response({"Results": results, **members})


# ---- as ongoing tasks


def is_meant(request: Request) -> bool:
    """Whether a request about an ongoing task is about a subscription."""
    return request.text("type") == TASK_TYPE


def tasks(request: Request) -> list[dict[str, Any]]:
    """Return a database's subscriptions as ongoing tasks. The database need not be loaded."""
    store = ClusterSubscriptions(request.server.state, request.database_name)
    return [_task(request, store, entry) for entry in store.all()]


def get_task(request: Request) -> Response:
    try:
        entry = _find_entry(request, "taskname", "key")
    except SubscriptionDoesNotExist:
        return Response(404)
    return json_response(_task(request, ClusterSubscriptions(request.server.state, request.database_name), entry))


async def set_task_state(request: Request) -> Response:
    """Enable or disable a subscription."""
    entry = _find_entry(request, "taskname", "key")
    await _require_control(request, entry["SubscriptionName"])
    await request.open_database().subscriptions.set_disabled(entry, request.flag("disable", True))
    return _changed(request, entry)


async def delete_task(request: Request) -> Response:
    """Delete a subscription by its task id."""
    entry = _find_entry(request, "taskname", "id")
    await _require_control(request, entry["SubscriptionName"])
    await request.open_database().subscriptions.delete(entry["SubscriptionName"])
    return _changed(request, entry)


def _changed(request: Request, entry: Entry) -> Response:
    request.note(subscription=entry["SubscriptionName"])
    return json_response({"RaftCommandIndex": request.server.state.raft_index, "TaskId": entry["SubscriptionId"]})


def _task(request: Request, store: ClusterSubscriptions, entry: Entry) -> dict[str, Any]:
    server, node = request.server, store.responsible(entry)
    opened, _ = server.databases.look_up(to_lower(request.database_name))
    is_active = opened is not None and opened.subscriptions.has_workers(entry["SubscriptionName"])
    url = request.node_urls().get(node)
    return shown(entry) | {
        "TaskId": entry["SubscriptionId"],
        "TaskName": entry["SubscriptionName"],
        "TaskType": TASK_TYPE,
        "TaskState": "Disabled" if entry["Disabled"] else "Enabled",
        "TaskConnectionStatus": "Active" if is_active else "NotActive" if node == server.node_tag else "NotOnThisNode",
        "ResponsibleNode": {"NodeTag": node or None, "NodeUrl": url, "ResponsibleNode": node or None},
        "Error": None,
    }
