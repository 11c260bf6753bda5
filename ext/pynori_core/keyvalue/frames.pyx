"""What a node sends: the records for each peer, collected into one frame for each turn of the event loop.

Frames are numbered by their position in the stream of bytes to a peer. Each frame *echoes* the position up to which its
sender has received, which shows losses and limits the bytes in flight. `pynori/keyvalue/FORMAT.md` has the layout, and
groups.pyx the fields of peers, groups and followers.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport min64, output_release, output_reserve, store16, store32, store64

from pynori_core.base import EngineError


@cython.auto_pickle(False)
cdef class Frames(Files):
    cdef object send_frame
    cdef list listed                        # peers that get a frame in this turn
    cdef readonly uint64_t session
    cdef public uint32_t flags              # the FrameFlags that each frame reports of this node
    cdef readonly uint64_t frames_sent, bytes_sent

    cpdef int notify(self, Peer peer, bint wants_echo) except -1:
        """Send the peer a frame in this turn, even if it has no records."""
        peer.is_pinged |= wants_echo
        if not peer.is_listed:
            peer.is_listed = True
            self.listed.append(peer)
            self.schedule()
        return 0

    cdef uint8_t* emit(
        self, Peer peer, uint8_t kind, uint32_t shard, const void* numbers, size_t numbers_size, size_t size
    ) except NULL:
        """Add a record to the peer's next frame, and return where the caller writes its `size` bytes of payload.

        numbers: the struct with the record's fixed fields.
        """
        cdef uint8_t* at
        if peer.out.size >= FRAME_SEND_SIZE:
            self.transmit(peer)
        if not output_reserve(&peer.out, FRAME_HEAD_SIZE + RECORD_HEAD_SIZE + numbers_size + size):
            peer.out.failure = 0
            raise MemoryError()
        if not peer.out.size:
            peer.out.size = FRAME_HEAD_SIZE
        at = peer.out.data + peer.out.size
        at[0], at[1] = kind, numbers_size // 8
        store16(at + 2, shard)
        store32(at + 4, size)
        if numbers_size:
            memcpy(at + RECORD_HEAD_SIZE, numbers, numbers_size)
        peer.out.size += RECORD_HEAD_SIZE + numbers_size + size
        self.notify(peer, True)
        return at + RECORD_HEAD_SIZE + numbers_size

    # ---------------------------------------------------------------- one sender for each kind of record

    cpdef int send_append(self, Follower follower, uint64_t last) except -1:
        """Send one append of entries up to `last`. An empty one asks whether the logs agree before `follower.next`."""
        cdef Group group = follower.group
        cdef uint64_t previous_index = follower.next - 1, index = previous_index
        cdef int64_t previous_term = self.term_at(group, previous_index)
        cdef AppendRecord append
        cdef size_t size = 0
        cdef uint8_t* at
        cdef bytes entry
        cdef list entries = []
        if previous_term < 0:
            follower.is_paused = True
            self.control.needs_snapshot(follower)
            return 0
        while index < last and size < APPEND_SIZE:
            index += 1
            entry = self.entry(group, index)
            entries.append(entry)
            size += 4 + len(entry)
        append.term = group.term
        append.previous_index = previous_index
        append.previous_term = previous_term
        append.commit = group.commit
        append.shard_time = self.shard_time(group)
        at = self.emit(follower.peer, APPEND, group.shard, &append, sizeof(append), size)
        for entry in entries:
            store32(at, len(entry))
            memcpy(at + 4, bytes_of(entry), len(entry))
            at += 4 + len(entry)
        follower.next = index + 1
        follower.sent_commit = min64(group.commit, index)
        return 0

    cdef int send_append_ack(self, Peer leader, uint32_t shard, uint64_t term, uint64_t match_index) except -1:
        cdef AppendAckRecord ack = AppendAckRecord(term=term, match_index=match_index)
        self.emit(leader, APPEND_ACK, shard, &ack, sizeof(ack), 0)
        return 0

    cpdef int send_heartbeat(self, Follower follower, uint64_t round) except -1:
        """Send the commit index. If `round` is not 0, the follower also confirms the term for that round of reads."""
        cdef Group group = follower.group
        cdef HeartbeatRecord heartbeat = HeartbeatRecord(term=group.term, commit=group.commit, round=round)
        follower.sent_commit = min64(group.commit, follower.next - 1)
        self.emit(follower.peer, HEARTBEAT, group.shard, &heartbeat, sizeof(heartbeat), 0)
        return 0

    cdef int send_confirmation(self, Peer leader, uint32_t shard, uint64_t term, uint64_t round) except -1:
        cdef ConfirmationRecord confirmation = ConfirmationRecord(term=term, round=round)
        self.emit(leader, CONFIRMATION, shard, &confirmation, sizeof(confirmation), 0)
        return 0

    cdef int send_call(self, Peer leader, Call call, uint64_t term, bint is_vouched) except -1:
        """Forward a call to the leader.

        is_vouched: this node is in the leader's term, which helps to confirm a read.
        """
        cdef size_t size = len(call.payload)
        cdef uint64_t options = call.kind | (VOUCHED if is_vouched else 0) | <uint64_t>call.attempt << ATTEMPT_SHIFT
        cdef CallRecord record = CallRecord(
            id=call.id, term=term, first_term=call.first_term, after=call.after, options=options
        )
        memcpy(self.emit(leader, CALL, call.shard, &record, sizeof(record), size), bytes_of(call.payload), size)
        return 0

    cdef int send_result(self, Call call, uint64_t commit, bytes outcome) except -1:
        cdef size_t size = len(outcome)
        cdef ResultRecord result = ResultRecord(call_id=call.id, commit=commit)
        memcpy(self.emit(call.origin, RESULT, call.shard, &result, sizeof(result), size), bytes_of(outcome), size)
        return 0

    def send_message(self, Peer peer not None, uint32_t shard, bytes message not None):
        """Send a message to the `control` of a peer."""
        memcpy(self.emit(peer, MESSAGE, shard, NULL, 0, len(message)), bytes_of(message), len(message))

    # ---------------------------------------------------------------- frames, and what followers are owed

    cdef int end_frame(self, Peer peer) except -1:
        """Add the commit indexes that the peer is owed, and send its frame."""
        cdef Follower follower
        if peer.owed:
            followers, peer.owed = peer.owed, []
            for follower in followers:
                follower.is_owed = False
                if not follower.is_retired and follower.sent_commit < min64(follower.group.commit, follower.next - 1):
                    self.send_heartbeat(follower, 0)
        return self.transmit(peer)

    cdef int transmit(self, Peer peer) except -1:
        """Fill in the head of the peer's frame, and send the frame with the records collected so far."""
        cdef size_t size = peer.out.size or FRAME_HEAD_SIZE
        cdef bytes frame = PyBytes_FromStringAndSize(<char*>peer.out.data if peer.out.size else NULL, size)
        cdef uint8_t* head = bytes_of(frame)
        head[0], head[1] = FRAME_VERSION, self.flags | (WANTS_ECHO if peer.is_pinged else 0)
        store16(head + 2, peer.gaps)
        store64(head + 4, self.session)
        store64(head + 12, peer.sent)
        store64(head + 20, peer.seen)
        peer.sent += size
        if peer.is_pinged:
            peer.awaited = peer.sent
            if not peer.waiting_since:
                # The tiny addition keeps the time from being 0, which means that no echo is due.
                peer.waiting_since = <double>self.time() + 1e-9
        peer.out.size, peer.seen_told, peer.is_pinged, peer.owes_echo = 0, peer.seen, False, False
        if peer.out.capacity > FRAME_SEND_SIZE:
            output_release(&peer.out)
        self.frames_sent += 1
        self.bytes_sent += size
        self.send_frame(peer.id, frame)
        return 0

    cdef int owe(self, Follower follower) except -1:
        """Note that a follower needs the commit index, which then goes with the next frame to its peer."""
        if not follower.is_owed and not follower.peer.is_down:
            follower.is_owed = True
            follower.peer.owed.append(follower)
            if follower.peer.flags & EAGER:
                self.notify(follower.peer, False)
        return 0

    cpdef int feed(self, Follower follower) except -1:
        """Send a follower the entries that it has not been sent."""
        cdef Group group = follower.group
        cdef Peer peer = follower.peer
        if follower.is_spared:
            return 0
        try:
            while follower.next <= group.last and not (follower.is_paused or follower.is_retired or peer.is_down):
                if peer.sent - peer.echoed + peer.out.size > FLIGHT_SIZE_MAX:
                    if not follower.is_blocked:
                        follower.is_blocked = True
                        peer.blocked.append(follower)
                    break
                self.send_append(follower, group.last)
        except EngineError as error:
            self.control.halt(group, error)
        return 0
