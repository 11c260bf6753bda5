"""Expands the compressed bodies of rows. bodies.pxd says how long the result is valid.

A compressed body is a Zstandard frame whose magic number is replaced by a checksum of the plain body. The frame names
its dictionary by an id that is a hash of the dictionary, so a cached one stays right across rollbacks and snapshots.

All state is in the *workspace* of a thread, which ends with the thread. Readers therefore share nothing.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t, uintptr_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcmp, memcpy, memset, strlen

from pynori_core.base cimport (
    E_CORRUPT, E_NO_MEMORY, E_VERSION, OK, arena_take, error_clear, error_set, hash64, load32, load64, store32,
    store32_be, unlikely,
)
from pynori_core.encoding cimport blittable_validate
from pynori_core.storage cimport Env, env_id
from pynori_core.trees cimport Tree, tree_get, tree_open

cdef extern from "<pthread.h>" nogil:
    ctypedef unsigned int pthread_key_t
    int pthread_key_create(pthread_key_t* key, void (*destructor)(void*) noexcept nogil)
    void* pthread_getspecific(pthread_key_t key)
    int pthread_setspecific(pthread_key_t key, const void* value)

cdef enum:
    CACHED_DICTIONARIES = 256          # of one thread
    CACHE_SET_SIZE = 16                # The id of a dictionary selects this many entries, and only those are searched.
    BUFFER_BYTES_MIN = 16384           # most documents then fit any buffer
    BUFFER_SLACK_BYTES = 64            # after the content: zstd copies faster while it may write beyond the end
    ZSTD_MAGIC_SIZE = 4
    ZSTD_FRAME_HEAD_SIZE_MAX = 18
    DICTIONARY_HEAD_SIZE = 8           # its magic number and its id
    DICTIONARY_PREFIX_SIZE = 10
    DICTIONARY_KEY_SIZE = 15           # the prefix, a separator, and a number

cdef const char* DICTIONARY_PREFIX = "dictionary"
cdef uint32_t ZSTD_MAGIC = 0xFD2FB528U
cdef uint32_t DICTIONARY_MAGIC = 0xEC30A437U

cdef struct Buffer:
    uint8_t* data
    size_t capacity

cdef struct BodyBuffer:
    const Item* holder                 # only compared; NULL: free
    uint64_t last_use
    Buffer buffer

cdef struct CachedDictionary:
    uint32_t id                        # 0: free
    uint64_t origin                    # stands for the environment that it was read from
    uint64_t hash
    uint64_t last_use
    void* for_reading
    void* for_writing                  # NULL until it is needed

cdef struct Workspace:
    uint64_t use_count                 # the clock of `last_use`
    void* expander
    void* compressor                   # NULL until it is needed
    Buffer read_frame
    Buffer written_frame
    BodyBuffer bodies[BODY_BUFFERS]
    CachedDictionary dictionaries[CACHED_DICTIONARIES]


# ---- the workspace

cdef void workspace_free(void* argument) noexcept nogil:
    cdef Workspace* workspace = <Workspace*>argument
    cdef int index
    for index in range(<int>BODY_BUFFERS):
        free(workspace.bodies[index].buffer.data)
    for index in range(<int>CACHED_DICTIONARIES):
        dictionary_forget(&workspace.dictionaries[index])
    zstd.free_expander(workspace.expander)
    zstd.free_compressor(workspace.compressor)
    free(workspace.read_frame.data)
    free(workspace.written_frame.data)
    free(workspace)


cdef pthread_key_t workspace_key
if pthread_key_create(&workspace_key, workspace_free):
    raise MemoryError


cdef Workspace* thread_workspace() noexcept nogil:
    """Return the workspace of this thread, or NULL if there is no memory or no Zstandard."""
    cdef Workspace* workspace = <Workspace*>pthread_getspecific(workspace_key)
    if workspace != NULL or zstd.make_dictionary == NULL:
        return workspace
    workspace = <Workspace*>calloc(1, sizeof(Workspace))
    if workspace == NULL:
        return NULL
    workspace.expander = zstd.create_expander()
    if workspace.expander == NULL or pthread_setspecific(workspace_key, workspace):
        workspace_free(workspace)
        return NULL
    return workspace


cdef inline uint64_t workspace_tick(Workspace* workspace) noexcept nogil:
    workspace.use_count += 1
    return workspace.use_count


cdef bint buffer_fit(Buffer* buffer, size_t size) noexcept nogil:
    """Make a buffer large enough, or smaller if it is far too large. Its content is lost."""
    size = max(size + BUFFER_SLACK_BYTES, <size_t>BUFFER_BYTES_MIN)
    if size <= buffer.capacity <= 4 * size:
        return True
    free(buffer.data)
    buffer.data = <uint8_t*>malloc(size)
    buffer.capacity = size if buffer.data != NULL else 0
    return buffer.data != NULL


cdef BodyBuffer* body_buffer(Workspace* workspace, const Item* item) noexcept nogil:
    """Return the buffer of an Item. If it has none, it takes the least recently used one."""
    cdef BodyBuffer* chosen = &workspace.bodies[0]
    cdef int index
    for index in range(<int>BODY_BUFFERS):
        if workspace.bodies[index].holder == item:
            chosen = &workspace.bodies[index]
            break
        if workspace.bodies[index].last_use < chosen.last_use:
            chosen = &workspace.bodies[index]
    chosen.holder = item
    chosen.last_use = workspace_tick(workspace)
    return chosen


# ---- dictionaries

cdef void dictionary_key(char separator, uint32_t number, uint8_t* key) noexcept nogil:
    memcpy(key, DICTIONARY_PREFIX, DICTIONARY_PREFIX_SIZE)
    key[DICTIONARY_PREFIX_SIZE] = separator
    store32_be(key + DICTIONARY_PREFIX_SIZE + 1, number)


cdef bint is_dictionary_key(const uint8_t* key, size_t key_size) noexcept nogil:
    return key_size == DICTIONARY_KEY_SIZE and memcmp(key, DICTIONARY_PREFIX, DICTIONARY_PREFIX_SIZE) == 0


cdef inline uint64_t dictionary_hash(const Value* dictionary) noexcept nogil:
    """Return a hash whose lower half is the id. It is odd, because the id 0 means that there is no dictionary."""
    return hash64(dictionary.data + DICTIONARY_HEAD_SIZE, dictionary.size - DICTIONARY_HEAD_SIZE, 0) | 1


cdef uint32_t dictionary_id(const Value* dictionary) noexcept nogil:
    if dictionary.size <= DICTIONARY_HEAD_SIZE or load32(dictionary.data) != DICTIONARY_MAGIC:
        return 0
    cdef uint32_t id = load32(dictionary.data + ZSTD_MAGIC_SIZE)
    return id if id == <uint32_t>dictionary_hash(dictionary) else 0


cdef bint dictionary_read(const Txn* txn, bint of_collections, uint32_t id, Value* dictionary) noexcept nogil:
    cdef const char* name = "database"
    cdef uint8_t key[DICTIONARY_KEY_SIZE]
    cdef Txn view = txn[0]
    cdef Tree tree
    if of_collections:
        name = "collections"
    error_clear(&view.error)
    dictionary_key(c'/', id, key)
    if tree_open(&view, name, strlen(name), &tree) != OK or tree_get(&tree, key, sizeof(key), dictionary) != OK:
        return False
    return dictionary_id(dictionary) == id


cdef bint dictionary_read_either(const Txn* txn, uint32_t id, Value* dictionary) noexcept nogil:
    return dictionary_read(txn, False, id, dictionary) or dictionary_read(txn, True, id, dictionary)


cdef void dictionary_forget(CachedDictionary* cached) noexcept nogil:
    zstd.free_for_reading(cached.for_reading)
    zstd.free_for_writing(cached.for_writing)
    memset(cached, 0, sizeof(CachedDictionary))


cdef CachedDictionary* dictionary_place(Workspace* workspace, uint64_t origin, uint32_t id) noexcept nogil:
    """Return the cache's entry for a dictionary. It is free if the dictionary has yet to be loaded."""
    cdef int first = id % CACHED_DICTIONARIES // CACHE_SET_SIZE * CACHE_SET_SIZE
    cdef CachedDictionary* oldest = &workspace.dictionaries[first]
    cdef CachedDictionary* cached
    cdef int index
    for index in range(first, first + CACHE_SET_SIZE):
        cached = &workspace.dictionaries[index]
        if cached.id == id and cached.origin == origin:
            cached.last_use = workspace_tick(workspace)
            return cached
        if cached.last_use < oldest.last_use:
            oldest = cached
    dictionary_forget(oldest)
    oldest.origin = origin
    oldest.last_use = workspace_tick(workspace)
    return oldest


