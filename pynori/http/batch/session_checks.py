"""Checks the transaction of a cluster-wide session on one instance, before it is proposed to the cluster.

The instance refuses a session whose document without a guard another transaction has written since the load
(`server/parts/loaded_versions.py`). If its group has other instances, it also reads the versions that the session's
writes replace, so that each instance writes the same.

**Invariant:** such a write replaces only those versions. Any other one meets it by the rules of replication, also on an
instance that applies the transaction late (`writer/versions.pxd`). An earlier ordinary write then loses, and is kept as
the revision of a resolved conflict. A later one is in conflict with it.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from pynori import limits
from pynori.cluster.model.compare_exchange import CheckedVersions
from pynori.errors import ClusterTransactionConcurrency, LimitExceeded
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.checked_versions import Writes
from pynori.server.parts.loaded_versions import find_outdated


class Session(msgspec.Struct, frozen=True):
    """What the instance checks for a session."""

    writes: Writes  # empty if the group has no other instance
    unguarded: dict[str, str]  # by id, the change vector with which the client has read a document without a guard
    is_guarded: bool  # whether the transaction checks and writes guards


class Check(msgspec.Struct, frozen=True):
    """What an instance reports when it has accepted a transaction."""

    since: int  # It had applied all transactions up to this raft index.
    versions: CheckedVersions | None = None


async def check_session(opened: OpenDatabase, hold_id: str, session: Session) -> Check:
    """Check a session. Unless `hold_id` is empty, its documents are held under that id if the check succeeds.

    Raises: ClusterTransactionConcurrency if another transaction has written one of the unguarded documents.
    """
    if hold_id:
        await opened.holds.take_for_session(hold_id, session.writes)
    try:
        since = (
            await _refuse_deleted(opened, session.unguarded) if session.unguarded else opened.transactions.applied_index
        )
        return Check(since, await _read_versions(opened, session) if session.writes else None)
    except BaseException:
        opened.holds.release(hold_id)
        raise


async def _read_versions(opened: OpenDatabase, session: Session) -> CheckedVersions:
    """Return the versions that a session replaces. If they cannot be named, it is left to win by its precedence."""
    has_deletions = any(session.writes.values())
    try:
        return await opened.holds.read_versions(session.writes, sets_guards=session.is_guarded and not has_deletions)
    except LimitExceeded:
        return CheckedVersions("", {}, {})


async def _refuse_deleted(opened: OpenDatabase, seen: Mapping[str, str]) -> int:
    """Return a raft index as of which no transaction has deleted one of the documents."""
    since = await opened.holds.catch_up(0)
    transactions = opened.transactions
    applied_vector = transactions.applied_vector

    def find_deleted() -> list[str]:
        outdated = find_outdated(opened.database, seen, applied_vector, transactions.id)
        return [id for id in outdated if not transactions.has_guard(id)]  # The cluster refuses the others.

    deleted = await gil.run(len(seen) > limits.GIL_STEP_ITEMS, find_deleted)
    if deleted:
        raise ClusterTransactionConcurrency(
            "Failed to execute cluster transaction due to the following issues: "
            f"document '{deleted[0]}' was deleted after it had been loaded, or written without a guard",
            [{"Id": id, "Type": "Document", "Expected": 0, "Actual": 0} for id in deleted],
        )
    return since
