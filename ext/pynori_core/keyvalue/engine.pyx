"""Runs all Raft groups of a node in rounds, with one frame for each peer, one batch and one sync per round.

A new call, a received frame or a finished sync only changes memory. At the end of that turn of the event loop,
`flush` sends the frames and then starts the sync, so a leader and its followers write at the same time. Every
unusual event (another term, a log that differs, a lost frame, a repeated call) is handed to `control`, the Python
side, which is a `pynori.keyvalue.callbacks.Callbacks`.

A write is appended to the leader's log, and answered when it has been applied. A linearizable read notes the commit
index, and waits until that is applied and a quorum has *confirmed* that the leader's term still holds. All reads of
one round share a confirmation. A follower that forwards a read can *vouch* for the term, which counts as its
confirmation.

No group has a timer. Frames are numbered and echoed, so a loss shows as a gap, and both sides then repeat what is open.

Invariants: an acknowledgement leaves only after the sync of its entries. Callers hear results from `flush` alone.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport load16, load32, load64, max64, min64, store64
from pynori_core.lsm cimport Batch

from pynori_core.base import EngineError


@cython.final
@cython.auto_pickle(False)
cdef class Engine(Frames):
    cdef object apply_entry, run_query
    cdef readonly list groups               # by shard; None: not open
    cdef readonly dict calls                # made here and not finished, by id
    cdef readonly uint64_t calls_bytes
    cdef uint64_t calls_max, calls_bytes_max
    cdef uint64_t next_id
    cdef uint64_t round                     # reads that arrive now wait for its confirmation
    cdef list fresh, asking, changed        # groups with entries to send, with new reads, and with watched changes
    cdef list promised, syncing             # groups that the next sync, and the running one, let acknowledge
    cdef list after_next, after_running     # callbacks for these syncs
    cdef list finished                      # calls of this node whose outcome is known
    cdef readonly bint is_syncing
    cdef bint is_closed
    cdef uint64_t syncing_bytes
    cdef double sync_began, synced_s        # of the running sync; the duration of recent ones, which decays
    cdef public bint is_restricted          # writes must ask `control`
    cdef public bint is_stalled             # the disk takes no entries
    cdef public bint is_lagging             # the replicas here may get no entries for a long time
    cdef public bint is_ticking
    cdef readonly uint64_t rounds, forwarded

    def __init__(
        self, control, machine, disk, network, loop, uint32_t shard_count, uint64_t session, uint64_t calls_max,
        uint64_t calls_bytes_max,
    ):
        self.control, self.disk, self.send_frame = control, disk, network.send
        if isinstance(disk.batch, Batch):
            self.batch, self.syncs = disk.batch, disk.syncs
        self.call_soon, self.time, self.flush_soon = loop.call_soon, loop.time, self.flush
        self.apply_entry, self.run_query = machine.apply, machine.query
        self.session = self.next_id = session
        self.calls_max, self.calls_bytes_max = calls_max, calls_bytes_max
        self.round = 1
        self.groups = [None] * shard_count
        self.calls = {}
        self.listed, self.fresh, self.asking, self.promised, self.syncing = [], [], [], [], []
        self.finished, self.changed, self.after_next, self.after_running = [], [], [], []

    cpdef Group group(self, uint32_t shard):
        if shard >= len(self.groups):
            raise ValueError(f"a shard must be below {len(self.groups)}, got {shard}")
        found = self.groups[shard]
        return self.control.open_group(shard) if found is None else found

    def flush(self):
        """End a turn of the event loop: deliver results, send entries and frames, write the batch and start a sync."""
        cdef Group group
        cdef Follower follower
        cdef Peer peer
        try:
            self.deliver()
        finally:
            self.is_scheduled = False
        if self.is_closed:
            if self.finished:
                self.schedule()
            return
        groups, self.fresh = self.fresh, []
        for group in groups:
            group.is_fresh = False
            for follower in group.followers:
                self.feed(follower)
        groups, self.asking = self.asking, []
        for group in groups:
            group.is_asking = False
            self.ask(group, False)
        self.round += 1
        peers, self.listed = self.listed, []
        for peer in peers:
            self.end_frame(peer)
            peer.is_listed = False
        self.write_round()
        if self.finished or self.changed:
            self.schedule()
        if not self.is_ticking:
            self.control.wake()

    def close(self):
        """Send what is ready. From then on nothing is sent or written, and calls are refused."""
        if not self.is_closed:
            self.flush()
        self.is_closed = True

    cdef int deliver(self) except -1:
        cdef Call call
        if self.changed:
            groups, self.changed = self.changed, []
            self.control.applied(groups)
        finished, self.finished = self.finished, []
        for call in finished:
            outcome = call.outcome
            try:
                call.done(call.decode(outcome) if type(outcome) is bytes else outcome)
            except Exception as error:  # the other callers must still get their results
                self.control.callback_failed(error)
        return 0

    # ---------------------------------------------------------------- the disk

    def after_sync(self, callback):
        """Call back when all that the batch has got so far is durable."""
        self.after_next.append(callback)
        self.touch(None)

    cdef int promise(self, Group group, uint64_t index) except -1:
        """Acknowledge the log up to an index, once it is durable."""
        if group.promised_term != group.term or index > group.promised or not group.is_promised:
            group.promised, group.promised_term = index, group.term
        if not group.is_promised:
            group.is_promised = True
            self.promised.append(group)
        return self.schedule()

    cdef int write_round(self) except -1:
        cdef Group group
        try:
            self.settle()
        except EngineError as error:
            self.control.write_failed(error)
            return 0
        if self.is_syncing or not (self.promised or self.after_next):
            return 0
        self.syncing, self.promised = self.promised, []
        self.after_running, self.after_next = self.after_next, []
        for group in self.syncing:
            group.is_promised = False
            group.syncing, group.syncing_term = group.promised, group.promised_term
        self.is_syncing, self.sync_began = True, self.time()
        self.syncing_bytes = self.unsynced_bytes
        self.rounds += 1
        self.disk.sync()
        return 0

    @property
    def sync_s(self):
        """How long syncs take at present, rather more than less."""
        return max(self.synced_s, <double>self.time() - self.sync_began if self.is_syncing else 0.0)

    def synced(self):
        """The sync that `disk.sync` has started has succeeded."""
        cdef Group group
        groups, callbacks, self.syncing, self.after_running = self.syncing, self.after_running, [], []
        self.is_syncing = False
        self.synced_s = max(self.synced_s * 0.75, <double>self.time() - self.sync_began)
        self.unsynced_bytes -= self.syncing_bytes
        self.schedule()
        for group in groups:
            if group.syncing_term != group.term:
                continue
            if group.is_leader:
                group.durable = group.syncing
                try:
                    self.advance(group)
                except EngineError as error:
                    self.control.halt(group, error)
            elif group.sender is not None:
                self.send_append_ack(group.sender, group.shard, group.term, group.syncing)
        for callback in callbacks:
            callback()

    # ---------------------------------------------------------------- the log

    cpdef uint64_t propose(self, Group group, uint8_t kind, bytes payload, uint64_t call_id=0) except 0:
        """Append an entry to a leader's log; returns its index."""
        cdef bytes entry = PyBytes_FromStringAndSize(NULL, ENTRY_HEAD_SIZE + len(payload))
        cdef uint8_t* at = bytes_of(entry)
        self.check(group, group.is_leader, "only a leader creates entries")
        store64(at, group.term)
        store64(at + 8, self.shard_time(group))
        store64(at + 16, call_id)
        at[24] = kind
        memcpy(at + ENTRY_HEAD_SIZE, bytes_of(payload), len(payload))
        self.extend(group, entry)
        if not group.is_fresh:
            group.is_fresh = True
            self.fresh.append(group)
        self.promise(group, group.last)
        return group.last

    cpdef int advance(self, Group group) except -1:
        """Commit what a quorum has, if that includes an entry of this term."""
        cdef uint64_t index = quorum_reached(group, group.durable, False)
        cdef Follower follower
        if not group.is_leader or index <= group.commit or index < group.lead_start:
            return 0
        self.check(group, self.term_at(group, index) == <int64_t>group.term, "a leader commits in its own term")
        group.commit = index
        for follower in group.followers:
            self.owe(follower)
        return self.apply(group)

    cpdef int apply(self, Group group) except -1:
        """Apply what is committed, and finish the calls that have waited for it."""
        cdef Py_ssize_t spare
        if group.is_halted or group.applied == group.commit:
            return 0
        try:
            self.check(group, group.applied < group.commit <= group.last, "applied <= committed <= last index")
            while group.applied < group.commit:
                self.apply_next(group)
        except EngineError as error:
            self.control.halt(group, error)
            return 0
        spare = len(group.tail) - <Py_ssize_t>(group.last - group.applied)
        if spare > 0:
            del group.tail[:spare]
        if group.is_watched:
            self.changed.append(group)
        if group.reads:
            self.release_reads(group)
        return 0

    cdef int apply_next(self, Group group) except -1:
        cdef uint64_t index = group.applied + 1
        cdef bytes entry = self.entry(group, index)
        cdef const uint8_t* head = bytes_of(entry)
        cdef uint8_t version[17]
        outcome = None
        if head[24] != CHANGE_ENTRY and not key_put(self, group, index, entry):
            outcome = self.apply_entry(group, index, entry)
        if outcome is not None:
            self.disk.batch.put(group.log_store, log_key(index) + b"o", outcome)
        group.applied, group.stamp = index, load64(head + 8)
        self.touch(group)
        if head[24] == CHANGE_ENTRY:
            self.control.apply_change(group, entry)
        elif group.writes:
            call = group.writes.pop(index, None)
            if call is not None:
                if outcome is None:
                    version[0] = 0
                    memcpy(version + 1, head, 8)
                    store64(version + 9, index)
                    outcome = PyBytes_FromStringAndSize(<char*>version, 17)
                self.finish(<Call>call, outcome)
        return 0

    # ---------------------------------------------------------------- frames in

    def receive(self, Peer peer not None, bytes frame not None):
        """Take a frame. Raises: ValueError if it is malformed."""
        cdef const uint8_t* at = bytes_of(frame)
        cdef const uint8_t* end = at + len(frame)
        cdef const uint8_t* data
        cdef Record record
        cdef size_t size, count, position
        cdef bint is_current
        if len(frame) < FRAME_HEAD_SIZE or at[0] != FRAME_VERSION:
            raise ValueError(f"a frame must have version {FRAME_VERSION} and a complete head")
        if not self.take_head(peer, at, len(frame)):
            return
        is_current = self.session < load64(at + 20) <= peer.sent
        at += FRAME_HEAD_SIZE
        while at < end:
            if end - at < RECORD_HEAD_SIZE:
                raise ValueError("a record must have a complete head")
            count, size = at[1], load32(at + 4)
            if count > NUMBERS_MAX or <size_t>(end - at) < RECORD_HEAD_SIZE + 8 * count + size:
                raise ValueError("a record must end within its frame")
            for position in range(<size_t>NUMBERS_MAX):
                record.numbers[position] = load64(at + RECORD_HEAD_SIZE + 8 * position) if position < count else 0
            data = at + RECORD_HEAD_SIZE + 8 * count
            try:
                self.take_record(peer, at[0], load16(at + 2), &record, data, size, is_current)
            except EngineError as error:
                self.control.halt(self.groups[load16(at + 2)], error)
            at = data + size

    cdef int take_head(self, Peer peer, const uint8_t* head, size_t size) except -1:
        """Returns whether the frame is newer than all before it."""
        cdef uint64_t position = load64(head + 12), echo = load64(head + 20)
        cdef bint is_new = load64(head + 4) != peer.session, has_gap = load16(head + 2) != peer.gaps_told
        cdef bint is_heard = peer.echoed < echo <= peer.sent
        cdef uint32_t flags = head[1] & ~WANTS_ECHO
        cdef Follower follower
        if is_new:
            self.control.meet(peer, load64(head + 4))
        if position < peer.seen:
            return False
        if position > peer.seen:
            peer.gaps += 1
            has_gap = True
        peer.seen, peer.gaps_told = position + size, load16(head + 2)
        if head[1] & WANTS_ECHO:
            peer.owes_echo = True
            if peer.seen - peer.seen_told > ECHO_SIZE or size == FRAME_HEAD_SIZE:
                self.notify(peer, False)
        if is_heard:
            peer.echoed, peer.heard_at, peer.is_late = echo, self.time(), False
            peer.waiting_since = 0 if echo >= peer.awaited else peer.heard_at
        if flags != peer.flags:
            peer.flags = flags
            self.control.flags_changed()
        if is_new or has_gap or peer.is_down:
            self.control.repair(peer, is_new, is_heard)
        if peer.blocked and is_heard:
            followers, peer.blocked = peer.blocked, []
            for follower in followers:
                follower.is_blocked = False
                self.feed(follower)
        if not self.is_ticking:
            self.control.wake()
        return True

    cdef int take_record(
        self, Peer peer, uint8_t kind, uint32_t shard, const Record* record, const uint8_t* data, size_t size,
        bint is_current,
    ) except -1:
        """Handle one record. `is_current` says that its frame was made for this process."""
        cdef Group group
        if kind == MESSAGE:
            self.control.take_message(peer, shard, PyBytes_FromStringAndSize(<char*>data, size))
            return 0
        group = self.group(shard)
        if kind == APPEND:
            if self.accept_leader(group, peer, record.append.term):
                self.take_append(group, &record.append, data, size)
        elif kind == APPEND_ACK:
            self.take_append_ack(group, peer, &record.append_ack)
        elif kind == HEARTBEAT:
            if self.accept_leader(group, peer, record.heartbeat.term):
                self.take_heartbeat(group, &record.heartbeat)
        elif kind == CONFIRMATION:
            self.take_confirmation(group, peer, &record.confirmation)
        elif kind == CALL:
            self.take_call(group, peer, &record.call, PyBytes_FromStringAndSize(<char*>data, size), is_current)
        elif kind == RESULT:
            call = self.calls.get(record.result.call_id)
            group.route_commit = max64(group.route_commit, record.result.commit)
            if call is not None:
                self.finish(<Call>call, PyBytes_FromStringAndSize(<char*>data, size))
        else:
            raise ValueError(f"a record has the unknown kind {kind}")
        return 0

    cdef int accept_leader(self, Group group, Peer peer, uint64_t term) except -1:
        """Return whether the group follows this peer in this term, which `control` may have to arrange first."""
        if group.term == term and group.leader is peer:
            return True
        return <bint>self.control.follow(group, peer, term)

    cdef int take_append(self, Group group, const AppendRecord* append, const uint8_t* at, size_t size) except -1:
        cdef uint64_t index = append.previous_index
        cdef int64_t offset
        if self.is_stalled and size:
            self.control.entries_dropped(group.leader)
            return 0
        if index < group.commit:
            self.check_committed(group, index, append.previous_term)
        if not group.is_member or (
            index >= group.commit and self.term_at(group, index) != <int64_t>append.previous_term
        ):
            self.check(group, not group.is_member or index > group.commit, "a leader has all committed entries")
            self.control.reject_append(group, index, append.previous_term)
            return 0
        offset = <int64_t>append.shard_time - <int64_t>(<double>self.time() * 1000)
        if group.stored_wall_offset or not -CLOCK_DRIFT_MS <= offset - group.clock_offset <= CLOCK_DRIFT_MS:
            self.touch(group)  # the stored shard time must be the leader's, from the batch of its entries on
        group.clock_offset = offset
        group.stored_wall_offset = 0
        return self.take_entries(group, index, at, at + size, append.commit)

    cdef int check_committed(self, Group group, uint64_t index, uint64_t term) except -1:
        """Halt if the leader has another entry than a committed one, as it can after a majority was rolled back."""
        cdef int64_t own_term = self.term_at(group, index)  # not known if the log is truncated
        return self.check(group, own_term == -1 or own_term == <int64_t>term, "a leader has all committed entries")

    cdef int take_entries(
        self, Group group, uint64_t index, const uint8_t* at, const uint8_t* end, uint64_t commit
    ) except -1:
        cdef size_t size
        while at < end:
            size = load32(at) if end - at >= 4 else 0
            if size < ENTRY_HEAD_SIZE or size > <size_t>(end - at - 4):
                raise ValueError("an entry must have a head, and end within its record")
            index += 1
            if index < group.commit:
                self.check_committed(group, index, load64(at + 4))
            if group.commit <= index <= group.last and self.term_at(group, index) != <int64_t>load64(at + 4):
                self.control.cut_log(group, index)
            if index > group.last:
                self.extend(group, PyBytes_FromStringAndSize(<char*>at + 4, size))
            at += 4 + size
        self.promise(group, max64(index, group.commit))
        group.commit = max64(group.commit, min64(commit, index))
        return self.apply(group)

    cdef int take_heartbeat(self, Group group, const HeartbeatRecord* heartbeat) except -1:
        cdef uint64_t index = min64(heartbeat.commit, group.last)
        if heartbeat.round:
            self.send_confirmation(group.leader, group.shard, group.term, heartbeat.round)
        # Only at an entry of the leader's own term is this log sure to be the leader's.
        if index > group.commit and self.term_at(group, index) == <int64_t>group.term:
            group.commit = index
            self.apply(group)
        return 0

    cdef Follower responder(self, Group group, Peer peer, uint64_t term):
        """Return the follower behind a response, or None if this node does not lead it in that term."""
        cdef Follower follower
        if group.is_leader and group.term == term:
            for follower in group.followers:
                if follower.peer is peer:
                    return follower
        return None

    cdef int take_confirmation(self, Group group, Peer peer, const ConfirmationRecord* confirmation) except -1:
        cdef Follower follower = self.responder(group, peer, confirmation.term)
        if follower is None:
            return 0
        follower.confirmed = max64(follower.confirmed, confirmation.round)
        return self.release_reads(group)

    cdef int take_append_ack(self, Group group, Peer peer, const AppendAckRecord* ack) except -1:
        cdef Follower follower = self.responder(group, peer, ack.term)
        if follower is None:
            return 0
        if ack.match_index > group.last:
            raise ValueError("an acknowledgement must name an entry of the log")
        follower.match = max64(follower.match, ack.match_index)
        if follower.is_paused and ack.match_index + 1 >= follower.next:
            follower.is_paused = False
            follower.next = follower.match + 1
            self.feed(follower)
        follower.next = max64(follower.next, follower.match + 1)
        return self.advance(group)

    # ---------------------------------------------------------------- calls

    def submit(self, uint32_t shard, uint32_t kind, bytes payload not None, done, decode, double timeout_s):
        """Have a call served by the shard's leader. `done` gets `decode` of the outcome, or an error."""
        cdef Call call = Call.__new__(Call)
        if shard >= len(self.groups):
            raise ValueError(f"a shard must be below {len(self.groups)}, got {shard}")
        self.next_id += 1
        call.id, call.shard, call.kind, call.payload = self.next_id, shard, kind, payload
        call.done, call.decode, call.deadline = done, decode, <double>self.time() + timeout_s
        self.calls[call.id] = call
        self.calls_bytes += len(payload)
        if self.is_closed or <uint64_t>len(self.calls) > self.calls_max or self.calls_bytes > self.calls_bytes_max:
            self.control.turn_away(call)
        else:
            self.route(call)

    cpdef bint serves_stale_reads(self, Group group) except -1:
        """Return whether stale reads are served here. A replica that lags serves them only while it has no leader."""
        if group.is_halted or not (group.is_leader or group.is_local):
            return False
        if not group.applied:  # its files may be lost, and other replicas may have keys
            return False
        return group.is_leader or not self.is_lagging or group.route is None or group.route.is_down

    cpdef int route(self, Call call) except -1:
        """Serve a call of this node, forward it, or leave it with `control` until there is a leader."""
        cdef Group group
        cdef Peer peer
        cdef bint is_vouched
        if call.is_over or self.is_closed:
            return 0
        call.target = None
        try:
            group = self.group(call.shard)
            peer = group.route
            if call.kind == STALE_CALL and self.serves_stale_reads(group):
                if not group.is_leader and peer is None:
                    self.control.seek_leader(group)
                call.now = self.shard_time(group)
                return self.answer(group, call)
            if group.is_leader:
                return self.serve(group, call, False)
        except EngineError as error:
            self.control.fail(call, error)
            return 0
        if peer is None or peer.is_down:
            self.control.park(group, call)
            return 0
        call.target = peer
        call.attempt += 1
        call.open_attempts += 1
        if not call.first_term:
            call.after = max64(group.commit, group.route_commit)
        is_vouched = group.term == group.route_term and group.is_member and not group.is_silent
        self.send_call(peer, call, group.route_term, is_vouched)
        call.first_term = call.first_term or group.route_term
        self.forwarded += 1
        return 0

    cdef int take_call(
        self, Group group, Peer peer, const CallRecord* record, bytes payload, bint is_current
    ) except -1:
        cdef Call call = Call.__new__(Call)
        cdef Follower follower
        cdef bint is_vouched = False
        call.id = record.id
        call.kind = record.options & CALL_KIND_MASK
        call.attempt = record.options >> ATTEMPT_SHIFT
        call.first_term = record.first_term
        call.after = record.after
        call.shard = group.shard
        call.payload = payload
        call.origin = peer
        if call.kind > STALE_CALL or not payload:
            raise ValueError("a call must have a known kind and a payload")
        if not group.is_leader or group.term != record.term:
            # An earlier process of this node may have taken a frame that was not made for this one.
            self.control.redirect(group, call, is_current)
        elif call.kind == STALE_CALL:
            call.now = self.shard_time(group)
            self.answer(group, call)
        elif call.kind <= SHRINK_CALL and not call.first_term and call.after < group.recent:
            self.control.redirect(group, call, True)
        else:
            if record.options & VOUCHED and call.kind > SHRINK_CALL:
                for follower in group.followers:
                    is_vouched |= follower.peer is peer and follower.is_voter
            self.serve(group, call, is_vouched)
        return 0

    cdef int serve(self, Group group, Call call, bint is_vouched) except -1:
        """Serve a call as leader. `is_vouched`: it is from a voter that was in this term after the call began."""
        if call.kind <= SHRINK_CALL:
            if (call.first_term or group.transferee or self.is_restricted) and not self.control.admit(group, call):
                return 0
            if len(group.tail) > 1 and load64(bytes_of(group.tail[0]) + 8) + STUCK_MS < self.shard_time(group):
                self.control.redirect(group, call, True)
                return 0
            if not call.first_term:
                call.first_term, call.after = group.term, group.commit
            call.open_attempts += 1
            group.writes[self.propose(group, COMMAND_ENTRY, call.payload, call.id)] = call
            return 0
        call.index, call.now = max64(group.commit, group.lead_start), self.shard_time(group)
        call.round = 0 if group.quorum <= 1u + is_vouched else self.round
        if not call.round and group.applied >= call.index:
            return self.answer(group, call)
        group.reads.append(call)
        if call.round and not group.is_asking:
            group.is_asking = True
            self.asking.append(group)
            self.schedule()
        return 0

    def ask_all(self, Group group not None):
        """Ask all voters to confirm the term for the reads that wait."""
        self.ask(group, True)
        self.round += 1

    cdef int ask(self, Group group, bint asks_all) except -1:
        """Ask as many voters as a quorum needs, and those that are late in addition."""
        cdef Follower follower
        cdef uint32_t count = 1
        for follower in group.followers:
            if follower.is_voter and not follower.peer.is_down and (asks_all or count < group.quorum):
                self.send_heartbeat(follower, self.round)
                count += not (follower.peer.is_late or follower.peer.flags & UNFIT)
        return 0

    cdef int release_reads(self, Group group) except -1:
        cdef uint64_t confirmed = quorum_reached(group, <uint64_t>-1, True)
        cdef Call call
        calls, group.reads = group.reads, []
        for call in calls:
            if call.round <= confirmed and call.index <= group.applied:
                self.answer(group, call)
            else:
                group.reads.append(call)
        return 0

    cpdef int answer(self, Group group, Call call) except -1:
        """Run a query against what is applied."""
        try:
            if call.kind == INSPECT_CALL:
                outcome = self.control.inspect(group, call.payload)
            else:
                outcome = key_get(self, group, call.payload)
                if outcome is None:
                    outcome = self.run_query(group, call.payload, call.now, call.kind == STALE_CALL)
        except Exception as error:  # whatever it is, it belongs to this call
            self.control.query_failed(group, call, error)
            return 0
        if outcome is None:
            self.control.defer(group, call)
            return 0
        return self.finish(call, outcome)

    cpdef int finish(self, Call call, object outcome) except -1:
        """End a call with the bytes of its outcome; a call of this node also with an error."""
        if call.is_over:
            return 0
        call.is_over = True
        if call.origin is None:
            del self.calls[call.id]
            self.calls_bytes -= len(call.payload)
            call.outcome = outcome
            self.finished.append(call)
            return self.schedule()
        return self.send_result(call, (<Group>self.groups[call.shard]).commit, outcome)
