"""What a node knows of its peers, of each group and its followers, and of each call.

The public fields are shared with `pynori.keyvalue`. There, only `Roles` and `Replicas` change the term, vote, role,
membership and log bounds of a group.

Times are seconds of the event loop, unless they are called shard time: milliseconds of a clock that each group keeps.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Output, output_init, output_release, store64_be

cdef enum:
    FRAME_VERSION = 1
    FRAME_HEAD_SIZE = 28
    FRAME_SEND_SIZE = 1048576       # a frame of this size leaves without waiting for the end of the turn
    FLIGHT_SIZE_MAX = 4194304       # bytes that a peer has not echoed, above which it gets no entries
    ECHO_SIZE = 262144              # bytes received, after which the echo does not wait for another frame
    APPEND_SIZE = 262144            # an append ends with the entry that reaches this size
    STUCK_MS = 2000                 # a leader with entries this old that are not committed appends no more writes
    CLOCK_DRIFT_MS = 100            # a follower's shard time that is further from its leader's is stored at once
    ENTRY_HEAD_SIZE = 25            # term, stamp, call id, kind

cdef enum FrameFlag:
    WANTS_ECHO = 1                  # the receiver should respond with a frame
    LOW_DISK = 2                    # the sender is short of disk space
    EAGER = 4                       # it has watches, and wants commit indexes at once
    UNFIT = 8                       # it should not lead
    STALLED = 16  # its disk takes no entries at present

cdef enum:
    COMMAND_ENTRY = 0
    EMPTY_ENTRY = 1
    CHANGE_ENTRY = 2

cdef enum:
    GROW_CALL = 0                   # a write that takes space
    SHRINK_CALL = 1                 # any other write
    READ_CALL = 2                   # a linearizable read
    INSPECT_CALL = 3                # a question about the members
    STALE_CALL = 4                  # a read that may be stale

COMMAND, EMPTY, CHANGE = COMMAND_ENTRY, EMPTY_ENTRY, CHANGE_ENTRY
GROW, SHRINK, READ, INSPECT, STALE = GROW_CALL, SHRINK_CALL, READ_CALL, INSPECT_CALL, STALE_CALL
IS_LOW, IS_EAGER, IS_UNFIT, IS_STALLED = LOW_DISK, EAGER, UNFIT, STALLED


cdef inline uint8_t* bytes_of(bytes data) noexcept:
    return <uint8_t*>PyBytes_AS_STRING(data)


cdef bytes log_key(uint64_t index):
    cdef uint8_t key[8]
    store64_be(key, index)
    return PyBytes_FromStringAndSize(<char*>key, 8)


@cython.final
@cython.auto_pickle(False)
cdef class Peer:
    """Another node.

    Positions count the bytes of all frames in one direction, starting from the sender's session number. An echo is the
    position up to which a node has received, and is part of each frame that it sends back.
    """

    cdef readonly uint64_t id
    cdef Output out                     # room for the head, and the records of the next frame
    cdef readonly list owed             # followers that may not know the commit index
    cdef list blocked                   # followers that wait until less is in flight
    cdef uint64_t sent, echoed          # positions: sent to it, and confirmed by its echo
    cdef uint64_t awaited               # the end of the last frame that wants an echo
    cdef public uint64_t session, seen  # the session number of its process; the position at which its last frame ended
    cdef uint64_t seen_told             # the echo in the last frame that was sent to it
    cdef public uint32_t gaps           # how often a frame from it was lost
    cdef uint32_t gaps_told             # how often it has reported the loss of a frame from this node
    cdef readonly uint32_t flags        # the FrameFlags of its last frame
    cdef public double waiting_since    # since when an echo is awaited; 0: none is
    cdef readonly double heard_at       # when its echo last advanced: both directions worked
    cdef public bint is_down, is_late   # it is taken for dead; its echo is overdue
    cdef readonly bint owes_echo
    cdef bint is_listed, is_pinged      # it gets a frame in this turn; that frame wants an echo

    def __cinit__(self, uint64_t id, uint64_t session):
        self.id = id
        self.sent = self.echoed = session
        self.owed, self.blocked = [], []
        self.heard_at = -1e9
        output_init(&self.out, 0)

    def __dealloc__(self):
        output_release(&self.out)


@cython.final
@cython.auto_pickle(False)
cdef class Group:
    """One shard at this node. Invariant: before <= applied <= commit <= last."""

    cdef readonly uint32_t shard
    cdef public uint32_t log_store, store   # numbers of its stores
    cdef public object state                # belongs to the state machine
    cdef public object membership
    cdef public uint64_t term, vote
    cdef public bint is_member              # it has the log and state of a replica
    cdef public bint is_leader
    cdef public bint is_local               # stale reads are served here
    cdef public bint is_watched, is_halted  # a watch follows it; an error has stopped it
    cdef public bint is_silent              # it may have forgotten a term, so it confirms none
    cdef public Peer leader                 # whom it follows
    cdef public Peer sender                 # the leader of `term`, even if that is taken for dead
    # Where calls go, the term of that leader, and an index that is known to be committed.
    cdef public Peer route
    cdef public uint64_t route_term, route_commit
    # The log has the entries after `before`.
    cdef public uint64_t before, before_term, last, last_term, commit, applied, log_bytes
    cdef public list tail                   # the last entries, at least those that were appended and are not applied
    cdef public uint64_t term_start         # from here to `last`, all entries have `last_term`
    cdef public uint64_t stamp              # shard time of the last applied entry
    cdef public int64_t clock_offset        # shard time minus the event loop's time, in milliseconds
    # The time of day minus the shard time, as stored before this node started. It is 0 if the time of day was in doubt
    # then, or once a leader has set the clock.
    cdef public int64_t stored_wall_offset
    # The index and the term that may be acknowledged after the next sync, and after the running one.
    cdef uint64_t promised, promised_term, syncing, syncing_term
    # Whether the group is in the engine's lists of those that wait for a sync, have new entries to send, have reads to
    # confirm, and have progress to store.
    cdef bint is_promised, is_fresh, is_asking, is_dirty
    # The remaining fields are those of a leader.
    cdef public list followers
    cdef public uint32_t quorum
    cdef public uint64_t lead_start         # the index of the first entry of its term
    cdef public uint64_t durable            # the last index that its own disk has synced
    cdef public uint64_t transferee         # the node to which it is handing over the leadership, or 0
    cdef public uint64_t recent             # a forwarded write must know of a commit at least this new
    cdef public dict writes                 # calls by the index of their entry
    cdef public list reads

    def __cinit__(self, uint32_t shard):
        self.shard = shard
        self.tail, self.followers, self.reads = [], [], []
        self.writes = {}


@cython.final
@cython.auto_pickle(False)
cdef class Follower:
    """A replica as its leader sees it in one term. Invariant: match < next."""

    cdef readonly Group group
    cdef readonly Peer peer
    cdef public uint64_t match, next
    cdef uint64_t sent_commit               # the highest commit index that it was sent
    cdef uint64_t confirmed                 # the last round in which it confirmed the term
    cdef public bint is_voter
    cdef public bint is_paused              # a probe or a snapshot is on its way
    cdef public bint is_spared              # it is short of disk space and not needed, so it is sent no entries
    cdef public bint is_retired             # the term or its membership has ended
    cdef bint is_owed, is_blocked

    def __cinit__(self, Group group, Peer peer):
        self.group = group
        self.peer = peer
        self.next = group.last + 1


@cython.final
@cython.auto_pickle(False)
@cython.freelist(256)
cdef class Call:
    """A command or a query for one shard, made here or forwarded by `origin`."""

    cdef readonly uint64_t id
    cdef readonly uint32_t shard, kind
    cdef readonly bytes payload
    # `done` is called with the outcome, which passes through `decode` if it is bytes.
    cdef object done, decode, outcome
    cdef readonly Peer origin
    cdef public Peer target                 # the peer to which the call was forwarded
    cdef readonly double deadline
    # If an earlier attempt of a write may be in a log already, its entry has an index above `after` and a term of at
    # least `first_term`. A `first_term` of 0 means that it is in no log.
    cdef public uint64_t first_term, after
    cdef readonly uint32_t attempt          # how often it was given to a leader
    cdef public uint32_t open_attempts      # of those, the ones that may have had an effect
    cdef public uint64_t index              # a read waits until this is applied,
    cdef uint64_t round                     # and until a quorum has confirmed this round
    cdef readonly uint64_t now              # shard time at which a read has arrived
    cdef readonly bint is_over


cdef uint64_t quorum_reached(Group group, uint64_t own, bint of_rounds) noexcept:
    """Return the highest match index that a quorum has reached, or with `of_rounds` the highest confirmed round.

    own: the value of the leader, which is always a voter.
    """
    cdef Follower candidate, other
    cdef uint64_t best = 0, value = own
    cdef uint32_t count
    cdef Py_ssize_t position = 0
    while True:
        if value > best:
            count = own >= value
            for other in group.followers:
                count += other.is_voter and (other.confirmed if of_rounds else other.match) >= value
            if count >= group.quorum:
                best = value
        if position == len(group.followers):
            return best
        candidate = <Follower>group.followers[position]
        value = candidate.confirmed if of_rounds else candidate.match
        position += 1
