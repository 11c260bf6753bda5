"""Decides which new rows are compressed, compresses them, and makes the dictionaries of their collections.

The *rule* names the collections. A collection's first documents are compressed without a dictionary. After a *round*
of new documents, a dictionary is made from samples of them, and adopted if it is clearly better than the current one.
Rounds grow, so a small collection gets a dictionary early and a large one is seldom examined.

All of this is stored in the transaction that writes the rows, so a rollback or a crash needs no further care.
"""

import os

from libc.stdlib cimport free, malloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport E_INVALID, E_NOT_FOUND, OK, hash64, load16, store32
from pynori_core.trees cimport PUT_INSERT, PUT_UPSERT, Value, set_skip, tree_delete, tree_get, tree_get64, tree_put

cdef enum:
    RULE_ALL_COLLECTIONS = 1           # these two flags are part of the format
    RULE_REVISIONS = 2
    RULE_KEY_SIZE = 11
    COMPRESSION_LEVEL = 3              # Higher levels take longer, and gain nothing on small documents.
    SAVED_SHARE_MIN = 8                # A body that does not shrink by an eighth is not worth the time of its reads.
    ROUND_DOCUMENTS_FIRST = 64
    ROUND_DOCUMENTS_MAX = 65536
    ROUND_GROWTH = 4
    ROUND_CHECKS = 16                  # about how often the documents of a round are counted
    SAMPLES_MAX = 512
    SAMPLE_BYTES_MAX = 4096
    SAMPLES_BYTES_MAX = 262144         # With the next, it bounds the pause of the writer to milliseconds.
    SAMPLED_BYTES_MAX = 8388608        # of the bodies that the samples are cut from
    DICTIONARY_BYTES_MAX = 32768
    GAIN_SHARE_MIN = 16                # Dictionaries stay until a compaction, so a new one must gain a sixteenth.

cdef const char* RULE_KEY = "compression"

# For tests: compress every document and revision, whatever the rule says and even if it grows.
cdef bint is_compression_forced = os.environ.get("PYNORI_COMPRESS", "") == "all"

cdef packed struct Round:              # of a collection; part of the format
    uint64_t dictionary_hash           # of the one for new rows; 0: none
    uint64_t etag                      # after which the round has begun
    uint32_t documents                 # that end it

cdef struct Training:
    uint8_t samples[SAMPLES_BYTES_MAX]
    size_t sizes[SAMPLES_MAX]
    size_t size                        # of all samples
    uint32_t count
    size_t content_size                # of the first samples, which make up the dictionary. The others test it.
    uint32_t content_count
    uint8_t dictionary[DICTIONARY_BYTES_MAX]


# ---- the rule

cdef int compression_rule_write(DocumentTables* tables, const uint8_t* rule, size_t size) noexcept nogil:
    cdef Value stored
    cdef int code = tree_get(&tables.database, RULE_KEY, RULE_KEY_SIZE, &stored)
    if code != OK and code != E_NOT_FOUND:
        return code
    if size == 0:
        return tree_delete(&tables.database, RULE_KEY, RULE_KEY_SIZE) if code == OK else OK
    if code == OK and stored.size == size and memcmp(stored.data, rule, size) == 0:
        return OK
    return tree_put(&tables.database, RULE_KEY, RULE_KEY_SIZE, rule, size, PUT_UPSERT)


cdef int compression_begin(Compression* compression, DocumentTables* source, DocumentTables* target) noexcept nogil:
    cdef Value rule
    cdef int code = tree_get(&source.database, RULE_KEY, RULE_KEY_SIZE, &rule)
    memset(compression, 0, sizeof(Compression))
    compression.source = source
    compression.target = target
    if is_compression_forced:
        compression.is_on = True
        compression.flags = RULE_ALL_COLLECTIONS | RULE_REVISIONS
    elif code == OK and rule.size:
        compression.is_on = True
        compression.flags = rule.data[0]
    return OK if code == E_NOT_FOUND else code


