"""The state machines of both ends of a replication link. They do no I/O: `outgoing.py` and `incoming.py` drive them.

Each batch carries a *position*, the sender's etag up to which the receiver needs nothing more. The receiver *accepts* a
batch once it is on disk, and the sender may be REPLICATION_WINDOW batches ahead of that. Whenever something may have
changed, `Sender.next_step` says whether to read items, to tell the position, or to wait.

The stream leaves out rows that later ones have replaced. So a receiver in the middle of it may lack a document that was
written before its position. A position is *complete* only if a snapshot of the sender ended there: the receiver then
has every earlier write, in that version or a later one.

A batch without items *tells* the receiver a new position or change vector, at most every REPLICATION_NEWS_MS. The limit
is needed because each item that an instance applies changes its own vector. If it told the others at once, every commit
of one instance would cost each of the others a commit too.
"""

from __future__ import annotations

from collections import deque
from enum import Enum, auto

from pynori_core.documents import compare_vectors

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.replication.messages import Accepted, ReplicationBatch

NEVER = float("inf")


class Step(Enum):
    """What a sender does next."""

    READ = auto()  # read the items behind `position`, then call `read`
    TELL = auto()  # send the batch without items that `tell` makes
    WAIT = auto()  # until the database changes, something is accepted, or `due_at`


class SetBack(InvalidArgument):
    """The receiver has items of this instance that the instance itself does not have."""

    code = "set_back"


class Sender:
    """The sending end. Times are seconds of one monotonic clock."""

    __slots__ = (
        "_ends",
        "_last_sent_at",
        "_last_sent_vector",
        "_vector",
        "accepted",
        "complete",
        "due_at",
        "in_flight",
        "position",
        "vector",
    )

    def __init__(self, start: Accepted, last_etag: int) -> None:
        """Begin after the receiver's first message, `start`.

        Raise SetBack if it has accepted more than this instance has.
        """
        if start.position > last_etag:
            raise SetBack(
                f"the receiver has accepted up to etag {start.position} of this instance, which is at {last_etag}: "
                "its files were rolled back to an old copy"
            )
        self.position = start.position  # the receiver was sent everything up to here that it lacked
        self.accepted = start.position
        self.complete = 0  # the highest complete position that the receiver has accepted
        self._ends: deque[int] = deque()  # the complete positions that it has yet to accept
        self.vector = start.vector  # of the receiver's database, by its last message
        self.in_flight: deque[int] = deque()  # positions of the batches that are not accepted yet
        self.due_at = NEVER
        self._last_sent_at = -NEVER
        self._last_sent_vector = ""
        self._vector = ""  # of this database, at the last `next_step`

    def next_step(self, vector: str, last_etag: int, now: float) -> Step:
        """Return what to do next, given this database's change vector and last etag. Read the vector first.

        Commits go on meanwhile. A vector that is read after the etag may count an item that was not sent. The receiver
        would believe the vector and ignore that item when it comes.
        """
        self.due_at = NEVER
        self._vector = vector
        if last_etag <= self.position:
            self._note_end()
        if len(self.in_flight) >= limits.REPLICATION_WINDOW:
            return Step.WAIT
        if last_etag > self.position:
            return Step.READ
        if not self._owes_position and (vector == self._last_sent_vector or self._is_known(vector)):
            return Step.WAIT
        due_at = self._last_sent_at + limits.REPLICATION_NEWS_MS / 1_000
        if now >= due_at:
            return Step.TELL
        self.due_at = due_at
        return Step.WAIT

    def read(self, items: int, last_etag: int, vector: str | None, frame: bytes, now: float) -> ReplicationBatch | None:
        """Advance past the items that were read, and return their batch; None if the receiver needs none of them.

        `vector` is None if the snapshot has further items, and otherwise what the receiver may take over of its vector.
        """
        self.position = last_etag
        batch = self._record_batch(vector or "", frame, now) if items else None
        if vector is not None:
            self._note_end()
        return batch

    def tell(self, now: float) -> ReplicationBatch:
        """Return a batch without items, with the position and the vector that the last `next_step` saw."""
        return self._record_batch(self._vector, b"", now)

    def accept(self, accepted: Accepted) -> None:
        """Record the acceptance of the oldest batch in flight. Raise InvalidArgument if it names another position."""
        if not self.in_flight or self.in_flight[0] != accepted.position:
            raise InvalidArgument(f"the receiver accepts position {accepted.position}, which is not the next one")
        self.in_flight.popleft()
        self.accepted = accepted.position
        self.vector = accepted.vector
        while self._ends and self._ends[0] <= self.accepted:
            self.complete = self._ends.popleft()

    def _note_end(self) -> None:
        """Note that a snapshot of this database ends at the present position."""
        if self.position <= self.accepted:
            self.complete = self.position
        elif not self._ends or self._ends[-1] < self.position:
            self._ends.append(self.position)

    @property
    def _owes_position(self) -> bool:
        """Whether the receiver's position is too low, since the items after it were not sent."""
        return self.position > (self.in_flight[-1] if self.in_flight else self.accepted)

    def _is_known(self, vector: str) -> bool:
        """Return whether the receiver's vector already covers `vector`, as it may through other instances."""
        return compare_vectors(vector, self.vector) in ("equal", "older")

    def _record_batch(self, vector: str, frame: bytes, now: float) -> ReplicationBatch:
        if vector:
            self._last_sent_vector = vector
            self._last_sent_at = now
        self.in_flight.append(self.position)
        return ReplicationBatch(self.position, vector, frame)


class Receiver:
    """The receiving end: the batches that wait, in their order."""

    __slots__ = ("_waiting", "position")

    def __init__(self, position: int) -> None:
        self.position = position  # of the newest batch
        self._waiting: deque[ReplicationBatch] = deque()

    def take(self, batch: ReplicationBatch) -> None:
        """Add a batch. Raises: InvalidArgument when its position goes back, or when too many batches wait."""
        if batch.position < self.position:
            raise InvalidArgument(f"the sender sent position {batch.position} after position {self.position}")
        if len(self._waiting) > limits.REPLICATION_WINDOW:
            raise InvalidArgument(
                f"more than {limits.REPLICATION_WINDOW} batches are unacknowledged (REPLICATION_WINDOW)"
            )
        self.position = batch.position
        self._waiting.append(batch)

    def next(self) -> ReplicationBatch | None:
        """Return the batch to apply now, or None. It stays in the queue until `done` is called."""
        return self._waiting[0] if self._waiting else None

    def done(self) -> None:
        """Remove the next batch: it is applied."""
        self._waiting.popleft()
