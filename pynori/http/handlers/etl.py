"""ETL tasks of all kinds: their definition, resets and retries, and their statistics."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from pynori.cluster.model.records import Record
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.handlers import tasks
from pynori.http.handlers.databases import record_of
from pynori.server.databases.ongoing import find_task, named, task_type
from pynori.server.tasks.etl.kinds import EtlKind, etl_tasks
from pynori.server.tasks.etl.pipeline import DISCARDS, GENERATIONS, RETRIES, STEERING
from pynori.server.tasks.responsible import responsible_node


def definition_of(request: Request, kind: EtlKind, given: dict[str, Any]) -> dict[str, Any]:
    """The task that a request defines; `id` names the one that it replaces. Raises: InvalidArgument."""
    own = {name: value for name, value in given.items() if name not in STEERING}
    return named(task_type(kind.name), own | {"TaskId": request.number("id", 0)})


async def define(request: Request, kind: EtlKind, task: dict[str, Any], resets: Collection[str] = ()) -> Response:
    """Store what `definition_of` gave. Pipelines keep their progress, except those named in `resets`."""

    def prepare(record: Record) -> None:
        for _, other in etl_tasks(record):
            if other["Name"].lower() == task["Name"].lower() and other["TaskId"] != task["TaskId"]:
                raise InvalidArgument(f"an ETL task named '{other['Name']}' already exists")
        earlier = find_task(record, task_type(kind.name), task["TaskId"]) or {}
        kept = _generations(kind, earlier) if earlier else {}
        task[GENERATIONS] = {
            name: kept[name] if name in kept and name not in resets else _new_generation(record, kept.get(name, 0))
            for name in kind.code.names(task)
        }
        task.update({field: earlier.get(field) or 0 for field in (RETRIES, DISCARDS)})

    return await tasks.define(request, task_type(kind.name), task, prepare)


def _generations(kind: EtlKind, task: dict[str, Any]) -> dict[str, int]:
    return {name: (task.get(GENERATIONS) or {}).get(name, 0) for name in kind.code.names(task)}


def _new_generation(record: Record, earlier: int) -> int:
    """A restored task has brought the generations of another cluster."""
    return int(max(record["Etag"], earlier) + 1)


async def reset(request: Request) -> Response:
    """Have an ETL task, or one of its scripts, start again from the beginning."""
    script = request.text("transformationname")

    def change(record: Record, kind: EtlKind, task: dict[str, Any]) -> None:
        task[GENERATIONS] = generations = _generations(kind, task)
        if script and script not in generations:
            raise InvalidArgument(f"the ETL task '{task['Name']}' has no script '{script[:60]}'")
        for name in [script] if script else generations:
            generations[name] = _new_generation(record, generations[name])

    return await _steer(request, change)


async def retry(request: Request) -> Response:
    """Have an ETL task try its failed documents again, or forget them if `discard` is true."""
    field = DISCARDS if request.flag("discard", False) else RETRIES
    return await _steer(request, lambda record, kind, task: task.update({field: (task.get(field) or 0) + 1}))


async def _steer(request: Request, change: Callable[[Record, EtlKind, dict[str, Any]], None]) -> Response:
    name, task_id = request.required("configurationname"), 0

    def change_record(record: Record) -> None:
        nonlocal task_id
        for kind, task in etl_tasks(record):
            if task["Name"].lower() == name.lower():
                task_id = task["TaskId"]
                return change(record, kind, task)
        raise InvalidArgument(f"database '{record['DatabaseName']}' has no ETL task '{name[:60]}'")

    index = await request.server.state.records.update(request.database_name, change_record)
    return tasks.changed(request, index, task_id)


async def statistics(request: Request) -> Response:
    """Return the state, lag and failed documents of each ETL task, or of those that `name` gives."""
    record, part = record_of(request), request.server.databases.find(request.database_name).etl
    wanted, results = {name.lower() for name in request.texts("name")}, []
    urls = request.server.state.node_urls(request.base_url())
    for kind, task in etl_tasks(record):
        if wanted and task["Name"].lower() not in wanted:
            continue
        pipelines = [each for each in part.pipelines() if each.id == task["TaskId"]]
        for each in pipelines:
            await each.tend()
        node = responsible_node(record, task["TaskId"])
        results.append({
            "TaskId": task["TaskId"],
            "TaskName": task["Name"],
            "TaskType": kind.name,
            "Address": kind.code.address(kind, kind.string(record, task)),
            "ResponsibleNode": {"NodeTag": node or None, "NodeUrl": urls.get(node)},
            "Stats": [{"TransformationName": each.name, "Statistics": part.statistics(each)} for each in pipelines],
        })  # fmt: skip
    return json_response(shown_to(request, {"Results": results}))