cdef bint rule_lists(DocumentTables* tables, uint32_t collection) noexcept nogil:
    """Return whether a collection is among the names of the rule."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef uint32_t number = 0
    cdef size_t offset = 1
    cdef size_t size, key_size
    cdef Value rule
    if tree_get(&tables.database, RULE_KEY, RULE_KEY_SIZE, &rule) != OK:
        return False
    while offset + 2 <= rule.size:
        size = load16(rule.data + offset)
        offset += 2
        if size > COLLECTION_NAME_SIZE_MAX or size > rule.size - offset:
            return False
        key_size = identifier_key(rule.data + offset, size, key)
        if collection_find(tables, key, key_size, &number) == OK and number == collection:
            return True
        offset += size
    return False


cdef bint rule_selects(Compression* compression, uint8_t kind, uint32_t collection) noexcept nogil:
    if not may_be_compressed(kind) or (kind == ITEM_REVISION and not compression.flags & RULE_REVISIONS):
        return False
    if compression.flags & RULE_ALL_COLLECTIONS:
        return True
    if collection != compression.last_collection:
        compression.last_collection = collection
        compression.is_last_selected = rule_lists(compression.source, collection)
    return compression.is_last_selected


# ---- one body

cdef Round round_read(DocumentTables* tables, uint32_t collection) noexcept nogil:
    cdef uint8_t key[DICTIONARY_KEY_SIZE]
    cdef Round current = Round(0, 0, 0)
    cdef Value value
    dictionary_key(c'@', collection, key)
    if tree_get(&tables.database, key, sizeof(key), &value) == OK and value.size == sizeof(Round):
        memcpy(&current, value.data, sizeof(Round))
    current.documents = max(current.documents, <uint32_t>ROUND_DOCUMENTS_FIRST)
    return current


cdef void* dictionary_for_writing(Workspace* workspace, const Txn* txn, uint64_t hash) noexcept nogil:
    """Return the dictionary with a hash, prepared for compressing, or NULL if there is none or it cannot be read."""
    cdef CachedDictionary* cached = NULL
    cdef Value dictionary
    if hash == 0 or dictionary_find(workspace, txn, <uint32_t>hash, &cached) != OK:
        return NULL
    if cached.for_writing == NULL and dictionary_read_either(txn, cached.id, &dictionary):
        cached.for_writing = zstd.create_for_writing(dictionary.data, dictionary.size, COMPRESSION_LEVEL)
        cached.hash = dictionary_hash(&dictionary)
    if cached.hash != hash:
        dictionary_forget(cached)
    return cached.for_writing


cdef size_t frame_compress(Workspace* workspace, const void* dictionary, const uint8_t* body,
                           size_t size) noexcept nogil:
    """Compress into `workspace.written_frame`. Return the size, or 0 after a failure."""
    cdef Buffer* frame = &workspace.written_frame
    cdef size_t frame_size
    if workspace.compressor == NULL:
        workspace.compressor = zstd.create_compressor()
    if workspace.compressor == NULL or not buffer_fit(frame, size):
        return 0
    if dictionary == NULL:
        frame_size = zstd.compress(workspace.compressor, frame.data, frame.capacity, body, size, COMPRESSION_LEVEL)
    else:
        frame_size = zstd.compress_with(workspace.compressor, frame.data, frame.capacity, body, size, dictionary)
    return frame_size if frame_size <= frame.capacity else 0


cdef StoredBody body_compress(Compression* compression, uint8_t kind, uint32_t collection, uint64_t etag,
                              const uint8_t* body, size_t size) noexcept nogil:
    cdef StoredBody plain = StoredBody(body, size, CODING_PLAIN)
    if not compression.is_on or not 0 < size <= COMPRESSED_BODY_BYTES_MAX:
        return plain
    cdef Workspace* workspace = thread_workspace()
    if workspace == NULL or not rule_selects(compression, kind, collection):
        return plain
    cdef Round current = round_read(compression.target, collection)
    # The etag is hashed, because collections that are written in turn get etags in regular steps.
    if kind == ITEM_DOCUMENT and hash64(&etag, sizeof(etag), 0) % (current.documents // ROUND_CHECKS) == 0:
        compression.due_collection = collection
        compression.due_etag = etag
    cdef void* dictionary = dictionary_for_writing(workspace, compression.target.items.txn, current.dictionary_hash)
    cdef size_t frame_size = frame_compress(workspace, dictionary, body, size)
    if frame_size == 0 or (frame_size > size - size // SAVED_SHARE_MIN and not is_compression_forced):
        return plain
    store32(workspace.written_frame.data, body_checksum(body, size))
    return StoredBody(workspace.written_frame.data, frame_size, CODING_ZSTD)


# ---- new dictionaries

cdef void sample_add(Training* training, const Item* item) noexcept nogil:
    """Add a body, or the two ends of a large one. The names of a document's properties are at its end."""
    cdef size_t size = min(item.body_size, <size_t>SAMPLE_BYTES_MAX)
    cdef size_t tail_size = size // 2
    memcpy(training.samples + training.size, item.body, size - tail_size)
    training.size += size
    memcpy(training.samples + training.size - tail_size, item.body + item.body_size - tail_size, tail_size)
    training.sizes[training.count] = size
    training.count += 1


