"""The catalog of a database: what its collections declare."""

from __future__ import annotations

import msgspec

from pynori.documents.catalog import read_change
from pynori.documents.classes import FieldRename
from pynori.errors import InvalidArgument, OperationFailed
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.server.parts.catalog import apply_change


def get(request: Request) -> Response:
    """Return the unique rules, declared indexes and classes of all collections, or of one `collection`."""
    return json_response(request.open_database().catalog.current.only(request.text("collection")))


async def change(request: Request) -> Response:
    """Add declarations to the entry of one `Collection`, or remove some."""
    opened = request.open_database()
    await opened.rules_file.finish()  # A repeated change must fail too while the copy is outdated.
    given = read_change(request.json_object())
    index = await apply_change(request.server.state.records, request.database_name, given, opened.catalog.reader)
    await opened.rules_file.finish()
    return json_response({"RaftCommandIndex": index})


async def change_classes(request: Request) -> Response:
    """Record the classes, marks and former names of one `Collection`."""
    if not read_change(request.json_object()).is_only_of_classes:
        raise InvalidArgument("the change must have only Classes. Send rules and indexes to /admin/catalog.")
    driver = request.server.state.driver
    if driver.is_cut_off and not driver.is_alone:  # A write is waiting, and can do without the record.
        raise OperationFailed("the classes cannot be recorded, because this node does not reach a majority")
    return await change(request)


def check_field_rename(request: Request) -> Response:
    """Refuse the rename of a field from `Old` to `New` if an index, a task or the like uses the old name."""
    try:
        rename = msgspec.convert(request.json_object(), FieldRename)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"the rename is malformed: {error}") from None
    request.open_database().collection_operations.check_field_rename(rename)
    return json_response({})
