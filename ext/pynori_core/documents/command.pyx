"""Builds a batch: encodes the commands of one user transaction as flat records that the writer runs without the GIL.

Each method of `Batch` validates its arguments, parses any JSON into a binary document, and appends one record to a
buffer. command.pxd gives the layout. Everything that can be done without the database is done here, on the caller's
thread.

The *key* of an id or collection name is its lower-cased form. The *expected* change vector is the one that the stored
document must have. The *source* change vector is the one that the document had where it comes from. An *order* is a
struct of arguments at the start of a command's body, such as PurgeOrder; it has nothing to do with sorting. A write is
*exact* if the cluster has agreed on its change vector, so that this database adds no entry of its own.
"""

from pynori_core.base import DueDateError

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.unicode cimport PyUnicode_AsUTF8AndSize
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memset

from pynori_core.base cimport (
    E_INVALID, E_IO, E_NO_MEMORY, E_TOO_LARGE, OK, atomic_load_pointer, compare_swap_pointer, error_clear, error_set,
    output_append, output_init, output_release, output_reserve, raise_error, unlikely,
)
from pynori_core.encoding cimport (
    BUILDER_DOCUMENT, BUILDER_KEEP_BYTES_MAX, JSON_DOCUMENT, JSON_FINITE, BlittableValue, BuilderSlot,
    builder_collection, builder_copy, builder_init, builder_release, document_view, due_date_wrong, json_parse,
)

cdef enum:
    BUILDERS_KEPT = 4                  # idle builders that are pooled, so that their memory is reused

cdef Builder* kept_builders[BUILDERS_KEPT]


cdef void command_failure_release(CommandFailure* failure) noexcept nogil:
    free(failure.actual)
    failure.actual = NULL


cdef void command_decode(const uint8_t* record, Command* command) noexcept nogil:
    cdef const CommandHeader* header = <const CommandHeader*>record
    command.header = header
    command.expected = <const VectorEntry*>(record + sizeof(CommandHeader))
    command.source = command.expected + header.expected_count
    command.id = <const uint8_t*>(command.source + header.source_count)
    command.key = command.id + header.id_size
    command.collection = command.key + header.key_size
    command.collection_key = command.collection + header.collection_size
    command.expected_text = command.collection_key + header.collection_key_size
    command.body = command.expected_text + header.expected_text_size


# ---- a lock-free pool of builders, which are expensive to create; if it is empty, a new one is created

cdef Builder* builder_borrow() noexcept nogil:
    cdef Builder* builder
    cdef int index
    for index in range(BUILDERS_KEPT):
        builder = <Builder*>atomic_load_pointer(<void**>&kept_builders[index])
        if builder != NULL and compare_swap_pointer(<void**>&kept_builders[index], builder, NULL):
            return builder
    builder = <Builder*>calloc(1, sizeof(Builder))
    if builder != NULL and builder_init(builder) != OK:
        free(builder)
        return NULL
    return builder


cdef void builder_return(Builder* builder) noexcept nogil:
    """Put a builder back into the pool. Free it instead if the pool is full or its buffers have grown large."""
    cdef bint is_large = max(builder.capacity, builder.slot_capacity * sizeof(BuilderSlot)) > BUILDER_KEEP_BYTES_MAX
    cdef int index
    for index in range(0 if is_large else BUILDERS_KEPT):
        if compare_swap_pointer(<void**>&kept_builders[index], NULL, builder):
            return
    builder_release(builder)
    free(builder)


# ---- making records

cdef int expected_parse(CommandHeader* header, const char* text, size_t size, VectorEntry* entries) noexcept nogil:
    """Set what the command expects from the text of a change vector.

    An empty text requires that there is no document, and an invalid one never matches. Overlong text is truncated."""
    cdef int count
    if size == 0:
        header.expected = EXPECT_NONE
        return OK
    count = vector_parse(text, size, entries, VECTOR_ENTRIES_MAX)
    header.expected = EXPECT_VECTOR if count > 0 else EXPECT_NEVER
    header.expected_count = <uint16_t>(count if count > 0 else 0)
    header.expected_text_size = <uint32_t>(size if size < VECTOR_TEXT_MAX else VECTOR_TEXT_MAX)
    return OK


