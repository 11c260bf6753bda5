"""Defines DocumentStore, which owns the storage environment of one database, and the basic reads on it.

An *item* is a row of the items table, such as a document or a tombstone. This file opens and closes the environment,
begins snapshots (read transactions), finds a document by its key, and converts items to JSON, StoredDocument or
StreamItem. An ItemForm says how much JSON is wanted: all of it, only the metadata, or none (a *head*).

Every use of the environment is enclosed in `store_enter` and `store_leave`, which count the users. `close` rejects new
users, and raises Busy while any remain. Short reads keep the GIL, because getting it back could cost an event loop far
more time than the read itself.
"""

from contextlib import suppress

from pynori_core.base import EngineError, ForeignId
from pynori_core.storage import check_if_overwritten

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.unicode cimport PyUnicode_DecodeASCII
from libc.stddef cimport ptrdiff_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    COPY_NOGIL_BYTES, E_BUSY, E_CLOSED, E_CONFLICT, E_FOREIGN, E_INVALID, E_NOT_FOUND, E_NO_MEMORY, E_TOO_LARGE, OK,
    OUTPUT_BYTES_MAX, atomic_add32, atomic_load32, atomic_load_pointer, atomic_store32, compare_swap_pointer,
    copied_bytes, error_clear, error_exception, error_set, fork_forget, fork_watch, hash64, output_clear, output_init,
    output_release, raise_error, unlikely,
)
from pynori_core.encoding cimport (
    BLITTABLE_OBJECT, BlittableValue, MetadataOverlay, blittable_root, document_wrap, json_write_document,
)
from pynori_core.storage cimport (
    PAGE_SIZE, EnvOptions, EnvStatistics, cipher_secret, env_abort, env_begin_read, env_begin_write, env_checkpoint,
    env_close, env_commit, env_confirm_or_raise, env_create, env_end_read, env_failure, env_open, env_settle,
    env_statistics,
)
from pynori_core.trees cimport (
    SET_ALL, Value, set_contains, table_find, table_row, table_row_ask, table_row_offset, tree_get64,
)

cdef enum:
    KEPT_OUTPUT_BYTES_MAX = 1048576    # a larger buffer is given back after use


# ---- the environment

TABLES_FORMAT_LATEST = <int>TABLES_FORMAT