cdef int dictionary_load(CachedDictionary* cached, const Value* dictionary) noexcept nogil:
    """Fill a free entry. The hash comes last, since the pages of an encrypted database may turn into zeros."""
    cached.for_reading = zstd.create_for_reading(dictionary.data, dictionary.size)
    if cached.for_reading == NULL:
        return E_NO_MEMORY
    cached.hash = dictionary_hash(dictionary)
    cached.id = <uint32_t>cached.hash
    return OK


cdef int dictionary_find(Workspace* workspace, const Txn* txn, uint32_t id, CachedDictionary** cached) noexcept nogil:
    cdef Value dictionary
    cached[0] = dictionary_place(workspace, <uintptr_t>txn.env ^ load64(env_id(<Env*>txn.env)), id)
    if cached[0].id:
        return OK
    if not dictionary_read_either(txn, id, &dictionary):
        return E_CORRUPT
    return dictionary_load(cached[0], &dictionary)


# ---- bodies

cdef inline uint32_t body_checksum(const uint8_t* body, size_t size) noexcept nogil:
    return <uint32_t>hash64(body, size, 0)


cdef uint32_t item_dictionary(const Item* item) noexcept nogil:
    cdef uint8_t head[ZSTD_FRAME_HEAD_SIZE_MAX]
    cdef size_t size = min(item.compressed_size, sizeof(head))
    if size == 0 or zstd.make_dictionary == NULL:
        return 0
    memcpy(head, item.name + item.name_size, size)
    store32(head, ZSTD_MAGIC)
    return zstd.frame_dictionary(head, size)


