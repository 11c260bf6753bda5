"""Export and ingest of one store, as a stream of chunks.

A small store is ingested as one batch. A larger one is written to files of its own, which become the newest run
together with a range that deletes what the store held before.

A chunk is a checksummed header followed by encoded entries in key order. Chunks are numbered, and the last one is
marked, so an ingest detects any that is missing. Readers see nothing of an ingest before `lsm_ingest_finish`.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free

from pynori_core.base cimport (
    E_CORRUPT, E_INVALID, E_NOT_FOUND, E_VERSION, OK, ErrorDetail, Output, atomic_add64, error_set, hash64, mutex_lock,
    mutex_unlock, output_append, output_clear, output_init, output_release, store32_be,
)

cdef enum:
    CHUNK_VERSION = 1
    CHUNK_BYTES_MAX = 67108864     # with one more entry it still fits a batch
    BATCHED_SHARE = 8              # a store up to this part of `flush_bytes` is ingested as a batch,
    BATCHED_BYTES_MAX = 2097152    # for which other writers wait

cdef packed struct ChunkHeader:    # entries follow, in key order
    uint64_t hash                  # of the rest of the chunk
    uint16_t version
    uint16_t is_last
    uint32_t number                # from 0

cdef struct LsmIngest:
    Lsm* lsm
    uint32_t store
    uint32_t chunks
    bint complete                  # the last chunk is there
    bint spent                     # it has failed or is finished
    LsmBatch batch                 # the drop of the store, and the entries that are in no file
    size_t drop_size
    Output last                    # the last key
    Builder builder


cdef int lsm_export_open(Lsm* lsm, LsmSnapshot* snapshot, uint32_t store, LsmCursor** cursor,
                         ErrorDetail* error) noexcept nogil:
    return cursor_open(lsm, snapshot, store, NO_KEY, store, NO_KEY, 0, 0, cursor, error)


cdef int lsm_export_next(LsmCursor* cursor, size_t size_bytes, Output* chunk, ErrorDetail* error) noexcept nogil:
    cdef ChunkHeader header = ChunkHeader(0, CHUNK_VERSION, False, cursor.chunks)
    cdef size_t start = chunk.size
    cdef const Entry* entry = NULL
    cdef int result = OK
    if cursor.exported:
        return E_NOT_FOUND
    cursor.chunks += 1             # even if this fails, so that an ingest notices the gap
    output_append(chunk, &header, sizeof(header))
    while result == OK and not chunk.failure:
        result = cursor_next(cursor, READ_UNCACHED, &entry, error)
        if result == OK:
            output_append(chunk, entry.whole.data, entry.whole.size)
        if chunk.size - start >= min(size_bytes, <size_t>CHUNK_BYTES_MAX):
            break
    if chunk.failure or (result != OK and result != E_NOT_FOUND):
        chunk.size = start
        return no_memory(error) if chunk.failure else result
    (<ChunkHeader*>(chunk.data + start)).is_last = cursor.exported = result == E_NOT_FOUND
    (<ChunkHeader*>(chunk.data + start)).hash = hash64(chunk.data + start + 8, chunk.size - start - 8, 0)
    return OK


cdef int lsm_ingest_open(Lsm* lsm, uint32_t store, LsmIngest** ingest, ErrorDetail* error) noexcept nogil:
    cdef int result = refuse_argument(BAD_STORE, error) if store > LSM_STORE_MAX else refuse_unwritable(lsm, error)
    cdef LsmIngest* made = NULL if result != OK else <LsmIngest*>calloc(1, sizeof(LsmIngest))
    cdef LsmSnapshot snapshot
    ingest[0] = made
    if made == NULL:
        return result or no_memory(error)
    made.lsm, made.store = lsm, store
    lsm_batch_init(&made.batch)
    lsm_batch_drop(&made.batch, store)
    made.drop_size = made.batch.entries.size
    output_init(&made.last, 0)
    snapshot_take(lsm, NULL, &snapshot)
    builder_init(&made.builder, lsm, snapshot.view, &lsm.counters.flushed_bytes)
    view_release(lsm, snapshot.view)
    atomic_add64(&lsm.counters.snapshots, 1)
    return OK


cdef void lsm_ingest_close(LsmIngest* ingest) noexcept nogil:
    if ingest != NULL and not ingest.lsm.env.forked:
        builder_release(&ingest.builder)
        lsm_batch_release(&ingest.batch)
        output_release(&ingest.last)
        atomic_add64(&ingest.lsm.counters.snapshots, <uint64_t>-1)
        free(ingest)


cdef int ingest_check_header(LsmIngest* ingest, const ChunkHeader* header, size_t size,
                             ErrorDetail* error) noexcept nogil:
    if size < sizeof(ChunkHeader) or header.hash != hash64(<const uint8_t*>header + 8, size - 8, 0):
        error_set(error, E_CORRUPT, "chunk %u of the store has a wrong checksum", ingest.chunks)
    elif header.version != CHUNK_VERSION:
        error_set(error, E_VERSION, "the chunk has format version %u; this build supports %d", header.version,
                  <int>CHUNK_VERSION)
    elif ingest.complete:
        error_set(error, E_INVALID, "the store is complete, but chunk %u follows", header.number)
    elif header.number != ingest.chunks:
        error_set(error, E_INVALID, "expected chunk %u of the store, got chunk %u", ingest.chunks, header.number)
    else:
        return OK
    return error.code


cdef int ingest_take(LsmIngest* ingest, const uint8_t* entries, size_t size, ErrorDetail* error) noexcept nogil:
    """Check a chunk's entries and append them to the batch, renumbered for the store that is being ingested."""
    cdef Output* batch = &ingest.batch.entries
    cdef Key last = output_key(&ingest.last)
    cdef size_t offset = batch.size
    cdef Entry entry
    output_append(batch, entries, size)
    if batch.failure:
        return refuse_argument(batch.failure, error)
    while offset < batch.size:
        if not entry_check(batch.data + offset, batch.data + batch.size, &entry) or entry.kind > ENTRY_EXPIRING \
                or entry.value.size > LSM_VALUE_SIZE_MAX:
            break
        store32_be(<uint8_t*>entry.key.data, ingest.store)
        if key_compare(last, entry.key) >= 0:
            break
        last = entry.key
        offset += entry.whole.size
    if offset < batch.size:
        error_set(error, E_CORRUPT, "chunk %u of the store is intact, but malformed", ingest.chunks)
        return E_CORRUPT
    if size:
        output_clear(&ingest.last)
        output_append(&ingest.last, last.data, last.size)
    return no_memory(error) if ingest.last.failure else OK