@cython.final
@cython.no_gc_clear
cdef class DocumentStore:
    """The environment of one database: made or opened here, closed once, read through snapshots."""

    def __cinit__(self):
        hints_init(&self.hints)
        self.collection_names = []
        fork_watch(&self.fork_mark, refuse_in_child, &self.closing)

    def __dealloc__(self):
        cdef ErrorDetail error
        cdef Output* output = <Output*>self.kept_output
        fork_forget(&self.fork_mark)
        if self.env != NULL:
            error_clear(&error)
            with nogil:
                env_close(self.env, &error)
        hints_release(&self.hints)
        if output != NULL:
            output_release(output)
            free(output)

    @staticmethod
    def create(directory, bytes database_id not None, str tag not None, *, bint in_memory=False,
               str allow_unsafe_filesystem=None, key=None):
        """Make a new database in an empty directory (or in memory, or on a DiskHandle); durable when this returns."""
        if len(database_id) != DATABASE_ID_SIZE:
            raise ValueError("a database id must have 16 bytes")
        return store_open(directory, database_id, tag, in_memory, allow_unsafe_filesystem, False, key)

    @staticmethod
    def open(directory not None, str tag not None, *, str allow_unsafe_filesystem=None, bint read_only=False, key=None,
             bint upgrade=True):
        """Open the database in a directory or on a DiskHandle, recovering it first; read_only: in memory alone.

        Without `upgrade`, the caller calls the method of that name before it reads documents or writes.
        """
        cdef DocumentStore store = store_open(directory, None, tag, False, allow_unsafe_filesystem, read_only, key)
        if upgrade:
            try:
                store.upgrade()
            except BaseException:
                with suppress(EngineError):  # The first failure is the one to report.
                    store.close()
                raise
        return store

    @property
    def format(self):
        """The format of the tables, which is TABLES_FORMAT_LATEST once they are upgraded."""
        return self.tables.format

    def allow_private_commits(self, bint is_allowed):
        """Set whether a store that is open for reading only takes commits, which stay in this process's memory."""
        store_enter_or_raise(self)
        self.env.takes_private_commits = is_allowed
        store_leave(self)

    def upgrade(self):
        """Give the tables the present format. In a read-only store, only check that they can be read as they are."""
        cdef ErrorDetail error
        cdef int code
        error_clear(&error)
        store_enter_or_raise(self)
        with nogil:
            code = upgrade_tables(self.env, &self.tables, &error)
        store_leave(self)
        if code != OK:
            error_set(&error, code, b"cannot upgrade the tables")
            raise_error(&error)

    def hold_only(self, bytes buckets not None):
        """Make this the store of a shard: an id of any other bucket is an error. Call it once, before any other use."""
        if self.bucket_bitmap is not None:
            raise ValueError("the buckets of a shard never change")
        self.tables.buckets = bucket_bits(buckets)
        self.bucket_bitmap = buckets

    def close(self):
        """Close the files. Raises Busy while a read or a stream is in progress, but new reads are refused even then."""
        cdef ErrorDetail error
        cdef Env* env = self.env
        cdef int code
        error_clear(&error)
        if env == NULL or atomic_load32(&self.closing) == STORE_FORKED:
            return
        atomic_store32(&self.closing, STORE_CLOSING)
        if atomic_load32(&self.users):
            error_set(&error, E_BUSY, b"the database is being read")
            raise_error(&error)
        with nogil:
            code = env_close(env, &error)
        if code != E_BUSY:         # the environment is freed also when its last checkpoint has failed
            self.env = NULL
            hints_shrink(&self.hints)  # Each document that was read keeps this object alive.
        if code != OK:
            error_set(&error, code, b"cannot close the environment")
            raise_error(&error)

    def checkpoint(self):
        """Write all that is committed to its place in the data file; waits for it."""
        cdef ErrorDetail error
        cdef int code
        error_clear(&error)
        store_enter_or_raise(self)
        try:
            with nogil:
                code = env_checkpoint(self.env, &error)
        finally:
            store_leave(self)
        if code != OK:
            error_set(&error, code, b"the checkpoint failed")
            raise_error(&error)

    @property
    def failure(self):
        """The exception that has stopped all writing, as writers receive it, or None if there is none."""
        cdef ErrorDetail failure
        store_enter_or_raise(self)
        env_failure(self.env, &failure)
        store_leave(self)
        return error_exception(&failure) if failure.code != OK else None

    @property
    def database_id(self) -> bytes:
        """The 16 bytes that stand for this database in change vectors."""
        return (<char*>self.tables.database_id)[:DATABASE_ID_SIZE]

    @property
    def last_etag(self) -> int:
        """Etag of the newest item; 0 when nothing was ever written."""
        cdef Snapshot snapshot
        cdef DatabaseState state
        store_state(self, &snapshot, &state)
        return state.last_etag

    @property
    def change_vector(self) -> str:
        """What the database has seen: its own last etag, and what other instances are known to have given."""
        cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
        cdef char text[VECTOR_TEXT_MAX]
        cdef Snapshot snapshot
        cdef int count
        store_enter_or_raise(self)
        count = -snapshot_begin(self, &snapshot)
        if count == 0:
            count = tables_vector(&snapshot.tables, entries)
        exception = snapshot_exception(&snapshot, -count) if count < 0 else None
        snapshot_end(&snapshot)
        store_leave_or_raise(self)
        if exception is not None:
            raise exception
        return PyUnicode_DecodeASCII(text, <Py_ssize_t>vector_format(entries, count, text), NULL)

    def position(self, str name not None) -> int:
        """Return the last value that Batch.set_position stored under this name, or 0 if there is none."""
        cdef Snapshot snapshot
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef bytes text = name.encode()
        cdef uint64_t position = 0
        cdef int code
        if not 0 < len(text) <= ID_SIZE_MAX:
            return 0
        store_enter_or_raise(self)
        code = snapshot_begin(self, &snapshot)
        if code == OK:
            code = position_read(&snapshot.tables, key, identifier_key(<const uint8_t*>text, <size_t>len(text), key),
                                 &position)
        exception = snapshot_exception(&snapshot, code) if code not in (OK, E_NOT_FOUND) else None
        snapshot_end(&snapshot)
        store_leave_or_raise(self)
        if exception is not None:
            raise exception
        return position

    def conflict_counts(self) -> tuple:
        """(ids in conflict, versions that they have)."""
        cdef Snapshot snapshot
        cdef DatabaseState state
        store_state(self, &snapshot, &state)
        return state.conflicts, state.versions

    def counts(self) -> tuple:
        """(documents, tombstones, last etag, numbers given to collections), of one snapshot."""
        cdef Snapshot snapshot
        cdef DatabaseState state
        store_state(self, &snapshot, &state)
        return state.documents, state.tombstones, state.last_etag, state.collections

    def collections(self) -> list:
        """(name as first spelt, documents, tombstones, etag of the last change) of each collection, oldest first."""
        cdef Snapshot snapshot
        cdef int code
        cdef list found = []
        store_enter_or_raise(self)
        try:
            code = snapshot_begin(self, &snapshot)
            if code == OK:
                code = snapshot_collections(&snapshot, found)
            exception = snapshot_exception(&snapshot, code) if code != OK else None
            snapshot_end(&snapshot)
        finally:
            store_leave_or_raise(self)
        if exception is not None:
            raise exception
        return found

    def environment(self) -> dict:
        """The environment's counters since opening, see EnvStatistics, and the data file's size as `file_bytes`."""
        cdef EnvStatistics statistics
        cdef dict counters
        store_enter_or_raise(self)
        env_statistics(self.env, &statistics)
        store_leave(self)
        counters = statistics
        counters["file_bytes"] = statistics.file_pages * PAGE_SIZE
        return counters


