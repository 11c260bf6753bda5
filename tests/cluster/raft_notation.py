"""States, entries and messages of the Raft core in the notation of etcd's scenario files, which our stories share."""

from collections.abc import Collection, Iterable, Mapping

from pynori.cluster.raft.membership import ChangeKind, decode_change
from pynori.cluster.raft.progress import Progress
from pynori.cluster.raft.ready import Ready
from pynori.cluster.raft.types import (
    APPEND_THREAD,
    APPLY_THREAD,
    NO_NODE,
    ChangeRefused,
    Entry,
    EntryKind,
    HardState,
    Membership,
    Message,
    RaftSnapshot,
    SoftState,
)

# By the numbers of the core's enumerations.
ROLE_NAMES = ("StateFollower", "StateCandidate", "StateLeader", "StatePreCandidate")
ENTRY_NAMES = ("EntryNormal", "EntryConfChange", "EntryConfChangeV2")
PROGRESS_NAMES = ("StateProbe", "StateReplicate", "StateSnapshot")
VOTE_NAMES = ("", "VotePending", "VoteLost", "VoteWon")
MESSAGE_NAMES = (
    "MsgHup", "MsgBeat", "MsgProp", "MsgApp", "MsgAppResp", "MsgVote", "MsgVoteResp", "MsgSnap", "MsgHeartbeat",
    "MsgHeartbeatResp", "MsgUnreachable", "MsgSnapStatus", "MsgCheckQuorum", "MsgTransferLeader", "MsgTimeoutNow",
    "MsgReadIndex", "MsgReadIndexResp", "MsgPreVote", "MsgPreVoteResp", "MsgStorageAppend", "MsgStorageAppendResp",
    "MsgStorageApply", "MsgStorageApplyResp", "MsgForgetLeader",
)  # fmt: skip


def quote(data: bytes) -> str:
    """Return bytes between double quotes, unreadable ones as \\xNN."""
    short = {7: "\\a", 8: "\\b", 9: "\\t", 10: "\\n", 11: "\\v", 12: "\\f", 13: "\\r", 34: '\\"', 92: "\\\\"}
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return '"' + "".join([short.get(b, chr(b) if 32 <= b < 127 else f"\\x{b:02x}") for b in data]) + '"'
    return '"' + "".join([short.get(ord(c), c if c.isprintable() else f"\\x{ord(c):02x}") for c in text]) + '"'


def describe_membership(membership: Membership) -> str:
    """Return a membership as `voters=(1 2)&&(1) learners=(3) learners_next=(4) autoleave`."""
    text = "voters=" + describe_ids(membership.voters)
    if membership.outgoing:
        text += "&&" + describe_ids(membership.outgoing)
    if membership.learners:
        text += " learners=" + describe_ids(membership.learners)
    if membership.learners_next:
        text += " learners_next=" + describe_ids(membership.learners_next)
    return text + (" autoleave" if membership.auto_leave else "")


def describe_hard_state(state: HardState) -> str:
    """Return term, vote (if there is one) and commit index."""
    vote = f" Vote:{state.vote}" if state.vote != NO_NODE else ""
    return f"Term:{state.term}{vote} Commit:{state.commit}"


def describe_soft_state(state: SoftState) -> str:
    """Return leader and role."""
    return f"Lead:{state.leader} State:{ROLE_NAMES[state.role]}"


def _plain_ids(ids: Iterable[int]) -> str:
    return "[" + " ".join([str(node_id) for node_id in sorted(ids)]) + "]"


def describe_snapshot(snapshot: RaftSnapshot) -> str:
    """Return place and membership of a snapshot, not its data."""
    members = snapshot.membership
    return (
        f"Index:{snapshot.index} Term:{snapshot.term} ConfState:Voters:{_plain_ids(members.voters)} "
        f"VotersOutgoing:{_plain_ids(members.outgoing)} Learners:{_plain_ids(members.learners)} "
        f"LearnersNext:{_plain_ids(members.learners_next)} AutoLeave:{'true' if members.auto_leave else 'false'}"
    )


_STEP_LETTERS = {ChangeKind.ADD_VOTER: "v", ChangeKind.ADD_LEARNER: "l", ChangeKind.REMOVE: "r", ChangeKind.UPDATE: "u"}


def describe_entry(entry: Entry) -> str:
    """Return term/index, kind and data of an entry; changes in short form: `v1 l2 r3`."""
    if entry.kind == EntryKind.NORMAL:
        data = quote(entry.data)
    else:
        try:
            steps = decode_change(entry.kind, entry.data).changes
            data = " ".join([f"{_STEP_LETTERS[step.kind]}{step.node_id}" for step in steps])
        except ChangeRefused as error:
            data = str(error)
    return f"{entry.term}/{entry.index} {ENTRY_NAMES[entry.kind]}" + (f" {data}" if data else "")