cdef int collection_check(const uint8_t* name, size_t size, ErrorDetail* error) noexcept nogil:
    cdef size_t index
    if size > COLLECTION_NAME_SIZE_MAX:
        error_set(error, E_TOO_LARGE, b"a collection name must have at most 512 bytes (COLLECTION_NAME_SIZE_MAX)")
        return E_TOO_LARGE
    for index in range(size):
        if name[index] < 0x20 or name[index] == 0x7F:
            error_set(error, E_INVALID, b"a collection name must not contain control characters")
            return E_INVALID
    return OK


cdef void record_write(Output* records, CommandHeader* header, const VectorEntry* expected, const VectorEntry* source,
                       const uint8_t* id, const uint8_t* key, const uint8_t* collection,
                       const uint8_t* collection_key, const uint8_t* expected_text, const uint8_t* order,
                       size_t order_size, const uint8_t* body) noexcept nogil:
    """Append one record, padded to a multiple of 8 bytes. `header.body_size` includes both `order` and `body`."""
    cdef size_t size = sizeof(CommandHeader)
    size += (<size_t>header.expected_count + header.source_count) * sizeof(VectorEntry)
    size += header.id_size + header.key_size + header.collection_size + header.collection_key_size
    size += <size_t>header.expected_text_size + header.body_size
    cdef size_t padding = (8 - size % 8) % 8
    cdef uint64_t zero = 0
    if not output_reserve(records, size + padding):
        return
    header.size = <uint32_t>(size + padding)
    output_append(records, header, sizeof(CommandHeader))
    output_append(records, expected, header.expected_count * sizeof(VectorEntry))
    output_append(records, source, header.source_count * sizeof(VectorEntry))
    output_append(records, id, header.id_size)
    output_append(records, key, header.key_size)
    output_append(records, collection, header.collection_size)
    output_append(records, collection_key, header.collection_key_size)
    output_append(records, expected_text, header.expected_text_size)
    output_append(records, order, order_size)
    output_append(records, body, header.body_size - order_size)
    output_append(records, &zero, padding)


cdef inline bint has_prefix_id(const CommandParts* parts) noexcept nogil:
    """Return whether the id is a prefix to which a generated number is appended.

    A final "/" always makes it one. The batch's own separator does so only if no stored version is expected."""
    cdef size_t size = parts.separator.size
    if parts.id_size > 0 and parts.id[parts.id_size - 1] == c'/':
        return True
    if size == 0 or parts.id_size < size or parts.expected_size != 0:
        return False
    return memcmp(parts.id + parts.id_size - size, parts.separator.text, size) == 0


cdef int command_make(Output* records, const CommandParts* parts, ErrorDetail* error) noexcept nogil:
    cdef CommandHeader header
    cdef VectorEntry expected_entries[VECTOR_ENTRIES_MAX]
    cdef VectorEntry source_entries[VECTOR_ENTRIES_MAX]
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint8_t collection_key[ID_KEY_SIZE_MAX]
    cdef char made[GUID_TEXT_SIZE]
    cdef uint64_t spelling = 0
    cdef const uint8_t* id = parts.id
    cdef size_t id_size = parts.id_size
    cdef int count
    memset(&header, 0, sizeof(CommandHeader))
    if id_size == 0 and parts.kind == COMMAND_PUT:
        if not identifier_guid(made):
            error_set(error, E_IO, b"cannot get random bytes from the system")
            return E_IO
        id = <const uint8_t*>made
        id_size = GUID_TEXT_SIZE
    header.kind = <uint8_t>parts.kind
    header.make_id = parts.kind == COMMAND_PUT and has_prefix_id(parts)
    if identifier_check(id, id_size, error) != OK or collection_check(parts.collection, parts.collection_size,
                                                                      error) != OK:
        return error.code
    if header.make_id and id_size + ID_NUMBER_DIGITS + 5 > ID_SIZE_MAX:
        error_set(error, E_TOO_LARGE, b"the generated id would have more than 512 bytes (ID_SIZE_BYTES_MAX)")
        return E_TOO_LARGE
    header.id_size = <uint16_t>id_size
    header.key_size = <uint16_t>identifier_key(id, id_size, key)
    header.spelling_known = identifier_spelling(id, header.id_size, key, header.key_size, &spelling)
    header.spelling = spelling
    header.collection_size = <uint16_t>parts.collection_size
    header.collection_key_size = <uint16_t>identifier_key(parts.collection, parts.collection_size, collection_key)
    header.body_size = <uint32_t>(parts.order_size + parts.body_size)
    if parts.expected != NULL:
        expected_parse(&header, parts.expected, parts.expected_size, expected_entries)
    if parts.source != NULL:
        count = vector_parse(parts.source, parts.source_size, source_entries, VECTOR_ENTRIES_MAX)
        if count < 0:
            error_set(error, E_INVALID, b"the source change vector is invalid")
            return E_INVALID
        header.source_count = <uint16_t>count
    if parts.exact and header.source_count == 0:
        error_set(error, E_INVALID, b"an exact write must have a source change vector")
        return E_INVALID
    header.exact = <uint8_t>parts.exact
    header.timed = parts.order != NULL and parts.kind in (COMMAND_PUT, COMMAND_DELETE)
    header.flags = parts.flags & (ITEM_ARCHIVED | ITEM_REVERTED | ITEM_INTERIM)
    if parts.kind in (COMMAND_PUT, COMMAND_DELETE) and not parts.exact:
        header.flags |= parts.flags & COMMAND_SAME_SPELLING
    if parts.kind == COMMAND_EXTEND:
        header.flags |= parts.flags & ITEM_RESOLVED
    if parts.exact:
        header.flags |= parts.flags & ITEM_FROM_CLUSTER
    if parts.from_index:
        header.flags |= ITEM_FROM_INDEX
    record_write(records, &header, expected_entries, source_entries, id, key, parts.collection, collection_key,
                 <const uint8_t*>parts.expected, parts.order, parts.order_size, parts.body)
    if records.failure != OK:
        records.failure = OK
        error_set(error, E_NO_MEMORY, b"no memory for a command")
        return E_NO_MEMORY
    return OK


