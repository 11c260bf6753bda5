"""Finds a database of another cluster: asks the addresses that a task knows, one after the other."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from urllib.parse import quote

from pynori import limits
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable
from pynori.errors import Unavailable
from pynori.runtime.address import Address
from pynori.runtime.sockets import ClientTls


async def find_instance(urls: Sequence[str], database: str, tls: ClientTls | None = None) -> str:
    """The address of the database's first member, from the first node that answers.

    Raises: Unavailable, with the answer of each address.
    """
    failures = []
    for url in urls:
        try:
            return await asyncio.get_running_loop().run_in_executor(None, _ask, url, database, tls)
        except (RequestFailed, ServerNotReachable, Unavailable) as error:
            failures.append(f"{url}: {error}")
    raise Unavailable(f"database '{database}' was not found: {'; '.join(failures) or 'no address is known'}")


def _ask(url: str, database: str, tls: ClientTls | None) -> str:
    with HttpClient(url, limits.CHANNEL_OPEN_MS, tls) as client:
        answer = client.get_json(f"/topology?name={quote(database)}")
    members = [str(node["Url"]) for node in answer["Nodes"] if node.get("ServerRole") == "Member"]
    if not members:
        raise Unavailable(f"no node of database '{database}' is a member now")
    return str(Address.parse(members[0]).secure()) if client.is_secure else members[0]
