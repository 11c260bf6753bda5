"""Encodes the changed pages of a transaction as one journal record, and decodes records for recovery.

A page is stored as a list of byte ranges. Normally these are the ranges in which it differs from its previous
version, the *base*. If the page is new, or has no whole image in the journal since the last checkpoint began
(`whole_limit`), it is logged *whole*: it is compared with zeros instead. A version may carry *notes*, which list the
only ranges that can have changed. The unused *gap* in the middle of a tree page is skipped.

A large payload is compressed with LZ4 if that saves a sector, and a smaller one only if it is very repetitive. A
very large record is split into two *shares*, which two threads encode. The header and the payload each have a hash,
by which recovery detects a torn write.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport abort, free
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, E_NO_MEMORY, E_TOO_LARGE, HANDLE_RECORD_BUFFER, OK, Thread, atomic_load32, codec_check,
    error_set, handle_closed, handle_opened, hash128, hash64, load64, lz4_decompress, thread_join, thread_start,
)

cdef extern from "<stdlib.h>" nogil:
    int posix_memalign(void** memory, size_t alignment, size_t size) noexcept

cdef enum:
    STRETCH_SIZE = 512             # bytes compared at a time where nothing has changed
    CHANGED_SIZE = 64              # and where something has
    RANGE_JOIN_BYTES = 8           # ranges that lie closer become one: a PageRange costs 4 bytes and a copy
    HASH_SIZE = 8                  # PageHeader.hash, which is not logged
    # Up to so many bytes, packing a record takes longer than writing what it saves. That does not hold for one that
    # repeats itself, through which LZ4 runs several times as fast.
    PLAIN_BYTES_MAX = 131072
    REPETITIVE_BYTES_MIN = 16384
    REPETITIVE_SHARE = 4           # such a record shrinks to this part at least
    REPETITIVE_REST = 31           # records that are not tried after one that has not
    HALVED_PAGES_MIN = 2048        # of a record that takes long enough for a second thread
    JOURNAL_FLAG_SKIPS = 16        # RecordHeader.flags: `reserved` counts the transactions before that it holds too

cdef extern from *:
    """
    static const uint8_t pyn_zero_page[8192];
    #ifdef PYNORI_DEBUG
    #define PYN_NOTES_CHECKED 1
    #else
    #define PYN_NOTES_CHECKED 0
    #endif
    """
    const uint8_t* ZEROS "pyn_zero_page"
    const bint NOTES_CHECKED "PYN_NOTES_CHECKED"

cdef struct PageWriter:            # the page that is being encoded
    uint8_t* position
    PageEntry* entry
    PageRange* range               # the last one, or NULL
    const uint8_t* image

cdef struct Share:                 # the versions that one thread encodes
    PageVersion* first
    PageVersion* end
    uint64_t whole_limit
    Pieces pieces
    uint64_t plain_size
    uint64_t packed_size           # 0: it is not compressed
    uint64_t pages_whole
    uint64_t pages_diff


cdef void record_buffer_release(RecordBuffer* buffer) noexcept nogil:
    if buffer.data != NULL:
        handle_closed(HANDLE_RECORD_BUFFER)
    free(buffer.data)
    buffer.data = NULL
    buffer.capacity = 0


cdef int record_buffer_reserve(RecordBuffer* buffer, uint64_t size_bytes) noexcept nogil:
    """At least `size_bytes`; what was in it is lost when it has to grow."""
    cdef uint64_t capacity = 65536
    cdef void* memory = NULL
    if buffer.capacity >= size_bytes:
        return OK
    while capacity < size_bytes:
        capacity *= 2
    record_buffer_release(buffer)
    if posix_memalign(&memory, SECTOR_SIZE, capacity) != 0:
        return E_NO_MEMORY
    handle_opened(HANDLE_RECORD_BUFFER)
    buffer.data = <uint8_t*>memory
    buffer.capacity = capacity
    return OK


cdef void record_release(RecordEncoder* encoder) noexcept nogil:
    record_buffer_release(&encoder.plain)
    record_buffer_release(&encoder.packed)


cdef uint64_t record_bound(uint64_t pages) noexcept nogil:
    return record_size(pages * RECORD_PAGE_BYTES_MAX + sizeof(Seal))


cdef int record_reserve(RecordEncoder* encoder, uint64_t pages) noexcept nogil:
    """The packed buffer takes only what is smaller than the plain one, so the same size does for both."""
    cdef uint64_t size_bytes = record_bound(pages)
    if size_bytes > RECORD_PLAIN_BYTES_MAX:
        return E_TOO_LARGE
    if record_buffer_reserve(&encoder.plain, size_bytes) != OK:
        return E_NO_MEMORY
    return record_buffer_reserve(&encoder.packed, size_bytes)


# Encoding.

cdef void range_add(PageWriter* writer, uint32_t start, uint32_t end) noexcept nogil:
    cdef uint32_t last_end
    if writer.range != NULL:
        last_end = <uint32_t>writer.range.offset + writer.range.size
        if start - last_end <= RANGE_JOIN_BYTES:
            memcpy(writer.position, writer.image + last_end, end - last_end)
            writer.position += end - last_end
            writer.range.size += <uint16_t>(end - last_end)
            return
    writer.range = <PageRange*>writer.position
    writer.range.offset = <uint16_t>start
    writer.range.size = <uint16_t>(end - start)
    memcpy(writer.position + sizeof(PageRange), writer.image + start, end - start)
    writer.position += sizeof(PageRange) + (end - start)
    writer.entry.range_count += 1


cdef void compare_span(PageWriter* writer, const uint8_t* base, uint32_t start, uint32_t end) noexcept nogil:
    """Ranges of [start, end) in which the image differs from the base: most of a page is equal, in long stretches."""
    cdef uint32_t stop
    while start < end:
        stop = start + STRETCH_SIZE if end - start > STRETCH_SIZE else end
        if memcmp(writer.image + start, base + start, stop - start) != 0:
            compare_blocks(writer, base, start, stop)
        start = stop


cdef void compare_blocks(PageWriter* writer, const uint8_t* base, uint32_t start, uint32_t end) noexcept nogil:
    """Block by block, the ends of what differs trimmed to the byte."""
    cdef const uint8_t* image = writer.image
    cdef uint32_t stop, first, last
    while start < end:
        stop = start + CHANGED_SIZE if end - start > CHANGED_SIZE else end
        if memcmp(image + start, base + start, stop - start) != 0:
            first = start
            while image[first] == base[first]:
                first += 1
            last = stop
            while image[last - 1] == base[last - 1]:
                last -= 1
            range_add(writer, first, last)
        start = stop


cdef void encode_span(PageWriter* writer, const uint8_t* base, uint32_t unknown_start, uint32_t unknown_end,
                      uint32_t start, uint32_t end) noexcept nogil:
    """[start, end) of the image against the base, whose bytes in [unknown_start, unknown_end) say nothing."""
    cdef uint32_t stop
    if start < unknown_start:
        stop = end if end < unknown_start else unknown_start
        compare_span(writer, base, start, stop)
        start = stop
    if start < end and start < unknown_end:
        stop = end if end < unknown_end else unknown_end
        range_add(writer, start, stop)
        start = stop
    if start < end:
        compare_span(writer, base, start, end)


cdef void encode_page(PageWriter* writer, PageVersion* version, const uint8_t* base) noexcept nogil:
    cdef const PageHeader* header = <const PageHeader*>version.data
    cdef const PageHeader* base_header = <const PageHeader*>base
    cdef uint32_t unknown_start = PAGE_SIZE
    cdef uint32_t unknown_end = PAGE_SIZE
    if base != ZEROS and page_traits(base_header.type).slotted:
        unknown_start = base_header.lower
        unknown_end = base_header.upper
    if page_traits(header.type).slotted:
        encode_span(writer, base, unknown_start, unknown_end, HASH_SIZE, header.lower)
        encode_span(writer, base, unknown_start, unknown_end, header.upper, PAGE_SIZE)
    else:
        encode_span(writer, base, unknown_start, unknown_end, HASH_SIZE, PAGE_SIZE)


cdef void encode_notes(PageWriter* writer, PageVersion* version, const uint8_t* base) noexcept nogil:
    """Encode a page by comparing only its noted ranges, which never include a change to the bounds of the gap."""
    cdef uint32_t index
    for index in range(version.note_count):
        compare_blocks(writer, base, version.notes[index].start, version.notes[index].end)
    if NOTES_CHECKED:
        check_notes(version, base)


cdef void check_notes(PageVersion* version, const uint8_t* base) noexcept nogil:
    """The debug build ends where a change was not noted: a replay would leave it out."""
    cdef uint32_t position = HASH_SIZE
    cdef uint32_t index, end
    for index in range(version.note_count + 1):
        end = version.notes[index].start if index < version.note_count else PAGE_SIZE
        if end > position and memcmp(version.data + position, base + position, end - position) != 0:
            abort()
        if index < version.note_count:
            position = version.notes[index].end


cdef void encode_run_page(PageWriter* writer, PageVersion* version) noexcept nogil:
    """Memory behind the value is undefined, so it is not logged: replay finds zeros there."""
    cdef uint64_t offset = <uint64_t>(version.data - version.run.data) if version.run != NULL else 0
    cdef const PageHeader* header = <const PageHeader*>(version.data - offset)
    cdef uint64_t end = sizeof(PageHeader) + header.value_size
    cdef uint32_t start = 0 if atomic_load32(&version.flags) & VERSION_RAW else HASH_SIZE
    if end > offset:
        range_add(writer, start, <uint32_t>(end - offset) if end - offset < PAGE_SIZE else PAGE_SIZE)


cdef void encode_version(Share* share, PageWriter* writer, PageVersion* version) noexcept nogil:
    cdef PageVersion* older = version.older
    cdef uint32_t flags = atomic_load32(&version.flags)
    writer.entry = <PageEntry*>writer.position
    writer.position += sizeof(PageEntry)
    writer.range = NULL
    writer.image = version.data
    writer.entry.page = version.page
    writer.entry.range_count = 0
    writer.entry.flags = ENTRY_WHOLE
    if version.run != NULL or flags & VERSION_RAW \
            or not page_traits((<const PageHeader*>version.data).type).by_ranges:
        if flags & VERSION_RAW:
            writer.entry.flags |= ENTRY_RAW
        encode_run_page(writer, version)
    elif flags & VERSION_FRESH or older == NULL \
            or atomic_load32(&older.flags) & VERSION_FREED \
            or older.logged_whole <= share.whole_limit:
        encode_page(writer, version, ZEROS)
    else:
        writer.entry.flags = 0
        if version.note_count == NOTES_ALL:
            encode_page(writer, version, older.data)
        else:
            encode_notes(writer, version, older.data)
    if writer.entry.flags & ENTRY_WHOLE:
        version.logged_whole = version.txn_id
        share.pages_whole += 1
    else:
        version.logged_whole = older.logged_whole
        share.pages_diff += 1


cdef inline bint is_logged(PageVersion* version) noexcept nogil:
    return not atomic_load32(&version.flags) & (VERSION_FREED | VERSION_FLUSHED)


cdef Share share_begin(RecordEncoder* encoder, PageVersion* first, PageVersion* end, uint64_t whole_limit,
                       uint64_t pages_before) noexcept nogil:
    cdef uint64_t offset = sizeof(RecordHeader) + pages_before * RECORD_PAGE_BYTES_MAX
    cdef Pieces pieces = pieces_begin(encoder.plain.data + offset, encoder.packed.data + offset, encoder.plain.capacity)
    return Share(first, end, whole_limit, pieces, 0, 0, 0, 0)


cdef void* share_encode(void* argument) noexcept nogil:
    """Encode the pages of a `Share`. Compress them if they are large and that saves at least a sector."""
    cdef Share* share = <Share*>argument
    cdef PageVersion* version = share.first
    cdef PageWriter writer
    writer.position = share.pieces.plain
    while version != share.end:
        if is_logged(version):
            encode_version(share, &writer, version)
            writer.position = pieces_take(&share.pieces, writer.position)
        version = version.next
    share.plain_size = share.pieces.plain_bytes + <uint64_t>(writer.position - share.pieces.plain)
    if record_size(share.plain_size) > PLAIN_BYTES_MAX:
        share.packed_size = pieces_end(&share.pieces, share.plain_size,
                                       record_size(share.plain_size) - SECTOR_SIZE - sizeof(RecordHeader))
    return NULL


cdef bint encode_halves(RecordEncoder* encoder, Share* whole) noexcept nogil:
    """Encode a large record on two threads. If this returns False, the caller must encode `whole` by itself."""
    cdef PageVersion* version = whole.first
    cdef uint64_t pages = 0
    cdef uint64_t front_pages = 0
    cdef Share front, back
    cdef Thread thread
    while version != NULL:
        pages += is_logged(version)
        version = version.next
    if pages < HALVED_PAGES_MIN or disk_is_shared():
        return False
    version = whole.first
    while front_pages < pages // 2:
        front_pages += is_logged(version)
        version = version.next
    front = share_begin(encoder, whole.first, version, whole.whole_limit, 0)
    back = share_begin(encoder, version, NULL, whole.whole_limit, front_pages)
    if thread_start(&thread, share_encode, &back) != 0:
        return False
    share_encode(&front)
    thread_join(&thread)
    if front.packed_size == 0 or back.packed_size == 0:
        return False
    whole.packed_size = pieces_join(&front.pieces, front.packed_size, back.pieces.packed, back.packed_size)
    whole.plain_size = front.plain_size + back.plain_size
    whole.pages_whole = front.pages_whole + back.pages_whole
    whole.pages_diff = front.pages_diff + back.pages_diff
    return True


cdef void pack_if_repetitive(RecordEncoder* encoder, Share* whole) noexcept nogil:
    if encoder.rest:
        encoder.rest -= 1
        return
    whole.packed_size = pieces_end(&whole.pieces, whole.plain_size, whole.plain_size // REPETITIVE_SHARE)
    encoder.rest = 0 if whole.packed_size else REPETITIVE_REST


cdef uint8_t* record_encode(RecordEncoder* encoder, PageVersion* first, uint64_t whole_limit,
                            RecordHeader* header) noexcept nogil:
    cdef Share whole = share_begin(encoder, first, NULL, whole_limit, 0)
    cdef uint8_t* data
    if not encode_halves(encoder, &whole):
        share_encode(&whole)
    if REPETITIVE_BYTES_MIN < record_size(whole.plain_size) <= PLAIN_BYTES_MAX:
        pack_if_repetitive(encoder, &whole)
    if whole.packed_size == 0 and whole.pieces.plain_bytes != 0:
        return NULL                # the plain form of the pieces is gone
    encoder.pages_whole, encoder.pages_diff = whole.pages_whole, whole.pages_diff
    header.page_count = <uint32_t>(whole.pages_whole + whole.pages_diff)
    header.plain_size = whole.plain_size
    header.stored_size = whole.packed_size or whole.plain_size
    header.flags = JOURNAL_FLAG_LZ4 if whole.packed_size else 0
    data = encoder.packed.data if whole.packed_size else encoder.plain.data
    encode_hash(header, data + sizeof(RecordHeader))
    return data


cdef uint8_t* record_encode_log(RecordEncoder* encoder, const uint8_t* log, uint64_t size,
                                RecordHeader* header) noexcept nogil:
    encoder.pages_whole = encoder.pages_diff = 0
    header.flags = JOURNAL_FLAG_LOG
    header.plain_size = header.stored_size = size
    memcpy(encoder.plain.data + sizeof(RecordHeader), log, size)
    encode_hash(header, encoder.plain.data + sizeof(RecordHeader))
    return encoder.plain.data


cdef void encode_hash(RecordHeader* header, uint8_t* payload) noexcept nogil:
    hash128(payload, header.stored_size, 0, &header.payload_hash_low, &header.payload_hash_high)
    memset(payload + header.stored_size, 0, record_size(header.stored_size) - sizeof(RecordHeader) - header.stored_size)


# Encrypting. The hashes are those of the encrypted bytes, so a torn record is known without the key.

cdef inline uint64_t record_bound_size(const RecordHeader* header) noexcept nogil:
    """Bytes of the header that its seal covers: all before the hashes."""
    return <uint64_t>(<const uint8_t*>&header.payload_hash_low - <const uint8_t*>header)


cdef void record_seal(const Cipher* cipher, RecordHeader* header, uint8_t* payload) noexcept nogil:
    """Encrypt the payload and append its seal. The header must be complete except for its own hash."""
    cdef uint64_t size = header.stored_size
    header.flags |= JOURNAL_FLAG_SEALED
    header.stored_size += sizeof(Seal)
    cipher_seal(cipher, KEY_RECORDS, payload, size, header, record_bound_size(header), <Seal*>(payload + size))
    encode_hash(header, payload)


cdef bint record_unseal(const Cipher* cipher, RecordHeader* header, uint8_t* stored) noexcept nogil:
    cdef uint64_t size = header.stored_size - sizeof(Seal)
    if not header.flags & JOURNAL_FLAG_SEALED or not cipher_unseal(
            cipher, KEY_RECORDS, stored, size, header, record_bound_size(header), <Seal*>(stored + size)):
        return False
    header.flags &= ~JOURNAL_FLAG_SEALED
    header.stored_size = size
    return True


# Headers.

cdef uint64_t record_header_hash(const RecordHeader* header) noexcept nogil:
    return hash64(header, sizeof(RecordHeader) - 8, load64(header.env_id))


cdef bint record_header_valid(const RecordHeader* header, const uint8_t* env_id) noexcept nogil:
    return header.magic == MAGIC_RECORD and memcmp(header.env_id, env_id, 16) == 0 \
        and header.header_hash == record_header_hash(header)


cdef inline uint64_t record_previous_txn(const RecordHeader* header) noexcept nogil:
    """Return the transaction of the record that must come before this one."""
    return header.txn_id - 1 - (header.reserved if header.flags & JOURNAL_FLAG_SKIPS else 0)


cdef inline void record_set_txn(RecordHeader* header, uint64_t txn_id, uint64_t previous_txn) noexcept nogil:
    header.txn_id = txn_id
    header.reserved = <uint32_t>(txn_id - 1 - previous_txn)
    if header.reserved != 0:
        header.flags |= JOURNAL_FLAG_SKIPS


cdef bint record_sizes_valid(const RecordHeader* header) noexcept nogil:
    cdef uint64_t size = header.stored_size - (sizeof(Seal) if header.flags & JOURNAL_FLAG_SEALED else 0)
    if header.version != FORMAT_VERSION or header.plain_size > RECORD_PLAIN_BYTES_MAX:
        return False
    if header.flags & JOURNAL_FLAG_LZ4:
        return 0 < size <= header.plain_size
    return size == header.plain_size


# Decoding.

cdef bint record_payload_valid(const RecordHeader* header, const uint8_t* stored) noexcept nogil:
    cdef uint64_t low = 0
    cdef uint64_t high = 0
    hash128(stored, header.stored_size, 0, &low, &high)
    return low == header.payload_hash_low and high == header.payload_hash_high


cdef int record_open(RecordCursor* cursor, const RecordHeader* header, const uint8_t* stored, RecordBuffer* plain,
                     ErrorDetail* error) noexcept nogil:
    if header.flags & JOURNAL_FLAG_LZ4:
        if codec_check(error) != OK:
            return error.code
        if record_buffer_reserve(plain, header.plain_size) != OK:
            error_set(error, E_NO_MEMORY, "no memory for a record of %llu bytes",
                      <unsigned long long>header.plain_size)
            return E_NO_MEMORY
        if lz4_decompress(stored, <int>header.stored_size, plain.data, <int>header.plain_size) != OK:
            error_set(error, E_CORRUPT, "the payload of transaction %llu is intact, but cannot be decompressed",
                      <unsigned long long>header.txn_id)
            return E_CORRUPT
        stored = plain.data
    cursor.position = stored
    cursor.end = stored + (0 if header.flags & JOURNAL_FLAG_LOG else header.plain_size)
    cursor.pages_left = header.page_count
    cursor.file_pages = header.file_pages
    return OK


cdef int record_next(RecordCursor* cursor) noexcept nogil:
    cdef const PageEntry* entry = <const PageEntry*>cursor.position
    cdef const PageRange* piece
    cdef uint32_t _i
    if cursor.pages_left == 0:
        return E_NOT_FOUND if cursor.position == cursor.end else E_CORRUPT
    if <uint64_t>(cursor.end - cursor.position) < sizeof(PageEntry):
        return E_CORRUPT
    cursor.pages_left -= 1
    cursor.page = entry.page
    cursor.flags = entry.flags
    cursor.range_count = entry.range_count
    cursor.position += sizeof(PageEntry)
    cursor.ranges = cursor.position
    if cursor.page == 0 or cursor.page == PAGE_HEADER_B or cursor.page >= cursor.file_pages:
        return E_CORRUPT
    for _i in range(entry.range_count):
        piece = <const PageRange*>cursor.position
        if <uint64_t>(cursor.end - cursor.position) < sizeof(PageRange):
            return E_CORRUPT
        if <uint32_t>piece.offset + piece.size > PAGE_SIZE \
                or <uint64_t>(cursor.end - cursor.position) - sizeof(PageRange) < piece.size:
            return E_CORRUPT
        cursor.position += sizeof(PageRange) + piece.size
    return OK


cdef void record_apply(const RecordCursor* cursor, uint8_t* image) noexcept nogil:
    cdef const uint8_t* position = cursor.ranges
    cdef const PageRange* piece
    cdef uint32_t _i
    if cursor.flags & ENTRY_WHOLE:
        memset(image, 0, PAGE_SIZE)
    for _i in range(cursor.range_count):
        piece = <const PageRange*>position
        memcpy(image + piece.offset, position + sizeof(PageRange), piece.size)
        position += sizeof(PageRange) + piece.size
