"""`Ready`, the output of the Raft core, and the storage messages that carry its work when storage is asynchronous."""

from collections.abc import Sequence
from dataclasses import dataclass

from pynori.cluster.raft.types import (
    APPEND_THREAD,
    APPLY_THREAD,
    Entry,
    HardState,
    Message,
    MessageKind,
    RaftSnapshot,
    ReadState,
    SoftState,
)


@dataclass(slots=True, frozen=True)
class Ready:
    """The work that the caller has to do in one round. A field that is None or empty asks for nothing.

    soft_state: the new leader and role, if either has changed.
    hard_state: term, vote and commit index, to be stored.
    read_states: reads that may be served once their index is applied.
    entries: to be stored, replacing any from the first one's index on.
    snapshot: replaces the log and the state machine.
    committed_entries: to be applied.
    messages: to be sent.
    must_sync: the hard state and the entries must be durable, not only written, before the messages are sent.
    """

    soft_state: SoftState | None
    hard_state: HardState | None
    read_states: Sequence[ReadState]
    entries: Sequence[Entry]
    snapshot: RaftSnapshot | None
    committed_entries: Sequence[Entry]
    messages: Sequence[Message]
    must_sync: bool


def storage_append(
    own_id: int,
    hard_state: HardState | None,
    entries: Sequence[Entry],
    snapshot: RaftSnapshot | None,
    responses: Sequence[Message],
) -> Message:
    """Return the order to store hard state, entries and snapshot durably, and then to deliver the responses.

    Term, vote and commit are all 0 when there is no hard state to store.
    """
    state = hard_state or HardState()
    return Message(
        MessageKind.STORAGE_APPEND, APPEND_THREAD, own_id, state.term, entries=entries, commit=state.commit,
        vote=state.vote, snapshot=snapshot, responses=responses,
    )  # fmt: skip


def storage_append_response(
    own_id: int, term: int, unstable_end: tuple[int, int] | None, snapshot: RaftSnapshot | None
) -> Message:
    """Return the response which says that everything handed out so far is durable.

    `unstable_end` is the index and term of the log's last entry if any entry is unstable, whether this order writes it
    or an older one.

    The response counts only in the term in which it was made. A later term may have overwritten the same entries, and
    that write may still be in progress. Dropping the entries from memory would then expose stored ones that are about
    to be replaced. Each new term makes a new order, so a response that counts always follows.
    """
    message = Message(MessageKind.STORAGE_APPEND_RESPONSE, own_id, APPEND_THREAD, term, snapshot=snapshot)
    if unstable_end is not None:
        message.index, message.log_term = unstable_end
    return message


def storage_apply(own_id: int, entries: Sequence[Entry]) -> Message:
    """Return the order to apply entries, and then to deliver its response. It belongs to no term."""
    return Message(
        MessageKind.STORAGE_APPLY, APPLY_THREAD, own_id, entries=entries,
        responses=(storage_apply_response(own_id, entries),),
    )  # fmt: skip


def storage_apply_response(own_id: int, entries: Sequence[Entry]) -> Message:
    """Return the answer that the entries are applied."""
    return Message(MessageKind.STORAGE_APPLY_RESPONSE, own_id, APPLY_THREAD, entries=entries)
