"""Maps, grows, reads, verifies and writes the data file, including its two headers.

Readers use pages through a read-only memory map. Before its first use, a page is read through the file descriptor
and its checksum is verified, so that a bad sector is an error and not a signal. A *run* is a sequence of pages that
holds one large value, and has one header and one checksum. Its inner pages are called *raw*.

The file header has two copies. They are written one after the other, so a crash always leaves one intact.

An encrypted file is not mapped. Its pages are *sealed* (encrypted) as they are written, with their nonces and tags
in a separate file (`seals.pyx`). Readers see them through a *window* of decrypted pages (`window.pyx`).
"""

from libc.errno cimport EIO, ENODATA, ENOMEM, errno
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_IO, E_VERSION, E_WRONG_KEY, OK, atomic_add64, atomic_load64, atomic_store64, atomic_store_pointer,
    error_clear, error_set, hash64, load32, max64,
)

cdef extern from "<errno.h>":
    enum:
        ENOTSUP

cdef enum:
    HASH_ALGORITHM_XXH3 = 1
    VERIFY_PAGES = 4               # pages of a run that are read and hashed at a time, on the stack
    SEALED_WRITE_PAGES = 32        # neighbours that are encrypted and written at a time


cdef int pager_open(Pager* pager, Disk* disk, int flags, ErrorDetail* error) noexcept nogil:
    cdef uint64_t size_bytes = 0
    cdef int result
    memset(pager, 0, sizeof(Pager))
    pager.disk = disk
    result = disk.open(disk, DATA_NAME, flags, &pager.file)
    if result == 0:
        result = pager.file.disk.size(pager.file, &size_bytes)
    if result != 0:
        return disk_error(error, result, b"open", DATA_NAME, 0)
    pager.file_pages = size_bytes >> PAGE_SHIFT
    return OK


cdef void pager_identify(Pager* pager, const uint8_t* env_id) noexcept nogil:
    memcpy(pager.env_id, env_id, 16)
    pager.env_id_short = load32(env_id)
    pager.hash_seed = hash64(env_id, 16, 0)
    if pager.cipher != NULL:
        cipher_derive(pager.cipher, env_id)


cdef int pager_map(Pager* pager, ErrorDetail* error) noexcept nogil:
    return pager_map_for(pager, pager.file_pages, error)


cdef int pager_map_for(Pager* pager, uint64_t pages, ErrorDetail* error) noexcept nogil:
    cdef PagerMap* map = <PagerMap*>calloc(1, sizeof(PagerMap))
    cdef int result
    if map == NULL:
        return disk_error(error, ENOMEM, b"map", DATA_NAME, 0)
    map.size_bytes = PAGER_WINDOW_BYTES_MIN
    while map.size_bytes < (pages << PAGE_SHIFT) * 2:
        map.size_bytes *= 2
    if pager.cipher == NULL:
        result = pager.disk.map(pager.file, map.size_bytes, &map.base)
    else:
        result = pager_view(pager, map)
    if result != 0:
        free(map)
        if result == ENOTSUP and pager.cipher != NULL and pager.window == NULL:
            error_set(error, E_IO, "this system has no files in memory to hold decrypted pages. Set "
                      "PYNORI_MEMORY_DIR to a folder on a RAM disk.")
            return E_IO
        return disk_error(error, result, b"map", DATA_NAME, 0)
    guard_add(map.base, map.size_bytes, DATA_NAME)
    map.older = pager.map
    atomic_store_pointer(<void**>&pager.map, map)
    return OK


cdef int pager_close(Pager* pager, ErrorDetail* error) noexcept nogil:
    cdef PagerMap* map = pager.map
    cdef PagerMap* older
    cdef int result
    pager_close_window(pager)
    while map != NULL:
        older = map.older
        guard_remove(map.base)
        if pager.cipher == NULL:
            pager.disk.unmap(pager.file, map.base, map.size_bytes)
        free(map)
        map = older
    pager.map = NULL
    seals_close(<Seals*>pager.seals)
    cipher_release(pager.cipher)
    pager.seals = NULL
    pager.cipher = NULL
    if pager.file == NULL:
        return OK
    result = pager.disk.close(pager.file)
    pager.file = NULL
    return OK if result == 0 else disk_error(error, result, b"close", DATA_NAME, 0)