cdef int body_expand(Workspace* workspace, const CachedDictionary* dictionary, Item* item) noexcept nogil:
    cdef Buffer* body = &body_buffer(workspace, item).buffer
    cdef Buffer* frame = &workspace.read_frame
    if not buffer_fit(body, item.body_size) or not buffer_fit(frame, item.compressed_size):
        return E_NO_MEMORY
    memcpy(frame.data, item.name + item.name_size, item.compressed_size)
    cdef uint32_t checksum = load32(frame.data)
    store32(frame.data, ZSTD_MAGIC)
    cdef size_t size = zstd.expand_with(workspace.expander, body.data, body.capacity, frame.data, item.compressed_size,
                                        dictionary.for_reading if dictionary != NULL else NULL)
    if size != item.body_size or body_checksum(body.data, size) != checksum:
        return E_CORRUPT
    item.body = body.data
    return OK


cdef int expansion_fail(const Item* item, int code, ErrorDetail* error) noexcept nogil:
    if zstd.make_dictionary == NULL:
        error_set(error, E_VERSION, b"the documents are compressed, and no Zstandard library was found. "
                  b"Install the system's libzstd.")
        return E_VERSION
    if code == E_NO_MEMORY:
        error_set(error, code, b"no memory to decompress a document")
    else:
        error_set(error, code, b"row %llu of 'items': its compressed body or its dictionary is damaged",
                  <unsigned long long>item.etag)
    return code


cdef int item_expand(Txn* txn, Item* item) noexcept nogil:
    if item.compressed_size == 0:
        return OK
    cdef Workspace* workspace = thread_workspace()
    cdef CachedDictionary* cached = NULL
    cdef uint32_t id = item_dictionary(item)
    cdef int code = OK if workspace != NULL else E_NO_MEMORY
    if code == OK and id:
        code = dictionary_find(workspace, txn, id, &cached)
    code = code or body_expand(workspace, cached, item)
    return OK if code == OK else expansion_fail(item, code, &txn.error)


cdef inline int item_read_body(Txn* txn, Item* item) noexcept nogil:
    """Complete an Item of `item_decode_head`."""
    cdef int code = item_expand(txn, item) if item.compressed_size else OK
    if unlikely(documents_verified) and code == OK and item.body_size and KINDS[item.header.kind].body != BODY_BYTES:
        return blittable_validate(item.body, item.body_size, &txn.error)
    return code


cdef int item_decode(Txn* txn, uint64_t etag, const Value* row, Item* item) noexcept nogil:
    return item_decode_head(txn, etag, row, item) or item_read_body(txn, item)


cdef int item_expand_with(const Value* dictionary, Item* item, ErrorDetail* error) noexcept nogil:
    if item.compressed_size == 0:
        return OK
    cdef Workspace* workspace = thread_workspace()
    cdef CachedDictionary* cached = NULL
    cdef int code = OK if workspace != NULL else E_NO_MEMORY
    if code == OK and dictionary != NULL:
        cached = dictionary_place(workspace, dictionary_hash(dictionary), item_dictionary(item))
        if cached.id == 0:
            code = dictionary_load(cached, dictionary)
    code = code or body_expand(workspace, cached, item)
    return OK if code == OK else expansion_fail(item, code, error)


cdef bint item_keep(Item* item, Arena* arena) noexcept nogil:
    if item.compressed_size == 0:
        return True
    cdef uint8_t* copy = <uint8_t*>arena_take(arena, item.body_size, 8)
    if copy == NULL:
        return False
    memcpy(copy, item.body, item.body_size)
    item.body = copy
    # The buffer is given back, so that a recursion, which has Items at many addresses, displaces no other.
    cdef BodyBuffer* buffer = body_buffer(thread_workspace(), item)
    buffer.holder = NULL
    buffer.last_use = 0
    return True
