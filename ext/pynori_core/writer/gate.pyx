"""Holds each commit of a strong database until its members have agreed on it (`pynori/strong/DESIGN.md`).

**Invariant:** the files hold the commits 1 to *n* of the agreed sequence, and *n* itself, which is the *position*. It
advances by one at a time, in the transaction that has that commit's rows. The id of commit *n* is stored with it.

The writer executes its batches as usual. Before it commits, it *offers* their rows to an event loop, and waits for a
*verdict*. An offer without changes only asks whether the position is the latest one. The commits of other members come
as *agreed* batches, which need no verdict.

A *local* batch keeps the books of one instance, and needs none either, with one exception. An offer whose outcome is
not known may still be agreed, and its change vectors name etags that were rolled back. So a local batch takes etags
freely only while the gate is *settled*: its last offer of changes was accepted.
"""

cimport cython
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy, strlen

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_TOO_LARGE, E_UNKNOWN_OUTCOME, OK, Condition, ErrorDetail, Mutex, Output, Wake,
    atomic_load_pointer, condition_broadcast, condition_destroy, condition_init, condition_wait, error_clear, error_set,
    mutex_destroy, mutex_init, mutex_lock, mutex_unlock, output_init, output_release, wake_clear, wake_close, wake_open,
    wake_up,
)
from pynori_core.documents cimport (
    COMMAND_EXTEND, COMMAND_POSITION, COMMAND_PURGE, COMMAND_PUT, FRAME_BYTES_MAX, ITEM_NOTE,
    ITEM_REVISION, VECTOR_ENTRIES_MAX, VECTOR_TEXT_MAX, Command, ExtensionOrder, FrameHeader, VectorEntry,
    command_decode, frame_of_changes, known_write, position_write, tables_vector, vector_format,
)
from pynori_core.values cimport COMMAND_INDEX

cdef enum:
    RUN_AGAIN = -1                     # in place of an ErrorCode: the transaction has ended, and nobody is answered yet
    RUN_SINGLY = -2                    # the same, and the batches are too large for one offer

cdef const char* POSITION_KEY = "strong"
cdef const char* COMMIT_ID_KEY = "strong commit"
cdef const char* EPOCH_KEY = "strong epoch"
cdef uint64_t UNGATED_ID = <uint64_t>-1  # in place of the id of a commit, after a write that has passed no gate
UNGATED_COMMIT_ID = UNGATED_ID
STRONG_EPOCH = EPOCH_KEY.decode()
STRONG_POSITION = POSITION_KEY.decode()
STRONG_COMMIT_ID = COMMIT_ID_KEY.decode()

cdef enum GateStage:
    GATE_IDLE
    GATE_OFFERED
    GATE_TAKEN                         # The event loop owes a verdict.

cdef struct GateState:
    Mutex lock                         # guards `stage`, `verdict` and `is_closed`
    Condition decided
    GateStage stage
    int verdict                        # OK, RUN_AGAIN, or the ErrorCode that the callers get
    ErrorDetail reason                 # of a verdict that is an ErrorCode
    uint64_t commit_id                 # that an accepted offer of changes has got
    bint is_closed
    bint is_settled
    Wake wake
    # The offer. The writer changes it only while the gate is idle.
    uint64_t position
    uint64_t parent_id
    uint64_t last_etag
    bint has_changes
    Output frame
    Output receipts
    Output effects
    uint64_t ticket
    uint64_t loss_count                # how often these batches have been told to run again
    int vector_count
    VectorEntry vector[VECTOR_ENTRIES_MAX]


cdef int strong_write(Writer* writer, const char* key, uint64_t number) noexcept nogil:
    return position_write(&writer.tables, <const uint8_t*>key, strlen(key), <const uint8_t*>&number)


cdef int strong_advance(Writer* writer, const GateState* gate) noexcept nogil:
    return strong_write(writer, POSITION_KEY, gate.position + 1) or strong_write(writer, COMMIT_ID_KEY, gate.commit_id)


cdef int strong_leave(Writer* writer, bint* has_left) noexcept nogil:
    """Note that files which are written without a gate are no longer a prefix of their sequence, if they have one."""
    cdef uint64_t epoch = 0
    cdef uint64_t commit_id = 0
    cdef int code = strong_read(writer, EPOCH_KEY, &epoch) or strong_read(writer, COMMIT_ID_KEY, &commit_id)
    if code != OK:
        return code
    has_left[0] = epoch == 0 or commit_id == UNGATED_ID
    return OK if has_left[0] else strong_write(writer, COMMIT_ID_KEY, UNGATED_ID)


cdef bint is_rules_command(const Command* command) noexcept nogil:
    if command.header.kind != COMMAND_EXTEND or command.header.body_size <= sizeof(ExtensionOrder):
        return False
    cdef const ExtensionOrder* order = <const ExtensionOrder*>command.body
    return order.kind == ITEM_REVISION and command.body[sizeof(ExtensionOrder)] == REVISIONS_CONFIGURE


