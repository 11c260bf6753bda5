"""The keys of encrypted databases. No route gives a stored key back."""

from __future__ import annotations

from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.security.keys import Key


def names(request: Request) -> Response:
    """Return the names of the databases for which this node has a key."""
    ring = request.server.databases.files.ring
    return json_response({"Keys": [] if ring is None else ring.names()})


def generate(request: Request) -> Response:
    """Return a new random key in base64. The server does not keep it."""
    return Response(200, Key.generate().text().encode(), b"Cache-Control: no-store\r\n", b"application/base64")


async def put(request: Request) -> Response:
    """Give this node the key of a database, in base64."""
    await request.server.databases.keys.put(request.named_database(), _key(request), request.flag("overwrite"))
    return Response(201)


async def distribute(request: Request) -> Response:
    """Give the key of a database to each node that is given in `node`."""
    request.required("node")
    tags = [request.tag_of(word) for word in request.texts("node")]
    await request.server.databases.keys.distribute(
        request.named_database(), _key(request), tags, request.flag("overwrite")
    )
    return Response(201)


def _key(request: Request) -> Key:
    return Key(bytes(request.body), "The body")
