"""Gives RavenDB's Python client the indexes and operations of one node, although version 7.2.7 asks all nodes in turn.

Each instance has indexes and operations of its own. That client would wait for an index on one node and query it on the
next, or ask for the state of an operation where it does not run. So the first member serves such requests.
That is usually the leader, but the lead also moves while all nodes work, as it does soon after a database is created.

No topology makes it keep to one node, except one without the others, which would end its failover. It compares the
role of a node, which it has read as a string, with a member of an enum, and so takes no node for a Member.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from pynori.errors import PynoriError
from pynori.http.core import official_clients
from pynori.http.core.access import Permission
from pynori.http.core.barriers import accepts_stale
from pynori.http.core.request import Handler, Request, StrongRule
from pynori.http.core.response import Answer, Reply, settle
from pynori.http.handlers.save_waits import WAIT_FOR_INDEXES
from pynori.http.strong.forwarding import at_node
from pynori.server.parts.strong.instance import StrongInstance

# The routes concerned begin with one of these, after the name of the database.
PATHS: Final = (
    "/admin/indexes",
    "/bulk_docs",
    "/indexes",
    "/multi_get",
    "/operations",
    "/queries",
    "/stats",
    "/streams/queries",
)
_CONNECT_S: Final = 1.0  # after which the request is served where it has arrived


def serve(rule: StrongRule, request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Apply a rule, and do so on the first member if the request comes from that client."""
    is_rotating = official_clients.is_python(request.fields)
    if not is_rotating or type(request) is not Request or accepts_stale(request) or _names_own_operation(request):
        return rule(request, instance, run)
    if request.route.path.endswith("/bulk_docs") and WAIT_FOR_INDEXES not in request.query:
        return rule(request, instance, run)  # A plain save belongs to the leader, which is replaced sooner if it fails.
    return _serve_at_first_member(rule, request, instance, run)


def _names_own_operation(request: Request) -> bool:
    if not request.route.path.endswith(("/operations/state", "/operations/kill")):
        return False
    return request.open_database().operations.state(request.number("id", 0)) is not None


async def _serve_at_first_member(rule: StrongRule, request: Request, instance: StrongInstance, run: Handler) -> Answer:
    network = request.server.sharding.network
    members = request.server.state.records.topology(request.database_name).members
    tag = next(filter(network.is_reachable, members), network.node_tag)
    if tag != network.node_tag and not network.has_channel(tag):
        with suppress(PynoriError, TimeoutError):
            async with asyncio.timeout(_CONNECT_S):
                await network.test_channel(tag)
    route = request.route
    is_read = route.method == "GET" or (route.permission <= Permission.READ and route.path.endswith("/queries"))
    return await settle(at_node(request, instance, tag, partial(rule, request, instance, run), may_repeat=is_read))
