"""What a node knows of its peers, of each group and its followers, and of each call.

The public fields are shared with `pynori.shards`. There, only `Roles` and `Replicas` change the term, vote, role,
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
    WANTS_ECHO = 1
    LOW_DISK = 2
    EAGER = 4
    UNFIT = 8
    STALLED = 16

cdef enum:
    COMMAND_ENTRY = 0
    EMPTY_ENTRY = 1
    CHANGE_ENTRY = 2

cdef enum:
    GROW_CALL = 0
    SHRINK_CALL = 1
    READ_CALL = 2
    INSPECT_CALL = 3
    STALE_CALL = 4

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
    """Another node. Positions count the bytes of all frames in one direction, from the sender's session number on."""

    cdef readonly uint64_t id
    cdef Output out                     # room for the head, and the records of the next frame
    cdef readonly list owed             # followers that may not know the commit index
    cdef list blocked                   # followers that wait until less is in flight
    cdef uint64_t sent, echoed          # positions: sent to it, and confirmed by its echo
    cdef uint64_t awaited               # the end of the last frame that wants an echo
    cdef public uint64_t session, seen  # its process, and the end of its last frame
    cdef uint64_t seen_told             # the echo of the last frame to it
    cdef public uint32_t gaps           # how often something that it sent was lost
    cdef uint32_t gaps_told             # the same of what was sent to it
    cdef readonly uint32_t flags        # of its last frame
    cdef public double waiting_since    # for an echo; 0: none is due
    cdef readonly double heard_at       # when its echo last advanced: both directions worked
    cdef public bint is_down, is_late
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
    cdef public bint is_watched, is_halted
    cdef public bint is_silent              # it may have forgotten a term, so it confirms none
    cdef public Peer leader                 # whom it follows
    cdef public Peer sender                 # the leader of `term`, even if it is taken for gone
    # Where calls go, the term of that leader, and an index that is known to be committed.
    cdef public Peer route
    cdef public uint64_t route_term, route_commit
    # The log has the entries after `before`.
    cdef public uint64_t before, before_term, last, last_term, commit, applied, log_bytes
    cdef public list tail                   # the last entries, at least those that were appended and are not applied
    cdef public uint64_t term_start         # from here to `last`, all entries have `last_term`
    cdef public uint64_t stamp              # shard time of the last applied entry
    cdef public int64_t clock_offset        # shard time less the event loop's, in milliseconds
    # The time of day less the shard time, as stored before the start. 0: in doubt then, or a leader has set the clock.
    cdef public int64_t stored_wall_offset
    # What the next sync, and the running one, allow to acknowledge.
    cdef uint64_t promised, promised_term, syncing, syncing_term
    cdef bint is_promised, is_fresh, is_asking, is_dirty
    # Of a leader.
    cdef public list followers
    cdef public uint32_t quorum
    cdef public uint64_t lead_start         # its first entry
    cdef public uint64_t durable            # its own acknowledgement
    cdef public uint64_t transferee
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
    cdef object done, decode, outcome
    cdef readonly Peer origin
    cdef public Peer target                 # that has it now
    cdef readonly double deadline
    # If a write may be in a log already, its entry is after `after` and at least of `first_term`. 0: it is in none.
    cdef public uint64_t first_term, after
    cdef readonly uint32_t attempt          # how often it was given to a leader
    cdef public uint32_t open_attempts      # of those, the ones that may have had an effect
    cdef public uint64_t index              # a read waits until this is applied,
    cdef uint64_t round                     # and until a quorum has confirmed this round
    cdef readonly uint64_t now              # shard time at which a read has arrived
    cdef readonly bint is_over


cdef uint64_t quorum_reached(Group group, uint64_t own, bint of_rounds) noexcept:
    """The highest match, or confirmed round, that a quorum has reached. The leader is always a voter."""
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