cdef DocumentStore store_open(object directory, bytes database_id, str tag, bint in_memory,
                              str allow_unsafe_filesystem, bint read_only, object key):
    """Create (with a database id) or open; `directory` is a path or a DiskHandle."""
    cdef DocumentStore store = DocumentStore.__new__(DocumentStore)
    cdef DiskHandle disk = directory if isinstance(directory, DiskHandle) else None
    cdef bytes path = b"" if disk is not None else (directory or "").encode("utf-8", "surrogateescape")
    cdef bytes tag_bytes = tag.encode()
    cdef bytes allowed = allow_unsafe_filesystem.encode() if allow_unsafe_filesystem else b""
    cdef uint32_t tag_number = tag_parse(tag_bytes, <size_t>len(tag_bytes))
    cdef const char* path_text = path
    cdef const uint8_t* id_bytes = NULL
    cdef bytes secret = cipher_secret(key)
    cdef EnvOptions options
    cdef ErrorDetail error
    cdef int code
    error_clear(&error)
    memset(&options, 0, sizeof(EnvOptions))
    options.in_memory = in_memory
    options.read_only = read_only
    if secret is not None:
        options.key = secret
    if disk is not None:
        options.disk = disk.disk
        store.disk = disk
    options.allow_filesystem = <const char*>allowed if allowed else NULL
    if tag_number == 0:
        error_set(&error, E_INVALID, b"a node tag must have 1 to 4 letters or digits")
        raise_error(&error)
    if database_id is not None:
        id_bytes = <const uint8_t*><const char*>database_id
    elif path and not read_only:
        check_if_overwritten(path, key)
    with nogil:
        if id_bytes != NULL:
            code = store_create(path_text, options, id_bytes, tag_number, &store.env, &store.tables, &error)
        else:
            code = env_open(path_text, &options, &store.env, &error)
            if code == OK:
                code = store_find_tables(store.env, tag_number, &store.tables, &error)
    if code != OK:
        error_set(&error, code, b"cannot open the environment")
        raise_error(&error)
    return store


