"""The routes that describe the server and the cluster, and those that add, remove, promote and demote nodes.

Clients ask these first: the version, the nodes of the cluster and of a database, TCP addresses, and the licence.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pynori
from pynori.cluster.model import strong
from pynori.cluster.model.records import values_id
from pynori.cluster.model.topology import PROMOTABLE, WATCHER
from pynori.cluster.state.roll_call import abstaining_nodes
from pynori.errors import BadRequest, DatabaseDoesNotExist, NodesNotReachable, PynoriError, Unavailable
from pynori.http.core.access import Permission
from pynori.http.core.request import CLUSTER, Request
from pynori.http.core.response import SERVER_VERSION, Reply, Response, encode_json, json_response
from pynori.letters import to_lower
from pynori.protocol.hello import PROTOCOL
from pynori.replication.relay import relay
from pynori.runtime.net.address import Address
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.databases.relocation import check_shards_can_move

_RESPONSIBLE_WAIT_S = 1.0  # after which a worker gets the address of the node that it has asked
_CONFIRM_MS_MAX = 2_000  # after which a client that opens a database gets an unconfirmed topology

BUILD = {
    "BuildVersion": 72000,
    "ProductVersion": "7.2",
    "CommitHash": "",
    "FullVersion": f"{SERVER_VERSION}-pynori",
    "PynoriVersion": pynori.__version__,
    "PynoriProtocol": PROTOCOL,
}
BUILD_BODY = encode_json(BUILD)
# Some programs do not start until `Id` and `LicensedTo` are set.
LICENSE = {
    "Id": "00000000-0000-0000-0000-000000000000",
    "LicensedTo": "everyone",
    "Status": "Apache-2.0",
    "Type": "None",
    "Version": "7.2",
    "Expired": False,
    "Attributes": {},
}


def build_version(request: Request) -> Response:
    """Return the version of the server."""
    return Response(200, BUILD_BODY)


def license_status(request: Request) -> Response:
    """Report that the server needs no licence key, in the form that clients expect."""
    return json_response(LICENSE)


def database(request: Request) -> Reply:
    """Return the nodes of a database, from which a client chooses; with `identity`, DatabaseIdentity."""
    name = request.named_database()
    request.require(Permission.READ, database_name=name)
    is_opening = request.flag("identity") and CLUSTER not in request.fields
    if is_opening and not request.server.state.driver.is_alone:
        return _confirm_database(request, name)
    return json_response(_describe_database(request, name))


async def _confirm_database(request: Request, name: str) -> Response:
    """Respond to a client that will keep to the identity, so that it does not get that of a deleted database.

    A node without a majority may still serve the database. It responds too, and says that it could not make sure.
    """
    wait_ms = min(request.number("confirmwithinms", _CONFIRM_MS_MAX), _CONFIRM_MS_MAX)
    try:
        async with asyncio.timeout(wait_ms / 1_000):
            await request.server.state.driver.read_barrier()
    except PynoriError, TimeoutError:
        return json_response(_describe_database(request, name) | {"IsUnconfirmed": True})
    return json_response(_describe_database(request, name))


def _describe_database(request: Request, name: str) -> dict[str, Any]:
    """Return the topology of a database as this node knows it."""
    state = request.server.state
    state.refuse_if_left()  # A client that hears of a missing database would ask no other node, or create it.
    if refusal := state.recovery.refusal(name):
        raise Unavailable(refusal)
    cluster_id: dict[str, Any] = {"ClusterId": state.cluster_id} if request.flag("cluster") else {}
    if (shard_map := state.sharded.get(name)) is not None:
        topology = state.shapes.sharded_topology(shard_map, request.node_urls(), request.flag("shards")) | cluster_id
        if request.flag("identity"):
            topology["DatabaseIdentity"] = shard_map.id
        return topology
    if not state.records.has(name):
        raise DatabaseDoesNotExist(name)
    topology = state.shapes.database_topology(name, request.base_url(), request.node_urls()) | cluster_id
    if request.flag("identity"):
        topology["DatabaseIdentity"] = values_id(state.records.shared(name))
    if request.flag("cluster") and strong.is_multi_master(state.records.shared(name)):
        topology["IsMultiMaster"] = True
        topology["IsConverting"] = strong.is_wanted(state.records.shared(name))
    if strong.is_strong(state.records.shared(name)):
        topology["Consistency"] = strong.STRONG
        _put_leader_first(request, name, topology["Nodes"])
    elif state.recovery.may_be_old:
        topology["MayBeOutdated"] = True
    return topology


def _put_leader_first(request: Request, name: str, nodes: list[dict[str, Any]]) -> None:
    """Reorder the nodes while the first is down or unfit.

    Otherwise it leads or soon will, and clients keep the list.
    """
    opened, _ = request.server.databases.look_up(to_lower(name))
    if opened is None or opened.strong is None or not nodes:
        return
    first_tag = nodes[0]["ClusterTag"]
    if not request.server.sharding.network.is_reachable(first_tag) or opened.strong.is_held_back(first_tag):
        leader_tag = opened.strong.leader_tag
        nodes.sort(key=lambda node: node["ClusterTag"] != leader_tag)


async def cluster(request: Request) -> Response:
    """Return the nodes of the cluster and their leader; with `votes`, those that cannot vote; with `names`, NodeIds."""
    state = request.server.state
    votes = {"CannotVote": await abstaining_nodes(state)} if request.flag("votes") else {}
    names = {"NodeIds": state.naming.names.node_ids} if request.flag("names") else {}
    return json_response({**state.shapes.cluster_topology(request.base_url(), request.node_urls()), **votes, **names})


async def bootstrap(request: Request) -> Response:
    """Make a new node a cluster of one, as its first database would. A removed node becomes one too."""
    await request.server.state.found_on_purpose()
    return Response(204)


async def add_node(request: Request) -> Response:
    """Add the node at an address to the cluster."""
    tag = request.text("tag") or None
    url = request.required("url")
    await request.server.nodes.add(url, tag, request.flag("watcher"))
    return Response(204)


async def remove_node(request: Request) -> Response:
    """Remove a node from the cluster, after its data unless `force` is set. After 202, repeat with `wait`."""
    nodes, tag, force = request.server.nodes, request.named_node("nodetag"), request.flag("force")
    losses: list[str] = []
    if request.flag("wait"):
        shards_left = await nodes.wait_for_removal(tag)
    else:
        if not force:
            await check_shards_can_move(request.server.state, tag)
        shards_left = await nodes.remove(tag, not force, force=force, on_loss=losses.append)
    if shards_left:
        return json_response({"ShardsLeft": shards_left}, 202)
    return json_response({"Losses": losses}) if request.flag("losses") else Response(204)


async def preview_removal(request: Request) -> Response:
    """Return what the removal of node `nodeTag` would lose, with or without `force`, or why it is refused."""
    state, tag = request.server.state, request.named_node("nodetag")
    await state.driver.read_barrier()
    if not request.flag("force"):
        await check_shards_can_move(state, tag)
    losses = await request.server.nodes.preview_removal(tag, force=request.flag("force"))
    databases = [name for name in state.records.names() if tag in state.records.instances(name)]
    return json_response({"Databases": databases, "Losses": list(losses.values())})


async def preview_demotion(request: Request) -> Response:
    """Return 204 if node `nodeTag` can become a watcher, or why that is refused."""
    await request.server.nodes.preview_demotion(request.named_node("nodetag"))
    return Response(204)


async def locate_node(request: Request) -> Response:
    """Have this node call the node at `url` there, after addresses have changed. It needs no majority."""
    return json_response({"NodeTag": await request.server.addresses.locate(request.required("url"))})


async def keep_node(request: Request) -> Response:
    """Cancel the removal of a node whose shards are still moving."""
    await request.server.nodes.keep(request.named_node("nodetag"))
    return Response(204)


async def promote_node(request: Request) -> Response:
    """Turn a watcher of the cluster into a member."""
    await request.server.nodes.set_role(request.named_node("nodetag"), PROMOTABLE)
    return Response(204)


async def demote_node(request: Request) -> Response:
    """Turn a member of the cluster into a watcher."""
    await request.server.nodes.set_role(request.named_node("nodetag"), WATCHER)
    return Response(204)


async def resume_voting(request: Request) -> Response:
    """Let this node vote although its files may be an old copy. Changes that only it and lost nodes had are lost."""
    server = request.server
    # A log on old files may have forgotten votes and commits, so only `database recover` lets it go on alone.
    waiting_databases = server.strong.list_shared_logs() if server.state.recovery.doubt.suspects_files else []
    was_abstaining = await server.claim.dismiss()
    was_abstaining |= server.strong.host is not None and server.strong.host.is_guarded_after_reboot
    was_abstaining |= server.state.recovery.resume_voting()  # before the shards, which need a cluster with a leader
    if server.state.has_left:
        await server.state.found_on_purpose()
        return json_response({"WasAbstaining": True, "IsNewServer": True})
    warning = ""
    if server.kv is not None:
        was_abstaining |= bool(server.kv.shards_in_doubt())
        warning = await server.kv.accept_files()
    outcome: dict[str, Any] = {"WasAbstaining": was_abstaining}
    if warning:
        outcome["Warning"] = warning
    if waiting_databases:
        outcome["WaitingDatabases"] = waiting_databases
    return json_response(outcome)


async def reelect(request: Request) -> Response:
    """Have the leader hand over to the most up-to-date member. Send it to the leader, or name that in `nodeTag`."""
    state, tag = request.server.state, request.tag_of(request.text("nodetag")).upper()
    if tag and tag != state.leader_tag:
        raise BadRequest(f"only the leader can step down, and node {tag[:40]} is not the leader")
    if tag and tag != state.node_tag:
        if await relay(state.node_urls("")[tag], state.tls, request.route.path, {}) is None:
            raise NodesNotReachable(f"node {tag} does not respond")
        return Response(204)
    if not state.driver.is_leader:
        leader = state.node_urls("").get(state.leader_tag, "not elected yet")
        raise BadRequest(f"only the leader can step down, and the leader is {leader}")
    if not state.driver.step_down():
        raise BadRequest("no other member is reachable to become the leader")
    return Response(204)


def node_info(request: Request) -> Response:
    """Return the identity of this node and its platform."""
    extra_fields = {"Certificate": _certificate(request), "HasKeyValueService": request.server.kv is not None}
    return json_response(request.server.state.shapes.node_info() | extra_fields)


def tcp(request: Request) -> Response:
    """Return the TCP address of this node."""
    return json_response(tcp_address(request))


def tcp_of_database(request: Request) -> Response:
    """Return the TCP address for streams of the database."""
    request.open_database()
    return json_response(tcp_address(request))


async def tcp_of_task(request: Request) -> Response:
    """Return the TCP address for a task."""
    if request.flag("verify-database"):
        name = request.named_database("database")
        request.require(Permission.READ, database_name=name)
        if request.server.state.sharded.get(name) is None:
            opened = request.server.databases.find(name)
            if opened.strong is not None and (address := await _ask_responsible_node(request, opened)):
                return Response(200, address)
    return json_response(tcp_address(request))


async def _ask_responsible_node(request: Request, opened: OpenDatabase) -> bytes | None:
    """Return the TCP address of the other node that serves a subscription, if any. A redirected worker waits 5 s."""
    state = request.server.state
    store = opened.subscriptions.store
    with suppress(PynoriError, TimeoutError):
        async with asyncio.timeout(_RESPONSIBLE_WAIT_S):
            await state.driver.read_barrier()
            tag = store.responsible(store.known(request.text("remote-task")))
            url = state.node_urls("").get(tag)
            # That node derives its address from this URL, which is of no use to a client that knows it by another.
            if url and tag != state.node_tag and url == request.node_urls().get(tag):
                return await relay(url, state.tls, "/info/tcp", {}, "GET")
    return None


def tcp_address(request: Request) -> dict[str, Any]:
    """The address of subscription workers: the one that the client has used, unless they have their own."""
    server = request.server
    try:
        address = replace(Address.parse(request.base_url()), scheme="tcp")
    except ValueError as error:
        raise BadRequest(f"the header field 'Host' is invalid: {error}") from None
    if server.tcp_url:
        configured = Address.parse(server.tcp_url, "tcp")
        address = replace(address, port=configured.port) if configured.host in ("0.0.0.0", "::") else configured
    return {
        "Url": str(address),
        "Port": address.port,
        "Urls": [str(address)],
        "Certificate": _certificate(request),
        "NodeTag": server.node_tag,
        "ServerId": server.server_id,
    }


def _certificate(request: Request) -> str | None:
    """The server's certificate, which clients compare with that of a TCP connection or a WebSocket."""
    tls = request.server.tls
    return None if tls is None else tls.credential.certificate.base64
