"""The verification of an ETL task or a CDC sink, as an operation."""

from __future__ import annotations

from pynori.errors import AlreadyExists, InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import as_pynori_error
from pynori.http.handlers.databases import record_of
from pynori.server.tasks.etl.kinds import etl_task_named
from pynori.server.tasks.responsible import responsible_node


def verify(request: Request) -> Response:
    """Start to compare the source and the target of an ETL task or a CDC sink, and to repair the target if asked."""
    from pynori.server.tasks.etl.verifying import Verifying
    from pynori.verify.report import Options

    name, record, server = request.required("configurationname"), record_of(request), request.server
    options = request.decoded(Options) if request.body else Options()
    _, task = etl_task_named(record, name)
    node = responsible_node(record, task.id)
    if node and node != server.node_tag:
        raise InvalidArgument(f"node {node} runs the task '{task.name}'. Send the request there.")
    opened = request.open_database()
    part = opened.etl
    verifying = Verifying(part, [pipeline for pipeline in part.pipelines() if pipeline.id == task.id], options)
    if (running := part.verifications.get(task.name)) is not None:
        raise AlreadyExists(f"the task '{task.name}' is being verified already, by operation {running}")
    request.note(repair=options.repair, unknown=options.unknown)
    operation = request.start_operation(opened.operations, "EtlVerification", f"Verification of {task.name}")
    part.verifications[task.name] = operation.id
    part.latest_verifications[task.status_id] = operation

    async def run() -> None:
        try:
            operation.complete(await verifying.run(operation))
        except Exception as error:
            operation.fail(as_pynori_error(error, request.url))
        finally:
            del part.verifications[task.name]

    server.tasks.start(f"verification in {opened.name}", run())
    return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag})
