"""Converts the outcome of a batch into Python results or an exception.

The writer runs without the GIL, so it leaves plain data: a buffer of result records (command.pxd), or a CommandFailure
with the index of the command that failed. A CommandResult points into that buffer, which all results of a batch share
and keep alive through a ResultsMemory. `Applied` summarizes the results of a replicated frame.
"""

cimport cython
from cpython.unicode cimport PyUnicode_DecodeUTF8
from libc.stdlib cimport free

from pynori_core.base cimport (
    E_COLLECTION_MISMATCH, E_CONCURRENCY, E_CONFLICT, E_INVALID, E_TOO_LARGE, error_exception, output_init,
)


# ---- results

cdef inline str decode(const uint8_t* text, size_t size):
    return PyUnicode_DecodeUTF8(<const char*>text, <Py_ssize_t>size, "replace")


cdef str vector_text(const VectorEntry* entries, int count):
    cdef char text[VECTOR_TEXT_MAX]
    cdef size_t size = vector_format(entries, count, text)
    return decode(<const uint8_t*>text, size)


@cython.final
@cython.no_gc
cdef class CommandResult:
    """What one command of a committed batch did. Texts are made when they are asked for."""

    def __init__(self, bytes record not None):
        """For pickle and copy."""
        if <size_t>len(record) < sizeof(ResultHeader) or (<const ResultHeader*><const char*>record).size != len(record):
            raise ValueError("these bytes are not the result of a command")
        self.owner = record
        self.record = <const ResultHeader*><const char*>record

    def __reduce__(self):
        return CommandResult, (self.record_bytes,)

    @property
    def record_bytes(self) -> bytes:
        """The bytes from which the constructor makes the same result."""
        return (<const char*>self.record)[:self.record.size]

    cdef const ResultHeader* header(self):
        return self.record

    @property
    def kind(self) -> str:
        """"PUT", "DELETE" or "PURGE"."""
        return KIND_NAMES[self.header().kind]

    @property
    def id(self) -> str:
        """The id as stored; as asked for when nothing was there to delete."""
        return decode(<const uint8_t*>self.header() + sizeof(ResultHeader), self.header().id_size)

    @property
    def collection(self) -> str:
        """The collection's name as first spelt; "" when nothing was there to delete."""
        cdef const ResultHeader* header = self.header()
        return decode(<const uint8_t*>header + sizeof(ResultHeader) + header.id_size, header.collection_size)

    @property
    def change_vector(self) -> str:
        """The change vector of the written row, or "" if there was nothing to delete."""
        cdef const ResultHeader* header = self.header()
        return vector_text(<const VectorEntry*>(<const uint8_t*>header + sizeof(ResultHeader) + header.id_size
                                                + header.collection_size), header.vector_count)

    @property
    def etag(self) -> int:
        """The etag of the written row, or 0 if nothing was written."""
        return self.header().etag

    @property
    def last_modified(self) -> str:
        """When it was written, as on the wire; "" when nothing was there to delete."""
        cdef char text[TIMESTAMP_TEXT_SIZE]
        if self.header().etag == 0:
            return ""
        timestamp_format(self.header().last_modified, text)
        return decode(<const uint8_t*>text, TIMESTAMP_TEXT_SIZE)

    @property
    def flags(self) -> str:
        """Flags of the document, comma separated."""
        cdef size_t size = 0
        cdef const char* words = flags_words(self.header().flags, &size)
        return "" if self.header().kind == COMMAND_PURGE else decode(<const uint8_t*>words, size)

    @property
    def deleted(self) -> bool:
        """For a delete, whether there was anything to delete."""
        return self.header().deleted != 0

    @property
    def payload(self) -> bytes:
        """For Batch.extend, the result in the kind's own format. The other properties describe the document."""
        cdef const ResultHeader* header = self.header()
        return (<const char*>header)[sizeof(ResultHeader) + header.id_size + header.collection_size
                                     + header.vector_count * sizeof(VectorEntry):header.size]

    @property
    def purged(self) -> int:
        """Of a purge: how many tombstones and departures went."""
        return self.header().flags if self.header().kind == COMMAND_PURGE else 0

    @property
    def transaction(self) -> int:
        """Number of the user transaction."""
        return self.header().user_txn

    def __repr__(self):
        return f"CommandResult({self.kind} {self.id!r} {self.change_vector})"


