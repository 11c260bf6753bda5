"""The routes of API tokens, and the Studio's sign-in."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from pynori import limits
from pynori.cluster.state.tokens import StoredToken
from pynori.errors import BadRequest, InvalidArgument, OperationFailed
from pynori.http.authentication import session_cookie
from pynori.http.authentication.certificate_bodies import definition_of, given_end, given_rights
from pynori.http.authentication.token_callers import bearer_token
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, encode_json, field, json_response
from pynori.letters import to_lower
from pynori.replication.relay import relay
from pynori.runtime.reporting.log import mask_tokens
from pynori.runtime.time.clock import wire_time
from pynori.security.tokens import generate_token, hash_token, token_id
from pynori.server.server import Server

NO_STORE = field("Cache-Control", "no-store")
_FIELDS = ("Name", "SecurityClearance", "Permissions", "NotAfter")


async def create(request: Request) -> Response:
    """Create a token. The response is the only place where it ever appears."""
    server = request.server
    if not server.secured:
        raise BadRequest("tokens need a secured server. Start it with Security.Certificate.Path.")
    definition = definition_of(request)
    # A misspelled NotAfter must not give a token that never expires.
    if unknown := definition.keys() - _FIELDS:
        raise InvalidArgument(f"a token has only the fields {', '.join(_FIELDS)}, got '{min(unknown)[:60]}'")
    rights = given_rights(definition)
    if rights.clearance == "ClusterNode":
        raise InvalidArgument("a token cannot have the clearance ClusterNode, because nodes use certificates")
    if rights.permissions and rights.clearance != "ValidUser":
        raise InvalidArgument(f"the clearance {rights.clearance} covers all databases, so it takes no 'Permissions'")
    if definition.get("NotAfter") == "":
        raise InvalidArgument("'NotAfter' must be a timestamp, or null for a token that never expires")
    if mask_tokens(rights.name) != rights.name:
        raise InvalidArgument("'Name' must not contain a token")
    now = server.clock.now()
    token = generate_token(server.rand)
    stored = StoredToken(
        token_id(token), hash_token(token), rights, now, request.caller.name, given_end(definition, now)
    )
    request.note(token=stored.id, rights=rights, not_after=stored.not_after and wire_time(stored.not_after))
    index = await server.state.tokens.create(stored, request.may(Permission.CLUSTER_ADMIN))
    body = {**describe(server, stored), "Token": token, "UnconfirmedNodes": await _wait_for_nodes(server, index)}
    return Response(201, encode_json(body), NO_STORE)


def list_all(request: Request) -> Response:
    """Return all tokens by name, without their secrets."""
    server = request.server
    tokens = sorted(server.state.tokens.all(), key=lambda token: to_lower(token.rights.name))
    return json_response({"Results": [describe(server, token) for token in tokens], "IsSecured": server.secured})


async def revoke(request: Request) -> Response:
    """Revoke the token with the given `id`. All nodes end its requests and streams."""
    server, id = request.server, request.required("id")
    await server.databases.catch_up("")
    stored = server.state.tokens.get(id)
    if stored is None:
        return Response(404)
    request.note(token=id, rights=stored.rights)
    if id == request.caller.token_id:
        raise InvalidArgument("a token cannot revoke itself. Use another token, or a certificate.")
    index = await server.state.tokens.revoke(id, request.may(Permission.CLUSTER_ADMIN))
    return json_response({"UnconfirmedNodes": await _wait_for_nodes(server, index)})


def sign_in(request: Request) -> Response:
    """Put the token of this request into a cookie, with which a browser uses the Studio."""
    token = bearer_token(request.fields)
    if token is None or not request.caller.token_id:
        raise BadRequest("signing in needs 'Authorization: Bearer TOKEN', a secured server, and no client certificate")
    return Response(204, fields=session_cookie.setting_field(request.server, token) + NO_STORE)


def sign_out(request: Request) -> Response:
    """Remove the cookie of the Studio's sign-in. The token stays valid."""
    return Response(204, fields=session_cookie.clearing_field(request.server) + NO_STORE)


def describe(server: Server, token: StoredToken) -> dict[str, Any]:
    """Return what may be shown of a token."""
    return {
        "TokenId": token.id,
        "Name": token.rights.name,
        "SecurityClearance": token.rights.clearance,
        "Permissions": token.rights.permissions,
        "NotAfter": token.not_after and wire_time(token.not_after),
        "IsExpired": token.is_expired(server.clock.now()),
        "CreatedAt": wire_time(token.created_at),
        "CreatedBy": token.created_by,
    }


async def _wait_for_nodes(server: Server, index: int) -> list[str]:
    """Wait until the other nodes have applied a change, and return the tags of those that did not confirm it."""
    state = server.state

    async def confirms(url: str) -> bool:
        with suppress(OperationFailed):
            response = await relay(url, state.tls, "/rachis/waitfor", {"index": index}, "GET", limits.TOKEN_SPREAD_MS)
            return response is not None
        return False

    urls = {tag: url for tag, url in state.node_urls("").items() if url}
    confirmations = await asyncio.gather(*map(confirms, urls.values()))
    return [tag for tag, is_confirmed in zip(urls, confirmations, strict=True) if not is_confirmed]
