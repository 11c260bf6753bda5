"""Writes one backup of a database that is in use.

Rows never change and are appended in etag order. So each piece of rows is read from a short-lived snapshot of its own,
and no checkpoint has to wait for the backup. Once the backup has caught up with the writers, one last snapshot supplies
the remaining rows, and bitmaps of all rows that are live. The backup holds the state of that last snapshot.

An incremental backup has only the rows after the last etag of the previous backup, which is correct only if the
database still has the same history. It does not if somebody has put its files back from an older copy: dead rows then
return, and used etags go to other rows. To detect that, each backup records *samples*, which are digests of a few rows,
and the next one compares them with the database. Two histories differ at their ends, so the samples are densest near
the last etag.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from datetime import datetime, timedelta
from functools import partial

from pynori_core.documents import DocumentSnapshot
from pynori_core.tools import backup_rows, backup_standing
from pynori_core.writer import SHARD_LOCKS

from pynori import limits
from pynori.backup import names
from pynori.backup.blocks import agreed_blocks, blocks_at_cut, blocks_of, digest_of, digests_in
from pynori.backup.cancellable_work import Check, go_on
from pynori.backup.files import SHARDED_VERSION, VERSION, FileWriter, Piece, Sample, Summary, mark_of
from pynori.backup.index_images import image_pieces
from pynori.backup.lineages import EMPTY_ANCESTOR_POSITION
from pynori.backup.source import Moment, Source
from pynori.documents.horizons import positions_under
from pynori.documents.operation_marks import require_whole, running_marks
from pynori.errors import OperationFailed, with_our_errors
from pynori.runtime.scheduling import threads
from pynori.runtime.scheduling.background import background_of
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.clock import SystemClock
from pynori.security.keys import Key

MOMENT_RETRIES_MAX = 16  # A moment is of no use if another rename or drop has begun during the wait for it.
_OPERATION_POLL_MS = 20
_LOCK_ROWS_MAX = 64  # that a shard may have written since its last part, and still count as unchanged

_now_ms = SystemClock().monotonic_ms


class CutOvertaken(Exception):
    """A rename or a drop has begun between a shard's wait and its cut. Another cut may succeed."""