KIND_NAMES = {COMMAND_PUT: "PUT", COMMAND_DELETE: "DELETE", COMMAND_PURGE: "PURGE", COMMAND_CHECK: "CHECK",
              COMMAND_POSITION: "POSITION", COMMAND_VERSION: "VERSION", COMMAND_KNOWN: "KNOWN",
              COMMAND_RESOLVE: "RESOLVE", COMMAND_EXTEND: "EXTEND", COMMAND_RECEIPT: "RECEIPT",
              COMMAND_DELETE_PREFIX: "DELETE_PREFIX", COMMAND_DEPART: "DEPART"}
VERBS = {COMMAND_PUT: "Put", COMMAND_DELETE: "Delete", COMMAND_CHECK: "Check"}  # in the words of a refusal


@cython.final
@cython.internal
@cython.auto_pickle(False)
cdef class ResultsMemory:
    cdef void* data

    def __dealloc__(self):
        free(self.data)


cdef list command_results(Output* results):
    cdef list made = []
    cdef const uint8_t* here = results.data
    cdef CommandResult result
    if results.size == 0:
        return made
    cdef const uint8_t* end = here + results.size
    cdef ResultsMemory owner = ResultsMemory.__new__(ResultsMemory)
    owner.data = results.data
    output_init(results, results.limit_bytes)
    while here < end:
        result = CommandResult.__new__(CommandResult)
        result.record = <const ResultHeader*>here
        result.owner = owner
        made.append(result)
        here += result.record.size
    return made


@cython.final
cdef class Applied:
    """The outcome of a replicated frame: how many versions were `stored` or `ignored`, and the ids in `conflicts`."""

    def __repr__(self):
        return f"Applied(stored={self.stored}, ignored={self.ignored}, conflicts={self.conflicts})"


cdef Applied applied_results(const uint8_t* results, size_t size):
    cdef Applied made = Applied.__new__(Applied)
    cdef size_t position = 0
    cdef const ResultHeader* header
    made.conflicts = []
    while position < size:
        header = <const ResultHeader*>(results + position)
        if header.kind == COMMAND_VERSION:
            made.stored += header.deleted != VERSION_IGNORED
            made.ignored += header.deleted == VERSION_IGNORED
            if header.deleted == VERSION_CONFLICT:
                made.conflicts.append(decode(<const uint8_t*>header + sizeof(ResultHeader), header.id_size))
        position += header.size
    return made


# ---- failures

# Decode the command that caused a failure.
cdef void command_blamed(const CommandFailure* failure, const uint8_t* commands, Command* command) noexcept nogil:
    cdef size_t position = 0
    cdef uint32_t index = 0
    while index < failure.command:
        position += (<const CommandHeader*>(commands + position)).size
        index += 1
    command_decode(commands + position, command)


cdef object command_exception(const CommandFailure* failure, const uint8_t* commands, size_t size):
    cdef Command command
    exception = error_exception(&failure.detail)
    if failure.code not in (E_CONCURRENCY, E_COLLECTION_MISMATCH, E_CONFLICT, E_INVALID, E_TOO_LARGE):
        return exception
    command_blamed(failure, commands, &command)
    id = decode(command.id, command.header.id_size)
    if command.header.kind == COMMAND_EXTEND or (command.header.kind == COMMAND_CHECK and command.header.body_size):
        exception.refusal = failure.detail.offset
    elif failure.code == E_INVALID and failure.detail.offset == REFUSAL_SPELLING:
        exception.refusal = REFUSAL_SPELLING
    elif failure.code == E_INVALID or failure.code == E_TOO_LARGE or command.header.kind == COMMAND_GUARD:
        return exception
    elif failure.code == E_CONFLICT:
        seen = vector_text(failure.actual, <int>failure.actual_count)
        exception.args = (f"Document {id} is in conflict, and {VERBS[command.header.kind]} was called with an expected "
                          f"change vector. Its versions have seen {seen}.",)
    elif command.header.kind == COMMAND_RESOLVE:
        exception.args = (f"Document {id} has changed since its versions were resolved. "
                          "Optimistic concurrency violation, transaction will be aborted.",)
    elif failure.code == E_CONCURRENCY:
        verb = VERBS[command.header.kind]
        expected = decode(command.expected_text, command.header.expected_text_size)
        actual = vector_text(failure.actual, <int>failure.actual_count)
        is_there = f"has change vector {actual}" if failure.actual_count else "does not exist"
        asked = "expecting new document" if command.header.expected == EXPECT_NONE else f"with change vector {expected}"
        exception.args = (f"Document {id} {is_there}, but {verb} was called {asked}. "
                          "Optimistic concurrency violation, transaction will be aborted.",)
        exception.actual_change_vector = actual
        exception.expected_change_vector = expected
    exception.document_id = id
    exception.command_index = failure.command
    return exception
