"""The routes of certificates. `http/authentication` does the work, and needs the extra `security`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from pynori.config.kinds import thumbprint
from pynori.errors import BadRequest, InvalidArgument
from pynori.http.authentication.certificate_bodies import definition_of, given_end, given_rights
from pynori.http.core.request import Request
from pynori.http.core.response import Response, field, json_response
from pynori.http.handlers import tokens
from pynori.letters import to_lower
from pynori.runtime.scheduling.shielding import shield

if TYPE_CHECKING:
    from pynori.http.authentication.certificate_registry import Registry


async def generate(request: Request) -> Response:
    """Create and register a client certificate, and return it with its key as a zip archive."""
    certificates, definition = registry_of(request), definition_of(request)
    expires_at = given_end(definition, request.server.clock.now())
    stem, archive = await certificates.generate(given_rights(definition), expires_at, definition.get("Password"))
    fields = field("Content-Disposition", f"attachment; filename={quote(stem)}.zip")
    return Response(200, archive, fields + field("Cache-Control", "no-store"), b"application/octet-stream")


async def put(request: Request) -> Response:
    """Register a client certificate. It replaces one with the same key and issuer."""
    certificates, definition = registry_of(request), definition_of(request)
    if not definition.get("Certificate"):
        raise InvalidArgument("the body must have 'Certificate': PEM, or the base64 of a DER, PEM or PFX file")
    await certificates.upload(given_rights(definition), definition["Certificate"], definition.get("Password"))
    return Response(201)


async def edit(request: Request) -> Response:
    """Replace the name, the clearance and the permissions of a certificate, or disable it."""
    certificates, definition = registry_of(request), definition_of(request)
    await certificates.edit(checked_thumbprint(definition.get("Thumbprint") or ""), given_rights(definition))
    return Response(201)


async def delete(request: Request) -> Response:
    """Remove a certificate and its renewals. All nodes close its connections."""
    await registry_of(request).delete(checked_thumbprint(request.required("thumbprint")))
    return Response(204)


def get(request: Request) -> Response:
    """Return all certificates, or those with the given `name` or `thumbprint`."""
    server, name, wanted = request.server, to_lower(request.text("name")), request.text("thumbprint")
    registrations = registry_of(request).all() if server.secured else []
    if wanted:
        registrations = [
            registration
            for registration in registrations
            if registration.is_named_by(wanted.replace(":", "").strip().upper())
        ]
        if not registrations:
            return Response(404)
    registrations = [registration for registration in registrations if name in ("", to_lower(registration.rights.name))]
    page = registrations[request.number("start", 0) :][: request.number("pagesize", len(registrations))]
    results = [registry_of(request).describe(registration, request.flag("metadataonly")) for registration in page]
    return json_response({
        "Results": results,
        "LoadedServerCert": server.tls and server.tls.credential.certificate.thumbprint,
        "WellKnownAdminCerts": server.settings.admin_thumbprints,
        "WellKnownIssuers": [],
    })  # fmt: skip


def who_am_i(request: Request) -> Response:
    """Return the caller's certificate or token with its permissions; nothing on a server without TLS."""
    if token := request.server.state.tokens.get(request.caller.token_id):
        return json_response(tokens.describe(request.server, token))
    return json_response(registry_of(request).describe_caller()) if request.caller.certificate else Response(204)


def registry_of(request: Request) -> Registry:
    """Return the certificate registry for a request. Raises BadRequest on a server without TLS."""
    if not request.server.secured:
        raise BadRequest("this server does not use certificates. Start it with Security.Certificate.Path.")
    from pynori.http.authentication.certificate_registry import Registry

    return Registry(request)


def checked_thumbprint(text: str) -> str:
    """Validate and normalize a thumbprint, or raise InvalidArgument.

    Otherwise a mistyped one would be taken for that of a certificate that is already deleted.
    """
    try:
        return thumbprint(text, sizes=(40,))
    except ValueError:
        raise InvalidArgument(
            f"a thumbprint must be a SHA-1 hash of 40 hexadecimal digits, got '{text[:100]}'"
        ) from None


class _Replacement(msgspec.Struct, rename="pascal"):
    certificate: str  # base64 of a PFX or PEM file
    password: str | None = None


async def replace_server_certificate(request: Request) -> Response:
    """Replace the certificate of all nodes while they run."""
    await _replace(request, is_dry_run=False)
    return Response(201)


async def preview_replacement(request: Request) -> Response:
    """Return 204 if a certificate can replace that of all nodes, or why it is refused."""
    await _replace(request, is_dry_run=True)
    return Response(204)


async def _replace(request: Request, is_dry_run: bool) -> None:
    renewal = request.server.renewal
    if renewal is None:
        raise BadRequest("this server has no certificate to replace: it runs without Security.Certificate.Path")
    from pynori.security.credentials import read_credential

    replacement, at_once = request.decoded(_Replacement), request.flag("replaceimmediately")
    try:
        credential = await asyncio.to_thread(read_credential, replacement.certificate.encode(), replacement.password)
    except InvalidArgument as error:
        raise InvalidArgument(f"Unable to load the provided certificate: {error}") from None
    request.note(thumbprint=credential.certificate.thumbprint)
    if is_dry_run:
        await renewal.check_replacement(credential)
    else:
        await shield(renewal.replace_everywhere(credential, at_once))  # a client that leaves does not stop it