cdef int pager_grow(Pager* pager, uint64_t pages, ErrorDetail* error) noexcept nogil:
    cdef uint64_t target = pager.file_pages
    cdef uint64_t step
    cdef int result
    if pages <= pager.file_pages:
        return OK
    step = max64(PAGER_GROWTH_PAGES_MIN, target // PAGER_GROWTH_SHARE)
    target += step if step < PAGER_GROWTH_PAGES_MAX else PAGER_GROWTH_PAGES_MAX
    if target < pages:
        target = pages
    result = pager_allocate(pager, target)
    if result != 0 and target > pages:
        target = pages             # a nearly full disk may still hold what is asked for
        result = pager_allocate(pager, target)
    if result != 0:
        return disk_error(error, result, b"grow", DATA_NAME, target << PAGE_SHIFT)
    if pager.map != NULL and target << PAGE_SHIFT > pager.map.size_bytes:
        result = pager_map_for(pager, target, error)
        if result != OK:
            return result
    atomic_store64(&pager.file_pages, target)
    return OK


cdef int pager_allocate(Pager* pager, uint64_t pages) noexcept nogil:
    cdef int result = 0 if pager.seals == NULL else seals_grow(<Seals*>pager.seals, pages)
    return result or pager.disk.allocate(pager.file, pages << PAGE_SHIFT)


# Page images.

cdef inline uint64_t page_seed(Pager* pager, uint64_t page) noexcept nogil:
    return pager.hash_seed ^ (page * 0x9E3779B97F4A7C15ULL)


cdef uint64_t pager_hash(Pager* pager, uint64_t page, const uint8_t* data, uint32_t run_pages) noexcept nogil:
    """A run is hashed page by page, each with the hash before it as its seed, so that it can be checked in pieces."""
    cdef uint64_t hash = hash64(data + 8, PAGE_SIZE - 8, page_seed(pager, page))
    cdef uint32_t i
    for i in range(1, run_pages):
        hash = hash64(data + (<uint64_t>i << PAGE_SHIFT), PAGE_SIZE, hash)
    return hash


cdef int corrupt(uint64_t page, const char* what, ErrorDetail* error) noexcept nogil:
    if error != NULL and error.code == OK:
        error_set(error, E_CORRUPT, "%s page %llu: %s", DATA_NAME, <unsigned long long>page, what)
        error.offset = page << PAGE_SHIFT
    return E_CORRUPT


cdef int pager_check_image(Pager* pager, uint64_t page, const uint8_t* data, ErrorDetail* error) noexcept nogil:
    cdef const PageHeader* header = <const PageHeader*>data
    if header.page != page:
        if header.page == 0 and header.type == 0:
            return corrupt(page, b"was never written, but something refers to it", error)
        return corrupt(page, b"carries another page's number", error)
    if header.env_id_short != pager.env_id_short:
        return corrupt(page, b"belongs to another environment", error)
    if not page_type_known(header.type):
        return corrupt(page, b"has an unknown type", error)
    if page_traits(header.type).run:
        if header.run_pages == 0 or header.run_pages > atomic_load64(&pager.file_pages) - page:
            return corrupt(page, b"is a run that exceeds the file", error)
        return OK
    if header.hash != hash64(data + 8, PAGE_SIZE - 8, page_seed(pager, page)):
        return corrupt(page, b"has a wrong checksum", error)
    return OK


cdef int pager_read(Pager* pager, uint64_t page, uint32_t pages, uint8_t* buffer, ErrorDetail* error) noexcept nogil:
    cdef int result
    if page + pages > atomic_load64(&pager.file_pages):
        return corrupt(page, b"is beyond the end of the file", error)
    result = pager.disk.read(pager.file, buffer, <uint64_t>pages << PAGE_SHIFT, page << PAGE_SHIFT)
    if result == ENODATA:
        return corrupt(page, b"is truncated: the file is shorter than its header says", error)
    if result != 0:
        return disk_error(error, result, b"read", DATA_NAME, page << PAGE_SHIFT)
    return pager_unseal(pager, page, pages, buffer, error)


cdef int pager_prepare(Pager* pager, uint64_t page, ErrorDetail* error) noexcept nogil:
    """After OK the page, and of a run all of it, may be read through the map."""
    cdef int result = pager_verify(pager, page, error) if pager.cipher == NULL else pager_lend(pager, page, error)
    if result == E_CORRUPT and pager.disk.open == real_open and watch_of(pager.file).kind == WATCH_DATA:
        check_stamp(watch_of(pager.file))      # If a copy is the cause, the next opening must know.
    return result


cdef int pager_verify(Pager* pager, uint64_t page, ErrorDetail* error) noexcept nogil:
    cdef uint32_t pages = 0
    return pager_verify_item(pager, page, &pages, error)


cdef int pager_verify_item(Pager* pager, uint64_t page, uint32_t* pages, ErrorDetail* error) noexcept nogil:
    # At a sector's border, so that the file may be one that is read past the cache.
    cdef uint8_t memory[PAGE_SIZE * VERIFY_PAGES + SECTOR_SIZE]
    cdef uint8_t* buffer = memory + (SECTOR_SIZE - (<size_t>memory & (SECTOR_SIZE - 1)))
    cdef const PageHeader* header = <const PageHeader*>buffer
    cdef uint64_t hash, expected
    cdef uint32_t run_pages, done, step, i
    cdef int result = pager_read(pager, page, 1, buffer, error)
    if result == OK:
        result = pager_check_image(pager, page, buffer, error)
    if result != OK or not page_traits(header.type).run:
        atomic_add64(&pager.verified_pages, 1)
        pages[0] = 1
        return result
    run_pages = header.run_pages
    pages[0] = run_pages
    expected = header.hash
    hash = hash64(buffer + 8, PAGE_SIZE - 8, page_seed(pager, page))
    done = 1
    while done < run_pages:
        step = run_pages - done if run_pages - done < VERIFY_PAGES else VERIFY_PAGES
        result = pager_read(pager, page + done, step, buffer, error)
        if result != OK:
            return result
        for i in range(step):
            hash = hash64(buffer + i * PAGE_SIZE, PAGE_SIZE, hash)
        done += step
    atomic_add64(&pager.verified_pages, run_pages)
    return OK if hash == expected else corrupt(page, b"is a run with a wrong checksum", error)


# Writing.

cdef int pager_write(Pager* pager, PagerWrite* writes, int count, ErrorDetail* error) noexcept nogil:
    cdef iovec vectors[PAGER_WRITE_PAGES_MAX * 2]
    cdef int first = 0
    cdef int i, used, result
    if pager.cipher != NULL:
        return pager_write_sealed(pager, writes, count, error)
    while first < count:
        used = 0
        i = first
        while i < count and i - first < PAGER_WRITE_PAGES_MAX and writes[i].page == writes[first].page + i - first:
            if writes[i].raw:
                vectors[used].iov_base = <void*>writes[i].data
                vectors[used].iov_len = PAGE_SIZE
                used += 1
            else:
                # The hash goes beside the image: readers may be looking at the image itself.
                vectors[used].iov_base = &writes[i].hash
                vectors[used].iov_len = 8
                vectors[used + 1].iov_base = <void*>(writes[i].data + 8)
                vectors[used + 1].iov_len = PAGE_SIZE - 8
                used += 2
            i += 1
        result = pager.disk.write(pager.file, vectors, used, writes[first].page << PAGE_SHIFT)
        if result != 0:
            return disk_error(error, result, b"write", DATA_NAME, writes[first].page << PAGE_SHIFT)
        first = i
    return OK


cdef int pager_read_back(Pager* pager, uint64_t page, const uint8_t* data, ErrorDetail* error) noexcept nogil:
    cdef uint8_t memory[PAGE_SIZE + SECTOR_SIZE]
    cdef uint8_t* buffer = memory + (SECTOR_SIZE - (<size_t>memory & (SECTOR_SIZE - 1)))
    cdef DiskFile* file = NULL
    cdef int result = pager.disk.open(pager.disk, DATA_NAME, DISK_READ_ONLY | DISK_DIRECT, &file)
    if result == 0:
        result = pager.disk.read(file, buffer, PAGE_SIZE, page << PAGE_SHIFT)
        pager.disk.close(file)
    if result != 0:
        return disk_error(error, result, b"read back", DATA_NAME, page << PAGE_SHIFT)
    result = pager_unseal(pager, page, 1, buffer, error)
    if result != OK:
        return result
    if memcmp(buffer + 8, data + 8, PAGE_SIZE - 8) != 0:
        return corrupt(page, b"reads back different from what was written", error)
    return OK


cdef int pager_sync(Pager* pager, ErrorDetail* error) noexcept nogil:
    cdef int result = pager_store_seals(pager, error)
    if result != OK or pager.file.durable:
        return result
    result = pager.disk.sync(pager.file, DISK_SYNC_DATA)
    return OK if result == 0 else disk_error(error, result, b"sync", DATA_NAME, 0)


cdef void pager_prefetch(Pager* pager, uint64_t page, uint32_t pages) noexcept nogil:
    pager.disk.prefetch(pager.file, page << PAGE_SHIFT, <uint64_t>pages << PAGE_SHIFT)


# An encrypted file.

cdef int pager_take_key(Pager* pager, const uint8_t* key, ErrorDetail* error) noexcept nogil:
    if key == NULL:
        return OK
    pager.cipher = cipher_make(key)
    return OK if pager.cipher != NULL else disk_error(error, ENOMEM, b"keep the key of", DATA_NAME, 0)


cdef int pager_open_seals(Pager* pager, int flags, ErrorDetail* error) noexcept nogil:
    cdef int result = OK if pager.cipher == NULL else seals_open(pager.disk, flags, <Seals**>&pager.seals, error)
    if pager.seals == NULL or flags & DISK_READ_ONLY:
        return result
    result = seals_grow(<Seals*>pager.seals, pager.file_pages)     # a crash may have kept the data file's growth alone
    return OK if result == 0 else disk_error(error, result, b"grow", SEALS_NAME, 0)


cdef int pager_store_seals(Pager* pager, ErrorDetail* error) noexcept nogil:
    """Store the pending seals. Encrypted pages that were written cannot be read back before this."""
    return OK if pager.seals == NULL else seals_store(<Seals*>pager.seals, error)


cdef bint pager_seals_whole(Pager* pager, uint64_t block) noexcept nogil:
    return pager.seals == NULL or seals_are_whole(<Seals*>pager.seals, block)


cdef int pager_unseal(Pager* pager, uint64_t first, uint32_t pages, uint8_t* data, ErrorDetail* error) noexcept nogil:
    cdef Seal found
    cdef uint64_t page
    cdef int result
    if pager.cipher == NULL:
        return OK
    for page in range(first, first + pages):
        result = seals_find(<Seals*>pager.seals, page, &found, error)
        if result != OK:
            return result
        if memcmp(&found, ZEROS, sizeof(Seal)) == 0:
            return corrupt(page, b"has no seal: it was never written, or seals.pynori is damaged", error)
        if not cipher_unseal(pager.cipher, KEY_PAGES, data, PAGE_SIZE, &page, sizeof(page), &found):
            return corrupt(page, b"fails authentication: it is damaged, or was exchanged for another", error)
        data += PAGE_SIZE
    return OK


cdef int pager_write_sealed(Pager* pager, PagerWrite* writes, int count, ErrorDetail* error) noexcept nogil:
    cdef uint8_t* buffer = <uint8_t*>malloc(SEALED_WRITE_PAGES * PAGE_SIZE)
    cdef int result = ENOMEM if buffer == NULL else 0
    cdef uint64_t first = 0
    cdef uint64_t used
    cdef int i = 0
    while i < count and result == 0:
        first, used = writes[i].page, 0
        while result == 0 and i < count and used < SEALED_WRITE_PAGES and writes[i].page == first + used:
            result = pager_seal(pager, &writes[i], buffer + used * PAGE_SIZE)
            i, used = i + 1, used + 1
        if result == 0:
            result = disk_write(pager.file, buffer, used * PAGE_SIZE, first << PAGE_SHIFT)
    free(buffer)
    return OK if result == 0 else disk_error(error, result, b"write", DATA_NAME, first << PAGE_SHIFT)


cdef int pager_seal(Pager* pager, const PagerWrite* write, uint8_t* sealed) noexcept nogil:
    memcpy(sealed, write.data, PAGE_SIZE)
    if atomic_load64(&pager.loss.happened):    # the image may have been among the spilled pages
        return EIO
    cdef Seal* made = seals_add(<Seals*>pager.seals, write.page)
    if made == NULL:
        return ENOMEM
    if not write.raw:
        (<PageHeader*>sealed).hash = write.hash
    if pager.window != NULL:
        window_replace(<PageWindow*>pager.window, write.page, sealed)
    cipher_seal(pager.cipher, KEY_PAGES, sealed, PAGE_SIZE, &write.page, sizeof(write.page), made)
    return 0


cdef int pager_view(Pager* pager, PagerMap* map) noexcept nogil:
    if pager.window == NULL:
        pager.window = window_make(pager, &pager.loss)
        if pager.window == NULL:
            return errno
        (<PageWindow*>pager.window).fill = pager_fill
        (<PageWindow*>pager.window).forget = pager_forget
        (<PageWindow*>pager.window).oldest_time = pager_oldest_time
        (<PageWindow*>pager.window).copies.disk = pager.disk
        (<PageWindow*>pager.window).copies.cipher = pager.cipher
    return window_view(<PageWindow*>pager.window, map.size_bytes, &map.base)


cdef void pager_close_window(Pager* pager) noexcept nogil:
    window_release(<PageWindow*>pager.window)
    pager.window = NULL


cdef int pager_fill(void* pager, uint64_t page, uint8_t* plain, ErrorDetail* error) noexcept nogil:
    return pager_read(<Pager*>pager, page, 1, plain, error)


cdef void pager_forget(void* pager, uint64_t page) noexcept nogil:
    scratch_forget_verified((<Pager*>pager).scratch, page)


cdef uint64_t pager_oldest_time(void* pager) noexcept nogil:
    return scratch_oldest_window_time((<Pager*>pager).scratch)


cdef void pager_transaction_begins(Pager* pager, uint64_t* time) noexcept nogil:
    """Store the window's clock in `time`, the transaction's field that tells the window which pages it may hold."""
    if pager.window != NULL:
        windows_keep_handler()
        atomic_store64(time, window_time(<PageWindow*>pager.window))


cdef inline void pager_transaction_ends(Pager* pager, uint64_t* time) noexcept nogil:
    if pager.window != NULL:
        atomic_store64(time, 0)
        window_transaction_ended(<PageWindow*>pager.window)


cdef inline bint pager_stays_prepared(const Pager* pager, const uint8_t* data) noexcept nogil:
    """Whether the page may be marked as verified. A run in a window may not, as its later pages can be evicted."""
    return pager.window == NULL or not page_traits((<const PageHeader*>data).type).run


cdef int pager_lend(Pager* pager, uint64_t page, ErrorDetail* error) noexcept nogil:
    """Decrypt a page or a whole run into the window and verify it. A run's hash shows its pages belong together."""
    cdef const uint8_t* data = window_lend(<PageWindow*>pager.window, page, error)
    cdef PageHeader header
    cdef uint64_t hash, inner
    cdef bint verified
    if data == NULL or pager_check_image(pager, page, data, error) != OK:
        return error.code
    header = (<const PageHeader*>data)[0]
    if not page_traits(header.type).run:
        return OK
    verified = window_run_verified(<PageWindow*>pager.window, page, False)
    hash = header.hash if verified else pager_hash(pager, page, data, 1)
    for inner in range(page + 1, page + header.run_pages):
        data = window_lend(<PageWindow*>pager.window, inner, error)
        if data == NULL:
            return error.code
        if not verified:
            hash = hash64(data, PAGE_SIZE, hash)
    if hash != header.hash:
        return corrupt(page, b"is a run with a wrong checksum", error)
    if not verified:
        window_run_verified(<PageWindow*>pager.window, page, True)
    return OK


# Headers.

cdef inline uint64_t header_hash(const FileHeader* header) noexcept nogil:
    return hash64(header, sizeof(FileHeader) - 8, 0)


cdef int pager_read_header(Pager* pager, uint64_t which, FileHeader* header, ErrorDetail* error) noexcept nogil:
    cdef uint8_t memory[SECTOR_SIZE * 2]
    cdef uint8_t* buffer = memory + (SECTOR_SIZE - (<size_t>memory & (SECTOR_SIZE - 1)))
    cdef DiskFile* file = NULL
    cdef int result = pager.disk.open(pager.disk, DATA_NAME, DISK_READ_ONLY | DISK_DIRECT, &file)
    if result == 0:
        result = pager.disk.read(file, buffer, SECTOR_SIZE, which << PAGE_SHIFT)
        pager.disk.close(file)
    if result != 0:
        return disk_error(error, result, b"read the header", DATA_NAME, which << PAGE_SHIFT)
    memcpy(header, buffer, sizeof(FileHeader))
    return OK


cdef bint header_valid(const FileHeader* header) noexcept nogil:
    return header.magic == MAGIC_FILE and header.hash == header_hash(header)


cdef int pager_load_header(Pager* pager, FileHeader* header, ErrorDetail* error) noexcept nogil:
    cdef FileHeader copy_a, copy_b
    cdef ErrorDetail error_a, error_b
    cdef bint valid_a, valid_b
    error_clear(&error_a)
    error_clear(&error_b)
    valid_a = pager_read_header(pager, PAGE_HEADER_A, &copy_a, &error_a) == OK and header_valid(&copy_a)
    valid_b = pager_read_header(pager, PAGE_HEADER_B, &copy_b, &error_b) == OK and header_valid(&copy_b)
    if not valid_a and not valid_b:
        if error_a.code != OK:
            memcpy(error, &error_a, sizeof(ErrorDetail))
            return error_a.code
        error_set(error, E_CORRUPT, "%s: neither copy of the header (offsets 0 and 65536) is intact", DATA_NAME)
        return E_CORRUPT
    memcpy(header, &copy_a if valid_a and (not valid_b or copy_a.sequence > copy_b.sequence) else &copy_b,
           sizeof(FileHeader))
    if not FORMAT_VERSION <= header.version <= FORMAT_VERSION_SEALED or header.page_size != PAGE_SIZE \
            or header.hash_algorithm != HASH_ALGORITHM_XXH3:
        error_set(error, E_VERSION, "%s: format version %u with pages of %u bytes; this build supports 1 to %d",
                  DATA_NAME, header.version, header.page_size, FORMAT_VERSION_SEALED)
        return E_VERSION
    if header.features_incompatible & ~<uint32_t>FEATURE_STORES:
        error_set(error, E_VERSION, "%s: needs features 0x%x, which this build does not know", DATA_NAME,
                  header.features_incompatible & ~<uint32_t>FEATURE_STORES)
        return E_VERSION
    return OK


cdef inline uint64_t header_bound_size(const FileHeader* header) noexcept nogil:
    """Bytes of the header that its seal covers."""
    return <uint64_t>(&header.encryption[0] - <const uint8_t*>header)


cdef int pager_check_key(Pager* pager, const FileHeader* header, ErrorDetail* error) noexcept nogil:
    if header.version != FORMAT_VERSION_SEALED:
        if pager.cipher == NULL:
            return OK
        error_set(error, E_WRONG_KEY, "the files are not encrypted, but a key was given")
    elif pager.cipher == NULL:
        error_set(error, E_WRONG_KEY, "the files are encrypted, and no key was given")
    elif cipher_unseal(pager.cipher, KEY_HEADERS, <uint8_t*>header, 0, header, header_bound_size(header),
                       <const Seal*>header.encryption):
        return OK
    else:
        error_set(error, E_WRONG_KEY, "the files are encrypted with another key")
    return E_WRONG_KEY


cdef int pager_write_header(Pager* pager, FileHeader* header, uint64_t which, ErrorDetail* error) noexcept nogil:
    cdef uint8_t sector[SECTOR_SIZE]
    cdef int result
    header.magic = MAGIC_FILE
    header.version = FORMAT_VERSION
    header.page_size = PAGE_SIZE
    header.hash_algorithm = HASH_ALGORITHM_XXH3
    if pager.cipher != NULL:
        header.version = FORMAT_VERSION_SEALED
        cipher_seal(pager.cipher, KEY_HEADERS, sector, 0, header, header_bound_size(header), <Seal*>header.encryption)
    header.hash = header_hash(header)
    memset(sector, 0, sizeof(sector))
    memcpy(sector, header, sizeof(FileHeader))
    result = disk_write(pager.file, sector, SECTOR_SIZE, which << PAGE_SHIFT)
    return OK if result == 0 else disk_error(error, result, b"write the header", DATA_NAME, which << PAGE_SHIFT)


cdef int pager_store_header(Pager* pager, FileHeader* header, ErrorDetail* error) noexcept nogil:
    """Write the older copy of the header and then the other, so that one of them is always intact and valid."""
    cdef int result
    header.sequence += 1
    result = store_copy(pager, header, error)
    if result == OK:
        header.sequence += 1
        result = store_copy(pager, header, error)
    return result


cdef int store_copy(Pager* pager, FileHeader* header, ErrorDetail* error) noexcept nogil:
    cdef FileHeader written
    cdef uint64_t which = PAGE_HEADER_B if header.sequence & 1 else PAGE_HEADER_A
    cdef int result = pager_write_header(pager, header, which, error)
    if result == OK:
        result = pager_sync(pager, error)
    if result == OK:
        result = pager_read_header(pager, which, &written, error)
    if result == OK and memcmp(&written, header, sizeof(FileHeader)) != 0:
        error_set(error, E_CORRUPT, "%s: the header at offset %llu reads back different from what was written",
                  DATA_NAME, <unsigned long long>(which << PAGE_SHIFT))
        return E_CORRUPT
    return result