cdef int store_create(const char* directory, EnvOptions options, const uint8_t* database_id, uint32_t tag, Env** env,
                      DocumentTables* tables, ErrorDetail* error) noexcept nogil:
    cdef int code
    options.settles_later = True
    code = env_create(directory, &options, env, error)
    if code == OK:
        code = store_make_tables(env[0], database_id, tag, tables, error)
    if code == OK:
        code = env_settle(env[0], error)
    return code


cdef int store_make_tables(Env* env, const uint8_t* database_id, uint32_t tag, DocumentTables* tables,
                           ErrorDetail* error) noexcept nogil:
    cdef Txn txn
    cdef int code = env_begin_write(env, &txn)
    if code == OK:
        code = tables_create(&txn, database_id, tag, tables)
        if code == OK:
            return env_commit(&txn, error)
        error[0] = txn.error
        env_abort(&txn)
    return code


cdef int store_read_tables(Env* env, uint32_t tag, DocumentTables* tables, ErrorDetail* error) noexcept nogil:
    cdef int code = store_find_tables(env, tag, tables, error)
    return upgrade_tables(env, tables, error) if code == OK else code


cdef int store_find_tables(Env* env, uint32_t tag, DocumentTables* tables, ErrorDetail* error) noexcept nogil:
    """Open the tables of an existing database, in whichever format they are."""
    cdef Txn txn
    cdef int code = env_begin_read(env, &txn)
    if code == OK:
        code = tables_open(&txn, tag, tables)
        error[0] = txn.error
        env_end_read(&txn)
    return code


cdef void refuse_in_child(void* argument) noexcept nogil:
    atomic_store32(<uint32_t*>argument, STORE_FORKED)


cdef bint store_enter(DocumentStore store) noexcept:
    atomic_add32(&store.users, 1)
    if atomic_load32(&store.closing):
        store_leave(store)
        return False
    return True


cdef void store_leave(DocumentStore store) noexcept:
    atomic_add32(&store.users, <uint32_t>-1)


cdef int store_enter_or_raise(DocumentStore store) except -1:
    cdef ErrorDetail error
    if store_enter(store):
        return 0
    error_clear(&error)
    error_set(&error, E_CLOSED, b"the database was opened before a fork, by the parent of this process"
              if atomic_load32(&store.closing) == STORE_FORKED else b"the database is closed")
    return raise_error(&error)


cdef int store_leave_or_raise(DocumentStore store) except -1:
    try:
        return env_confirm_or_raise(store.env)
    finally:
        store_leave(store)


cdef int store_state(DocumentStore store, Snapshot* snapshot, DatabaseState* state) except -1:
    cdef int code
    store_enter_or_raise(store)
    code = snapshot_begin(store, snapshot)
    if code == OK:
        code = state_read(&snapshot.tables, state)
    exception = snapshot_exception(snapshot, code) if code != OK else None
    snapshot_end(snapshot)
    store_leave_or_raise(store)
    if exception is not None:
        raise exception
    return 0


cdef Output* store_take_output(DocumentStore store) except NULL:
    """Return an empty Output, reusing the store's spare one if possible. Give it back with `store_keep_output`."""
    cdef Output* output = <Output*>atomic_load_pointer(&store.kept_output)
    if output != NULL and compare_swap_pointer(&store.kept_output, output, NULL):
        output_clear(output)
        output.limit_bytes = OUTPUT_BYTES_MAX
        return output
    output = <Output*>calloc(1, sizeof(Output))
    if output == NULL:
        raise MemoryError
    output_init(output, 0)
    return output


