"""Implements the reads that Python calls: one document, several with includes, listings and streams.

Each DocumentReader call takes its own snapshot. Loads and listings return the finished JSON body of the response as
bytes. A read of a few documents keeps the GIL, while a listing may be long and releases it. A *bounded* reader has a
`size_bytes_max`, and raises TooLarge instead of doing a large amount of work. A *kept text* is a document's cached JSON
(texts.pyx).

A DocumentStream holds its snapshot until it is exhausted or closed. Only one thread may iterate at a time, but any
thread may close it. If a step is in progress then, the stepping thread releases the snapshot when it finishes.
"""

from pynori_core.base import EngineError

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.unicode cimport PyUnicode_AsUTF8AndSize
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.stdlib cimport free, malloc

from pynori_core.base cimport (
    E_CONFLICT, E_INVALID, E_NOT_FOUND, E_TOO_LARGE, OK, OUTPUT_BYTES_MAX, ErrorDetail, Output, atomic_store64,
    compare_swap64, copied_bytes, error_clear, error_set, hash64, let_others_run, output_append, output_byte,
    raise_error,
)
from pynori_core.encoding cimport BlittableValue, blittable_get, blittable_root, json_write_string
from pynori_core.storage cimport env_confirm_or_raise
from pynori_core.trees cimport IndexEntry

cdef enum:
    PAGE_SIZE_DEFAULT = 2147483647
    WRITE_NOGIL_BYTES = 524288         # the JSON of a larger document is made without the GIL
    KEPT_PAGE_SIZE_MAX = 128           # a longer listing would push the texts of other documents out
    BOUNDED_IDS_MAX = 8192             # that a bounded reader looks up for includes, or passes over in a listing


cdef Text text_of(str text) except *:
    cdef Text result
    cdef Py_ssize_t size
    if text is None:
        raise TypeError("an id or a path must be a str, got None")
    try:
        result.data = <const uint8_t*>PyUnicode_AsUTF8AndSize(text, &size)
    except UnicodeEncodeError:
        raise_invalid(E_INVALID, b"the string contains an unpaired surrogate")
    result.size = <size_t>size
    return result


cdef int raise_invalid(int code, const char* text) except -1:
    cdef ErrorDetail error
    error_clear(&error)
    error_set(&error, code, text)
    return raise_error(&error)


@cython.final
cdef class LoadedDocuments:
    """The answer to a load: its body, its etag, and how many of the documents exist."""


