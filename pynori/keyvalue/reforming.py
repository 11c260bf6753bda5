"""Re-forms shards whose other replicas are lost for good, by making this node their only voter. See FORMAT.md.

These functions edit the files directly, so no host may have them open. All of them block.

The log is kept, and the node commits all of it at its next start. Membership changes that it has not applied become
empty entries. The term jumps ahead, so that the shard never reuses a version that the lost replicas may have issued.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import closing

import msgspec

from pynori import limits
from pynori.cluster.model.keyvalue_terms import term_after
from pynori.keyvalue.disk import LsmDisk
from pynori.keyvalue.node import ENTRY, log_key
from pynori.keyvalue.recovery_guards import RECOVERY_KEY
from pynori.keyvalue.replicas import NODE_STORE, PROGRESS, PROGRESS_PREFIX, RECORD_PREFIX, Record
from pynori.runtime.reporting import log

_EMPTY, _MEMBERSHIP = 1, 2  # kinds of entries

Revival = tuple[int, list[int]]  # of a shard that the cluster has founded again: its least term, and its replicas


def is_in_doubt(disk: LsmDisk) -> bool:
    """Return whether the files are known to be an old copy, or to replace lost ones."""
    return disk.get(NODE_STORE, RECOVERY_KEY) is not None


def reach_of(disk: LsmDisk, shard: int) -> tuple[int, int] | None:
    """Return the term and index of a replica's last entry, or None if the files have no replica of the shard."""
    record = _record(disk, shard)
    if record is None or not record.voters:
        return None
    with closing(disk.scan(_log_store(shard), b"", b"", reverse=True)) as cursor:
        for key, entry, _ in cursor:
            if len(key) == 8:  # a log entry, since the key of an outcome is longer
                term, _, _, _ = ENTRY.unpack_from(entry)
                return term, int.from_bytes(key, "big")
    return record.before_term, record.before


def copy_replica(source: LsmDisk, target: LsmDisk, shard: int) -> None:
    """Replace a shard's replica in `target` with that in `source`.

    The replica's record is written last, so an interrupted copy leaves a blank replica.
    """
    _clear(target, shard)
    size_bytes = 0
    for store in range(_log_store(shard), _log_store(shard + 1)):
        with closing(source.scan(store, b"", b"")) as cursor:
            for key, value, _ in cursor:
                target.batch.put(store, key, value)
                size_bytes += len(key) + len(value) + limits.SHARD_ITEM_OVERHEAD_BYTES
                if size_bytes >= limits.SHARD_PART_SIZE_BYTES:
                    _write(target, sync=False)
                    size_bytes = 0
    for key in (_key(PROGRESS_PREFIX, shard), _key(RECORD_PREFIX, shard)):
        if (stored := source.get(NODE_STORE, key)) is not None:
            target.batch.put(NODE_STORE, key, stored)
    _write(target, sync=False)


def make_only_voter(disk: LsmDisk, node_id: int, shards: Iterable[int], least_term: int = 0) -> None:
    """Durably make this node the only voter of these shards. A shard without a state here becomes an empty one."""
    for shard in shards:
        record = _record(disk, shard) or _blank_record()
        term = max(least_term, term_after(record.term, limits.REFORM_TERM_GAP, least_term))
        _make_only_voter(disk, node_id, shard, record, term)
    disk.batch.delete(NODE_STORE, RECOVERY_KEY)
    _write(disk, sync=True)


def end_old_groups(disk: LsmDisk, node_id: int, revived: Mapping[int, Revival]) -> None:
    """Convert or delete this node's old replicas of shards that the cluster has founded again.

    Call this before a host opens the files. If this node is the only replica of the new group, its old replica
    continues as the only voter. Otherwise the old replica is deleted. The shards that start empty are logged here,
    because only this node knows whether it had received a shard that was moving to it.
    """
    empty = []
    for shard, (term, replicas) in revived.items():
        record = _record(disk, shard) or _blank_record()
        if record.term < term and replicas == [node_id]:
            if not record.voters:
                empty.append(shard)
            _make_only_voter(disk, node_id, shard, record, term)
        elif record.term < term and record.voters:
            _clear(disk, shard)
    _write(disk, sync=True)
    if empty:
        log.warn("shards", f"these shards have lost all their replicas, and start empty on this node: {sorted(empty)}")


def _make_only_voter(disk: LsmDisk, node_id: int, shard: int, record: Record, term: int) -> None:
    if record.voters:
        _cancel_changes(disk, shard)
    else:
        _clear(disk, shard)
    record.term = term
    record.vote = 0
    record.voters = [node_id]
    record.learners = []
    disk.batch.put(NODE_STORE, _key(RECORD_PREFIX, shard), msgspec.msgpack.encode(record))


def _cancel_changes(disk: LsmDisk, shard: int) -> None:
    """Turn the membership changes that a replica has not applied into empty entries."""
    progress = disk.get(NODE_STORE, _key(PROGRESS_PREFIX, shard))
    applied = 0 if progress is None else PROGRESS.unpack(progress)[0]
    with closing(disk.scan(_log_store(shard), log_key(applied + 1), b"")) as cursor:
        for key, entry, _ in cursor:
            if len(key) != 8:  # not a log entry
                continue
            term, stamp, call_id, kind = ENTRY.unpack_from(entry)
            if kind == _MEMBERSHIP:
                disk.batch.put(_log_store(shard), key, ENTRY.pack(term, stamp, call_id, _EMPTY))


def _clear(disk: LsmDisk, shard: int) -> None:
    """Delete a replica's log and state, and mark it as blank."""
    for store in range(_log_store(shard), _log_store(shard + 1)):
        disk.batch.delete_range(store, b"", b"")
    disk.batch.delete(NODE_STORE, _key(PROGRESS_PREFIX, shard))
    disk.batch.put(NODE_STORE, _key(RECORD_PREFIX, shard), msgspec.msgpack.encode(_blank_record()))


def _write(disk: LsmDisk, sync: bool) -> None:
    disk.lsm.write(disk.batch, sync=sync)
    disk.batch.clear()


def _record(disk: LsmDisk, shard: int) -> Record | None:
    stored = disk.get(NODE_STORE, _key(RECORD_PREFIX, shard))
    return None if stored is None else msgspec.msgpack.decode(stored, type=Record)


def _blank_record() -> Record:
    return Record(term=0, vote=0, side=0, before=0, before_term=0, voters=[], learners=[])


def _key(prefix: bytes, shard: int) -> bytes:
    return prefix + shard.to_bytes(2, "big")


def _log_store(shard: int) -> int:
    """Return the number of a shard's log store, the first of its three stores."""
    return 1 + 3 * shard
