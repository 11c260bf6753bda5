"""Writes the new pages of a large transaction directly to the data file, bypassing the journal.

Such pages are *placed*, and are written once instead of twice. Only a page that was never used qualifies, because no
snapshot reads it, no checkpoint writes it, and no record has an image of it. The data file is synced before the
transaction's record is written, which makes the pages reachable. A crash in between leaves *orphans*: free pages
that look valid. Recovery overwrites them with zeros, so that a salvage cannot mistake them for data.

Pages are placed only if the journal already has a record that a recovery would replay. So an opening that finds no
record need not look for orphans.
"""

from libc.stdint cimport uint8_t, uint64_t

from pynori_core.base cimport OK, ErrorDetail, atomic_add64, error_clear, max64

cdef enum:
    PLACED_PAGES_MIN = 64          # fewer are logged sooner than the data file is synced


cdef int place_new_pages(Env* env, const SealedTxn* sealed, ErrorDetail* error) noexcept nogil:
    """For the journal step. Versions that are durable afterwards have VERSION_FLUSHED. A failure is final."""
    cdef Member* member = <Member*>env
    cdef PageVersion* version = sealed.first
    cdef uint64_t unused_from = member.unused_from
    cdef uint64_t count = 0
    cdef DiskFile* file = NULL
    cdef int result
    while version != NULL:
        count += is_placeable(version, unused_from)
        if not is_later_bitmap(version.page):
            member.unused_from = max64(member.unused_from, version.page + 1)
        version = version.next
    if count < max64(PLACED_PAGES_MIN, sealed.pages // 2) or env.published_txn == env.whole_limit:
        return OK
    # Seals belong to the checkpoint's thread. An index changes its new pages soon again, and would log them after all.
    if env.pager.cipher != NULL or env.journal.allocates_only:
        return OK
    # Open a separate descriptor: a failed write-back is reported once to each, and the checkpoint must see it too.
    if env.disk.open(env.disk, DATA_NAME, 0, &file) != 0:
        return OK
    result = place_versions(env, sealed.first, unused_from, file, error)
    env.disk.close(file)
    atomic_add64(&member.placed_bytes, count * PAGE_SIZE)
    return result


cdef inline bint is_later_bitmap(uint64_t page) noexcept nogil:
    """Whether this is a bitmap page after the first. Growing the file creates it far ahead of the used pages."""
    return page % BITMAP_PAGES == 0


cdef inline bint is_placeable(const PageVersion* version, uint64_t unused_from) noexcept nogil:
    """Whether the page was never used. A run is judged by its first page, so it is placed or logged as a whole."""
    cdef uint64_t inner = 0 if version.run == NULL else <uint64_t>(version.data - version.run.data) >> PAGE_SHIFT
    return version.data != NULL and version.page - inner >= unused_from and not is_later_bitmap(version.page)


cdef int place_versions(Env* env, PageVersion* version, uint64_t unused_from, DiskFile* file,
                        ErrorDetail* error) noexcept nogil:
    cdef PageBatch batch
    cdef int result = OK
    batch.count = batch.written = 0
    while version != NULL and result == OK:
        if is_placeable(version, unused_from) and batch_add(env, &batch, version):
            result = batch_write(env, &batch, error)
            if result == OK and disk_is_shared():
                result = sync_placed(file, error)
        version = version.next
    return result or batch_write(env, &batch, error) or sync_placed(file, error)


cdef int sync_placed(DiskFile* file, ErrorDetail* error) noexcept nogil:
    cdef int result = file.disk.sync(file, DISK_SYNC_DATA)
    return OK if result == 0 else disk_error(error, result, b"sync", DATA_NAME, 0)


cdef int wipe_orphans(Pager* pager, uint64_t last_txn, uint64_t file_pages, ErrorDetail* error) noexcept nogil:
    """For a recovery that has written its images. Orphans lie behind every page of the transactions up to `last_txn`.

    What cannot be read ends the search and is no error here: a free page is not needed, and the start names a bitmap.
    """
    cdef uint64_t words[PAGE_SIZE >> 3]
    cdef uint8_t* bitmap = <uint8_t*>words
    cdef PageHeader header
    cdef ErrorDetail ignored
    cdef uint64_t page = pager.file_pages
    cdef uint64_t loaded = 0
    cdef int result
    error_clear(&ignored)
    while page > PAGE_HEADER_B + 1 and pager.cipher == NULL:
        page -= 1
        if is_later_bitmap(page):
            continue
        if page < file_pages and loaded != bitmap_page(page // BITMAP_PAGES):
            loaded = bitmap_page(page // BITMAP_PAGES)
            if pager_read(pager, loaded, 1, bitmap, &ignored) or pager_check_image(pager, loaded, bitmap, &ignored):
                break
        if (page < file_pages and bitmap_test(bitmap, page % BITMAP_PAGES)) \
                or pager.disk.read(pager.file, &header, sizeof(PageHeader), page << PAGE_SHIFT) != 0:
            break
        if header.page == page and header.env_id_short == pager.env_id_short:
            if header.txn_id <= last_txn:
                break
            result = disk_write(pager.file, ZEROS, PAGE_SIZE, page << PAGE_SHIFT)
            if result != 0:
                return disk_error(error, result, b"write", DATA_NAME, page << PAGE_SHIFT)
    return OK
