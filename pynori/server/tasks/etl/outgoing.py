"""The kinds of ETL tasks that write to a target: their `Code` (kinds.py), and the test of a script."""

from __future__ import annotations

from contextlib import closing
from typing import Any

from pynori.documents.stream.readers import Departure
from pynori.errors import InvalidArgument, with_our_errors
from pynori.etl.definitions import Definition, Transform, checked_task
from pynori.etl.script import TRANSFORMATION
from pynori.etl.source import Source
from pynori.etl.targets.base import Refused, Setting, Target
from pynori.etl.targets.documents import DocumentTarget
from pynori.etl.targets.parquet import ParquetTarget
from pynori.etl.targets.queues import QueueTarget
from pynori.etl.targets.sql import SqlTarget
from pynori.runtime.clock import wire_time
from pynori.server.tasks.etl.export import Export
from pynori.server.tasks.etl.kinds import EtlKind
from pynori.server.tasks.etl.pipeline import Pipeline, Site

# By `EtlType`, which is also the type of the connection string.
TARGETS: dict[str, type[Target]] = {
    "Raven": DocumentTarget,
    "Sql": SqlTarget,
    "Olap": ParquetTarget,
    "Queue": QueueTarget,
}


def checked(kind: EtlKind, given: dict[str, Any]) -> dict[str, Any]:
    """Without `EtlType`: RavenDB's Node client cannot read a definition that has it."""
    target, own = TARGETS[kind.string_type], {name: each for name, each in given.items() if name != "EtlType"}
    return target.checked(checked_task(own, target.needs_script))


def names(task: Definition) -> list[str]:
    listed = task.get("Transforms")
    return [str(each.get("Name")) for each in listed if isinstance(each, dict)] if isinstance(listed, list) else []


def pipelines(kind: EtlKind, site: Site, task: Definition, string: Definition) -> list[Pipeline]:
    try:
        task = kind.checked(dict(task))
    except InvalidArgument:
        if not task.get("Disabled"):
            raise
        return []  # a record has brought it, and it cannot be enabled as it is
    return [Export(site, task, each, string, TARGETS[kind.string_type]) for each in task["Transforms"]]


def address(kind: EtlKind, string: Definition) -> str:
    return TARGETS[kind.string_type].address(string)


def shape(kind: EtlKind, task: Definition, string: Definition) -> dict[str, Any]:
    listed = task.get("Transforms")
    off = [bool(each.get("Disabled")) for each in listed if isinstance(each, dict)] if isinstance(listed, list) else []
    is_partial = any(off) and not task.get("Disabled")
    state = {"TaskState": "Disabled" if all(off) else "PartiallyEnabled"} if is_partial else {}
    return TARGETS[kind.string_type].shape(string) | state


def compile_scripts(kind: EtlKind, site: Site, task: Definition) -> None:
    """Raises: JavaScriptError."""
    flavour = TARGETS[kind.string_type].flavour(task)
    for each in task["Transforms"]:
        site.database.scripts.define(Transform.of(each).program(flavour, site.database.id))


@with_our_errors
def test(kind: EtlKind, site: Site, task: Definition, string: Definition, options: Definition) -> dict[str, Any]:
    """What the only script of a task makes of the document that `options` name. Blocks. Raises: PynoriError."""
    database, transform, id = site.database, Transform.of(task["Transforms"][0]), options["DocumentId"]
    setting = Setting(database, task, transform, string, site.folders, site.state.tls, "test/", site.state.url)
    target = TARGETS[kind.string_type](setting)
    script = target.script()
    with closing(database.snapshot()) as snapshot:
        if (document := snapshot.get(id)) is None:
            raise InvalidArgument(f"document '{id[:200]}' does not exist")
        if not Source(database, transform.collections).has(document.collection):
            read = ", ".join(transform.collections) or "all others"
            raise InvalidArgument(
                f"document '{id}' is in the collection {document.collection}, but the script reads {read}"
            )
        if options.get("IsDelete") and not target.takes_deletions:
            raise InvalidArgument("ETL to queues, and to Parquet in format version 1, sends nothing for a deletion")
        deletion = Departure(0, document.id, document.collection, document.change_vector)
        entries, failed = script.run(snapshot, [deletion if options.get("IsDelete") else document])
    errors, shown = [(TRANSFORMATION, each.reason) for each in failed], {}
    try:
        shown = target.preview(entries[0], options) if entries else {}
    except Refused as refusal:
        errors.append((refusal.step, str(refusal)))
    source = {"DocumentId": document.id, "TaskName": f"{task['Name']}/{transform.name}"}
    told = [source | {"CreatedAt": wire_time(site.clock.now()), "Step": step, "Error": error} for step, error in errors]
    empty: dict[str, Any] = {{"Raven": "Commands", "Olap": "ItemsByPartition"}.get(kind.string_type, "Summary"): []}
    return empty | shown | {"TransformationErrors": told, "DebugOutput": script.output + shown.get("DebugOutput", [])}
