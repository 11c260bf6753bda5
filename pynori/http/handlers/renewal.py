"""A new certificate for the servers of a cluster."""

from __future__ import annotations

import asyncio

import msgspec

from pynori.errors import BadRequest, InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response


class _Replacement(msgspec.Struct, rename="pascal"):
    certificate: str  # base64 of a PFX or PEM file
    password: str | None = None


async def replace(request: Request) -> Response:
    """Replace the certificate of all nodes while they run."""
    renewal = request.server.renewal
    if renewal is None:
        raise BadRequest("This server has no certificate to replace: it runs without Security.Certificate.Path")
    from pynori.security.credentials import read_credential

    given, at_once = request.decoded(_Replacement), request.flag("replaceimmediately")
    try:
        credential = await asyncio.to_thread(read_credential, given.certificate.encode(), given.password)
    except InvalidArgument as error:
        raise InvalidArgument(f"Unable to load the provided certificate: {error}") from None
    request.note(thumbprint=credential.certificate.thumbprint)
    await asyncio.shield(renewal.replace_everywhere(credential, at_once))  # a client that leaves does not stop it
    return Response(201)
