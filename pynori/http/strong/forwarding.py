"""Sends short writes to the leader's instance, because members that write at the same time undo each other's work.

This affects only speed. A write runs where it has arrived if the leader is not known, has no instance, or has certainly
not carried it out. If its response is lost, it is not repeated, and the client gets OutcomeNotKnown. RavenDB's clients
do not resend after that, and one with a request id asks for its outcome.

A member that lacks its copy also *relays* streamed writes, because their clients cannot send them to another node.

The node that the client has reached checks the permission. The leader gets the caller's permissions for the
handler's own checks. A request that is audited has a line on both nodes, and the leader's has the details.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final

from pynori import limits
from pynori.errors import DiskFull, OutcomeNotKnown, PynoriError, Unavailable
from pynori.http.core.access import ANYBODY, Caller
from pynori.http.core.request import Request, RequestListener
from pynori.http.core.response import Answer, Reply, settle
from pynori.http.core.shapes import error_response
from pynori.http.sharding.forwarding import SentBody, caller_of, describe_caller, pieces_of, response_of, result_of
from pynori.runtime.net.calls import Items, NoResponse
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.sharding.network import PING_CALL
from pynori.sharding.shards import Instance

_REQUEST_CALL: Final = "strong request"


class ForwardedRequest(Request):
    """A request that another member has sent. It is not forwarded again."""

    __slots__ = ()


def find_target(request: Request, tag: str) -> Instance | None:
    """Return the instance on a node if a request can go there, or None if it should run here."""
    if type(request) is not Request or request.stream is not None:
        return None
    server = request.server
    if not tag or tag == server.state.node_tag or len(request.body) > limits.LOOP_BODY_SIZE_BYTES_MAX:
        return None
    group = server.state.records.topology(request.database_name)
    if tag not in group.instances:
        return None
    if not server.sharding.network.has_channel(tag):
        server.sharding.network.test_channel_soon(tag)
        return None
    return Instance(tag, request.database_name, group.group_id)


def at_leader(
    request: Request, instance: StrongInstance, leader: Instance | None, run_here: Callable[[], Reply], may_repeat: bool
) -> Reply:
    """Return the leader's response, or else that of `run_here`. With `may_repeat`, running twice does no harm."""
    return run_here() if leader is None else _forward(request, instance, leader, run_here, may_repeat, is_short=True)


def at_node(
    request: Request, instance: StrongInstance, tag: str, run_here: Callable[[], Reply], may_repeat: bool
) -> Reply:
    """As `at_leader`, for the member on any node, and for a request that may take any time."""
    target = find_target(request, tag)
    return run_here() if target is None else _forward(request, instance, target, run_here, may_repeat, is_short=False)


async def _forward(
    request: Request,
    instance: StrongInstance,
    target: Instance,
    run_here: Callable[[], Reply],
    may_repeat: bool,
    is_short: bool,
) -> Answer:
    try:
        return await _send(request, instance, target, is_short)
    except NoResponse as error:
        if not may_repeat:
            raise _unknown_outcome(target, error) from error
    except Unavailable, DiskFull:
        pass  # Nothing was written.
    return await settle(run_here())


def find_relay(request: Request, instance: StrongInstance) -> Instance | None:
    """Return the member that should get a streamed request because this one lacks its copy, or None."""
    if type(request) is not Request or request.stream is None or not instance.member.follower.needs_copy:
        return None
    network = request.server.sharding.network
    group = request.server.state.records.topology(request.database_name)
    tags = [tag for tag in group.members if tag != network.node_tag and network.is_responsive(tag)]
    tags.sort(key=lambda tag: tag != instance.leader_tag)
    return Instance(tags[0], request.database_name, group.group_id) if tags else None


async def relay(request: Request, instance: StrongInstance, target: Instance) -> Answer:
    """Pass a request on while its body arrives. A refusal is final, since the body can be read only once."""
    try:
        return await _send(request, instance, target, is_short=False)
    except NoResponse as error:
        raise _unknown_outcome(target, error) from error


async def _send(request: Request, instance: StrongInstance, target: Instance, is_short: bool) -> Answer:
    caller = _encode_caller(request.caller, target.name)
    arguments = (request.method, request.path, request.query_text, request.fields, caller, request.body)
    pieces = None if request.stream is None else pieces_of(request.stream)
    network = request.server.sharding.network
    call = network.send_unwatched(target, _REQUEST_CALL, arguments, pieces)
    watch = network.silences.watch_leader if is_short else network.silences.watch
    return response_of(await watch(call, target.node, instance))


def _unknown_outcome(target: Instance, error: NoResponse) -> OutcomeNotKnown:
    reason = f"node {target.node} has got it and has not responded ({error.message})"
    return OutcomeNotKnown(f"the write may or may not be stored: {reason}")


def _encode_caller(caller: Caller, name: str) -> list[Any] | None:
    """Return what an audit log says about a caller, and then its permissions for one database."""
    return None if caller is ANYBODY else [caller.thumbprint, caller.address, *describe_caller(caller, name)]


def _decode_caller(encoded: list[Any] | None, name: str) -> Caller:
    if encoded is None:
        return ANYBODY
    thumbprint, address, *rights = encoded
    return replace(caller_of(name, *rights), thumbprint=thumbprint, address=address)


async def _serve(
    listener: RequestListener,
    name: str,
    group_id: str,
    input: Items | None,
    method: str,
    path: str,
    query: str,
    fields: dict[bytes, bytes],
    described_caller: list[Any] | None,
    body: bytes,
) -> Any:
    """Run a request of another member. Only a failure that its sender might not have is raised as an error."""
    opened = listener.server.databases.find(name)
    if opened.group_id != group_id or opened.strong is None or listener.server.sharding.calls.is_stopping:
        raise Unavailable(f"this node takes no writes for the other members of '{name}'")
    route, _ = listener.find(method, path)
    route = route.for_fields(fields)
    caller = _decode_caller(described_caller, name)
    request = ForwardedRequest(listener, caller, method, path, query, fields, route, name, body)
    if input is not None:
        request.stream = SentBody(input)
    try:
        with listener.server.sharding.calls.delaying_stop():
            return result_of(await settle(route.call(request, is_admitted=not route.is_audited)))
    except Unavailable, DiskFull:
        raise
    except PynoriError as error:
        return result_of(error_response(error, request.url))
    finally:
        request.release()


def register_forwarding(listener: RequestListener) -> None:
    """Let the other members of strong databases send writes to this listener's server."""
    calls = listener.server.sharding.calls
    calls.register_for_node(_REQUEST_CALL, partial(_serve, listener))
    calls.register_for_node(PING_CALL, lambda name, group_id, input: None)
