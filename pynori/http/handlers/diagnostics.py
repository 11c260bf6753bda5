"""Small probes that libraries and test drivers send to a RavenDB server."""

from __future__ import annotations

import asyncio

from pynori_core.storage import page_budget, page_memory

from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import humane_size
from pynori.letters import to_lower
from pynori.limits import QUERY_WAIT_MS_MAX
from pynori.runtime.system import resources


def alive(request: Request) -> Response:
    """Respond as soon as the server listens."""
    return Response(204)


async def wait_for_raft_index(request: Request) -> Response:
    """Respond when this node has applied the Raft index `index`, or with 408 after 30 seconds."""
    request.required("index")
    await request.server.state.wait_for_index(request.number("index", 0, minimum=-(2**63)))
    return Response(200)


def is_loaded(request: Request) -> Response:
    """Tell whether the database `name` is loaded on this node. The request does not load it."""
    name = request.named_database()
    request.require(Permission.READ, database_name=name)
    opened, _ = request.server.databases.look_up(to_lower(name))
    return json_response({"DatabaseName": name, "IsLoaded": opened is not None})


def memory(request: Request) -> Response:
    """Return the memory of the process, and how much of it holds pages that wait for a checkpoint."""
    dirty_bytes = page_memory()
    information = {
        "PhysicalMemory": humane_size(resources.memory_bytes_max()),
        "UnmanagedAllocations": humane_size(resources.private_bytes()),
        "DirtyMemory": humane_size(dirty_bytes),
        "IsHighDirty": 0 < page_budget() < dirty_bytes,
    }
    return json_response({"MemoryInformation": information, "Threads": [], "Mappings": []})


async def delay(request: Request) -> Response:
    """Respond after `value` milliseconds, for tests of a client's timeouts."""
    request.required("value")
    await asyncio.sleep(request.number("value", 0, maximum=QUERY_WAIT_MS_MAX) / 1_000)
    return Response(200)