cdef void store_keep_output(DocumentStore store, Output* output) noexcept:
    if output.capacity <= KEPT_OUTPUT_BYTES_MAX and compare_swap_pointer(&store.kept_output, NULL, output):
        return
    output_release(output)
    free(output)


cdef str store_collection_name(DocumentStore store, Snapshot* snapshot, uint32_t number):
    """The name of a collection as first spelt; each is read once, for it never changes."""
    cdef CollectionRecord record
    cdef const uint8_t* name
    cdef size_t name_size
    cdef list names = store.collection_names
    if number < <uint32_t>len(names) and names[number] is not None:
        return names[number]
    if collection_read(&snapshot.tables, number, &record, &name, &name_size) != OK:
        return ""
    while <uint32_t>len(names) <= number:
        names.append(None)
    names[number] = decode(name, name_size)
    return names[number]


# ---- snapshots

cdef int snapshot_begin(DocumentStore store, Snapshot* snapshot) noexcept nogil:
    cdef int code = env_begin_read(store.env, &snapshot.txn)
    if code == OK:
        tables_bind(&store.tables, &snapshot.txn, &snapshot.tables)
        snapshot.hints = &store.hints
    else:
        snapshot.txn.env = NULL  # for snapshot_end: nothing was begun
    return code


cdef void snapshot_end(Snapshot* snapshot) noexcept nogil:
    if snapshot.txn.env != NULL:
        env_end_read(&snapshot.txn)


cdef object snapshot_exception(Snapshot* snapshot, int code):
    cdef ErrorDetail error = snapshot.txn.error
    if code == E_TOO_LARGE:
        error_set(&error, code, b"a result that is not streamed must have at most 1024 MB (OUTPUT_BYTES_MAX)")
    elif code == E_NO_MEMORY:
        error_set(&error, code, b"no memory for the result")
    elif code == E_FOREIGN:
        error_set(&error, code, b"the request needs a document that another shard holds")
    else:
        error_set(&error, code, b"the database is inconsistent")
    return error_exception(&error)


cdef object snapshot_find_exception(Snapshot* snapshot, int code, const uint8_t* key, size_t key_size):
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
    cdef char text[VECTOR_TEXT_MAX]
    cdef Value row
    cdef Item item
    cdef int count = 0
    cdef int index
    if code == E_FOREIGN:
        return ForeignId(f"the request needs the document '{decode(key, key_size)}', which another shard holds")
    if code != E_CONFLICT or conflict_read(&snapshot.tables, key, key_size, etags, &count) != OK:
        return snapshot_exception(snapshot, code)
    id = ""
    vectors = []
    for index in range(count):
        if tree_get64(&snapshot.tables.items.rows, etags[index], &row) == OK and item_decode(
                &snapshot.txn, etags[index], &row, &item) == OK:
            id = decode(item.id, item.header.id_size)
            size = vector_format(entries, item_vector(&snapshot.tables, &item, entries), text)
            vectors.append(f"[{text[:size].decode('ascii')}]")
    exception = snapshot_exception(snapshot, code)
    exception.args = (f"Conflict detected on '{id}', conflict must be resolved before the document will be accessible. "
                      f"Change vectors of its versions: {', '.join(vectors)}",)
    exception.document_id = id
    exception.offset = etags[count - 1]
    return exception


cdef int snapshot_collections(Snapshot* snapshot, list found) except? -1:
    cdef DatabaseState state
    cdef CollectionRecord record
    cdef const uint8_t* name
    cdef size_t name_size
    cdef uint32_t number = 1
    cdef int code = state_read(&snapshot.tables, &state)
    while code == OK and number <= state.collections:
        code = collection_read(&snapshot.tables, number, &record, &name, &name_size)
        if code == OK:
            found.append((decode(name, name_size), record.documents, record.tombstones, record.last_etag))
        number += 1
    return code


