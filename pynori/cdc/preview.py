"""Tests a CDC sink against its source, without writing anything.

`preview` serves `/admin/cdc-sink/test`, which shows the documents that some rows would become. `check_source` serves
`/admin/cdc-sink/dry-run`, which shows the statements that the task would run on the source.
"""

from __future__ import annotations

from typing import Any, Literal

import msgspec

from pynori.cdc.catalog import why_unusable
from pynori.cdc.definition import Sink
from pynori.cdc.holdings import Holdings
from pynori.cdc.loading import check_row_security
from pynori.cdc.mapping import MappedTable, RowFailed, Values, bind, document_id, encode, sql_names
from pynori.cdc.setup import plan_setup
from pynori.cdc.slots import Names, has_failover_slots, read_slot
from pynori.cdc.workspace import Draft, Workspace
from pynori.documents.view import can_be_stored
from pynori.errors import InvalidArgument, OperationFailed
from pynori.sql.postgresql import Session

ROWS_MAX = 5_000  # as in RavenDB
SIZE_BYTES_MAX = 16 * 1024 * 1024


class Selection(msgspec.Struct, rename="pascal"):
    """The fields of a test request that choose the table, its rows, and the operation to simulate."""

    source_table_name: str | None = None
    source_table_schema: str | None = None
    row_selector: Literal["First", "ByPrimaryKey"] | None = None
    primary_key_values: list[str | int] | None = None
    operation: Literal["Upsert", "Delete"] | None = None
    max_rows: int | None = None


def preview(session: Session, holdings: Holdings, sink: Sink, selection: Selection) -> dict[str, Any]:
    """Read the selected rows, and return the documents that they would become. Blocks. Raises: PynoriError."""
    source = selection.source_table_schema or "public", selection.source_table_name or ""
    definition = next((declared for declared in sink.tables if declared.source == source), None)
    if definition is None:
        raise InvalidArgument(f"Configuration has no table matching '{'.'.join(source)}'.")
    (table,) = bind(session, [definition])
    count = selection.max_rows or 1
    key_columns = definition.primary_key_columns
    condition = "true"
    if not 1 <= count <= ROWS_MAX:
        raise InvalidArgument(f"'MaxRows' must be between 1 and {ROWS_MAX}, got {count}")
    if selection.row_selector == "ByPrimaryKey":
        key = [session.literal(str(part)) for part in selection.primary_key_values or ()]
        if len(key) != len(key_columns):
            raise InvalidArgument(f"'PrimaryKeyValues' must have {len(key_columns)} values, got {len(key)}")
        condition = f"({sql_names(key_columns)}) = ({', '.join(key)})"
    statement = f"{table.select(list(table.types), condition)} ORDER BY {sql_names(key_columns)} LIMIT {count}"
    session.query("SET statement_timeout = '60s'")
    piece = next(session.copy(statement, len(table.types), count, SIZE_BYTES_MAX), [])
    rows = [dict(zip(table.types, row, strict=True)) for row in zip(*piece, strict=True)]
    if not rows and selection.row_selector == "ByPrimaryKey":
        raise InvalidArgument("No row found in the source table for the supplied primary-key values.")
    warning = "A test maps only the root row and runs its scripts. Linked and embedded tables are left out."
    return {
        "Results": [_result(holdings, table, row, selection.operation == "Delete") for row in rows],
        "Errors": [],
        "Warnings": [warning] if definition.embedded_tables or definition.linked_tables else [],
    }


def check_source(session: Session, sink: Sink, names: Names) -> dict[str, Any]:
    """Return the response of `/admin/cdc-sink/dry-run`. It blocks, and changes nothing. Raises: PynoriError."""
    if reason := why_unusable(session):
        raise OperationFailed(reason)
    roots = bind(session, sink.enabled_tables)
    tables = [table for root in roots for table in root.walk()]
    for table in tables:
        if not sink.skip_initial_load:
            check_row_security(table)
        session.query(table.select(table.read_columns, "false"))
    statements = [step.statement for step in plan_setup(session, roots, names.publication).steps]
    warnings = []
    if read_slot(session, names.slot) is None:
        failover = ", failover => true" if has_failover_slots(session) else ""
        statements.append(f"SELECT pg_create_logical_replication_slot('{names.slot}', 'pgoutput'{failover})")
    else:
        warnings.append(
            f"The slot '{names.slot}' exists. The task consumes all its changes, and drops it when it is reset or "
            "removed. No other consumer may use it."
        )
    titles = [table.source.title for table in tables]
    return {"Success": True, "Error": None, "CompletedTables": titles, "Warnings": warnings, "Statements": statements}


def _result(holdings: Holdings, table: MappedTable, values: Values, is_delete: bool) -> dict[str, Any]:
    """Map one row and run its script, and return the item of `Results` that shows the outcome."""
    on_delete = table.definition.on_delete
    space = Workspace(holdings, is_test=True)
    row = table.row_json(values)
    script = on_delete.patch if is_delete else table.definition.patch
    draft = Draft(id="", body=None, change_vector="")
    failure = None
    try:
        draft.id = document_id(table.collection, (table.keys(values) or [()])[0])
        draft.body = table.fields(values) | {"@metadata": {"@collection": table.collection}}
        for link in table.definition.linked_tables:
            del draft.body[link.property_name]
        if script:
            space.patch(draft, script, row, b"null")
        if not can_be_stored(draft.id):
            raise RowFailed("a document id cannot end with '/' or '|'")
    except RowFailed as error:
        failure = str(error)
    return {
        "DocumentId": draft.id or None,
        "Document": None if draft.body is None else encode(draft.body).decode(),
        "SourceRow": row.decode(),
        "WouldDelete": is_delete and not on_delete.ignore_deletes,
        "IgnoreDeletes": is_delete and on_delete.ignore_deletes,
        "DebugOutput": space.output if script else None,
        "Error": failure,
    }