cdef bint sets_revision_rules(const UserTxn* user) noexcept nogil:
    cdef Command command
    if user.commands_size == 0:
        return False
    command_decode(user.commands, &command)
    return is_rules_command(&command)


cdef bint is_agreed(const UserTxn* user) noexcept nogil:
    return user.sequence != 0


cdef bint is_local_command(const Command* command) noexcept nogil:
    cdef const ExtensionOrder* order = <const ExtensionOrder*>command.body
    if command.header.kind == COMMAND_POSITION:
        return not is_shared_position(command)
    if command.header.kind != COMMAND_EXTEND:
        return command.header.kind in (COMMAND_PURGE, COMMAND_INDEX)
    return (order.kind == ITEM_NOTE and not is_agreed_note(command)) or is_rules_command(command)


cdef bint is_local(const UserTxn* user) noexcept nogil:
    cdef Command command
    cdef size_t offset = 0
    while offset < user.commands_size:
        command_decode(user.commands + offset, &command)
        if not is_local_command(&command):
            return False
        offset += command.header.size
    return user.ticket == 0


cdef bint are_all_local(const UserTxn* user) noexcept nogil:
    while user != NULL and is_local(user):
        user = user.next
    return user == NULL


cdef bint lacks_validation(Writer* writer, const UserTxn* user) noexcept nogil:
    """Whether a batch puts a document under a schema that this member has learned of since it took the batch."""
    cdef const uint8_t* keys = <const uint8_t*>atomic_load_pointer(&writer.validated_keys)
    cdef Command command
    cdef size_t offset = 0
    if keys == NULL or not user.met_no_schema:
        return False
    while offset < user.commands_size:
        command_decode(user.commands + offset, &command)
        if command.header.kind == COMMAND_PUT and is_in_collections(keys, &command):
            return True
        offset += command.header.size
    return False


cdef void describe_large_changes(ErrorDetail* error) noexcept nogil:
    error_set(error, E_TOO_LARGE, b"in a strong database, a transaction must change at most 127 MB and 1,310,720 "
              b"items, including revisions and deleted extensions")


cdef int refuse_large_changes(Writer* writer, uint64_t since, CommandFailure* failure) noexcept nogil:
    """Fail with E_TOO_LARGE if no offer could have the rows after an etag. An intent must not fail for that later."""
    cdef Output frame
    output_init(&frame, FRAME_BYTES_MAX)
    cdef int code = writer_flush(writer) or frame_of_changes(&writer.tables, since, &frame)
    output_release(&frame)
    if code == E_TOO_LARGE:
        failure.code = code
        error_clear(&failure.detail)
        describe_large_changes(&failure.detail)
    return code


cdef int gate_pass(GateState* gate, Writer* writer, const UserTxn* users, uint64_t since,
                   ErrorDetail* error) noexcept nogil:
    """Offer the rows after the etag `since`, and return OK if the transaction may commit and its callers be told."""
    gate.ticket = users.ticket if users.failure.code == OK else 0
    cdef int code = writer_flush(writer) or gate_prepare(gate, writer, since)
    if code == E_TOO_LARGE and users.next != NULL:
        return RUN_SINGLY
    if code == E_TOO_LARGE:
        describe_large_changes(error)
    if code != OK:
        error_set(error, code, b"the changes of the transaction cannot be read")
        return code
    if not gate.has_changes and are_all_local(users):
        return OK
    error_clear(&gate.reason)
    code = gate_await_verdict(gate)
    error[0] = gate.reason
    if code == OK and gate.has_changes and strong_advance(writer, gate) != OK:
        code = E_UNKNOWN_OUTCOME
    if gate.has_changes and code in (OK, E_UNKNOWN_OUTCOME):
        gate.is_settled = code == OK
    gate.loss_count += code == RUN_AGAIN
    if code == E_UNKNOWN_OUTCOME:
        error_set(error, code, b"the write may or may not be stored by the members of the database")
    elif code != OK and code != RUN_AGAIN:
        error_set(error, code, b"nothing was written, because the members of the database have not agreed")
    return code


cdef int gate_prepare(GateState* gate, Writer* writer, uint64_t since) noexcept nogil:
    cdef int code = gate.receipts.failure or gate.effects.failure or strong_read(writer, POSITION_KEY, &gate.position)
    code = code or strong_read(writer, COMMIT_ID_KEY, &gate.parent_id)
    code = code or frame_of_changes(&writer.tables, since, &gate.frame)
    gate.last_etag = writer.state.last_etag
    gate.has_changes = gate.frame.size > sizeof(FrameHeader) or gate.receipts.size != 0 or gate.effects.size != 0
    if gate.ticket or (gate.last_etag != since and not gate.is_settled):
        gate.has_changes = True
    if not writer.names_sequence:
        gate.vector_count = tables_vector(&writer.tables, gate.vector)
        return code or -min(gate.vector_count, 0)
    if gate.has_changes and code == OK:
        known_raise(writer, writer.author_id, gate.last_etag, VECTOR_ENTRIES_MAX - 1)
        code = known_write(&writer.tables, writer.known, writer.known_count)
    gate.vector_count = writer.known_count
    memcpy(gate.vector, writer.known, <size_t>writer.known_count * sizeof(VectorEntry))
    return code


