"""`RaftNode`, the public interface of the Raft core. Proposals, messages and ticks go in, and a `Ready` comes out.

Most methods only build a local message and pass it to `core.step`. The package's docstring says how to handle a
`Ready`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from pynori.cluster.raft.core import step, tick
from pynori.cluster.raft.describe import Sentence
from pynori.cluster.raft.membership import MembershipChange, encode_change
from pynori.cluster.raft.options import Options
from pynori.cluster.raft.progress import Progress
from pynori.cluster.raft.ready import (
    Ready,
    storage_append,
    storage_append_response,
    storage_apply,
    storage_apply_response,
)
from pynori.cluster.raft.reconfigure import apply_membership_change, switch_membership
from pynori.cluster.raft.state import RaftState
from pynori.cluster.raft.storage import Storage
from pynori.cluster.raft.types import (
    LOCAL_KINDS,
    NO_NODE,
    RESPONSE_KINDS,
    Entry,
    HardState,
    InvariantBroken,
    Membership,
    Message,
    MessageKind,
    MessageRefused,
    RaftSnapshot,
    Role,
    SoftState,
    is_storage_thread,
)


@dataclass(slots=True, frozen=True)
class Status:
    """A node's state, for inspection. Only a leader has `progress`, which is not a copy and must be read at once."""

    node_id: int
    hard_state: HardState
    soft_state: SoftState
    applied: int
    transferee: int
    membership: Membership
    progress: Mapping[int, Progress]


