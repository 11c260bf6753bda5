"""Shows what an ETL script would write for one document, in the form of RavenDB's response to a test of a script."""

from __future__ import annotations

from contextlib import closing
from typing import Any, Final

from pynori_core.documents import DocumentSnapshot

from pynori.documents.stream.readers import Departure
from pynori.errors import InvalidArgument, with_our_errors
from pynori.etl.definitions import Definition, Transform
from pynori.etl.script import TRANSFORMATION
from pynori.etl.source import Change, Source
from pynori.etl.targets.base import Refused, Setting, Target
from pynori.etl.targets.classes import TARGETS
from pynori.runtime.time.clock import wire_time
from pynori.server.tasks.etl.pipeline import Site

# By `EtlType`, the field of the response that lists what would be written. Clients expect it even if it is empty.
_RESULT_FIELDS: Final = {"Raven": "Commands", "Sql": "Summary", "Olap": "ItemsByPartition", "Queue": "Summary"}


@with_our_errors
def preview_script(
    etl_type: str, site: Site, task: Definition, connection_string: Definition, options: Definition
) -> dict[str, Any]:
    """Run the only script of a task on the document that `options` name. Blocks. Raises: PynoriError."""
    transform = Transform.of(task["Transforms"][0])
    state = site.state
    setting = Setting(site.database, task, transform, connection_string, site.folders, state.tls, "test/", state.url)
    target = TARGETS[etl_type](setting)
    script = target.script()
    with closing(site.database.wide_snapshot()) as snapshot:
        change = _change_to_test(snapshot, target, options)
        entries, failed = script.run(snapshot, [change])

    response: dict[str, Any] = {_RESULT_FIELDS[etl_type]: []}
    errors = [(TRANSFORMATION, failure.reason) for failure in failed]
    try:
        if entries:
            response |= target.preview(entries[0], options)
    except Refused as refusal:
        errors.append((refusal.step, str(refusal)))
    common_fields = {
        "DocumentId": change.id,
        "TaskName": f"{task['Name']}/{transform.name}",
        "CreatedAt": wire_time(site.clock.now()),
    }
    response["TransformationErrors"] = [common_fields | {"Step": step, "Error": error} for step, error in errors]
    response["DebugOutput"] = script.output + response.get("DebugOutput", [])
    return response


def _change_to_test(snapshot: DocumentSnapshot, target: Target, options: Definition) -> Change:
    """Return the document that `options` name, or with `IsDelete` its deletion. Raises: InvalidArgument."""
    id = options["DocumentId"]
    document = snapshot.get(id)
    if document is None:
        raise InvalidArgument(f"document '{id[:200]}' does not exist")
    collections = target.setting.transform.collections
    if not Source(target.setting.database, collections).has(document.collection):
        names = ", ".join(collections) or "all others"
        raise InvalidArgument(
            f"document '{id}' is in the collection {document.collection}, but the script reads {names}"
        )
    if not options.get("IsDelete"):
        return document
    if not target.takes_deletions:
        raise InvalidArgument("ETL to queues, and to Parquet in format version 1, sends nothing for a deletion")
    return Departure(0, document.id, document.collection, document.change_vector)