@cython.final
cdef class DocumentReader:
    """Reads from one database, with a new snapshot for each call.

    translate: a function that maps an engine error in `get` to the exception to raise, or None to raise it unchanged.
    size_bytes_max: a load or listing raises TooLarge if it needs a larger buffer, or if it includes or skips more than
    BOUNDED_IDS_MAX ids. With 0, the only limit is OUTPUT_BYTES_MAX.
    """

    def __cinit__(self, DocumentStore store not None, object translate=None, size_t size_bytes_max=0):
        self.size_bytes_max = size_bytes_max
        self.store = store
        self.translate = translate

    def get(self, str id not None, bint metadata_only=False):
        """The document of that id as stored, or None. Its parts, JSON among them, are made when they are asked for."""
        cdef ItemForm form = FORM_METADATA if metadata_only else FORM_FULL
        cdef StoredDocument document
        try:
            document = read_one(self.store, id, form)
            if self.settle_expiry is not None and document is not None and has_expiry(&document.item):
                self.settle_expiry()
                return read_one(self.store, id, form)
            return document
        except EngineError as error:
            if self.translate is None:
                raise
            raise self.translate(error) from error

    def get_many(self, ids):
        """The document of each id, or None, from one snapshot."""
        cdef Snapshot snapshot
        cdef list documents = []
        cdef int code
        store_enter_or_raise(self.store)
        code = snapshot_begin(self.store, &snapshot)
        try:
            if code != OK:
                raise snapshot_exception(&snapshot, code)
            for id in ids:
                let_others_run(<size_t>len(documents))
                documents.append(snapshot_document(self.store, &snapshot, text_of(id), FORM_FULL))
        finally:
            snapshot_end(&snapshot)
            store_leave_or_raise(self.store)
        return documents

    def head(self, str id not None):
        """As get, without JSON."""
        return read_one(self.store, id, FORM_NONE)

    def load(self, list ids not None, list includes not None, bint metadata_only=False):
        """Several documents, null for each missing one, and what they name under the include paths.

        Raises: InvalidArgument (a path that is none), TooLarge.
        """
        cdef Snapshot snapshot
        cdef Output* output = NULL
        cdef LoadedDocuments loaded
        cdef DocumentStore store = self.store
        cdef int code
        store_enter_or_raise(store)
        try:
            output = reader_take_output(self)
            code = snapshot_begin(store, &snapshot)
            try:
                if code != OK:
                    raise snapshot_exception(&snapshot, code)
                loaded = load_all(&snapshot, ids, includes, FORM_METADATA if metadata_only else FORM_FULL, output, None)
            finally:
                snapshot_end(&snapshot)
            loaded.body = PyBytes_FromStringAndSize(<const char*>output.data, <Py_ssize_t>output.size)
        finally:
            if output != NULL:
                store_keep_output(store, output)
            store_leave_or_raise(store)
        return loaded

    def list_by_prefix(self, str prefix not None, *, str matches not None="", str exclude not None="",
                       str start_after not None="", uint64_t start=0, uint64_t page_size=PAGE_SIZE_DEFAULT,
                       bint metadata_only=False):
        """Documents whose id begins with `prefix`, in order of their lower-cased ids: {"Results":[...]}."""
        return list_all(DocumentStream.by_prefix(self.store, prefix, matches, exclude, start_after, start, page_size),
                        self, metadata_only)

    def list_recent(self, *, uint64_t start=0, uint64_t page_size=PAGE_SIZE_DEFAULT, bint metadata_only=False):
        """All documents, newest change first: {"Results":[...]}."""
        return list_all(DocumentStream.recent(self.store, start, page_size), self, metadata_only)

    def list_collection(self, str collection not None, *, uint64_t start=0, uint64_t page_size=PAGE_SIZE_DEFAULT,
                        bint descending=False, bint metadata_only=False):
        """Documents of a collection in order of their last change: {"Results":[...]}."""
        return list_all(DocumentStream.of_collection(self.store, collection, start, page_size, descending),
                        self, metadata_only)


cdef inline Output* reader_take_output(DocumentReader reader) except NULL:
    cdef Output* output = store_take_output(reader.store)
    if reader.size_bytes_max:
        output.limit_bytes = max(reader.size_bytes_max, output.capacity)
    return output


cdef bint has_expiry(const Item* item) noexcept nogil:
    cdef BlittableValue document, metadata, expires
    blittable_root(item.body, item.body_size, &document)
    return (blittable_get(&document, "@metadata", 9, &metadata) == OK
            and blittable_get(&metadata, "@expires", 8, &expires) == OK)


cdef StoredDocument read_one(DocumentStore store, str id, ItemForm form):
    cdef Snapshot snapshot
    cdef int code
    cdef Text text = text_of(id)
    if text.size == 0 or text.size > ID_SIZE_MAX:
        return None
    store_enter_or_raise(store)
    code = snapshot_begin(store, &snapshot)
    try:
        if code != OK:
            raise snapshot_exception(&snapshot, code)
        return snapshot_document(store, &snapshot, text, form)
    finally:
        snapshot_end(&snapshot)
        store_leave_or_raise(store)


