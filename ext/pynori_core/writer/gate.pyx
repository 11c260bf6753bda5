"""Holds each commit of a strong database until its members have agreed on it (`pynori/strong/DESIGN.md`).

**Invariant:** the files hold the commits 1 to *n* of the agreed sequence, and *n* itself, which is the *position*. It
advances by one at a time, in the transaction that has that commit's rows.

The writer executes its batches as usual. Before it commits, it *offers* their rows to an event loop, and waits for a
*verdict*. An offer without changes only asks whether the position is the latest one. The commits of other members come
as *agreed* batches, which need no verdict.
"""

cimport cython
from libc.stdint cimport uint8_t, uint64_t

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_NOT_FOUND, E_TOO_LARGE, E_UNKNOWN_OUTCOME, OK, Condition, ErrorDetail, Mutex, Output,
    condition_broadcast, condition_destroy, condition_init, condition_wait, error_set, mutex_destroy, mutex_init,
    mutex_lock, mutex_unlock, output_init, output_release,
)
from pynori_core.documents cimport (
    VECTOR_ENTRIES_MAX, VECTOR_TEXT_MAX, FrameHeader, VectorEntry, frame_of_changes, position_read, position_write,
    tables_vector, vector_format,
)

cdef enum:
    RUN_AGAIN = -1                     # in place of an ErrorCode: the transaction has ended, and nobody is answered yet
    OFFER_BYTES_MAX = 8388608          # An offer becomes one entry of a Raft log.
    POSITION_KEY_SIZE = 6

cdef const char* POSITION_KEY = "strong"
STRONG_POSITION = POSITION_KEY.decode()

cdef enum GateStage:
    GATE_IDLE
    GATE_OFFERED
    GATE_TAKEN                         # The event loop owes a verdict.

cdef struct GateState:
    Mutex lock                         # guards `stage`, `verdict` and `is_closed`
    Condition decided
    GateStage stage
    int verdict                        # OK, RUN_AGAIN, or the ErrorCode that the callers get
    bint is_closed
    int wake_fd
    # The offer. The writer changes it only while the gate is idle.
    uint64_t position
    uint64_t last_etag
    bint has_changes
    Output frame
    Output receipts
    int vector_count
    VectorEntry vector[VECTOR_ENTRIES_MAX]


cdef int strong_position_read(Writer* writer, uint64_t* position) noexcept nogil:
    position[0] = 0
    cdef int code = position_read(&writer.tables, <const uint8_t*>POSITION_KEY, POSITION_KEY_SIZE, position)
    return OK if code == E_NOT_FOUND else code


cdef int strong_position_write(Writer* writer, uint64_t position) noexcept nogil:
    return position_write(&writer.tables, <const uint8_t*>POSITION_KEY, POSITION_KEY_SIZE, <const uint8_t*>&position)


cdef int gate_pass(GateState* gate, Writer* writer, uint64_t since, ErrorDetail* error) noexcept nogil:
    """Offer the rows after the etag `since`, and return OK if the transaction may commit and its callers be told."""
    cdef int code = writer_flush(writer) or gate_prepare(gate, writer, since)
    if code == E_TOO_LARGE:
        error_set(error, code, b"a commit of a strong database must have at most 8 MB")
    if code != OK:
        error_set(error, code, b"the changes of the transaction cannot be read")
        return code
    code = gate_await_verdict(gate)
    if code == OK and gate.has_changes and strong_position_write(writer, gate.position + 1) != OK:
        code = E_UNKNOWN_OUTCOME
    if code == E_UNKNOWN_OUTCOME:
        error_set(error, code, b"the write may or may not be stored by the members of the database")
    elif code != OK and code != RUN_AGAIN:
        error_set(error, code, b"nothing was written, because the members of the database have not agreed")
    return code


cdef int gate_prepare(GateState* gate, Writer* writer, uint64_t since) noexcept nogil:
    cdef int code = gate.receipts.failure or strong_position_read(writer, &gate.position)
    code = code or frame_of_changes(&writer.tables, since, &gate.frame)
    gate.last_etag = writer.state.last_etag
    gate.has_changes = gate.frame.size > sizeof(FrameHeader) or gate.receipts.size != 0
    gate.vector_count = tables_vector(&writer.tables, gate.vector)
    return code or -min(gate.vector_count, 0)


cdef int gate_await_verdict(GateState* gate) noexcept nogil:
    cdef int verdict = E_CLOSED
    mutex_lock(&gate.lock)
    if not gate.is_closed:
        gate.stage = GATE_OFFERED
        wake_up(gate.wake_fd)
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
    """What a transaction has changed on top of the commit `position`. `vector` is the database's after it."""

    cdef readonly uint64_t position
    cdef readonly uint64_t last_etag
    cdef readonly bint has_changes
    cdef readonly bytes frame
    cdef readonly bytes receipts
    cdef readonly str vector


@cython.final
@cython.auto_pickle(False)
cdef class Gate:
    """The event loop's side of a gate. Each offer that it takes needs exactly one verdict."""

    cdef GateState state

    def __cinit__(self):
        mutex_init(&self.state.lock)
        condition_init(&self.state.decided)
        output_init(&self.state.frame, OFFER_BYTES_MAX)
        output_init(&self.state.receipts, OFFER_BYTES_MAX)
        self.state.wake_fd = wake_open()
        if self.state.wake_fd < 0:
            raise OSError("cannot create a descriptor to wake the event loop")

    def __dealloc__(self):
        if self.state.wake_fd >= 0:
            wake_close(self.state.wake_fd)
        output_release(&self.state.frame)
        output_release(&self.state.receipts)
        condition_destroy(&self.state.decided)
        mutex_destroy(&self.state.lock)

    def fileno(self):
        """Return a descriptor that becomes readable with each offer."""
        return self.state.wake_fd

    def take(self):
        """Return the offer that waits, or None."""
        cdef GateState* gate = &self.state
        cdef Offer offer = Offer.__new__(Offer)
        cdef char text[VECTOR_TEXT_MAX]
        wake_clear(gate.wake_fd)
        mutex_lock(&gate.lock)
        try:
            if gate.stage != GATE_OFFERED:
                return None
            offer.position = gate.position
            offer.last_etag = gate.last_etag
            offer.has_changes = gate.has_changes
            offer.frame = gate.frame.data[:gate.frame.size]
            offer.receipts = gate.receipts.data[:gate.receipts.size] if gate.receipts.size else b""
            offer.vector = text[:vector_format(gate.vector, gate.vector_count, text)].decode()
            gate.stage = GATE_TAKEN
            return offer
        finally:
            mutex_unlock(&gate.lock)

    def accept(self):
        """Commit: the offer is the next commit of the sequence or, if it has no changes, its position is the latest."""
        self.decide(OK)

    def retry(self):
        """Roll back, write the agreed batches that wait, and execute the offer's batches again."""
        self.decide(RUN_AGAIN)

    def fail(self, bint may_be_agreed):
        """Roll back, and tell the callers that nothing was written, or that the outcome is not known."""
        self.decide(E_UNKNOWN_OUTCOME if may_be_agreed else E_BUSY)

    cdef void decide(self, int verdict) noexcept:
        mutex_lock(&self.state.lock)
        if self.state.stage == GATE_TAKEN:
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