cdef void samples_collect(Training* training, DocumentTables* tables, uint64_t set_id, uint64_t etag,
                          uint32_t documents) noexcept nogil:
    """Take samples at even steps from the last `documents` up to an etag, the newest first."""
    cdef uint64_t step = max(documents // SAMPLES_MAX, 1)
    cdef size_t read_bytes = 0
    cdef Value row
    cdef Item item
    training.size = 0
    training.count = 0
    while training.count < SAMPLES_MAX and training.size + SAMPLE_BYTES_MAX <= SAMPLES_BYTES_MAX:
        if read_bytes > SAMPLED_BYTES_MAX or set_skip(&tables.items, set_id, etag, step, True, &etag) != OK:
            return
        if tree_get64(&tables.items.rows, etag, &row) != OK or item_decode(tables.items.txn, etag, &row, &item) != OK:
            return
        sample_add(training, &item)
        read_bytes += item.body_size


cdef size_t dictionary_make(Training* training) noexcept nogil:
    """Make a dictionary of up to a quarter of the samples. Return its size, or 0 after a failure."""
    training.content_size = 0
    training.content_count = 0
    while training.content_count < training.count // 4 and training.content_size < DICTIONARY_BYTES_MAX:
        training.content_size += training.sizes[training.content_count]
        training.content_count += 1
    if training.content_count == 0:
        return 0
    cdef size_t size = zstd.make_dictionary(
        training.dictionary, DICTIONARY_BYTES_MAX, training.samples, training.content_size,
        training.samples + training.content_size, &training.sizes[training.content_count],
        training.count - training.content_count, ZstdDictionaryParameters(COMPRESSION_LEVEL, 0, 0))
    return size if size <= DICTIONARY_BYTES_MAX else 0


cdef size_t samples_measure(Workspace* workspace, const Training* training, const void* dictionary) noexcept nogil:
    """Return the compressed size of the samples that are not part of the new dictionary."""
    cdef const uint8_t* sample = training.samples + training.content_size
    cdef size_t total = 0
    cdef uint32_t index
    for index in range(training.content_count, training.count):
        total += frame_compress(workspace, dictionary, sample, training.sizes[index]) or training.sizes[index]
        sample += training.sizes[index]
    return total


cdef bint is_improvement(const Training* training, const Value* dictionary, const Txn* txn,
                         uint64_t current_hash) noexcept nogil:
    cdef Workspace* workspace = thread_workspace()
    cdef void* prepared = zstd.create_for_writing(dictionary.data, dictionary.size, COMPRESSION_LEVEL)
    cdef size_t new_size = samples_measure(workspace, training, prepared)
    zstd.free_for_writing(prepared)
    cdef size_t old_size = samples_measure(workspace, training, dictionary_for_writing(workspace, txn, current_hash))
    return prepared != NULL and new_size < old_size - old_size // GAIN_SHARE_MIN


cdef int dictionary_offer(Training* training, DocumentTables* tables, Round* current) noexcept nogil:
    """Store a dictionary of the samples if it is better. It is stored twice, since many rows would be lost with it."""
    cdef uint8_t key[DICTIONARY_KEY_SIZE]
    cdef Value dictionary = Value(&training.dictionary[0], dictionary_make(training), 0)
    if dictionary.size == 0 or not is_improvement(training, &dictionary, tables.items.txn, current.dictionary_hash):
        return OK
    cdef uint64_t hash = dictionary_hash(&dictionary)
    store32(training.dictionary + ZSTD_MAGIC_SIZE, <uint32_t>hash)
    dictionary_key(c'/', <uint32_t>hash, key)
    cdef int code = tree_put(&tables.database, key, sizeof(key), dictionary.data, dictionary.size, PUT_INSERT)
    if code == E_INVALID:              # Another dictionary has this id.
        return OK
    current.dictionary_hash = hash
    return code or tree_put(&tables.collections, key, sizeof(key), dictionary.data, dictionary.size, PUT_UPSERT)


cdef int round_end(Compression* compression, uint32_t collection, uint64_t etag) noexcept nogil:
    """End the round of a collection if it has all its documents."""
    cdef uint8_t key[DICTIONARY_KEY_SIZE]
    cdef Round current = round_read(compression.target, collection)
    cdef uint64_t set_id = tables_set(collection, ITEM_DOCUMENT)
    cdef uint64_t last_etag = 0
    cdef Txn view = compression.source.items.txn[0]  # A damaged sample must not fail the write.
    cdef DocumentTables source
    tables_bind(compression.source, &view, &source)
    source.items.fingers = NULL
    if set_skip(&source.items, set_id, current.etag + 1, current.documents, False, &last_etag) or last_etag > etag:
        return OK
    cdef Training* training = <Training*>malloc(sizeof(Training))
    if training == NULL:
        return OK
    samples_collect(training, &source, set_id, etag, current.documents)
    cdef int code = dictionary_offer(training, compression.target, &current)
    free(training)
    current.etag = etag
    current.documents = min(current.documents * ROUND_GROWTH, <uint32_t>ROUND_DOCUMENTS_MAX)
    dictionary_key(c'@', collection, key)
    return code or tree_put(&compression.target.database, key, sizeof(key), &current, sizeof(Round), PUT_UPSERT)


cdef int compression_train(Compression* compression) noexcept nogil:
    cdef uint32_t collection = compression.due_collection
    compression.due_collection = 0
    return round_end(compression, collection, compression.due_etag) if collection else OK