cdef inline bint ingest_has_files(const LsmIngest* ingest) noexcept nogil:
    return ingest.builder.handle != NULL or builder_count(&ingest.builder) != 0


cdef int ingest_write_files(LsmIngest* ingest, ErrorDetail* error) noexcept nogil:
    cdef Output* batch = &ingest.batch.entries
    cdef size_t offset = ingest.drop_size
    cdef int result = OK
    cdef Entry entry
    while offset < batch.size and result == OK:
        entry_read(batch.data + offset, &entry)
        offset += entry.whole.size
        if builder_is_full(&ingest.builder):
            result = builder_end_file(&ingest.builder, error)
        result = result or builder_add(&ingest.builder, &entry, error)
    batch.size = ingest.drop_size
    return result


cdef int refuse_spent(const LsmIngest* ingest, ErrorDetail* error) noexcept nogil:
    if not ingest.spent:
        return refuse_unwritable(ingest.lsm, error)
    error_set(error, E_INVALID, "the ingest has failed or is finished")
    return E_INVALID


cdef int lsm_ingest_add(LsmIngest* ingest, const void* chunk, size_t size, ErrorDetail* error) noexcept nogil:
    cdef const ChunkHeader* header = <const ChunkHeader*>chunk
    cdef int result = refuse_spent(ingest, error) or ingest_check_header(ingest, header, size, error)
    if result != OK:
        return result              # the right chunk may still come
    result = ingest_take(ingest, <const uint8_t*>(header + 1), size - sizeof(ChunkHeader), error)
    if result == OK and (ingest_has_files(ingest) or ingest.batch.entries.size > min(
            ingest.lsm.options.flush_bytes // BATCHED_SHARE, <uint64_t>BATCHED_BYTES_MAX)):
        result = ingest_write_files(ingest, error)
    ingest.chunks += 1
    ingest.complete, ingest.spent = header.is_last != 0, result != OK
    return result


cdef Run* ingest_run(LsmIngest* ingest) noexcept nogil:
    cdef Lsm* lsm = ingest.lsm
    cdef LsmSnapshot snapshot
    cdef Output encoded
    cdef Ranges* ranges
    cdef Interval keys
    cdef Entry drop
    cdef Run* run
    entry_read(ingest.batch.entries.data, &drop)
    keys = Interval(drop.key, drop.value)
    output_init(&encoded, 0)
    intervals_encode(&keys, 1, &encoded)
    ranges = NULL if encoded.failure else ranges_make(output_key(&encoded))
    output_release(&encoded)
    run = NULL if ranges == NULL else run_new(atomic_add64(&lsm.next_number, 1), NO_KEY, ranges,
                                              builder_count(&ingest.builder))
    ranges_release(ranges)
    if run != NULL:
        run_extend(run, builder_files(&ingest.builder), builder_count(&ingest.builder))
        snapshot_take(lsm, NULL, &snapshot)
        run.garbage_bytes = runs_bytes(lsm, snapshot.view.runs, snapshot.view.count, keys)
        view_release(lsm, snapshot.view)
    return run


cdef int ingest_install(LsmIngest* ingest, ErrorDetail* error) noexcept nogil:
    """Make the files the newest run. Flush first, or the store's old keys in the memory table would hide them."""
    cdef Lsm* lsm = ingest.lsm
    cdef int result = builder_end_file(&ingest.builder, error)
    cdef uint64_t failure_count
    cdef Run* run = NULL
    mutex_lock(&lsm.mutex)
    lsm.ingests += 1
    mutex_unlock(&lsm.mutex)
    result = result or lsm_flush(lsm, False, error)
    mutex_lock(&lsm.mutex)
    failure_count = wait_begin(lsm)
    while result == OK and view_depth(lsm.present.view) >= lsm.options.runs_stall:
        result = wait_for_workers(lsm, failure_count, error)
    mutex_unlock(&lsm.mutex)
    if result == OK:
        run = ingest_run(ingest)
        result = no_memory(error) if run == NULL else manifest_replace(lsm, 0, 0, &run, 1, NULL, error)
    run_release(lsm, run)
    mutex_lock(&lsm.mutex)
    lsm.ingests -= 1
    estimate_outdate(lsm)          # the store has brought its clock
    mutex_unlock(&lsm.mutex)
    return result


cdef int lsm_ingest_finish(LsmIngest* ingest, ErrorDetail* error) noexcept nogil:
    cdef int result = refuse_spent(ingest, error)
    if result != OK:
        return result
    if not ingest.complete:
        error_set(error, E_INVALID, "the store is not complete: chunk %u is missing", ingest.chunks)
        return E_INVALID
    ingest.spent = True
    if ingest_has_files(ingest):
        return ingest_install(ingest, error)
    return lsm_write(ingest.lsm, &ingest.batch, LSM_SYNC, NULL, error)