cdef StoredDocument snapshot_document(DocumentStore store, Snapshot* snapshot, Text id, ItemForm form):
    """Return the document with an id, or None. Raises ConflictError too."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Item item
    if id.size == 0 or id.size > ID_SIZE_MAX:
        return None
    cdef size_t key_size = identifier_key(id.data, id.size, key)
    cdef int code = snapshot_find(snapshot, key, key_size, &item)
    if code == E_NOT_FOUND:
        return None
    if code != OK:
        raise snapshot_find_exception(snapshot, code, key, key_size)
    return stored_document(store, snapshot, &item, form)


# ---- loading with includes

cdef LoadedDocuments load_all(Snapshot* snapshot, list ids, list includes, ItemForm form, Output* output,
                              list included):
    """Write the response body of a load.

    If `included` is a list, it receives the ids of the included documents, and their JSON is not written."""
    cdef IncludeSet found
    cdef IncludePath* paths = NULL
    cdef LoadedDocuments loaded = LoadedDocuments.__new__(LoadedDocuments)
    cdef int code
    if len(includes) > INCLUDE_PATHS_MAX:
        raise_invalid(E_TOO_LARGE, b"a load must have at most 1000 include paths (INCLUDES_MAX)")
    includes = includes[:]             # the paths point into these strings, and another thread may change the list
    include_set_init(&found)
    try:
        paths = parse_paths(includes)
        code = load_results(snapshot, ids, paths, len(includes), form, output, &found, loaded)
        if found.failure == E_TOO_LARGE:
            raise_invalid(E_TOO_LARGE, b"a load with includes must have at most 250,000 ids (INCLUDE_IDS_MAX)")
        if code == OK and found.count > BOUNDED_IDS_MAX and output.limit_bytes < OUTPUT_BYTES_MAX:
            code = E_TOO_LARGE
        if code == OK:
            code = load_includes(snapshot, output, &found, loaded, included)
        if code != OK:
            raise snapshot_exception(snapshot, code)
    finally:
        include_set_release(&found)
        free(paths)
    return loaded


cdef IncludePath* parse_paths(list includes) except? NULL:
    """One IncludePath each, malloc'd; NULL for none."""
    cdef IncludePath* paths
    cdef Py_ssize_t index
    cdef Text text
    if not includes:
        return NULL
    paths = <IncludePath*>malloc(<size_t>len(includes) * sizeof(IncludePath))
    if paths == NULL:
        raise MemoryError
    try:
        for index in range(len(includes)):
            text = text_of(includes[index])
            if include_parse(text.data, text.size, &paths[index]) != OK:
                raise_invalid(E_INVALID, b"an include path must be dot-separated names, optionally with a (prefix)")
    except BaseException:
        free(paths)
        raise
    return paths