cdef int snapshot_row(Snapshot* snapshot, const IndexEntry* entry, Item* item) noexcept nogil:
    cdef Value row
    return entry_row(&snapshot.tables, entry, &row, item)


cdef bint hinted(Snapshot* snapshot, const uint8_t* key, size_t key_size, uint64_t hash, Item* item) noexcept nogil:
    """Return whether a cached hint (hints.pyx) leads to the live document with this key. If so, fill in `item`."""
    cdef uint8_t own_key[ID_KEY_SIZE_MAX]
    cdef Hint hint
    cdef Value row
    if not hints_find(snapshot.hints, hash, &hint):
        return False
    table_row_ask(&snapshot.tables.items, hint.page, hint.offset)
    if not set_contains(&snapshot.tables.items, SET_ALL, hint.row_id) \
            or table_row(&snapshot.tables.items, hint.row_id, hint.page, hint.offset, &row) != OK \
            or item_decode(&snapshot.txn, hint.row_id, &row, item) != OK:
        return False               # the normal lookup in the index reports any damage
    return item.header.kind == ITEM_DOCUMENT and item.header.id_size <= ID_SIZE_MAX \
        and identifier_key(item.id, item.header.id_size, own_key) == key_size and memcmp(own_key, key, key_size) == 0


cdef int no_document(Snapshot* snapshot, const IndexEntry* entry) noexcept nogil:
    """Return the error code for an index entry that is not a document: a conflict, not found, or corruption."""
    cdef uint8_t kind = (<const Cover*>entry.cover).kind
    if kind == ITEM_CONFLICT:
        error_set(&snapshot.txn.error, E_CONFLICT, b"the document has an unresolved conflict")
        return E_CONFLICT
    return E_NOT_FOUND if kind_known(kind) else entry_refuse(&snapshot.txn, entry)


cdef int snapshot_find(Snapshot* snapshot, const uint8_t* key, size_t key_size, Item* item) noexcept nogil:
    cdef IndexEntry entry
    cdef Hint hint
    cdef Value row
    cdef uint64_t hash = 0
    cdef int code
    if snapshot.hints != NULL:
        hash = hash64(key, key_size, 0)
        if hinted(snapshot, key, key_size, hash, item):
            return OK
        error_clear(&snapshot.txn.error)
    code = table_find(&snapshot.tables.items, INDEX_ID, key, key_size, &entry)
    if code == OK and (<Cover*>entry.cover).kind != ITEM_DOCUMENT:
        return no_document(snapshot, &entry)
    if code == E_NOT_FOUND and is_foreign(snapshot.tables.buckets, key, key_size):
        return E_FOREIGN
    if code == OK:
        code = entry_row(&snapshot.tables, &entry, &row, item)
    if code == OK and snapshot.hints != NULL:
        hint.row_id = entry.row_id
        hint.page = row.page
        hint.offset = table_row_offset(&snapshot.tables.items, row.page, row.data)
        hints_keep(snapshot.hints, hash, &hint)
    return code


# ---- items as JSON and as objects

cdef int item_write(const DocumentTables* tables, const Item* item, ItemForm form, Output* output, char* vector_text,
                    size_t* vector_size) noexcept nogil:
    cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
    cdef char own_text[VECTOR_TEXT_MAX]
    cdef char time_text[TIMESTAMP_TEXT_SIZE]
    cdef char* text = vector_text if vector_text != NULL else own_text
    cdef MetadataOverlay overlay
    cdef size_t size = vector_format(entries, item_vector(tables, item, entries), text)
    if vector_size != NULL:
        vector_size[0] = size
    if form == FORM_NONE:
        return OK
    timestamp_format(item.header.last_modified, time_text)
    memset(&overlay, 0, sizeof(MetadataOverlay))
    if unlikely(item.header.flags != 0):
        overlay.flags = <const uint8_t*>flags_words(item.header.flags, &overlay.flags_size)
    overlay.id = item.id
    overlay.id_size = item.header.id_size
    overlay.change_vector = <const uint8_t*>text
    overlay.change_vector_size = size
    overlay.last_modified = <const uint8_t*>time_text
    overlay.last_modified_size = TIMESTAMP_TEXT_SIZE
    overlay.metadata_only = form == FORM_METADATA
    return json_write_document(output, item.body, item.body_size, &overlay)


