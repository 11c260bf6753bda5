"""Asks the node at an address who it is. An address alone proves nothing: another node, or a copy, may be there."""

from __future__ import annotations

import asyncio

import msgspec

from pynori import limits
from pynori.cluster.state.questions import ask_node
from pynori.errors import PynoriError
from pynori.runtime.net.sockets import ClientTls

OPERATION = "identity"


class Identity(msgspec.Struct, frozen=True):
    """A node's response to the question who it is."""

    topology: str = ""  # the id of its cluster
    id: int = 0  # its raft id
    node: str = ""  # its tag
    url: str = ""
    can_vote: bool = True  # it knows of nothing that keeps it from storing entries and voting
    applied: int | None = None  # its raft index
    has_run_on: bool = False  # see `removal_notices.py`
    asker_at: str | None = None  # the address from which the node that `starts_as` names is connected to this one


async def identify(url: str, tls: ClientTls | None, hello: dict[str, object] | None = None) -> Identity | None:
    """Return who is at an address, or None if no node responds there within NODE_QUESTION_MS."""
    try:
        async with asyncio.timeout(limits.NODE_QUESTION_MS / 1_000):
            return msgspec.convert(await ask_node(url, OPERATION, hello or {}, tls), Identity)
    except PynoriError, TimeoutError, msgspec.ValidationError:
        return None
