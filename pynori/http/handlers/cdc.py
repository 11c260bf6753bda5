"""The routes that define a CDC sink, and that inspect its source before the task exists.

A CDC (change data capture) sink is a task that turns the changed rows of a PostgreSQL database into documents. It reads
them through a replication slot and a publication at that source. `etl.py` has the routes that sinks share with ETL
tasks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.cluster.model.records import values_id
from pynori.cluster.model.stored_json import as_list, as_object
from pynori.errors import BadRequest, Conflict, InvalidArgument, OperationFailed
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.task_choices import choices_of
from pynori.http.handlers import etl
from pynori.http.handlers.databases import record_of
from pynori.letters import to_lower
from pynori.parts.fields import OBJECT, TEXT, TEXTS, typed
from pynori.server.tasks.etl.kinds import CDC_SINK

if TYPE_CHECKING:
    from pynori.cdc.definition import Sink
    from pynori.cdc.slots import Names
    from pynori.documents.database import Database
    from pynori.sql.postgresql import Session


async def put(request: Request) -> Response:
    """Create a CDC sink, or replace the one that `id` names. Other scripts or another source need `onChange`."""
    from pynori.cdc.slots import OWNER, names_of
    from pynori.etl.targets.sql import SqlTarget
    from pynori.server.tasks.etl.cdc_ownership import choose_marks, marks_of
    from pynori.server.tasks.etl.cdc_sinks import STATE_NAME, source_address
    from pynori.server.tasks.etl.script_pipeline import check_channel

    record, task = record_of(request), etl.definition_of(request, CDC_SINK, request.json_object())
    site = request.server.databases.find(request.database_name).etl.site
    location: tuple[str, ...] = ()
    if connection_string := CDC_SINK.connection_string(record, task):
        address = await asyncio.to_thread(source_address, connection_string, request.server.databases.etl_folders)
        location = address.location
        check_channel(site, SqlTarget, task, connection_string)
        etl.admit_channel(request, task)
    await asyncio.to_thread(_compile, site.database, task)
    postgres, group = task.get("Postgres") or {}, values_id(record)
    task.pop(STATE_NAME, None)
    sinks = CDC_SINK.tasks(record)
    earlier = next((sink for sink in sinks if sink.id == task["TaskId"]), None)
    if earlier is None:
        # A definition that is copied from another database's task must not take that task's slot.
        is_copy = task.get(OWNER) not in (None, group)
        requested = {"Postgres": {} if is_copy else postgres, OWNER: group}
        names = names_of(requested, group, int.from_bytes(request.server.rand.random_bytes(8)))
        _check_slot_is_free(request, names.slot, connection_string)
    else:
        names = names_of(earlier.stored, group, earlier.status_id)
        for field, name in (("SlotName", names.slot), ("PublicationName", names.publication)):
            if postgres.get(field) and postgres[field] not in (name, (earlier.stored.get("Postgres") or {}).get(field)):
                raise InvalidArgument(f"'{field}' cannot be changed. Remove the task, and create another.")
        if (state_name := earlier.stored.get(STATE_NAME) or earlier.name) != task["Name"]:
            task[STATE_NAME] = state_name
        if request.is_from_ravendb_client:
            _keep_other_columns(task, earlier.stored)
    for other in sinks:
        if other is not earlier and to_lower(str(other.stored.get(STATE_NAME))) == to_lower(task["Name"]):
            raise InvalidArgument(f"the CDC sink '{other.name}' still keeps its state under this name")
    taken_marks = {entry for sink in sinks for entry in marks_of(sink.stored).items()}
    task["Marks"] = choose_marks(task, earlier.stored if earlier else None, location, taken_marks)
    choices = choices_of(request)
    if choices.records_ownership and not choices.replaces:
        await _refuse_other_documents(site.database, task, earlier.stored if earlier else None, taken_marks)
    task |= {OWNER: group, "Postgres": {"PublicationName": names.publication, "SlotName": names.slot}}
    return await etl.define(request, CDC_SINK, task)


async def schema(request: Request) -> Response:
    """Return the tables, columns and keys of a PostgreSQL database."""
    from pynori.cdc.catalog import describe_schemas

    body = typed(request.json_object(), Schemas=TEXTS, ConnectionStringName=TEXT)
    try:
        result = await _at_source(
            request, body, body, lambda session: describe_schemas(session, body.get("Schemas") or ["public"])
        )
    except (BadRequest, OperationFailed) as error:
        result = {"CatalogName": None, "Tables": [], "Errors": [str(error)], "Warnings": []}
        result |= {"HasPermissionToSetup": False, "Success": False}
    return json_response(result)


async def test(request: Request) -> Response:
    """Return the documents that some rows of a table would become, and write nothing."""
    from pynori.cdc.preview import Selection, preview
    from pynori.server.tasks.etl.cdc_shards import holdings_of

    body, holdings = request.json_object(), holdings_of(request.server.databases.find(request.database_name).database)
    try:
        selection, sink = msgspec.convert(body, Selection, strict=False), _sink(body)
        result = await _at_source(
            request, body, body["Configuration"], lambda session: preview(session, holdings, sink, selection)
        )
    except (BadRequest, OperationFailed, msgspec.ValidationError) as error:
        result = {"Results": [], "Errors": [str(error)], "Warnings": []}
    return json_response(result)


async def dry_run(request: Request) -> Response:
    """Check that a CDC sink can read its source and would not harm it, and list the statements that it would run."""
    from pynori.cdc.preview import check_source

    body = request.json_object()
    try:
        sink = _sink(body)
        names = _planned_names(request, body["Configuration"], sink)
        result = await _at_source(
            request, body, body["Configuration"], lambda session: check_source(session, sink, names)
        )
    except (BadRequest, OperationFailed) as error:
        result = {"Success": False, "Error": str(error), "CompletedTables": [], "Warnings": [], "Statements": []}
    return json_response(result)


def _keep_other_columns(given: Mapping[str, Any], earlier: Mapping[str, Any]) -> None:
    """Copy `OtherColumns` from an earlier definition into those tables of a valid one that do not have the field.

    RavenDB's clients do not know the field, so they drop it when they read a definition and send it back.
    """

    def by_path(tables: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], dict[str, Any]]]:
        for table in map(as_object, as_list(tables)):
            name = str(table.get("PropertyName")) if path else to_lower(str(table.get("CollectionName")))
            table_path = (*path, name, str(table.get("SourceTableName")))
            yield table_path, table
            yield from by_path(table.get("EmbeddedTables"), table_path)

    earlier_tables = dict(by_path(earlier.get("Tables"), ()))
    for path, table in by_path(given["Tables"], ()):
        if table.get("OtherColumns") is None and (choice := earlier_tables.get(path, {}).get("OtherColumns")):
            table["OtherColumns"] = choice


def _sink(body: Mapping[str, Any]) -> Sink:
    from pynori.cdc.definition import parse_sink

    return parse_sink(typed(body, Configuration=OBJECT).get("Configuration") or {})


def _planned_names(request: Request, configuration: Mapping[str, Any], sink: Sink) -> Names:
    """Return the names of the slot and the publication: those of the task with this name, or else placeholders."""
    from pynori.cdc.slots import Names, names_of

    record = record_of(request)
    for task in CDC_SINK.tasks(record):
        if task.stored_name == configuration.get("Name"):
            return names_of(task.stored, values_id(record), task.status_id)
    return Names(sink.postgres.slot_name or "pynori_cdc_s_new", sink.postgres.publication_name or "pynori_cdc_p_new")


def _compile(database: Database, task: Mapping[str, Any]) -> None:
    """Compile the scripts of a sink, to report syntax errors at once. Blocks. Raises: JavaScriptParseError."""
    from pynori.cdc.definition import parse_sink
    from pynori.documents.patch import PatchScript, patch_realm

    for table in (table for root in parse_sink(task).tables for table in root.walk()):
        for source in filter(None, (table.patch, table.on_delete.patch)):
            database.scripts.define(PatchScript(source).program(patch_realm(database.id)))


async def _refuse_other_documents(
    database: Database, task: Mapping[str, Any], earlier: Mapping[str, Any] | None, taken_marks: set[tuple[str, str]]
) -> None:
    """Raise Conflict if a new collection has documents of the application, or of a removed sink with another source."""
    from pynori.cdc.definition import parse_sink
    from pynori.cdc.stored import find_foreign
    from pynori.server.tasks.etl.cdc_shards import holdings_of

    sink, holdings = parse_sink(task), holdings_of(database)
    marks: set[str | None] = {*sink.marks.values(), *(mark for _, mark in taken_marks)}
    if sink.skip_initial_load:  # which says that the documents of the rows exist already
        marks.add(None)
    known = {to_lower(str(as_object(table).get("CollectionName"))) for table in as_list((earlier or {}).get("Tables"))}
    for collection in (table.collection_name for table in sink.tables if to_lower(table.collection_name) not in known):
        if id := await asyncio.to_thread(find_foreign, holdings, collection, marks):
            raise Conflict(
                f"the collection '{collection}' has documents that are not from this source, such as '{id}'. "
                "Choose another collection. To let rows take over the documents with their ids, add --replace to "
                "`pynori etl capture` (replace=true over HTTP)."
            )


def _check_slot_is_free(request: Request, slot: str, string: Mapping[str, Any]) -> None:
    """Refuse a slot that another sink reads at the same server, since each would get only a part of the changes."""
    state = request.server.state
    for record in map(state.records.shared, state.tables["records"]):
        for task in CDC_SINK.tasks(record):
            other_string = CDC_SINK.connection_string(record, task.stored)
            addresses = (CDC_SINK.address(connection) for connection in (string, other_string))
            is_same = as_object(task.stored.get("Postgres")).get("SlotName") == slot
            if is_same and len({address.rpartition("@")[2] for address in addresses}) == 1:
                raise InvalidArgument(f"another CDC sink uses the slot '{slot}'")


async def _at_source(
    request: Request, body: Mapping[str, Any], naming: Mapping[str, Any], work: Callable[[Session], dict[str, Any]]
) -> dict[str, Any]:
    """Connect to the source, and run `work` with that session in a thread.

    The connection string is the body's `Connection`, or else the stored one that `naming` names.
    """
    from pynori.server.tasks.etl.cdc_sinks import source_address
    from pynori.sql.postgresql import Interrupt, Session

    if connection_string := typed(body, Connection=OBJECT).get("Connection"):
        request.require(Permission.OPERATOR, "a connection string")
    elif not (connection_string := CDC_SINK.connection_string(record_of(request), naming)):
        name = naming.get("ConnectionStringName")
        raise InvalidArgument(f"SQL connection string '{name}' was not found in the database configuration.")
    interrupt = Interrupt()

    def run() -> dict[str, Any]:
        address = source_address(connection_string, request.server.databases.etl_folders)
        with closing(Session(address, interrupt)) as session:
            return work(session)

    try:
        return await asyncio.to_thread(run)
    finally:
        interrupt.set()
