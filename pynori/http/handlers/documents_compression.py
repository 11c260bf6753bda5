"""The routes of the setting that says which collections are stored compressed."""

from __future__ import annotations

from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.databases import setting
from pynori.parts.compression import FIELD, checked_compression


def get(request: Request) -> Response:
    """Return which collections are compressed."""
    return json_response(request.open_database().record[FIELD])


async def post(request: Request) -> Response:
    """Set the collections whose documents are compressed from now on."""
    state = request.server.state
    given = request.json_object()
    configuration = checked_compression(given)
    if unknown := given.keys() - configuration.keys():  # A misspelt field must not switch compression off.
        fields = ", ".join(configuration)
        raise InvalidArgument(f"the fields of the configuration are {fields}, got '{min(unknown)[:40]}'")
    await state.records.update(request.database_name, setting(**{FIELD: configuration}))
    return json_response({"RaftCommandIndex": state.raft_index})
