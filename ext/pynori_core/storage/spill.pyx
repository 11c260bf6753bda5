"""Provides disk-backed buffers for page images, when a long-lived snapshot keeps more of them than memory allows.

A *chunk* is a mapped anonymous file that is divided into *pieces* of one size. `spill_take` hands out a piece, which
the caller uses like any memory. A chunk is deleted when its last piece comes back.

In an encrypted environment, plain pages must not reach the file. So the pieces are in a window (`window.pyx`), which
calls `chunk_drain` to encrypt a page into the file and `chunk_fill` to decrypt it again.
"""

from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport E_CORRUPT, OK, ErrorDetail, atomic_add64, error_set, load64, max64


cdef SpillChunk* chunk_make(Spill* spill, uint64_t piece_bytes) noexcept nogil:
    cdef uint64_t size_bytes = max64(SPILL_CHUNK_BYTES, piece_bytes)
    cdef uint32_t pieces = <uint32_t>(size_bytes // piece_bytes)
    cdef SpillChunk* chunk
    cdef uint32_t number
    if spill.cipher != NULL:
        size_bytes = (size_bytes + unit_bytes - 1) & ~(unit_bytes - 1)
    if spill.disk == NULL or spill.reserved_bytes + size_bytes > spill.bytes_max:
        return NULL
    chunk = <SpillChunk*>calloc(1, sizeof(SpillChunk) + pieces * sizeof(uint32_t))
    if chunk == NULL:
        return NULL
    if spill.disk.spill(spill.disk, size_bytes, &chunk.base) != 0:
        free(chunk)
        return NULL
    guard_add(chunk.base, size_bytes, b"a file of spilled pages")
    atomic_add64(&spill.reserved_bytes, size_bytes)
    chunk.stored = chunk.base
    chunk.size_bytes = size_bytes
    if spill.cipher != NULL and not chunk_encrypt(chunk, spill.cipher, spill.loss):
        chunk_release(spill, chunk)
        return NULL
    chunk.piece_bytes = piece_bytes
    chunk.pieces = pieces
    chunk.free_count = pieces
    chunk.free = <uint32_t*>(chunk + 1)
    for number in range(pieces):
        chunk.free[number] = pieces - 1 - number
    chunk.next = spill.chunks
    spill.chunks = chunk
    return chunk


cdef bint chunk_encrypt(SpillChunk* chunk, const Cipher* cipher, PageLoss* loss) noexcept nogil:
    cdef PageWindow* window = window_make(chunk, loss)
    chunk.cipher = cipher
    chunk.window = window
    chunk.seals = <Seal*>calloc(chunk.size_bytes >> PAGE_SHIFT, sizeof(Seal))
    if window == NULL or chunk.seals == NULL:
        return False
    window.fill = chunk_fill
    window.drain = chunk_drain
    return window_view(window, chunk.size_bytes, &chunk.base) == 0


cdef int chunk_fill(void* owner, uint64_t page, uint8_t* plain, ErrorDetail* error) noexcept nogil:
    cdef SpillChunk* chunk = <SpillChunk*>owner
    if load64(chunk.seals[page].nonce) == 0 and load64(chunk.seals[page].tag) == 0:
        memset(plain, 0, PAGE_SIZE)
        return OK
    if relay_page(window_relay(<PageWindow*>chunk.window), plain, chunk.stored + (page << PAGE_SHIFT)) \
            and cipher_unseal(chunk.cipher, KEY_SPILL, plain, PAGE_SIZE, &page, sizeof(page), &chunk.seals[page]):
        return OK
    error_set(error, E_CORRUPT, "a file of spilled pages is damaged")
    return E_CORRUPT


cdef bint chunk_drain(void* owner, uint64_t page, uint8_t* plain) noexcept nogil:
    cdef SpillChunk* chunk = <SpillChunk*>owner
    cipher_seal(chunk.cipher, KEY_SPILL, plain, PAGE_SIZE, &page, sizeof(page), &chunk.seals[page])
    return relay_page(window_relay(<PageWindow*>chunk.window), chunk.stored + (page << PAGE_SHIFT), plain)


cdef void chunk_release(Spill* spill, SpillChunk* chunk) noexcept nogil:
    window_release(<PageWindow*>chunk.window)
    free(chunk.seals)
    guard_remove(chunk.stored)
    spill.disk.unspill(spill.disk, chunk.stored, chunk.size_bytes)
    atomic_add64(&spill.reserved_bytes, -chunk.size_bytes)
    free(chunk)


cdef uint8_t* spill_take(Spill* spill, uint64_t piece_bytes) noexcept nogil:
    cdef SpillChunk* chunk = spill.chunks
    while chunk != NULL and (chunk.piece_bytes != piece_bytes or chunk.free_count == 0):
        chunk = chunk.next
    if chunk == NULL:
        chunk = chunk_make(spill, piece_bytes)
    if chunk == NULL:
        spill.full = True
        return NULL
    chunk.free_count -= 1
    atomic_add64(&spill.used_bytes, piece_bytes)
    return chunk.base + chunk.free[chunk.free_count] * piece_bytes


cdef bint spill_give(Spill* spill, const uint8_t* data) noexcept nogil:
    cdef SpillChunk** link = &spill.chunks
    cdef SpillChunk* chunk
    while link[0] != NULL and not link[0].base <= data < link[0].base + link[0].size_bytes:
        link = &link[0].next
    chunk = link[0]
    if chunk == NULL:
        return False
    chunk.free[chunk.free_count] = <uint32_t>(<uint64_t>(data - chunk.base) // chunk.piece_bytes)
    chunk.free_count += 1
    atomic_add64(&spill.used_bytes, -chunk.piece_bytes)
    spill.full = False
    if chunk.free_count == chunk.pieces:
        link[0] = chunk.next
        chunk_release(spill, chunk)
    return True


cdef void spill_close(Spill* spill) noexcept nogil:
    cdef SpillChunk* chunk
    while spill.chunks != NULL:
        chunk = spill.chunks
        spill.chunks = chunk.next
        chunk_release(spill, chunk)
