"""Forwards a client's request to the node of another instance.

The request is sent with this node's rights, so the caller must have checked the client's permissions first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from pynori import limits
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, with_query
from pynori.errors import OperationFailed
from pynori.runtime.net.sockets import ClientTls, only_nodes


async def relay(
    url: str,
    tls: ClientTls | None,
    path: str,
    query: Mapping[str, object],
    method: str = "POST",
    wait_ms: int = 0,
    body: bytes | None = None,
) -> bytes | None:
    """Send a request to a node, and return the body of its response, or None if the node cannot be reached.

    A `wait_ms` of 0 stands for PEER_RESPONSE_WAIT_MS. Raises OperationFailed if the node responds with an error.
    """

    def post() -> bytes:
        with HttpClient(url, wait_ms or limits.PEER_RESPONSE_WAIT_MS, only_nodes(tls)) as client:
            return client.request(method, with_query(path, **query), body)

    try:
        return await asyncio.to_thread(post)
    except ServerNotReachable:
        return None
    except RequestFailed as error:
        raise OperationFailed(f"{url}: {error}") from None