cdef int command_version(Output* records, const VersionParts* parts, ErrorDetail* error) noexcept nogil:
    cdef CommandHeader header
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint8_t collection_key[ID_KEY_SIZE_MAX]
    cdef uint64_t spelling = 0
    if identifier_check(parts.id, parts.id_size, error) != OK or collection_check(
            parts.collection, parts.collection_size, error) != OK:
        return error.code
    memset(&header, 0, sizeof(CommandHeader))
    header.kind = COMMAND_VERSION
    header.id_size = <uint16_t>parts.id_size
    header.key_size = <uint16_t>identifier_key(parts.id, parts.id_size, key)
    header.spelling_known = identifier_spelling(parts.id, header.id_size, key, header.key_size, &spelling)
    header.spelling = spelling
    header.source_count = parts.vector_count
    header.collection_size = <uint16_t>parts.collection_size
    header.collection_key_size = <uint16_t>identifier_key(parts.collection, parts.collection_size, collection_key)
    header.body_size = <uint32_t>(sizeof(VersionOrder) + parts.body_size)
    record_write(records, &header, NULL, parts.vector, parts.id, key, parts.collection, collection_key, NULL,
                 <const uint8_t*>&parts.order, sizeof(VersionOrder), parts.body)
    if records.failure != OK:
        error_set(error, records.failure, b"no memory for a replicated version")
        return records.failure
    return OK


cdef void command_collection(const Builder* builder, const uint8_t** name, size_t* size) noexcept nogil:
    if not builder_collection(builder, name, size) or size[0] == 0:
        name[0] = <const uint8_t*>b"@empty"
        size[0] = 6


cdef int command_dates(const Builder* builder, ErrorDetail* error) noexcept nogil:
    cdef char example[TIMESTAMP_TEXT_SIZE]
    cdef const uint8_t* text
    cdef size_t size
    if not due_date_wrong(builder, &text, &size):
        return OK
    timestamp_format(timestamp_now(), example)
    error_set(error, E_INVALID, b"'%.*s'. Use the following format: %.*s", <int>(size if size < 40 else 0), text,
              <int>TIMESTAMP_TEXT_SIZE, example)
    return E_INVALID


cdef int batch_room(size_t count, size_t used_bytes, size_t body_bytes, ErrorDetail* error) noexcept nogil:
    if count >= BATCH_COMMANDS_MAX:
        error_set(error, E_TOO_LARGE, b"a batch must have at most 100,000 commands (BATCH_COMMANDS_MAX)")
        return E_TOO_LARGE
    if count and used_bytes + body_bytes > BATCH_BYTES_MAX:
        error_set(error, E_TOO_LARGE, b"a batch must have at most 64 MB of documents (BATCH_SIZE_BYTES_MAX)")
        return E_TOO_LARGE
    return OK