class RaftNode:
    """One member of one group. Not for use by several threads at once."""

    __slots__ = ("_after_advance", "_hard_state", "_is_ready_out", "_raft", "_soft_state")

    def __init__(self, options: Options, storage: Storage) -> None:
        """Start from what storage holds; a first membership comes as a snapshot that is put into the storage before.

        Raises: ValueError for options that cannot work, InvariantBroken for a stored state that contradicts the log.
        """
        raft = self._raft = RaftState(options, storage)
        log = raft.log
        stored, membership = storage.initial_state()
        switch_membership(raft, membership)
        if not stored.is_empty():
            if stored.commit > log.last_index():
                raise InvariantBroken(
                    f"the stored commit index is {stored.commit}, but the stored log ends at {log.last_index()}"
                )
            # The commit index is stored without a sync, so the snapshot may show a higher one.
            raft.term, raft.vote, log.committed = stored.term, stored.vote, max(stored.commit, log.committed)
            raft.may_have_promised = True
        if options.applied:
            # The applied index may be higher too, since what the application has applied was committed and stored.
            log.commit_to(options.applied)
            log.end_applying(options.applied, 0)
        raft.membership_index = log.applied
        raft.become_follower(raft.term, NO_NODE)
        last, last_term = log.last_id()
        peers = ",".join([f"{voter:x}" for voter in sorted(membership.all_voters())])
        raft.say(Sentence.STARTED, raft.node_id, peers, raft.term, log.committed, log.applied, last, last_term)
        self._soft_state = raft.soft_state()
        self._hard_state = raft.hard_state()
        # Messages to this node itself that count once the Ready that is out is dealt with.
        self._after_advance: list[Message] = []
        self._is_ready_out = False

    # What goes in.

    def tick(self) -> None:
        """Let one tick pass."""
        tick(self._raft)

    def campaign(self) -> None:
        """Stand for election now."""
        step(self._raft, Message(MessageKind.CAMPAIGN))

    def propose(self, data: bytes) -> None:
        """Propose a command. It either appears in `committed_entries` later, or is lost without notice.

        Raises: ProposalDropped if it was certainly not accepted.
        """
        self.propose_many((data,))

    def propose_many(self, commands: Sequence[bytes]) -> None:
        """Propose commands that are to follow one another, at the cost of one message; all are taken or none.

        Raises: ProposalDropped if they were certainly not taken.
        """
        entries = [Entry(0, 0, data) for data in commands]
        step(self._raft, Message(MessageKind.PROPOSE, source=self._raft.node_id, entries=entries))

    def propose_change(self, change: MembershipChange) -> None:
        """Propose a change of the membership; one that cannot be taken now comes back as an empty entry.

        Raises: ProposalDropped as propose; ChangeRefused for a change that no entry can carry.
        """
        kind, data = encode_change(change)
        entry = Entry(kind=kind, data=data)
        step(self._raft, Message(MessageKind.PROPOSE, source=self._raft.node_id, entries=(entry,)))

    def apply_change(self, change: MembershipChange, index: int) -> Membership:
        """Adopt the membership change in the entry `index`, and return the membership, to be stored with that index.

        Raises ChangeRefused if the change does not fit the membership. The application then skips it, as on all nodes.
        Raises Superseded if a snapshot that includes this entry has arrived meanwhile. The application must then apply
        nothing more before that snapshot.
        """
        return apply_membership_change(self._raft, change, index)

    def step(self, message: Message) -> None:
        """Take a message from another node, or from local storage.

        Raises: MessageRefused for one that no node may send; ProposalDropped for a forwarded proposal.
        """
        kind, source = message.kind, message.source
        if kind in LOCAL_KINDS and not is_storage_thread(source):
            raise MessageRefused(f"a message of kind {kind} is local, and must not come from another node")
        if kind in RESPONSE_KINDS and source not in self._raft.tracker.progress and not is_storage_thread(source):
            raise MessageRefused(f"a response must come from a member, got one from node {source:x}")
        step(self._raft, message)

    def read_index(self, context: bytes) -> None:
        """Ask for the index that a linearizable read must wait for. The request may get lost.

        The result appears in `Ready.read_states`, with the same `context`.
        """
        step(self._raft, Message(MessageKind.READ_INDEX, entries=(Entry(0, 0, context),)))

    def transfer_leader(self, node_id: int) -> None:
        """Ask for the lead to be transferred to another voter. The attempt is given up after one election timeout."""
        step(self._raft, Message(MessageKind.TRANSFER_LEADER, source=node_id))

    def forget_leader(self) -> None:
        """Treat the leader as gone, so that this node grants votes at once."""
        step(self._raft, Message(MessageKind.FORGET_LEADER))

    def report_unreachable(self, node_id: int) -> None:
        """Say that what was last sent to a node did not arrive."""
        step(self._raft, Message(MessageKind.UNREACHABLE, source=node_id))

    def report_snapshot(self, node_id: int, is_delivered: bool) -> None:
        """Report how the sending of a snapshot has ended. Otherwise a follower that missed it is sent nothing more."""
        step(self._raft, Message(MessageKind.SNAPSHOT_STATUS, source=node_id, reject=not is_delivered))

    def set_election_timeout(self, ticks: int) -> None:
        """Replace the drawn election timeout until the next change of role; for tests and for a first election."""
        self._raft.election_timeout = ticks

    @property
    def election_ticks_left(self) -> int:
        """After how many ticks without a word from a leader this node, which does not lead, stands for election."""
        return self._raft.election_timeout - self._raft.election_elapsed

    # What comes out.

    def has_ready(self) -> bool:
        """Say whether ready() would hold anything."""
        raft = self._raft
        log = raft.log
        return bool(
            raft.outbox
            or raft.durable_outbox
            or raft.read_states
            or log.unstable.write_offset < log.unstable.offset + len(log.unstable.entries)
            or log.unstable.next_snapshot() is not None
            or log.has_committed(not raft.options.asynchronous_storage)
            or self._changed_hard_state() is not None
            or raft.leader != self._soft_state.leader
            or raft.role != self._soft_state.role
        )

    def ready(self) -> Ready:
        """Return the work that is due, which the caller must now do. With synchronous storage, `advance` follows."""
        if self._is_ready_out:
            raise InvariantBroken("advance() must be called before the next ready()")
        raft = self._raft
        log = raft.log
        is_asynchronous = raft.options.asynchronous_storage
        soft_state = raft.soft_state()
        hard_state = self._changed_hard_state()
        entries = log.unstable.next_entries()
        committed = log.next_committed(not is_asynchronous)
        snapshot = log.unstable.next_snapshot()
        must_sync = bool(entries) or (raft.term, raft.vote) != (self._hard_state.term, self._hard_state.vote)
        if is_asynchronous:
            messages = self._asynchronous_messages(hard_state, entries, snapshot, committed)
        else:
            messages = self._synchronous_messages(snapshot, committed)
        ready = Ready(
            soft_state if soft_state != self._soft_state else None, hard_state, raft.read_states, entries, snapshot,
            committed, messages, must_sync,
        )  # fmt: skip
        self._soft_state = soft_state
        self._hard_state = hard_state or self._hard_state
        self._is_ready_out = not is_asynchronous
        raft.read_states, raft.outbox, raft.durable_outbox = [], [], []
        log.unstable.begin_write()
        if committed:
            log.begin_applying(committed, not is_asynchronous)
        return ready

    def advance(self) -> None:
        """Say that everything in the last Ready is done: stored durably, sent, applied."""
        if self._raft.options.asynchronous_storage:
            raise InvariantBroken("with asynchronous_storage, responses of the storage replace advance()")
        messages, self._after_advance = self._after_advance, []
        self._is_ready_out = False
        for message in messages:
            step(self._raft, message)

    def _changed_hard_state(self) -> HardState | None:
        raft, known = self._raft, self._hard_state
        if raft.log.committed == known.commit and raft.term == known.term and raft.vote == known.vote:
            return None
        return raft.hard_state()

    def _append_response(self, snapshot: RaftSnapshot | None) -> Message | None:
        """Return what tells this node that its log is durable, None if nothing of it is unstable."""
        raft = self._raft
        is_unstable = bool(raft.log.unstable.entries)
        if not is_unstable and snapshot is None:
            return None
        end = raft.log.last_id() if is_unstable else None
        return storage_append_response(raft.node_id, raft.term, end, snapshot)

    def _synchronous_messages(self, snapshot: RaftSnapshot | None, committed: Sequence[Entry]) -> list[Message]:
        """Return the messages to send after storing. Those that this node sends to itself are kept for `advance`."""
        raft = self._raft
        own = [message for message in raft.durable_outbox if message.target == raft.node_id]
        answer = self._append_response(snapshot)
        if answer is not None:
            own.append(answer)
        if committed:
            own.append(storage_apply_response(raft.node_id, committed))
        self._after_advance = own
        return raft.outbox + [message for message in raft.durable_outbox if message.target != raft.node_id]

    def _asynchronous_messages(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        snapshot: RaftSnapshot | None,
        committed: Sequence[Entry],
    ) -> list[Message]:
        """Return the messages to send at once, and the storage orders with the responses that must wait for them."""
        raft = self._raft
        messages = raft.outbox
        if entries or hard_state is not None or snapshot is not None or raft.durable_outbox:
            responses = raft.durable_outbox
            answer = self._append_response(snapshot)
            if answer is not None:
                # This comes after our own acknowledgements, which find their entries faster while those are unstable.
                responses = [*responses, answer]
            messages.append(storage_append(raft.node_id, hard_state, entries, snapshot, responses))
        if committed:
            messages.append(storage_apply(raft.node_id, committed))
        return messages

    # What can be seen.

    def status(self) -> Status:
        """Return what this node knows about itself."""
        raft = self._raft
        return Status(
            raft.node_id, raft.hard_state(), raft.soft_state(), raft.log.applied, raft.transferee,
            raft.tracker.membership, raft.tracker.progress if raft.role == Role.LEADER else {},
        )  # fmt: skip

    @property
    def leader(self) -> int:
        """Whom this node follows, NO_NODE if nobody is known."""
        return self._raft.leader

    @property
    def is_leader(self) -> bool:
        """Whether this node leads at its term."""
        return self._raft.role == Role.LEADER

    @property
    def term(self) -> int:
        """The term of this node."""
        return self._raft.term

    @property
    def last_entry(self) -> tuple[int, int]:
        """Index and term of the last entry of the log, which may not be stored yet."""
        return self._raft.log.last_id()

    @property
    def applied(self) -> int:
        """The entry up to which the application has applied, as far as it said so."""
        return self._raft.log.applied

    @property
    def membership(self) -> Membership:
        """The membership as of the applied changes."""
        return self._raft.tracker.membership
