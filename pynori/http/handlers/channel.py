"""Opens a channel for another node, by upgrading HTTP to the framed protocol of `runtime/net/channel.py`.

The header `Pynori-Operation` says what the channel is for, such as replication. `Pynori-Hello` has its arguments,
and the caller's protocol number.
"""

from __future__ import annotations

import msgspec

from pynori.errors import InvalidArgument
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, Upgrade, field
from pynori.letters import to_lower
from pynori.protocol.hello import require_same_protocol
from pynori.replication.outgoing import EXTERNAL, OPERATION
from pynori.runtime.net.channel import UPGRADE


def open_channel(request: Request) -> Upgrade | Response:
    """Open a channel between nodes. It needs cluster admin; external replication needs database admin."""
    if request.caller.token_id:
        request.refuse("a channel between nodes needs a certificate, not a token")
    offered = request.fields.get(b"upgrade")
    if offered is None:
        return Response(426, b"", field("Upgrade", UPGRADE), close=True)
    try:
        hello = msgspec.json.decode(request.fields.get(b"pynori-hello", b"{}"), type=dict)
    except (msgspec.DecodeError, msgspec.ValidationError) as error:
        raise InvalidArgument(f"the field 'Pynori-Hello' must be a JSON object: {error}") from None
    # Check these first, because merely accepting an operation may change this node.
    this = f"the node at {request.base_url()}"
    require_same_protocol(hello.get("protocol"), hello.get("release"), peer="the calling node", this=this)
    if to_lower(offered) != UPGRADE.encode("ascii"):
        return Response(426, b"", field("Upgrade", UPGRADE), close=True)
    name = request.fields.get(b"pynori-operation", b"").decode("latin-1")
    accept = request.server.channels.get(name)
    if accept is None:
        raise InvalidArgument(f"this server has no operation '{name[:40]}' for other nodes")
    database_name = hello.get("database")
    is_external = hello.get("kind") == EXTERNAL and "successor" not in hello  # only a node feeds a new shard
    if name == OPERATION and is_external and isinstance(database_name, str):
        request.database_name = database_name  # the channel ends when the caller loses this database
        request.require(Permission.DATABASE_ADMIN, "replication into it")
    else:
        request.require(Permission.CLUSTER_ADMIN, "a channel between nodes")
    return Upgrade(UPGRADE, accept(hello))