cdef int load_results(Snapshot* snapshot, list ids, const IncludePath* paths, Py_ssize_t path_count, ItemForm form,
                      Output* output, IncludeSet* found, LoadedDocuments loaded) except? -1:
    """Write {"Results":[...]; collect what the documents include."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t key_size = 0
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size = 0
    cdef uint64_t hash = 0
    cdef Item item
    cdef Text text
    cdef Py_ssize_t index
    cdef Py_ssize_t path
    cdef bint needs_item = path_count != 0 or form != FORM_FULL   # else a kept text will do
    cdef int code
    if path_count:
        for index, id in enumerate(ids):
            let_others_run(index)
            text = text_of(id)
            include_add(found, text.data, text.size, True)
    output_append(output, b'{"Results":[', 12)
    for index, id in enumerate(ids):
        let_others_run(index)
        text = text_of(id)
        code = E_NOT_FOUND
        if index:
            output_byte(output, c',')
        if 0 < text.size <= ID_SIZE_MAX:
            key_size = identifier_key(text.data, text.size, key)
            if needs_item:
                code = snapshot_find(snapshot, key, key_size, &item)
            else:
                code = snapshot_write(snapshot, key, key_size, output.limit_bytes, output, vector_text, &vector_size)
        if code == E_CONFLICT:
            raise snapshot_find_exception(snapshot, code, key, key_size)
        if code == E_NOT_FOUND:
            output_append(output, b"null", 4)
            hash = hash64(b"null", 4, hash)
            continue
        if code == OK and needs_item and form == FORM_FULL and item.body_size > output.limit_bytes:
            return E_TOO_LARGE
        if code == OK and needs_item:
            code = item_write(&snapshot.tables, &item, form, output, vector_text, &vector_size)
        if code != OK:
            return code
        hash = hash64(vector_text, vector_size, hash)
        loaded.found += 1
        for path in range(path_count):
            load_collect(found, &item, &paths[path])
    if len(ids) == 1 and path_count == 0:
        loaded.etag = vector_text[:vector_size].decode("ascii")
    else:
        loaded.etag = hash_text(hash)
    return found.failure if found.failure != OK else output.failure


cdef str hash_text(uint64_t hash):
    cdef const char* letters = b"0123456789abcdef"
    cdef char text[16]
    cdef int index
    for index in range(16):
        text[index] = letters[(hash >> (60 - 4 * index)) & 15]
    return text[:16].decode("ascii")


cdef void load_collect(IncludeSet* found, const Item* item, const IncludePath* path) noexcept:
    if item.body_size < WRITE_NOGIL_BYTES:
        include_collect(found, item.body, item.body_size, path)
    else:
        with nogil:
            include_collect(found, item.body, item.body_size, path)


cdef int load_includes(Snapshot* snapshot, Output* output, IncludeSet* found, LoadedDocuments loaded,
                       list included) except? -1:
    """Write the included documents, never as metadata only, and close the JSON body.

    Documents that were requested directly, are missing or are in conflict are left out.
    """
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size = 0
    cdef uint64_t hash = 0
    cdef bint any_included = False
    cdef ItemForm form = FORM_FULL if included is None else FORM_NONE
    cdef Item item
    cdef unsigned int index
    cdef int code
    output_append(output, b'],"Includes":{', 14)
    for index in range(found.count):
        let_others_run(index)
        if found.entries[index].is_asked:
            continue
        code = snapshot_find(snapshot, found.keys.data + found.entries[index].key_offset, found.entries[index].key_size,
                             &item)
        if code == E_NOT_FOUND or code == E_CONFLICT:
            error_clear(&snapshot.txn.error)
            continue
        if code != OK:
            return code
        if any_included:
            output_byte(output, c',')
        any_included = True
        json_write_string(output, item.id, item.header.id_size)
        output_byte(output, c':')
        if included is not None:
            included.append((<const char*>item.id)[:item.header.id_size].decode("utf-8"))
        code = item_write(&snapshot.tables, &item, form, output, vector_text, &vector_size)
        if code != OK:
            return code
        hash = hash64(vector_text, vector_size, hash)
    output_append(output, b"}}", 2)
    if any_included:
        loaded.etag = loaded.etag + hash_text(hash)
    return output.failure


# ---- listings and streams

cdef bytes list_all(DocumentStream stream, DocumentReader reader, bint metadata_only):
    """The whole of a stream as {"Results":[...]}."""
    cdef ItemForm form = FORM_METADATA if metadata_only else FORM_FULL
    cdef Output* output
    cdef int code
    if reader.size_bytes_max:
        stream.walk.misses_left = BOUNDED_IDS_MAX
    try:
        output = reader_take_output(reader)
        try:
            with nogil:
                code = list_write(stream, form, output)
            env_confirm_or_raise(stream.store.env)
            if code != OK:
                raise snapshot_exception(&stream.snapshot, code)
            return copied_bytes(output.data, output.size)
        finally:
            store_keep_output(stream.store, output)
    finally:
        stream.close()


cdef int list_write(DocumentStream stream, ItemForm form, Output* output) noexcept nogil:
    cdef Walk* walk = &stream.walk
    cdef bint keeps_texts = walk.is_prefix and form == FORM_FULL and walk.left <= KEPT_PAGE_SIZE_MAX
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size
    cdef IndexEntry entry
    cdef bint first = True
    cdef int code
    output_append(output, b'{"Results":[', 12)
    while True:
        code = walk_next_entry(walk, &entry) if keeps_texts else walk_next(walk)
        if code != OK:
            break
        if not first:
            output_byte(output, c',')
        first = False
        if keeps_texts:
            code = text_write(walk.snapshot, walk.cursor.key, walk.cursor.key_size, &entry, output.limit_bytes, output,
                              vector_text, &vector_size)
        else:
            code = item_write(&stream.snapshot.tables, &walk.item, form, output, NULL, NULL)
        if code != OK:
            return code
    output_append(output, b"]}", 2)
    return code if code != E_NOT_FOUND else output.failure


@cython.final
@cython.no_gc_clear  # __dealloc__ needs the store, also in a reference cycle
cdef class DocumentStream:
    """An iterator over one snapshot: JSON of documents, or StreamItems. Close it, or exhaust it."""

    def __dealloc__(self):
        self.close()

    @staticmethod
    def by_prefix(DocumentStore store not None, str prefix not None, str matches not None="", str exclude not None="",
                  str start_after not None="", uint64_t start=0, uint64_t page_size=PAGE_SIZE_DEFAULT):
        """Documents whose id begins with `prefix` and whose rest matches, in order of their lower-cased ids."""
        cdef Text prefix_text = text_of(prefix)
        cdef Text start_text = text_of(start_after)
        cdef Text matches_text = text_of(matches)
        cdef Text exclude_text = text_of(exclude)
        cdef DocumentStream stream = stream_open(store)
        cdef int code = walk_prefix(&stream.walk, &stream.snapshot, prefix_text.data, prefix_text.size, start_text.data,
                                    start_text.size, start, page_size)
        if code == OK:
            code = pattern_set(&stream.walk.matches, matches_text.data, matches_text.size)
        if code == OK:
            code = pattern_set(&stream.walk.exclude, exclude_text.data, exclude_text.size)
        if code == E_TOO_LARGE:
            stream.close()
            raise_invalid(E_TOO_LARGE, b"prefix, start and patterns must have at most 512 bytes (ID_SIZE_BYTES_MAX)")
        return stream_started(stream, code)

    @staticmethod
    def recent(DocumentStore store not None, uint64_t start=0, uint64_t page_size=PAGE_SIZE_DEFAULT):
        """All documents, newest change first."""
        cdef DocumentStream stream = stream_open(store)
        return stream_started(stream, walk_recent(&stream.walk, &stream.snapshot, start, page_size))

    @staticmethod
    def of_collection(DocumentStore store not None, str collection not None, uint64_t start=0,
                      uint64_t page_size=PAGE_SIZE_DEFAULT, bint descending=False):
        """Documents of a collection in order of their last change."""
        cdef Text name = text_of(collection)
        cdef DocumentStream stream = stream_open(store)
        return stream_started(stream, walk_collection(&stream.walk, &stream.snapshot, name.data, name.size, start,
                                                      page_size, descending))

    @staticmethod
    def items_since(DocumentStore store not None, uint64_t etag, uint64_t count=PAGE_SIZE_DEFAULT):
        """Documents, tombstones and versions in conflict with a higher etag, in etag order, as StreamItems."""
        cdef DocumentStream stream = stream_open(store)
        stream.items = True
        return stream_started(stream, walk_items(&stream.walk, &stream.snapshot, etag, count))

    def __iter__(self):
        return self

    def __next__(self):
        cdef int code
        if not compare_swap64(&self.state, STREAM_IDLE, STREAM_BUSY):
            raise StopIteration
        try:
            code = walk_next(&self.walk)
            if code == OK:
                if self.items:
                    return stream_item(self.store, &self.snapshot, &self.walk.item, FORM_FULL)
                return json_of(self.store, &self.snapshot, &self.walk.item, FORM_FULL)
            if code != E_NOT_FOUND:
                raise snapshot_exception(&self.snapshot, code)
        finally:
            stream_step_end(self)
        self.close()
        raise StopIteration

    def close(self):
        """Release the snapshot, or let the thread that is in a step do so. Closing twice is harmless."""
        if compare_swap64(&self.state, STREAM_IDLE, STREAM_CLOSING):
            stream_release(self)
        else:
            compare_swap64(&self.state, STREAM_BUSY, STREAM_CLOSING)


cdef int stream_step_end(DocumentStream stream) except -1:
    try:
        return env_confirm_or_raise(stream.store.env)
    finally:
        if not compare_swap64(&stream.state, STREAM_BUSY, STREAM_IDLE):
            stream_release(stream)


cdef void stream_release(DocumentStream stream) noexcept:
    """Release the snapshot. The state is STREAM_CLOSING, and exactly one thread gets here."""
    snapshot_end(&stream.snapshot)
    atomic_store64(&stream.state, STREAM_CLOSED)
    store_leave(stream.store)


cdef bytes json_of(DocumentStore store, Snapshot* snapshot, const Item* item, ItemForm form):
    cdef Output* output = store_take_output(store)
    cdef int code
    try:
        if item.body_size >= WRITE_NOGIL_BYTES:
            with nogil:
                code = item_write(&snapshot.tables, item, form, output, NULL, NULL)
        else:
            code = item_write(&snapshot.tables, item, form, output, NULL, NULL)
        if code != OK:
            raise snapshot_exception(snapshot, code)
        return copied_bytes(output.data, output.size)
    finally:
        store_keep_output(store, output)


cdef DocumentStream stream_open(DocumentStore store):
    cdef DocumentStream stream = DocumentStream.__new__(DocumentStream)
    cdef int code
    store_enter_or_raise(store)
    stream.store = store
    code = snapshot_begin(store, &stream.snapshot)
    if code != OK:
        store_leave(store)
        raise snapshot_exception(&stream.snapshot, code)
    stream.state = STREAM_IDLE
    return stream


cdef DocumentStream stream_started(DocumentStream stream, int code):
    if code != OK:
        exception = snapshot_exception(&stream.snapshot, code)
        stream.close()
        raise exception
    return stream