@cython.final
cdef class Batch:
    """A buffer of commands that form one user transaction, which is applied entirely or not at all.

    A batch can be submitted only once. It must not be used by two threads at a time.
    """

    def __cinit__(self):
        output_init(&self.records, <size_t>BATCH_BYTES_MAX + COMMAND_BYTES_MAX)

    def __dealloc__(self):
        output_release(&self.records)

    def __len__(self):
        return self.count

    @property
    def size_bytes(self):
        """Bytes of the records so far."""
        return self.records.size

    @property
    def grows(self):
        """Whether it adds data, and so is refused while the disk is full."""
        return self.body_bytes != 0

    @property
    def separator(self):
        """A character besides "/" that marks an id as a prefix for a generated number; "" if there is none.

        It applies to the puts added from now on, unless they expect a change vector. Raises: ValueError.
        """
        return (<char*>self.id_separator.text)[:self.id_separator.size].decode()

    @separator.setter
    def separator(self, str character not None):
        cdef Py_ssize_t size
        cdef const uint8_t* text = utf8_of(character, &size)
        if len(character) > 1:
            raise ValueError("a separator must be one character")
        memcpy(self.id_separator.text, text, <size_t>size)
        self.id_separator.size = <size_t>size

    def put(self, str id not None, body not None, str expected_change_vector=None, *,
            str source_change_vector=None, bint exact=False, uint64_t ticks=0, bint same_spelling=False):
        """Store a document, given as JSON text.

        id: if it ends in "/", a number and the node's tag are appended. If it is empty, a GUID is used.
        expected_change_vector: None disables the check, and "" requires that the document does not exist.
        source_change_vector: the document's vector at its origin, which is merged into the vector that it gets here.
        exact: the cluster has agreed on that vector, and this database adds no entry of its own. The write replaces the
        versions that the vector covers, in whichever collection, and meets any other as a replicated version would.
        With ITEM_FROM_CLUSTER in `flags` and without `is_checked`, it replaces them all. If something here has already
        seen the vector, nothing is written. ticks: the time of the agreement, or 0 for the present time.
        same_spelling: the writer refuses to replace a document whose id differs from this one in case.
        Raises: JsonError, InvalidArgument, TooLarge; nothing is added then.
        """
        cdef Py_buffer text            # a memoryview would cost a tenth of a small put
        cdef AgreedOrder agreed
        cdef size_t start = self.records.size
        agreed.last_modified = ticks
        PyObject_GetBuffer(body, &text, PyBUF_SIMPLE)
        try:
            self.put_text(id, <const uint8_t*>text.buf, <size_t>text.len, expected_change_vector, source_change_vector,
                          &agreed if exact else NULL)
        finally:
            PyBuffer_Release(&text)
        if same_spelling and not exact:
            (<CommandHeader*>(self.records.data + start)).flags |= COMMAND_SAME_SPELLING

    cdef int put_text(self, str id, const uint8_t* text, size_t size, str expected, str source,
                      const AgreedOrder* agreed) except -1:
        cdef Builder* builder = builder_borrow()
        cdef ErrorDetail error
        # What the cluster has agreed on is stored everywhere, also what an older version let through.
        cdef uint32_t flags = JSON_DOCUMENT if agreed != NULL else JSON_DOCUMENT | JSON_FINITE
        cdef int code
        if builder == NULL:
            raise MemoryError
        try:
            error_clear(&error)
            if size >= PARSE_NOGIL_BYTES:
                with nogil:
                    code = json_parse(builder, text, size, flags, NULL, &error)
            else:
                code = json_parse(builder, text, size, flags, NULL, &error)
            if code != OK:
                raise_error(&error)
            return self.add_built(builder, id, expected, source, agreed)
        finally:
            builder_return(builder)

    def put_value(self, str id not None, value not None, str expected_change_vector=None, *,
                  str source_change_vector=None):
        """As put, of an object inside a document that is parsed already (pynori_core.encoding.Document)."""
        cdef BlittableValue source
        cdef Builder* builder
        cdef ErrorDetail error
        cdef int code
        document_view(value, &source)
        builder = builder_borrow()
        if builder == NULL:
            raise MemoryError
        try:
            error_clear(&error)
            code = builder_copy(builder, &source, BUILDER_DOCUMENT, &error)
            if code != OK:
                raise_error(&error)
            self.add_built(builder, id, expected_change_vector, source_change_vector, NULL)
        finally:
            builder_return(builder)

    def delete(self, str id not None, str expected_change_vector=None, *, str source_change_vector=None,
               bint exact=False, uint64_t ticks=0, str collection=None, bint was_missing=False,
               bint same_spelling=False):
        """Replace a document by a tombstone; nothing happens when there is none, unless a change vector is expected.

        source_change_vector, exact, ticks: as in put.
        collection: that of the tombstone which an exact deletion leaves where it finds no document. One with
        ITEM_FROM_CLUSTER may go without, and then leaves none. Any other deletion spares a document that is not in it.
        was_missing: the deletion is checked, and its check has found no document. If replication has brought its
        tombstone first, the result then says that nothing was deleted.
        same_spelling: a document whose id differs from this one in case counts as missing.
        Raises: InvalidArgument, TooLarge; nothing is added then.
        """
        cdef AgreedOrder agreed
        cdef const uint8_t* name = NULL
        cdef Py_ssize_t name_size = 0
        if collection is not None:
            name = utf8_of(collection, &name_size)
        elif exact and not self.flags & ITEM_FROM_CLUSTER:
            raise ValueError("an exact deletion without precedence needs a collection")
        if was_missing and not (exact and self.is_checked):
            raise ValueError("only a checked deletion can have found no document")
        cdef size_t start = self.records.size
        agreed.last_modified = ticks
        self.add(COMMAND_DELETE, id, expected_change_vector, source_change_vector, &agreed if exact else NULL, NULL, 0,
                 name, <size_t>name_size)
        if was_missing:
            (<CommandHeader*>(self.records.data + start)).exact = EXACT_CHECKED_MISSING
        if same_spelling and not exact:
            (<CommandHeader*>(self.records.data + start)).flags |= COMMAND_SAME_SPELLING

    def delete_prefix(self, str prefix not None):
        """Delete every document whose id begins with the prefix, in any letter case, when the command is executed.

        The result's `deleted` says whether there was one. Raises: InvalidArgument, TooLarge; nothing is added then.
        """
        cdef CommandHeader header
        cdef ErrorDetail error
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef Py_ssize_t size
        cdef const uint8_t* text = utf8_of(prefix, &size)
        error_clear(&error)
        self.check_room(0, &error)
        if not 0 < size <= ID_SIZE_MAX:
            error_set(&error, E_INVALID, b"a prefix must have 1 to 512 bytes (ID_SIZE_BYTES_MAX)")
            raise_error(&error)
        memset(&header, 0, sizeof(CommandHeader))
        header.kind = COMMAND_DELETE_PREFIX
        self.add_plain(&header, NULL, key, identifier_key(text, <size_t>size, key))

    def check(self, id: str, expected_change_vector: str):
        """Make the batch fail unless the document has this change vector. With "", the document must not exist.

        Raises: InvalidArgument, TooLarge; nothing is added then.
        """
        self.add(COMMAND_CHECK, id, expected_change_vector, None, NULL, NULL, 0, NULL, 0)

    def depart(self, str id not None, str collection not None):
        """Add the departure of an id from a collection, unless it has one, has no row, or is in that collection.

        Raises: InvalidArgument, TooLarge; nothing is added then.
        """
        cdef Py_ssize_t size
        cdef const uint8_t* name = utf8_of(collection, &size)
        self.add(COMMAND_DEPART, id, None, None, NULL, NULL, 0, name, <size_t>size)

    def extend(self, uint8_t kind, str id not None, bytes payload not None, *, bint refuses_first=False,
               bint grows=True):
        """Change extensions of an id, as `payload` says in the kind's own format.

        refuses_first: the command refuses nothing after its first write. grows: it is refused while the disk is full.
        With ITEM_RESOLVED in `flags`, it ends one row of a deleted document instead (`orphan_drop` of the writer).
        Raises: InvalidArgument, TooLarge; nothing is added then.
        """
        cdef ExtensionOrder order = ExtensionOrder(extension_kind(kind), refuses_first)
        cdef ErrorDetail error
        error_clear(&error)
        self.check_room(<size_t>len(payload), &error)
        if len(payload) > BATCH_BYTES_MAX:
            error_set(&error, E_TOO_LARGE, b"a command must have at most 64 MB (BATCH_SIZE_BYTES_MAX)")
            raise_error(&error)
        self.add_ordered(COMMAND_EXTEND, id, (<const char*>&order)[:sizeof(ExtensionOrder)] + payload, NULL)
        if grows:
            self.body_bytes += <size_t>len(payload)

    def set_position(self, str name not None, uint64_t position):
        """Record the progress of an external data source, in the same transaction as the data that it delivers.

        name: 1 to 512 bytes, case-insensitive. Raises: InvalidArgument, TooLarge; nothing is added then.
        """
        self.add(COMMAND_POSITION, name, None, None, NULL, <const uint8_t*>&position, sizeof(position), NULL, 0)

    def purge_tombstones(self, uint64_t etag_max, uint64_t count_max):
        """Drop up to `count_max` of the oldest tombstones whose etag is at most `etag_max`, for good.

        The caller answers for it that nobody needs to hear of those deletions any more. The newest etag of the
        database stays, whatever it is. The result's `purged` says how many went.
        """
        cdef CommandHeader header
        cdef PurgeOrder order
        cdef ErrorDetail error
        error_clear(&error)
        memset(&header, 0, sizeof(CommandHeader))
        self.check_room(sizeof(PurgeOrder), &error)
        order.etag_max = etag_max
        order.count_max = count_max if count_max < PURGE_COUNT_MAX else PURGE_COUNT_MAX
        header.kind = COMMAND_PURGE
        self.add_plain(&header, NULL, <const uint8_t*>&order, sizeof(PurgeOrder))

    cdef int add_known(self, const VectorEntry* entries, int count) except -1:
        """Add a command which records that all changes covered by these entries have arrived in this database."""
        cdef CommandHeader header
        memset(&header, 0, sizeof(CommandHeader))
        header.kind = COMMAND_KNOWN
        header.source_count = <uint16_t>count
        return self.add_plain(&header, entries, NULL, 0)

    def resolve(self, str id not None, body, versions not None):
        """End the conflict of an id, if exactly the versions of these change vectors are there.

        body: JSON text of the document that takes their place; None: it is deleted. What is written has seen what the
        versions have, and counts nothing of its own: it is the same wherever it is made of the same versions.
        Raises: JsonError, InvalidArgument, TooLarge; nothing is added then.
        """
        cdef ResolveOrder order
        cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
        cdef ErrorDetail error
        cdef Py_ssize_t size
        cdef const char* text
        cdef uint32_t count
        cdef int found
        error_clear(&error)
        memset(&order, 0, sizeof(ResolveOrder))
        order.versions = <uint32_t>len(versions)
        order.deleted = body is None
        vectors = bytearray()
        for version in versions:
            text = <const char*>utf8_of(version, &size)
            found = vector_parse(text, <size_t>size, entries, VECTOR_ENTRIES_MAX)
            if found <= 0 or order.versions > CONFLICT_VERSIONS_MAX:
                error_set(&error, E_INVALID, b"a conflict must have 2 to 256 versions, each with a change vector")
                raise_error(&error)
            count = <uint32_t>found
            vectors += (<const char*>&count)[:sizeof(uint32_t)]
            vectors += (<const char*>entries)[:count * sizeof(VectorEntry)]
        order.vectors_size = <uint32_t>len(vectors)
        self.add_resolve(id, (<const char*>&order)[:sizeof(ResolveOrder)] + bytes(vectors), body)

    cdef int add_resolve(self, str id, bytes order, body) except -1:
        """Parse the resolved document, if there is one, and append the resolve command."""
        cdef Builder* builder
        cdef ErrorDetail error
        cdef const uint8_t[::1] text
        cdef int code
        if body is None:
            return self.add_ordered(COMMAND_RESOLVE, id, order, NULL)
        text = body
        builder = builder_borrow()
        if builder == NULL:
            raise MemoryError
        try:
            error_clear(&error)
            code = json_parse(builder, &text[0] if text.shape[0] else <const uint8_t*>b"", <size_t>text.shape[0],
                              JSON_DOCUMENT, NULL, &error)
            if code != OK:
                raise_error(&error)
            return self.add_ordered(COMMAND_RESOLVE, id, order, builder)
        finally:
            builder_return(builder)

    # Append a command whose body is `order`, followed by the document in `builder` unless that is NULL.
    cdef int add_ordered(self, int kind, str id, bytes order, const Builder* builder) except -1:
        cdef CommandParts parts
        cdef ErrorDetail error
        cdef Py_ssize_t size
        memset(&parts, 0, sizeof(CommandParts))
        error_clear(&error)
        parts.kind = kind
        parts.id = utf8_of(id, &size)
        parts.id_size = <size_t>size
        parts.order = <const uint8_t*><const char*>order
        parts.order_size = <size_t>len(order)
        if kind == COMMAND_EXTEND:
            parts.flags = self.flags
        if builder != NULL:
            command_collection(builder, &parts.collection, &parts.collection_size)
            parts.body = builder.data
            parts.body_size = builder.size
        self.check_room(parts.body_size, &error)
        if command_make(&self.records, &parts, &error) != OK:
            raise_error(&error)
        self.body_bytes += parts.body_size
        self.count += 1
        return 0

    cdef int add_plain(self, CommandHeader* header, const VectorEntry* source, const uint8_t* order,
                       size_t order_size) except -1:
        """A command without an id."""
        header.body_size = <uint32_t>order_size
        record_write(&self.records, header, NULL, source, NULL, NULL, NULL, NULL, NULL, order, order_size, NULL)
        if self.records.failure != OK:
            self.records.failure = OK
            raise MemoryError
        self.count += 1
        return 0

    cdef int add_built(self, Builder* builder, str id, str expected, str source, const AgreedOrder* agreed) except -1:
        cdef const uint8_t* collection
        cdef size_t collection_size
        cdef ErrorDetail error
        if unlikely(builder.dated) and agreed == NULL:
            error_clear(&error)
            if command_dates(builder, &error) != OK:
                raise DueDateError(f"The due date format for document '{id}' is not valid: {error.text.decode()}")
        command_collection(builder, &collection, &collection_size)
        return self.add(COMMAND_PUT, id, expected, source, agreed, builder.data, builder.size, collection,
                        collection_size)

    cdef int add(self, int kind, str id, str expected, str source, const AgreedOrder* agreed, const uint8_t* body,
                 size_t body_size, const uint8_t* collection, size_t collection_size) except -1:
        cdef CommandParts parts
        cdef ErrorDetail error
        cdef Py_ssize_t size
        cdef int code
        memset(&parts, 0, sizeof(CommandParts))
        error_clear(&error)
        self.check_room(body_size, &error)
        parts.kind = kind
        parts.id = utf8_of(id, &size)
        parts.id_size = <size_t>size
        if expected is not None:
            parts.expected = <const char*>utf8_of(expected, &size)
            parts.expected_size = <size_t>size
        if source is not None:
            parts.source = <const char*>utf8_of(source, &size)
            parts.source_size = <size_t>size
        if agreed != NULL:
            parts.exact = EXACT_CHECKED if self.is_checked or not self.flags & ITEM_FROM_CLUSTER else EXACT_OVERWRITING
            parts.order = <const uint8_t*>agreed
            parts.order_size = sizeof(AgreedOrder)
        elif self.ticks and kind in (COMMAND_PUT, COMMAND_DELETE):
            parts.order = <const uint8_t*>&self.ticks
            parts.order_size = sizeof(AgreedOrder)
        parts.separator = self.id_separator
        parts.from_index = self.from_index
        parts.flags = self.flags
        parts.collection = collection
        parts.collection_size = collection_size
        parts.body = body
        parts.body_size = body_size
        if body_size < PARSE_NOGIL_BYTES:
            code = command_make(&self.records, &parts, &error)
        else:
            with nogil:
                code = command_make(&self.records, &parts, &error)
        if code != OK:
            raise_error(&error)
        self.body_bytes += body_size
        self.count += 1
        return 0

    cdef int check_handed_over(self) except -1:
        cdef ErrorDetail error
        if not self.handed_over:
            return 0
        error_clear(&error)
        error_set(&error, E_INVALID, b"this batch was already submitted")
        return raise_error(&error)

    cdef int check_room(self, size_t body_size, ErrorDetail* error) except -1:
        self.check_handed_over()
        if batch_room(<size_t>self.count, self.body_bytes, body_size, error) != OK:
            raise_error(error)
        return 0


cdef const uint8_t* utf8_of(str text, Py_ssize_t* size) except NULL:
    """The UTF-8 bytes of a string, living as long as it; unpaired surrogates are refused."""
    cdef ErrorDetail error
    try:
        return <const uint8_t*>PyUnicode_AsUTF8AndSize(text, size)
    except UnicodeEncodeError:
        error_clear(&error)
        error_set(&error, E_INVALID, b"the string contains an unpaired surrogate")
        raise_error(&error)
