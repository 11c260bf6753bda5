"""The API tokens that the cluster knows, and what each of them may do."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

import msgspec

from pynori.cluster.commands.tokens import PREFIX, USED_KEY
from pynori.cluster.state.certificates import Rights
from pynori.cluster.state.replica import Replica


class StoredToken(msgspec.Struct, frozen=True):
    """A token without its secret."""

    id: str
    hash: str  # SHA-256 of the whole token
    rights: Rights
    created_at: datetime
    created_by: str  # the name of a certificate or of a token
    not_after: datetime | None = None  # None: it does not expire

    def is_expired(self, now: datetime) -> bool:
        return self.not_after is not None and now > self.not_after


class Tokens:
    """The stored tokens. A change returns its raft index."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    @property
    def were_used(self) -> bool:
        """Whether a token was ever created."""
        return USED_KEY in self._replica.tables["cluster"]

    def get(self, id: str) -> StoredToken | None:
        stored = self._replica.tables["cluster"].get(PREFIX + id)
        return None if stored is None else msgspec.convert(stored, StoredToken)

    def all(self) -> Iterator[StoredToken]:
        table = self._replica.tables["cluster"]
        return (msgspec.convert(stored, StoredToken) for key, stored in table.items() if key.startswith(PREFIX))

    async def create(self, token: StoredToken, by_cluster_admin: bool) -> int:
        """Store a token. Raise AlreadyExists, LimitExceeded, or Forbidden for a clearance above the creator's."""
        await self._replica.found()
        fields = {"token": msgspec.to_builtins(token), "by_cluster_admin": by_cluster_admin}
        index, _ = await self._replica.driver.propose("token.create", fields)
        return index

    async def revoke(self, id: str, by_cluster_admin: bool) -> int:
        """Delete a token. Raise Forbidden if its clearance is above that of the caller."""
        index, _ = await self._replica.driver.propose("token.revoke", {"id": id, "by_cluster_admin": by_cluster_admin})
        return index