cdef int gate_await_verdict(GateState* gate) noexcept nogil:
    cdef int verdict = E_CLOSED
    mutex_lock(&gate.lock)
    if not gate.is_closed:
        gate.stage = GATE_OFFERED
        wake_up(gate.wake)
        while gate.stage != GATE_IDLE:
            condition_wait(&gate.decided, &gate.lock)
        verdict = gate.verdict
    mutex_unlock(&gate.lock)
    return verdict


cdef void gate_release(GateState* gate, int verdict) noexcept nogil:
    """Let the writer go on. The lock is held."""
    gate.verdict = verdict
    gate.stage = GATE_IDLE
    condition_broadcast(&gate.decided)


@cython.final
cdef class Offer:
    """What a transaction has changed on top of the commit `position`. `vector` is what the members share after it."""

    cdef readonly uint64_t position
    cdef readonly uint64_t parent_id   # the id of that commit
    cdef readonly uint64_t last_etag
    cdef readonly bint has_changes
    cdef readonly bytes frame
    cdef readonly bytes receipts
    cdef readonly bytes effects
    cdef readonly str vector
    cdef readonly uint64_t ticket
    cdef readonly uint64_t loss_count


@cython.final
@cython.auto_pickle(False)
cdef class Gate:
    """The event loop's side of a gate. Each offer that it takes needs exactly one verdict."""

    cdef GateState state

    def __cinit__(self):
        mutex_init(&self.state.lock)
        condition_init(&self.state.decided)
        output_init(&self.state.frame, FRAME_BYTES_MAX)
        output_init(&self.state.receipts, FRAME_BYTES_MAX)
        output_init(&self.state.effects, FRAME_BYTES_MAX)
        self.state.wake = wake_open()
        if self.state.wake.reader < 0:
            raise OSError("cannot create a descriptor to wake the event loop")

    def __dealloc__(self):
        wake_close(self.state.wake)
        output_release(&self.state.frame)
        output_release(&self.state.receipts)
        output_release(&self.state.effects)
        condition_destroy(&self.state.decided)
        mutex_destroy(&self.state.lock)

    def fileno(self):
        """Return a descriptor that becomes readable with each offer."""
        return self.state.wake.reader

    def take(self):
        """Return the offer that waits, or None."""
        cdef GateState* gate = &self.state
        cdef Offer offer = Offer.__new__(Offer)
        cdef char text[VECTOR_TEXT_MAX]
        wake_clear(gate.wake)
        mutex_lock(&gate.lock)
        try:
            if gate.stage != GATE_OFFERED:
                return None
            offer.position = gate.position
            offer.parent_id = gate.parent_id
            offer.last_etag = gate.last_etag
            offer.has_changes = gate.has_changes
            offer.frame = gate.frame.data[:gate.frame.size]
            offer.receipts = gate.receipts.data[:gate.receipts.size] if gate.receipts.size else b""
            offer.effects = gate.effects.data[:gate.effects.size] if gate.effects.size else b""
            offer.ticket = gate.ticket
            offer.loss_count = gate.loss_count
            offer.vector = text[:vector_format(gate.vector, gate.vector_count, text)].decode()
            gate.stage = GATE_TAKEN
            return offer
        finally:
            mutex_unlock(&gate.lock)

    def accept(self, uint64_t commit_id):
        """Commit: the offer is the next commit of the sequence or, if it has no changes, its position is the latest."""
        self.state.commit_id = commit_id
        self.decide(OK, NULL)

    def retry(self):
        """Roll back, write the agreed batches that wait, and execute the offer's batches again."""
        self.decide(RUN_AGAIN, NULL)

    def fail(self, bint may_be_agreed, str reason not None):
        """Roll back, and tell the callers that nothing was written, or that the outcome is not known."""
        cdef bytes text = reason.encode()
        self.decide(E_UNKNOWN_OUTCOME if may_be_agreed else E_BUSY, text)

    cdef void decide(self, int verdict, const char* reason) noexcept:
        mutex_lock(&self.state.lock)
        if self.state.stage == GATE_TAKEN:
            if reason != NULL:
                error_set(&self.state.reason, verdict, b"%s", reason)
            gate_release(&self.state, verdict)
        mutex_unlock(&self.state.lock)

    def close(self):
        """Fail the present offer and all later ones."""
        cdef GateState* gate = &self.state
        mutex_lock(&gate.lock)
        gate.is_closed = True
        if gate.stage != GATE_IDLE:
            gate_release(gate, E_UNKNOWN_OUTCOME if gate.stage == GATE_TAKEN and gate.has_changes else E_CLOSED)
        mutex_unlock(&gate.lock)
