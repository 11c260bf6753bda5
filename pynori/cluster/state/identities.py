"""Identities: the named counters of a database from which ids are generated. Each number is issued once."""

from __future__ import annotations

from pynori.cluster.commands import requests
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.state.replica import Replica
from pynori.letters import to_lower


class Identities:
    """Reads and advances the identities of all databases. `Replica.propose_once` explains the argument `request`."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    async def take(self, db: str, name: str, count: int = 1, request: str = "") -> int:
        """Take `count` identities in a row; returns the first of them."""
        fields = {"database": db, "name": name, "count": count}
        _, first = await self._replica.propose_once(request, "identity.next", fields)
        return int(first)

    async def seed(self, db: str, name: str, value: int, force: bool = False, request: str = "") -> int:
        """Set an identity so that its next number is `value` + 1, and return its last number afterwards.

        It is lowered only with `force`.
        """
        fields = {"database": db, "name": name, "value": value, "force": force}
        _, now = await self._replica.propose_once(request, "identity.seed", fields)
        return int(now)

    def was_done(self, request: str) -> bool:
        """Whether this node has applied a command under the id of a request."""
        return bool(request) and self._replica.store.get(requests.TABLE, request) is not None

    def last(self, db: str) -> dict[str, int]:
        """Return the last value of each identity of a database, by its name with a final "|": {"users|": 3}."""
        prefix = to_lower(plain_name(db)) + "/"
        return {
            key.removeprefix(prefix): int(value)
            for key, value in self._replica.tables["identities"].items()
            if key.startswith(prefix)
        }
