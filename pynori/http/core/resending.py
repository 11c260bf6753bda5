"""Keeps a client from sending a request again whose body it can read only once.

Some statuses tell RavenDB's clients to send the same request to the next node. Those for Python and Node.js do not
rewind a file or a stream before that. The next node would get an empty attachment, or the rest of a bulk insert, and
acknowledge it. Such a request therefore fails with a status that the client raises.
"""

from __future__ import annotations

from typing import Final

from pynori.errors import OperationFailed, PynoriError
from pynori.http.core.request import Body, Request
from pynori.http.core.response import Response

PYTHON_AGENT: Final = b"python-"
_AGENTS_THAT_READ_ONCE: Final = (PYTHON_AGENT, b"node", b"undici")
_RESENT_STATUSES: Final = frozenset({408, 410, 425, 502, 503, 504})


def is_from_official_client(request: Request, *agents: bytes) -> bool:
    """Return whether a request comes from one of RavenDB's clients whose `User-Agent` begins with one of `agents`."""
    return b"raven-client-version" in request.fields and request.fields.get(b"user-agent", b"").startswith(agents)


def _would_lose_body(request: Request, status: int) -> bool:
    if status not in _RESENT_STATUSES or request.route.body is not Body.STREAM:
        return False
    return is_from_official_client(request, *_AGENTS_THAT_READ_ONCE)


def prevent_resending(request: Request, response: Response) -> Response:
    """Return a response, with the status 500 if its client would otherwise send the request again without its body."""
    if not _would_lose_body(request, response.status):
        return response
    return Response(OperationFailed.status, response.body, response.fields, close=response.close)


def refusal_of_head(request: Request, error: PynoriError) -> PynoriError:
    """Apply the same rule to an error that refuses a request before its body is read."""
    return OperationFailed(error.message) if _would_lose_body(request, error.status) else error
