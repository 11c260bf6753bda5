"""The log lines of the Raft core, which it calls *sentences*.

The core passes a `Sentence` and its values to a listener, if there is one. The text is formatted only when the listener
asks for it.
"""

from collections.abc import Callable
from enum import Enum, IntEnum

from pynori.cluster.raft.types import Membership


class Level(IntEnum):
    """How much a sentence matters."""

    DEBUG = 0
    INFO = 1
    WARN = 2
    ERROR = 3


class Sentence(Enum):
    """What the core can say: level and words. `text` puts the values in."""

    # Roles.
    STARTED = (
        Level.INFO,
        "node %x starts with voters [%s] in term %d: committed %d, applied %d, last entry %d of term %d",
    )
    BECAME_FOLLOWER = (Level.INFO, "node %x is a follower in term %d")
    BECAME_CANDIDATE = (Level.INFO, "node %x is a candidate in term %d")
    BECAME_PRE_CANDIDATE = (Level.INFO, "node %x is a pre-candidate in term %d")
    BECAME_LEADER = (Level.INFO, "node %x is the leader of term %d")
    SWITCHED = (Level.INFO, "node %x now uses the membership %s")
    # Messages of other terms.
    HIGHER_TERM = (Level.INFO, "node %x leaves term %d: a %s from node %x has term %d")
    LOWER_TERM = (Level.INFO, "node %x is in term %d, and discards a %s that node %x sent in term %d")
    LOWER_TERM_APPEND = (Level.INFO, "node %x is in term %d, and keeps its entries in memory despite a %s of term %d")
    # Elections.
    ALREADY_LEADER = (Level.DEBUG, "node %x needs no election, since it leads")
    CAMPAIGN_IN_LEASE = (Level.INFO, "node %x calls no election in term %d while the leader holds its lease")
    UNPROMOTABLE = (Level.WARN, "node %x calls no election: it is not a voter, or is still installing a snapshot")
    CHANGE_UNAPPLIED = (
        Level.WARN,
        "node %x calls no election in term %d until it has applied a committed membership change",
    )
    ELECTION_STARTS = (Level.INFO, "node %x calls an election after term %d")
    VOTE_REQUESTED = (Level.INFO, "node %x, whose log ends in term %d at entry %d, sends a %s to node %x in term %d")
    VOTE_CAST = (Level.INFO, "node %x grants the %s of node %x in term %d")
    VOTE_REFUSED = (Level.INFO, "node %x refuses the %s of node %x in term %d")
    VOTE_IN_LEASE = (
        Level.INFO,
        "node %x leaves the %s of node %x unanswered in term %d: the leader's lease lasts %d more ticks",
    )
    VOTE_RECEIVED = (Level.INFO, "node %x counts a yes in the %s of node %x in term %d")
    REFUSAL_RECEIVED = (Level.INFO, "node %x counts a no in the %s of node %x in term %d")
    VOTES_COUNTED = (Level.INFO, "node %x has %d for it (%s) and %d against it")
    QUORUM_INACTIVE = (Level.WARN, "node %x stops leading: a majority has not responded within the election timeout")
    LEADER_FORGOTTEN = (Level.INFO, "node %x treats its leader %x of term %d as gone")
    LEADER_KEPT = (Level.ERROR, "the leader is not treated as gone, because lease_reads relies on its lease")
    # Transfers.
    TRANSFER_ORDERED = (
        Level.INFO,
        "node %x calls an election after term %d, because node %x hands over the leadership",
    )
    TRANSFER_ORDER_IGNORED = (Level.DEBUG, "node %x, in term %d a %s, does not take over the leadership from node %x")
    TRANSFER_TO_LEARNER = (Level.DEBUG, "node %x keeps the leadership: a learner cannot take it over")
    TRANSFER_TO_SELF = (Level.DEBUG, "node %x was asked to hand the leadership to itself")
    TRANSFER_REPEATED = (Level.INFO, "node %x is already handing the leadership of term %d to node %x")
    TRANSFER_REPLACED = (Level.INFO, "node %x cancels handing the leadership of term %d to node %x")
    TRANSFER_STARTS = (Level.INFO, "node %x begins to hand the leadership of term %d to node %x")
    TRANSFER_CAUGHT_UP = (Level.INFO, "node %x tells node %x, which has the whole log, to take over")
    TRANSFER_WITHOUT_LEADER = (Level.INFO, "node %x knows no leader in term %d that could hand over the leadership")
    # Proposals and reads.
    PROPOSAL_WITHOUT_LEADER = (Level.INFO, "node %x refuses a proposal: it knows no leader in term %d")
    PROPOSAL_NOT_FORWARDED = (
        Level.INFO,
        "node %x refuses a proposal for its leader %x of term %d: forward_proposals is off",
    )
    PROPOSAL_IN_TRANSFER = (
        Level.DEBUG,
        "node %x refuses a proposal while it hands the leadership of term %d to node %x",
    )
    PROPOSAL_TOO_MUCH = (Level.WARN, "node %x refuses a proposal: uncommitted_bytes_max is reached")
    CHANGE_IGNORED = (Level.INFO, "node %x writes an empty entry instead of a change to the membership %s: %s")
    JOINT_LEAVES = (Level.INFO, "the leader proposes to end the joint membership %s")
    JOINT_STAYS = (Level.DEBUG, "the joint membership %s cannot end yet: %s")
    READ_WITHOUT_LEADER = (Level.INFO, "node %x cannot confirm a read: it knows no leader in term %d")
    READ_TOO_MANY = (Level.WARN, "node %x cannot confirm a read: WAITING_READS_MAX is reached")
    READ_ANSWER_BAD = (Level.ERROR, "node %x expected one entry in the read confirmation of node %x, got %d")
    # Replication.
    NO_PROGRESS = (Level.DEBUG, "node %x discards a response of node %x, which is not a member")
    APPEND_REFUSED = (
        Level.DEBUG,
        "node %x has term %d at entry %d instead of term %d, and refuses the append of node %x",
    )
    REFUSAL_OF_APPEND = (
        Level.DEBUG,
        "node %x learns that entry %d of term %d may match at node %x, and that entry %d does not",
    )
    PROGRESS_DECREASED = (Level.DEBUG, "node %x goes back in the log for node %x: %s")
    UNREACHABLE = (Level.DEBUG, "node %x cannot reach node %x: %s")
    # Snapshots.
    SNAPSHOT_TO_INACTIVE = (Level.DEBUG, "node %x gets its snapshot once it responds again")
    SNAPSHOT_NOT_READY = (Level.DEBUG, "node %x is still making the snapshot for node %x")
    SNAPSHOT_SENT = (
        Level.DEBUG,
        "node %x sends its snapshot of entry %d in term %d to node %x, and holds back appends",
    )
    SNAPSHOT_RECOVERED = (Level.DEBUG, "node %x can serve node %x from the log again: %s")
    SNAPSHOT_SUCCEEDED = (Level.DEBUG, "node %x has delivered its snapshot to node %x: %s")
    SNAPSHOT_FAILED = (Level.DEBUG, "node %x could not deliver its snapshot to node %x: %s")
    SNAPSHOT_RESTORED = (Level.INFO, "node %x has committed entry %d by installing the snapshot of entry %d in term %d")
    SNAPSHOT_IGNORED = (
        Level.INFO,
        "node %x has committed entry %d, and does not need the snapshot of entry %d in term %d",
    )
    SNAPSHOT_WITHOUT_US = (Level.WARN, "node %x refuses a snapshot, because it is not a member of %s")
    # The log.
    LOG_CONFLICT = (Level.INFO, "entry %d of term %d is replaced by one of term %d")
    UNSTABLE_REPLACED = (Level.INFO, "all unwritten entries are replaced, from entry %d on")
    UNSTABLE_TRUNCATED = (Level.INFO, "the unwritten entries from entry %d on are replaced")
    UNSTABLE_MISSING = (Level.INFO, "storage confirms entry %d, which is not waiting to be written")
    UNSTABLE_IS_SNAPSHOT = (Level.INFO, "storage confirms entry %d, which a snapshot has replaced")
    UNSTABLE_OTHER_TERM = (Level.INFO, "storage confirms entry %d of term %d, but that entry now has term %d")

    def __init__(self, level: Level, words: str) -> None:
        self.level = level
        self.words = words

    def text(self, values: tuple[object, ...]) -> str:
        """Return the sentence with its values."""
        return self.words % values


# Hears each sentence with its values. It must take what it wants of the values at once: they change later.
Listener = Callable[[Sentence, tuple[object, ...]], None]


def describe_membership(membership: Membership) -> str:
    """Return a membership as `(voters 1 2; outgoing 1; learners 3)`, with ids in hexadecimal."""
    parts = {
        "voters": membership.voters,
        "outgoing": membership.outgoing,
        "learners": membership.learners,
        "next learners": membership.learners_next,
    }
    listed = (" ".join([name, *(f"{each:x}" for each in sorted(ids))]) for name, ids in parts.items() if ids)
    return f"({'; '.join(listed)})"
