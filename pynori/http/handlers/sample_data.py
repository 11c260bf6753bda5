"""The request with which RavenDB's documentation begins."""

from __future__ import annotations

from pynori.http.request import Request
from pynori.http.response import Response
from pynori.server.sample_shop import load_shop


async def post(request: Request) -> Response:
    """Fill an empty database with the sample shop and its indexes."""
    kinds = {kind.strip().lower() for text in request.texts("operateontypes") for kind in text.split(",")}
    wanted = (not kinds or each in kinds for each in ("indexes", "attachments", "revisiondocuments"))
    await load_shop(request.open_database(), *wanted)
    return Response(204)
