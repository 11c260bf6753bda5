"""Finds a database of another cluster: asks the addresses that a task knows, one after the other."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from urllib.parse import quote

import msgspec

from pynori import limits
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable
from pynori.errors import Unavailable
from pynori.runtime.net.address import Address, without_users
from pynori.runtime.net.sockets import ClientTls


async def find_instance(urls: Sequence[str], database: str, tls: ClientTls | None = None) -> str:
    """The address of the database's first member, from the first node that answers.

    Raises: Unavailable, with the answer of each address.
    """
    failures = []
    for url in map(without_users, urls):  # no request sends them, and a failure goes into the log
        try:
            return await asyncio.get_running_loop().run_in_executor(None, _ask, url, database, tls)
        except (RequestFailed, ServerNotReachable, Unavailable) as error:
            failures.append(f"{url}: {error}")
    raise Unavailable(f"database '{database}' was not found: {'; '.join(failures) or 'no address is known'}")


def _ask(url: str, database: str, tls: ClientTls | None) -> str:
    with HttpClient(url, limits.CHANNEL_OPEN_MS, tls) as client:
        answer = client.request("GET", f"/topology?name={quote(database)}")
    try:
        nodes = msgspec.json.decode(answer)["Nodes"]
        members = [str(node["Url"]) for node in nodes if node.get("ServerRole") == "Member"]
    except (msgspec.DecodeError, TypeError, KeyError, AttributeError):
        raise Unavailable("the answer is no topology; a redirect is not followed") from None
    if not members:
        raise Unavailable(f"no node of database '{database}' is a member now")
    return str(Address.parse(members[0]).secure()) if client.is_secure else members[0]
