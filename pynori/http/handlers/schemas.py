"""The schemas of collections: their configuration, and the report of stored documents that do not fit."""

from __future__ import annotations

import asyncio
from typing import Any

from pynori.documents.schema_report import SchemaScan
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import as_pynori_error
from pynori.parts.schemas import FIELD, VALIDATORS, changed_schemas, checked_schemas


def get_configuration(request: Request) -> Response:
    """Return the schemas of the collections."""
    configuration = request.open_database().record.get(FIELD)
    return json_response(configuration) if isinstance(configuration, dict) else Response(404)


async def configure(request: Request) -> Response:
    """Replace the schemas of all collections, or only that of `OnlyCollection`."""
    given = request.json_object()
    if given and given.get(VALIDATORS) is None and given.get("OnlyCollection") is None:
        raise InvalidArgument(f"the configuration replaces all schemas, so it needs '{VALIDATORS}'")
    await asyncio.to_thread(checked_schemas, given)

    def change(record: dict[str, Any]) -> None:
        record[FIELD] = changed_schemas(record.get(FIELD), given)

    opened = request.open_database()
    index = await request.server.state.records.update(request.database_name, change)
    await opened.rules_file.finish()
    return json_response({"RaftCommandIndex": index})


async def validate(request: Request) -> Response:
    """Start an operation that lists the stored documents of a collection that do not fit a schema."""
    opened = request.open_database()
    scan = SchemaScan(opened.database, request.json_object())
    await scan.check_schema()
    description = f"Schema validation of collection '{scan.order.collection[:100]}'"
    operation = request.start_operation(
        opened.operations, "ValidateSchema", description, request.number("operationid", 0)
    )

    async def run() -> None:
        try:
            async for _ in scan.steps():
                operation.progress = scan.progress()
                operation.check_killed()
            operation.complete(scan.result())
        except Exception as error:
            operation.fail(as_pynori_error(error, request.url))

    request.server.tasks.start(f"schema validation of {opened.name}", run())
    return json_response({"OperationId": operation.id, "OperationNodeTag": request.server.node_tag})