cdef str time_object(uint64_t ticks):
    cdef char text[TIMESTAMP_TEXT_SIZE]
    timestamp_format(ticks, text)
    return PyUnicode_DecodeASCII(text, TIMESTAMP_TEXT_SIZE, NULL)


@cython.final
cdef class StoredDocument:
    """A copy of a document's stored row. Its properties are decoded on demand."""

    @property
    def id(self) -> str:
        return decode(self.item.id, self.item.header.id_size)

    @property
    def change_vector(self) -> str:
        cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
        cdef char text[VECTOR_TEXT_MAX]
        cdef size_t size = vector_format(entries, item_vector(&self.store.tables, &self.item, entries), text)
        return PyUnicode_DecodeASCII(text, <Py_ssize_t>size, NULL)

    @property
    def last_modified(self) -> str:
        return time_object(self.item.header.last_modified)

    @property
    def etag(self) -> int:
        return self.item.etag

    @property
    def size_bytes(self) -> int:
        """The size of the stored body, which is known even if the body was not read."""
        return self.item.body_size

    @property
    def json(self) -> bytes:
        """The document's JSON with the server's metadata; for a head b""."""
        if self.written is None:
            self.written = item_json(self.store, &self.store.tables, &self.item, self.form, NULL, NULL)
        return self.written

    @property
    def body(self):
        """The document as stored, without the server's metadata: a Document, whose properties are read in place."""
        if self.form == FORM_NONE:
            raise AttributeError("the document was read without its body")
        return document_wrap(self.item.body, self.item.body_size, self.row)

    @property
    def flags(self) -> str:
        """Flags of the document, comma separated."""
        cdef size_t size = 0
        cdef const char* text = flags_words(self.item.header.flags, &size)
        return PyUnicode_DecodeASCII(text, <Py_ssize_t>size, NULL)

    def to_dict(self, type kind not None, object decode_json, bint is_query_result=False):
        """Return the properties as a `kind`, which is `Document` of `pynori/api/document.py`, with its attributes.

        `decode_json` gets the text of each number that fits neither a float nor 64 bits. A query's result has the
        attributes that it would have if it had come as JSON.
        """
        cdef BlittableValue root
        if self.form != FORM_FULL or blittable_root(self.item.body, self.item.body_size, &root) != OK \
                or root.type != BLITTABLE_OBJECT:
            raise_written(E_INVALID)
        document = new_dict(kind)
        add_properties(document, &root, decode_json)
        cdef dict metadata = take_metadata(document)
        if self.item.header.flags:
            metadata.pop("@flags", None)
            metadata["@flags"] = self.flags
        document._stored = self
        document.metadata = metadata
        document.id = self.id
        document.change_vector = self.change_vector
        document.last_modified = self.last_modified
        document.collection = (metadata.get("@collection") or "@empty") if is_query_result else self.collection
        document.etag = 0 if is_query_result else self.item.etag
        return document

    def __repr__(self):
        return f"StoredDocument({self.id!r} {self.change_vector})"


@cython.final
cdef class StreamItem:
    """An item of the item stream. `kind` is DOCUMENT, TOMBSTONE or CONFLICT, one of several versions; `json` is b"" for
    a tombstone and for a version that is a deletion. An extension has a `name`, and `json` or a `body`."""

    @property
    def flags(self) -> str:
        """Flags of the document, comma separated."""
        cdef size_t size = 0
        cdef const char* text = flags_words(self.item_flags, &size)
        return PyUnicode_DecodeASCII(text, <Py_ssize_t>size, NULL)

    def __repr__(self):
        return f"StreamItem({self.kind} {self.etag} {self.id!r})"