class Backup:
    """One backup. It is incremental if it can continue `previous`, and otherwise full.

    With `snapshot`, a full backup also has the files of the indexes. If `key` is None, the backup is encrypted with the
    database's key, if there is one and `in_the_clear` is not set.
    """

    def __init__(
        self, source: Source, now: datetime, *, previous: Summary | None = None, snapshot: bool = False,
        key: Key | None = None, in_the_clear: bool = False,
    ) -> None:  # fmt: skip
        self._source = source
        self._key = key or (None if in_the_clear else source.key)
        self._previous = previous = previous if previous and self._can_continue(previous) else None
        self.is_full = previous is None
        self.kind: names.Kind = "incremental" if previous else "snapshot" if snapshot else "full"
        if previous:  # a clock that was set back must not disorder the chain
            now = max(now, names.time_of(previous.name) + timedelta(microseconds=1))
        self.folder = previous.folder if previous else names.folder_name(now, source.name, source.node_tag, self.kind)
        self.name = names.file_name(now, self.kind, self._key is not None)
        self.shard: int | None = None  # its number, if this is a part of a sharded database's backup
        self.items = 0  # rows written so far
        self.size_bytes = 0
        self._etag = previous.last_etag if previous else 0
        self._latest_ticks = previous.latest_ticks if previous else 0

    @property
    def path(self) -> str:
        return f"{self.folder}/{self.name}".removeprefix("/")

    @with_our_errors
    def _can_continue(self, previous: Summary) -> bool:
        """Return whether `previous` was made of this instance, with this key, and with the history that it
        still has.
        """
        source = self._source
        own_identity = source.database_id, source.name, mark_of(self._key)
        if (previous.database_id, previous.database, previous.key_mark) != own_identity:
            return False
        # Files that somebody has put back from an older copy give the same etags to other rows.
        with closing(source.snapshot()) as snapshot:
            _, ticks = backup_standing(snapshot, previous.last_etag)
            if snapshot.counts()[2] < previous.last_etag or ticks > previous.latest_ticks:
                return False
            return fits_samples(snapshot, previous, self._key)

    @with_our_errors
    def is_needed(self) -> bool:
        """Return False if nothing has changed since the backup that this one would continue. Blocks."""
        if self._previous is None or (self.shard is None and self._last_etag() != self._etag):
            return True
        with self._source.moment() as moment:
            if self._is_previous_doubtful(moment):
                return True
            if self.shard is not None:
                return self._has_changed_since_cut(moment, self._previous)
            return self._digests_of(blocks_of(moment)) != self._previous.blocks

    def _has_changed_since_cut(self, moment: Moment, previous: Summary) -> bool:
        """Return whether a shard has changed other than by the end of the cut at which its previous part was made.

        The counters and positions in the tree `database` change with that, so its blocks are not compared.
        """
        rows = moment.snapshot.extensions_since(0, previous.last_etag, _LOCK_ROWS_MAX, False)
        if len(rows) == _LOCK_ROWS_MAX or any((row.kind, row.id) != ("NOTE", SHARD_LOCKS) for row in rows):
            return True
        first_blocks = self._digests_of(blocks_at_cut(moment.snapshot, previous.last_etag))
        last_blocks = self._digests_of(agreed_blocks(moment))
        return not (previous.blocks.startswith(first_blocks) and previous.blocks.endswith(last_blocks))

    def _digests_of(self, blocks: Iterable[tuple[Piece, bytes]]) -> bytes:
        return b"".join(digest_of(*block, self._key) for block in blocks)

    def _is_previous_doubtful(self, moment: Moment) -> bool:
        """Return whether a restore would pass over the previous file by default, but take one of this moment."""
        assert self._previous is not None
        if self._previous.doubt and not moment.doubt:
            return True
        return self._previous.made_at > moment.time + timedelta(milliseconds=limits.RESTORE_FUTURE_MS_MAX)

    @with_our_errors
    def write_here(self, sink: Callable[[bytes], object], check: Check = go_on) -> Summary:
        """Write the file into `sink`. Blocks."""

        def counted(data: bytes) -> None:
            check()
            sink(data)
            self.size_bytes += len(data)
            background = background_of(self._source.database_id)
            background.charge(len(data))
            while wait_ms := background.charge():
                threads.sleep(min(wait_ms, limits.BACKGROUND_PAUSE_MS_MAX))
                check()

        file = FileWriter(counted, self._key, VERSION if self.shard is None else SHARDED_VERSION)
        buffer = bytearray(limits.BACKUP_PIECE_SIZE_BYTES)
        with ExitStack() as stack:
            if self.kind == "snapshot":
                # Keep the tombstones that the copied indexes have not processed yet.
                stack.enter_context(self._source.keeping_deletions())
                for piece in stack.enter_context(closing(image_pieces(self._source))):
                    file.add(Piece.INDEX, piece)
            moment = self._whole_moment(stack, partial(self._approach_moment, file, buffer, check))
            while rows := self._next_rows(moment.snapshot, buffer):
                file.add(Piece.ROWS, rows)
            summary = self._write_blocks(file, moment)
        file.finish(summary)
        return summary

    def _whole_moment(self, stack: ExitStack, approach: Callable[[], bool]) -> Moment:
        """Return a moment outside any rename or drop. Raises OperationFailed if there is none to be had."""
        have_ended = approach()
        retry_count = MOMENT_RETRIES_MAX if self.shard is None else 0  # Shards can only take another cut together.
        for _ in range(retry_count):
            if not have_ended:
                break
            with ExitStack() as attempt:
                moment = attempt.enter_context(self._source.moment())
                if not running_marks(moment.snapshot):
                    stack.enter_context(attempt.pop_all())
                    return moment
            have_ended = approach()
        moment = stack.enter_context(self._source.moment())
        try:
            require_whole(moment.snapshot)
        except OperationFailed as error:
            if have_ended and self.shard is not None:
                raise CutOvertaken(error.message) from None
            raise
        return moment

    def _approach_moment(self, file: FileWriter, buffer: bytearray, check: Check) -> bool:
        """Catch up with the writers, and with the renames and drops that are half done. Return False if one stalls."""
        self._catch_up(file, buffer)
        if awaited := self._running_marks():
            if not self._wait_for_operations(awaited, check):
                return False
            self._catch_up(file, buffer)  # Otherwise the last snapshot would have to supply all moved documents.
        return True

    def _wait_for_operations(self, awaited: dict[str, int], check: Check) -> bool:
        """Wait until some `running_marks` are gone. Return False if their operations stop making progress.

        Later ones do not count, or a series of overlapping ones would hold the backup for ever.
        """
        deadline_ms = _now_ms() + limits.BACKUP_STALL_MS_MAX
        while awaited:
            threads.sleep(_OPERATION_POLL_MS)
            check()
            remaining = {id: etag for id, etag in self._running_marks().items() if id in awaited}
            if remaining != awaited:
                deadline_ms = _now_ms() + limits.BACKUP_STALL_MS_MAX
            elif _now_ms() > deadline_ms:
                return False
            awaited = remaining
        return True

    def _running_marks(self) -> dict[str, int]:
        with closing(self._source.snapshot()) as snapshot:
            return running_marks(snapshot)

    def _last_etag(self) -> int:
        with closing(self._source.snapshot()) as snapshot:
            return snapshot.counts()[2]

    def _catch_up(self, file: FileWriter, buffer: bytearray) -> None:
        """Copy rows in rounds, each of which writes the rows that arrived during the round before.

        The rounds end when no rows are left, or when the backup is no longer gaining on the writers.
        """
        behind_before = float("inf")
        for round_index in range(limits.BACKUP_ROUNDS_MAX):
            goal_etag = previous_last_etag = self._last_etag()
            if not 0 < goal_etag - self._etag < behind_before:
                return
            behind_before = goal_etag - self._etag
            while self._etag < goal_etag:
                began_ms = _now_ms()
                with closing(self._source.snapshot()) as snapshot:
                    rows, newest = self._next_rows(snapshot, buffer), snapshot.counts()[2]
                if not rows:
                    return
                file.add(Piece.ROWS, rows)
                # Clients are writing, so pause for twice as long as this piece took, to leave them the CPU.
                if round_index == 0 and newest > previous_last_etag:
                    threads.sleep(min(2 * (_now_ms() - began_ms), limits.BACKUP_PAUSE_MS_MAX))
                previous_last_etag = newest

    def _next_rows(self, snapshot: DocumentSnapshot, buffer: bytearray) -> memoryview:
        """Return the next piece of rows, which is empty at the end. A row too large for `buffer` gets a larger one."""
        size_bytes, count, self._etag, ticks = backup_rows(snapshot, self._etag, buffer)
        if size_bytes > len(buffer):
            return self._next_rows(snapshot, bytearray(size_bytes))
        self.items += count
        self._latest_ticks = max(self._latest_ticks, ticks)
        return memoryview(buffer)[:size_bytes]

    def _write_new_blocks(self, file: FileWriter, blocks: Iterable[tuple[Piece, bytes]]) -> bytes:
        """Write the blocks that the previous file does not list, and return the digests of all."""
        known = digests_in(self._previous.blocks if self._previous else b"")
        digests = []
        for piece, plain in blocks:
            digests.append(digest_of(piece, plain, self._key))
            if digests[-1] not in known:
                file.add(piece, plain)
        return b"".join(digests)

    def _write_blocks(self, file: FileWriter, moment: Moment) -> Summary:
        source, previous = self._source, self._previous
        documents, _, last_etag = moment.snapshot.counts()
        change_vector, _ = backup_standing(moment.snapshot, last_etag)
        samples = take_samples(moment.snapshot, last_etag, self._key)
        ancestors = tuple(name for name, _ in positions_under(moment.snapshot, EMPTY_ANCESTOR_POSITION))
        blocks = self._write_new_blocks(file, blocks_of(moment))
        return Summary(
            id=SystemRand().random_bytes(16).hex(), folder=self.folder, name=self.name, kind=self.kind,
            previous_id=previous.id if previous else "", previous_name=previous.name if previous else "",
            database=source.name, database_id=source.database_id, node_tag=source.node_tag, made_at=moment.time,
            last_etag=last_etag, latest_ticks=self._latest_ticks, change_vector=change_vector,
            raft_index=moment.raft_index, documents=documents, items=self.items, key_mark=mark_of(self._key),
            database_key_mark=mark_of(source.key), blocks=blocks, samples=samples, empty_ancestors=ancestors,
            doubt=moment.doubt, group=moment.origin.group if moment.origin else source.database_id, shard=self.shard,
        )  # fmt: skip


