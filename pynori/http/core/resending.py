"""Keeps a client from sending a request again whose body it can read only once.

Some statuses tell RavenDB's clients to send the same request to the next node. Those for Python and Node.js do not
rewind a file or a stream before that. The next node would get an empty attachment, or the rest of a bulk insert, and
acknowledge it. Such a request therefore fails with a status that the client raises.

They also go on to the next node when one is down, and have read their streams by then. Only the next node sees
anything of that, so it refuses their empty attachments.
"""

from __future__ import annotations

from typing import Final

from pynori.cluster.model.records import instances
from pynori.cluster.model.sharding import is_shard
from pynori.errors import InvalidArgument, OperationFailed, PynoriError
from pynori.http.core import official_clients
from pynori.http.core.request import Body, Request
from pynori.http.core.response import Response

EMPTY_CONTENT_TYPE: Final = "application/x-empty"
_RESENT_STATUSES: Final = frozenset({408, 410, 425, 502, 503, 504})


def _reads_streams_once(request: Request) -> bool:
    return official_clients.is_official(request.fields) and not official_clients.is_dotnet_or_java(request.fields)


def _would_lose_body(request: Request, status: int) -> bool:
    if status not in _RESENT_STATUSES or request.route.body is not Body.STREAM:
        return False
    return _reads_streams_once(request)


def prevent_resending(request: Request, response: Response) -> Response:
    """Return a response, with the status 500 if its client would otherwise send the request again without its body."""
    if not _would_lose_body(request, response.status):
        return response
    return Response(OperationFailed.status, response.body, response.fields, close=response.close)


def refusal_of_head(request: Request, error: PynoriError) -> PynoriError:
    """Apply the same rule to an error that refuses a request before its body is read."""
    return OperationFailed(error.message) if _would_lose_body(request, error.status) else error


def refuse_drained_stream(request: Request, name: str, content_type: str | None, size_bytes: int) -> None:
    """Raise InvalidArgument for an attachment whose content may have been lost on the way to another node."""
    if size_bytes or content_type == EMPTY_CONTENT_TYPE or not _reads_streams_once(request):
        return
    record = request.server.state.records.shared(request.database_name)
    if is_shard(record) or len(instances(record)) > 1:
        raise InvalidArgument(
            f"attachment '{name}' has arrived empty, as it does when this client has tried another node first. Nothing "
            f"was stored. Open the file again and retry. If it is empty, give it the content type {EMPTY_CONTENT_TYPE}."
        )
