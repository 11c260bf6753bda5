"""Caches the JSON of frequently read documents in one ring buffer for all databases of the process.

A *text* is the cached JSON of one row. Rows never change, so a text is valid in every snapshot in which its row is
alive. The reader checks that, and writers never touch the cache. The first read of a document only leaves a *mark* in
the hash table of slots, and the second read stores the text. New texts overwrite the oldest ones.

A *position* counts all bytes ever added to the ring. The text at a position is intact until TEXTS_BYTES more have been
added. The flag `busy` is a lock that nobody waits for: a reader that finds it taken bypasses the cache.
"""

from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport (
    E_TOO_LARGE, OK, atomic_load64, atomic_store64, compare_swap64, error_clear, hash64, output_append,
)
from pynori_core.trees cimport SET_ALL, IndexEntry, set_contains

cdef enum:
    TEXTS_BYTES = 16777216
    TEXT_BYTES_MAX = 65536             # of one text with its header
    TEXT_SLOTS = 65536
    TEXT_BUCKET_SLOTS = 4              # one cache line

cdef struct TextHeader:                # the key, the change vector and the JSON follow
    uint64_t owner                     # Hints.owner
    uint64_t etag
    uint64_t txn_id                    # a snapshot in which the row is alive
    uint32_t json_size
    uint16_t key_size
    uint16_t vector_size

cdef struct TextSlot:
    uint64_t hash                      # of owner and key
    uint64_t place                     # twice the position, plus 1 if a text lies there; else it dates the mark

cdef struct TextRing:
    TextSlot slots[TEXT_SLOTS]
    uint8_t data[TEXTS_BYTES + TEXT_BYTES_MAX]     # the last text may reach beyond the end

cdef struct Texts:
    uint64_t is_unwanted               # atomic; whoever leaves the ring next gives it back
    uint64_t busy                      # atomic; guards the rest
    TextRing* ring                     # NULL until the first read
    uint64_t position
    uint64_t hits
    bint is_used                       # since the last release_quiet_texts

cdef Texts kept_texts


def release_quiet_texts():
    """Give the ring's memory back, if nobody has read since the last call."""
    if compare_swap64(&kept_texts.busy, 0, 1):
        if not kept_texts.is_used:
            atomic_store64(&kept_texts.is_unwanted, 1)
        kept_texts.is_used = False
        ring_leave()


def forget_texts():
    """Drop all cached texts, either now or when the reader that holds the ring leaves it."""
    atomic_store64(&kept_texts.is_unwanted, 1)
    if compare_swap64(&kept_texts.busy, 0, 1):
        ring_leave()


def text_hits():
    """How many reads a kept text has answered."""
    return kept_texts.hits


cdef int snapshot_write(Snapshot* snapshot, const uint8_t* key, size_t key_size, size_t size_max, Output* output,
                        char* vector_text, size_t* vector_size) noexcept nogil:
    return text_write(snapshot, key, key_size, NULL, size_max, output, vector_text, vector_size)


cdef int text_write(Snapshot* snapshot, const uint8_t* key, size_t key_size, const IndexEntry* entry, size_t size_max,
                    Output* output, char* vector_text, size_t* vector_size) noexcept nogil:
    """As snapshot_write. entry: of the document in the index of ids, if the caller has it; else NULL."""
    cdef bint has_ring = snapshot.hints != NULL and compare_swap64(&kept_texts.busy, 0, 1)
    cdef TextSlot* slot = text_slot(hash64(key, key_size, snapshot.hints.owner)) if has_ring else NULL
    cdef TextHeader* kept = text_at(slot, snapshot, key, key_size, entry) if slot != NULL else NULL
    cdef size_t start = output.size
    cdef TextHeader header
    cdef Item item
    cdef int code
    if kept != NULL:
        kept_texts.hits += 1
        vector_size[0] = kept.vector_size
        memcpy(vector_text, <uint8_t*>(kept + 1) + key_size, kept.vector_size)
        output_append(output, <uint8_t*>(kept + 1) + key_size + kept.vector_size, kept.json_size)
        code = output.failure
    else:
        code = snapshot_find(snapshot, key, key_size, &item) if entry == NULL else snapshot_row(snapshot, entry, &item)
        if code == OK and item.body_size > size_max:
            code = E_TOO_LARGE
        if code == OK:
            code = item_write(&snapshot.tables, &item, FORM_FULL, output, vector_text, vector_size)
        if code == OK and slot != NULL:
            header = TextHeader(snapshot.hints.owner, item.etag, snapshot.txn.id, <uint32_t>(output.size - start),
                                <uint16_t>key_size, <uint16_t>vector_size[0])
            text_keep(slot, &header, key, vector_text, output.data + start)
    if has_ring:
        ring_leave()
    return code