def take_samples(snapshot: DocumentSnapshot, last_etag: int, key: Key | None) -> tuple[Sample, ...]:
    """Sample rows at the distances 1, 2, 4, 8 and so on before the last etag."""
    starts = {max(0, last_etag - 2**power) for power in range(last_etag.bit_length() + 1)}
    return tuple(_sample(snapshot, after, last_etag, key) for after in sorted(starts))


def fits_samples(snapshot: DocumentSnapshot, summary: Summary, key: Key | None) -> bool:
    """Return whether each sampled row is unchanged or has died, and no dead row just before it has come back."""
    for earlier in summary.samples:
        present = _sample(snapshot, earlier.after, summary.last_etag, key)
        if present.etag <= earlier.etag and present != earlier:
            return False
    return True


def _sample(snapshot: DocumentSnapshot, after: int, last_etag: int, key: Key | None) -> Sample:
    """Return the digest of the first live row after the etag `after`, or an empty one if none is up to `last_etag`."""
    # With an empty buffer, `backup_rows` only reports the size of the next row.
    row = bytearray(backup_rows(snapshot, after, bytearray())[0])
    _, count, etag, _ = backup_rows(snapshot, after, row)
    if not count or etag > last_etag:
        return Sample(after, last_etag + 1, b"")
    return Sample(after, etag, digest_of(Piece.ROWS, bytes(row), key))
