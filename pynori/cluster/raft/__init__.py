"""The Raft consensus algorithm as a pure state machine, which the rest of the project calls the *core*.

Its design follows etcd's raft library (see NOTICE), and the tests play that project's published scenarios.

A `RaftNode` has no clock, network, disk, thread or randomness of its own. Ticks, messages and proposals go in. What is
to be stored, sent and applied comes out as one value, `Ready`. The same calls in the same order give the same results,
so the server, a recorded scenario and a simulation run the very same code.

Inputs
    tick()                        one unit of time has passed (a heartbeat interval is one or more of them)
    step(message)                 a message of another node, or a response of the local storage, has arrived
    propose, propose_many         commands for the log; the leader takes them, others forward them or drop them
    propose_change, apply_change  a change of the membership: proposed, and adopted when its entry is applied
    read_index                    a linearizable read; the result is in Ready.read_states
    transfer_leader, forget_leader, report_unreachable, report_snapshot

The output, and the order in which the caller handles it
    1. Call ready().
    2. Store hard_state, entries and snapshot in one atomic write, and sync it if must_sync is set or there is a
       snapshot. Entries replace what is stored from the index of the first one on. A snapshot replaces the whole log,
       and the state machine.
    3. Send the messages, but not before step 2, because some promise what that step makes durable. Only a leader's
       APPEND, HEARTBEAT and SNAPSHOT may be sent while its own disk works. Messages may be lost, duplicated and
       reordered, but must not be altered: the transport has to check that.
    4. Apply committed_entries in order, each once, and store the applied index with their effects. For a membership
       change, call decode_change and apply_change, and store the returned membership too. Empty entries have no
       effect. A new leader writes one.
    5. Call advance().
    A read in read_states may be served as soon as the entries up to its index are applied.

With Options.asynchronous_storage, steps 2, 4 and 5 are replaced by *orders* among the messages. STORAGE_APPEND,
addressed to APPEND_THREAD, holds what is to be stored. Its term, vote and commit are the hard state, unless all are 0.
STORAGE_APPLY, addressed to APPLY_THREAD, holds what is to be applied. The orders to one thread are carried out in
order. Afterwards the `responses` of each are delivered: those for this node by step(), and others by the network. All
other messages are sent at once, except that those of kind VOTE wait until the STORAGE_APPEND that came with them is
durable. advance() is not called. So the next round need not wait for the disk, and several writes share one sync.

A VOTE waits because it names the candidate's last entry. If a crash lost that entry and the new term with it, the
candidate could ask again in the same term with a shorter log, and a vote given to the longer one would still count.

A snapshot may arrive while older entries are still being applied. Entries that the state machine already has from such
a snapshot must not be applied again. When apply_change raises Superseded, the rest of that order is left undone,
because the snapshot is about to replace its work. Its responses are delivered all the same.

After a restart, the caller passes the Storage as it was left, and the state machine's applied index as Options.applied.
Storage.initial_state() must return the membership that was stored with that index. The storage may have lost what was
written after the last sync, but nothing else. A node that was removed may be switched off only when a remaining node
has applied its removal, because until then the others may still need its vote.

With Options.lease_reads, ticks stand for real time, so a caller that was held up must pass in the ticks that it has
missed before anything else. A lease lasts for half an election timeout from the sending of a heartbeat that a quorum
has acknowledged, so clocks may differ in speed by more than a half. After the lease, and after a transfer of the lead,
a read asks the quorum.

The first membership is a snapshot at some index > 0, which all first members install before they start. A node that
joins later starts with nothing, and gets its snapshot from the leader.

Modules
    node                     the public interface, `RaftNode`
    core                     compares the term of each message, and dispatches it by role
    ready                    the output
    state                    the state of a node, on which the next five operate
    election, leader, replication, follower, reconfigure
    log, unstable, storage   the log
    tracker, progress        what a leader knows about its followers
    read_only                reads
    membership, quorum       changes of voters, and majorities
    types, options           values and settings
    describe                 log lines

Invariants, checked after every step by tests/cluster/simulation
    R1  At most one node leads in a term.
    R2  Two logs with an entry of the same index and term are equal up to it.
    R3  A leader's log has every entry that was committed before its term.
    R4  All nodes apply the same entry at an index, in order.
    R5  Commit index and applied index never go back while a node runs. A vote that was sent survives any crash.
    R6  A read sees every write that was acknowledged before the read began.
    R7  A leader has at most one unapplied membership change at a time.

These are bounded: the entries in one append and the bytes being applied (Options), uncommitted bytes, the appends in
flight to each follower, and waiting reads (read_only.WAITING_READS_MAX). The package imports only the standard library,
without time, random, socket and asyncio.
"""

from pynori.cluster.raft.describe import Level, Listener, Sentence
from pynori.cluster.raft.membership import (
    ChangeKind,
    MembershipChange,
    NodeChange,
    Transition,
    decode_change,
    encode_change,
)
from pynori.cluster.raft.node import RaftNode, Status
from pynori.cluster.raft.options import Options
from pynori.cluster.raft.ready import Ready
from pynori.cluster.raft.storage import MemoryStorage, Storage
from pynori.cluster.raft.types import (
    APPEND_THREAD,
    APPLY_THREAD,
    NO_LIMIT,
    NO_NODE,
    ChangeRefused,
    Compacted,
    Entry,
    EntryKind,
    HardState,
    InvariantBroken,
    Membership,
    Message,
    MessageKind,
    MessageRefused,
    ProposalDropped,
    RaftError,
    RaftSnapshot,
    ReadState,
    Role,
    SoftState,
    Superseded,
)

__all__ = [
    "APPEND_THREAD",
    "APPLY_THREAD",
    "NO_LIMIT",
    "NO_NODE",
    "ChangeKind",
    "ChangeRefused",
    "Compacted",
    "Entry",
    "EntryKind",
    "HardState",
    "InvariantBroken",
    "Level",
    "Listener",
    "Membership",
    "MembershipChange",
    "MemoryStorage",
    "Message",
    "MessageKind",
    "MessageRefused",
    "NodeChange",
    "Options",
    "ProposalDropped",
    "RaftError",
    "RaftNode",
    "RaftSnapshot",
    "ReadState",
    "Ready",
    "Role",
    "Sentence",
    "SoftState",
    "Status",
    "Storage",
    "Superseded",
    "Transition",
    "decode_change",
    "encode_change",
]  # fmt: skip