cdef bytes item_json(DocumentStore store, const DocumentTables* tables, const Item* item, ItemForm form,
                     char* vector_text, size_t* vector_size):
    """Return the item's JSON. Also write its change vector to `vector_text`, unless that is NULL."""
    cdef Output* output
    cdef bytes json = b""
    cdef int code
    if form == FORM_NONE:
        item_write(tables, item, form, NULL, vector_text, vector_size)
        return json
    output = store_take_output(store)
    try:
        if item.body_size < COPY_NOGIL_BYTES:
            code = item_write(tables, item, form, output, vector_text, vector_size)
        else:
            with nogil:
                code = item_write(tables, item, form, output, vector_text, vector_size)
        if code != OK:
            raise_written(code)
        json = copied_bytes(output.data, output.size)
    finally:
        store_keep_output(store, output)
    return json


cdef int raise_written(int code) except -1:
    cdef ErrorDetail error
    error_clear(&error)
    error_set(&error, code, b"the document cannot be written as JSON")
    return raise_error(&error)


cdef StoredDocument stored_document(DocumentStore store, Snapshot* snapshot, const Item* item, ItemForm form):
    cdef StoredDocument document = StoredDocument.__new__(StoredDocument)
    cdef const uint8_t* start = <const uint8_t*>item.header
    cdef ptrdiff_t moved
    cdef size_t head_size = <size_t>(item.name + item.name_size - start)
    cdef size_t body_size = 0 if form == FORM_NONE else item.body_size
    if item.compressed_size:
        document.row = PyBytes_FromStringAndSize(NULL, <Py_ssize_t>(head_size + body_size))
        memcpy(PyBytes_AS_STRING(document.row), start, head_size)
        memcpy(PyBytes_AS_STRING(document.row) + head_size, item.body, body_size)
    else:
        document.row = copied_bytes(start, head_size + body_size)
    env_confirm_or_raise(store.env)    # a copy that is partly zeros must not be parsed
    moved = <const uint8_t*>PyBytes_AS_STRING(document.row) - start
    document.item.etag = item.etag
    document.item.header = <const ItemHeader*>(start + moved)
    document.item.vector = <const VectorEntry*>(<const uint8_t*>item.vector + moved)
    document.item.id = item.id + moved
    document.item.body = start + head_size + moved
    document.item.body_size = item.body_size
    document.form = form
    document.store = store
    document.collection = store_collection_name(store, snapshot, item.header.collection)
    return document


cdef StoredDocument stored_document_again(DocumentStore store, Snapshot* snapshot, Item item):
    cdef int code = item_expand(&snapshot.txn, &item)
    if code != OK:
        raise snapshot_exception(snapshot, code)
    return stored_document(store, snapshot, &item, FORM_FULL)


cdef StreamItem stream_item(DocumentStore store, Snapshot* snapshot, const Item* item, ItemForm form):
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size = 0
    cdef StreamItem made = StreamItem.__new__(StreamItem)
    cdef bint is_json = item.body_size != 0 and KINDS[item.header.kind].body != BODY_BYTES
    made.json = item_json(store, &snapshot.tables, item, form if is_json else FORM_NONE, vector_text, &vector_size)
    made.name = (<const char*>item.name)[:item.name_size] if kind_extends(item.header.kind) else b""
    made.body = b"" if is_json or form == FORM_NONE else (<const char*>item.body)[:item.body_size]
    made.body_size = item.body_size
    made.deleted = item.body_size == 0
    made.kind = STREAM_NAMES[item.header.kind]
    made.item_flags = item.header.flags
    made.id = decode(item.id, item.header.id_size)
    made.change_vector = PyUnicode_DecodeASCII(vector_text, <Py_ssize_t>vector_size, NULL)
    made.collection = store_collection_name(store, snapshot, item.header.collection)
    made.last_modified = time_object(item.header.last_modified)
    made.etag = item.etag
    made.transaction = item.header.user_txn
    return made