def describe_entries(entries: Iterable[Entry]) -> str:
    """Return one line for each entry."""
    return "".join([describe_entry(entry) + "\n" for entry in entries])


def describe_target(node_id: int) -> str:
    """Return a node id in hex, or the name of the storage thread it stands for."""
    names = {NO_NODE: "None", APPEND_THREAD: "AppendThread", APPLY_THREAD: "ApplyThread"}
    return names.get(node_id) or f"{node_id:x}"


def describe_message(message: Message, indent: str = "") -> str:
    """Return a message in one line, with more lines for several entries, a snapshot and responses."""
    parts = [
        f"{indent}{describe_target(message.source)}->{describe_target(message.target)} "
        f"{MESSAGE_NAMES[message.kind]} "
        f"Term:{message.term} Log:{message.log_term}/{message.index}"
    ]
    if message.reject:
        parts.append(f" Rejected (Hint: {message.reject_hint})")
    if message.commit:
        parts.append(f" Commit:{message.commit}")
    if message.vote:
        parts.append(f" Vote:{message.vote}")
    if len(message.entries) == 1:
        parts.append(f" Entries:[{describe_entry(message.entries[0])}]")
    elif message.entries:
        lines = "".join([f"\n{indent}  {describe_entry(entry)}" for entry in message.entries])
        parts.append(f" Entries:[{lines}\n{indent}]")
    if message.snapshot is not None and not message.snapshot.is_empty():
        parts.append(f"\n{indent}  Snapshot: {describe_snapshot(message.snapshot)}")
    if message.responses:
        lines = "".join(["\n" + describe_message(response, indent + "  ") for response in message.responses])
        parts.append(f" Responses:[{lines}\n{indent}]")
    return "".join(parts)


def describe_ready(ready: Ready) -> str:
    """Return everything that a Ready asks for, in the order in which it is to be done."""
    text = ""
    if ready.soft_state is not None:
        text += describe_soft_state(ready.soft_state) + "\n"
    if ready.hard_state is not None:
        text += f"HardState {describe_hard_state(ready.hard_state)}\n"
    if ready.read_states:
        reads = " ".join([f"{read.index}:{quote(read.context)}" for read in ready.read_states])
        text += f"ReadStates [{reads}]\n"
    if ready.entries:
        text += "Entries:\n" + describe_entries(ready.entries)
    if ready.snapshot is not None:
        text += f"Snapshot {describe_snapshot(ready.snapshot)}\n"
    if ready.committed_entries:
        text += "CommittedEntries:\n" + describe_entries(ready.committed_entries)
    if ready.messages:
        text += "Messages:\n" + "".join([describe_message(message) + "\n" for message in ready.messages])
    if not text:
        return "<empty Ready>"
    return f"Ready MustSync={'true' if ready.must_sync else 'false'}:\n{text}"


def describe_follower(progress: Progress) -> str:
    """Return how the leader sees one node."""
    parts = [f"{PROGRESS_NAMES[progress.state]} match={progress.match} next={progress.next}"]
    if progress.is_learner:
        parts.append("learner")
    if progress.is_paused():
        parts.append("paused")
    if progress.pending_snapshot:
        parts.append(f"pendingSnap={progress.pending_snapshot}")
    if not progress.recent_active:
        parts.append("inactive")
    if len(progress.window):
        parts.append(f"inflight={len(progress.window)}" + ("[full]" if progress.window.is_full() else ""))
    return " ".join(parts)


def describe_ids(ids: Iterable[int]) -> str:
    """Return ids as `(1 2 3)`, ascending, in hex."""
    return "(" + " ".join([f"{node_id:x}" for node_id in sorted(ids)]) + ")"


def describe_progress(voters: Collection[int], acknowledged: Mapping[int, int]) -> str:
    """Draw how far each voter is: the longer the bar, the further; `?` for one that has not answered."""
    if not voters:
        return "<empty majority quorum>"
    count = len(voters)
    ranked = sorted((acknowledged.get(voter, 0), voter) for voter in voters)
    bars: dict[int, int] = {}
    for position, (index, voter) in enumerate(ranked):
        level = position > 0 and ranked[position - 1][0] == index
        bars[voter] = bars[ranked[position - 1][1]] if level else position
    lines = [" " * count + "    idx"]
    for voter in sorted(voters):
        bar = "x" * bars[voter] + ">" + " " * (count - bars[voter]) if voter in acknowledged else "?" + " " * count
        lines.append(f"{bar} {acknowledged.get(voter, 0):5d}    (id={voter:x})")
    return "\n".join(lines) + "\n"
