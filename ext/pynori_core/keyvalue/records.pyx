"""The records of a frame. Each struct holds the numbers of one kind, in the order of pynori/keyvalue/FORMAT.md."""

from libc.stdint cimport uint64_t

cdef enum:
    RECORD_HEAD_SIZE = 8            # kind, count of numbers, shard, size of the bytes that follow the numbers
    NUMBERS_MAX = 5                 # of one record

cdef enum RecordKind:
    APPEND = 1
    APPEND_ACK = 2
    HEARTBEAT = 3
    CONFIRMATION = 4
    CALL = 5
    RESULT = 6
    MESSAGE = 7                     # has no numbers, and a message of `pynori.keyvalue.messages` as its bytes

# From a leader. The entries follow; without any, it only asks whether the logs agree.
cdef struct AppendRecord:
    uint64_t term
    uint64_t previous_index         # the entry before the first one, which the follower must have
    uint64_t previous_term
    uint64_t commit
    uint64_t shard_time

# From a follower, after the sync of the entries.
cdef struct AppendAckRecord:
    uint64_t term
    uint64_t match_index            # up to here its durable log is the leader's

# From a leader, when the commit index has risen or reads wait. No timer sends it.
cdef struct HeartbeatRecord:
    uint64_t term
    uint64_t commit
    uint64_t round                  # of reads that wait for a confirmation; 0: none is wanted

# From a follower: it was still in the term after this round of reads had begun.
cdef struct ConfirmationRecord:
    uint64_t term
    uint64_t round

# A call on its way to the leader. The command or query follows.
cdef struct CallRecord:
    uint64_t id
    uint64_t term                   # only the leader of this term serves it
    uint64_t first_term             # these two as in `Call`
    uint64_t after
    uint64_t options                # the kind of the call, VOUCHED, and the attempt

cdef enum:
    CALL_KIND_MASK = 255
    VOUCHED = 256                   # the sender of a call is in the term that it names
    ATTEMPT_SHIFT = 32

# From the leader to the node that has forwarded a call. The outcome follows.
cdef struct ResultRecord:
    uint64_t call_id
    uint64_t commit

cdef union Record:
    uint64_t numbers[NUMBERS_MAX]   # those that the sender has left out are 0
    AppendRecord append
    AppendAckRecord append_ack
    HeartbeatRecord heartbeat
    ConfirmationRecord confirmation
    CallRecord call
    ResultRecord result