# Unlock the ring, and first free its memory if that was requested.
cdef inline void ring_leave() noexcept nogil:
    if atomic_load64(&kept_texts.is_unwanted):
        atomic_store64(&kept_texts.is_unwanted, 0)
        if kept_texts.ring != NULL:
            memory_give(kept_texts.ring, sizeof(TextRing))
            kept_texts.ring = NULL
    atomic_store64(&kept_texts.busy, 0)


cdef TextSlot* text_slot(uint64_t hash) noexcept nogil:
    """Return the slot of a document that was read before. Otherwise mark its bucket's oldest slot and return NULL."""
    cdef TextSlot* bucket
    cdef int oldest = 0
    cdef int index
    kept_texts.is_used = True
    if kept_texts.ring == NULL:
        kept_texts.ring = <TextRing*>memory_take(sizeof(TextRing), 0)
        if kept_texts.ring == NULL:
            return NULL
    bucket = &kept_texts.ring.slots[hash & (TEXT_SLOTS - TEXT_BUCKET_SLOTS)]
    for index in range(TEXT_BUCKET_SLOTS):
        if bucket[index].hash == hash:
            return &bucket[index]
        if bucket[index].place < bucket[oldest].place:
            oldest = index
    kept_texts.position += sizeof(uint64_t)        # so that marks grow old too
    bucket[oldest] = TextSlot(hash, 2 * kept_texts.position)
    return NULL


cdef TextHeader* text_at(const TextSlot* slot, Snapshot* snapshot, const uint8_t* key, size_t key_size,
                         const IndexEntry* entry) noexcept nogil:
    """The text of a slot, if it is whole and is that of this document in this snapshot; else NULL."""
    cdef uint64_t position = slot.place // 2
    cdef TextHeader* kept = <TextHeader*>&kept_texts.ring.data[position % TEXTS_BYTES]
    if not slot.place & 1 or kept_texts.position - position > TEXTS_BYTES:
        return NULL
    if kept.owner != snapshot.hints.owner or kept.key_size != key_size or memcmp(kept + 1, key, key_size) != 0:
        return NULL
    if entry != NULL:
        return kept if kept.etag == entry.row_id else NULL
    if kept.txn_id != snapshot.txn.id and not set_contains(&snapshot.tables.items, SET_ALL, kept.etag):
        error_clear(&snapshot.txn.error)           # the way down the tree reports damage
        return NULL
    kept.txn_id = snapshot.txn.id
    return kept


cdef void text_keep(TextSlot* slot, const TextHeader* header, const uint8_t* key, const char* vector_text,
                    const uint8_t* json) noexcept nogil:
    cdef size_t size = (sizeof(TextHeader) + header.key_size + header.vector_size + header.json_size + 7) // 8 * 8
    cdef uint8_t* here = &kept_texts.ring.data[kept_texts.position % TEXTS_BYTES]
    if size > TEXT_BYTES_MAX:
        return
    slot.place = 2 * kept_texts.position + 1
    kept_texts.position += size
    memcpy(here, header, sizeof(TextHeader))
    here += sizeof(TextHeader)
    memcpy(here, key, header.key_size)
    memcpy(here + header.key_size, vector_text, header.vector_size)
    memcpy(here + header.key_size + header.vector_size, json, header.json_size)
