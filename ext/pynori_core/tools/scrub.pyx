"""The scrubber: reads the pages of an open environment from disk, bypassing the cache, and reports damaged ones.

Normally a page is verified only when it is first used. The scrubber finds later damage, and damage to pages that are
never read, while a journal or backup may still have their contents.

It works in *steps*, each under one snapshot. A page's *version* is a newer image of it in memory, which has yet to
reach the file. While the snapshot is open, no checkpoint of a later state writes, and the pages that an earlier
checkpoint is writing still have versions. So a used page without a version must be intact in the file. Pages with one
are skipped.

A *run* is a sequence of pages that holds one large value. If its first page is damaged, its length is unknown, so
consecutive failing pages are reported as one finding.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_IO, OK, ErrorDetail, atomic_load64, atomic_load_pointer, error_clear, error_exception, raise_error,
)
from pynori_core.documents cimport DocumentStore, store_enter_or_raise, store_leave
from pynori_core.storage cimport (
    BITMAP_PAGES, DISK_DIRECT, DISK_READ_ONLY, PAGE_HEADER_A, PAGE_HEADER_B, RUN_PAGES_MAX, SLOT_VERIFIED, Env, Pager,
    Txn, bitmap_page, bitmap_test, disk_error, env_begin_read, env_end_read, pager_verify_item, scratch_slot, txn_page,
)

cdef enum:
    STEP_FINDINGS_MAX = 32         # of one step; it ends there

cdef struct Finding:
    uint64_t page
    uint64_t pages                 # that failed in a row
    ErrorDetail error              # of the first

cdef struct Step:
    Env* env
    Pager direct                   # the environment's pager with a file that is read past the cache
    Txn txn
    uint64_t page                  # where the next step goes on; 0: the end was reached
    uint64_t pages_read
    Finding findings[STEP_FINDINGS_MAX]
    int finding_count


cdef bint has_version(Step* step, uint64_t page) noexcept nogil:
    cdef void** slot = scratch_slot(&step.env.scratch, page)
    return slot == NULL or <uint64_t>atomic_load_pointer(slot) > SLOT_VERIFIED


cdef uint64_t run_around(Step* step, uint64_t page) noexcept nogil:
    """If a page is inside a run, return the first page after that run. Otherwise return 0.

    This is needed when the preceding page was not read. The first page of a step may have become part of a run since
    the last step. A page that follows pages with versions may continue a run that is being freed or was just written.
    """
    cdef ErrorDetail ignored
    cdef uint64_t back
    cdef uint32_t pages = 0
    for back in range(1, RUN_PAGES_MAX):
        if back >= page:
            return 0
        error_clear(&ignored)
        if pager_verify_item(&step.direct, page - back, &pages, &ignored) == OK:
            return page - back + pages if pages > back else 0
    return 0


cdef void found(Step* step, uint64_t page, const ErrorDetail* error) noexcept nogil:
    cdef Finding* last = &step.findings[step.finding_count - 1]
    if step.finding_count > 0 and last.page + last.pages == page:
        last.pages += 1
        return
    step.findings[step.finding_count].page = page
    step.findings[step.finding_count].pages = 1
    step.findings[step.finding_count].error = error[0]
    step.finding_count += 1


cdef int scrub_page(Step* step, uint64_t page, bint* is_sure, uint64_t* next) noexcept nogil:
    """Verify one used page or run, and set `next`. Damage becomes a finding, and any other error ends the step.

    is_sure: on entry, whether a page or run is known to begin here. On return, the same for `next`.
    """
    cdef bint was_sure = is_sure[0]
    cdef ErrorDetail error
    cdef uint32_t pages = 1
    cdef uint64_t behind
    cdef int result
    next[0] = page + 1
    is_sure[0] = page == PAGE_HEADER_A or page == PAGE_HEADER_B
    if is_sure[0] or has_version(step, page):
        return OK
    is_sure[0] = True
    error_clear(&error)
    result = pager_verify_item(&step.direct, page, &pages, &error)
    step.pages_read += pages
    if result == OK:
        next[0] = page + pages
        return OK
    behind = 0 if was_sure else run_around(step, page)
    if behind != 0:
        next[0] = behind
        return OK
    if result != E_CORRUPT and result != E_IO:
        step.txn.error = error
        return result
    found(step, page, &error)
    return OK


cdef int scrub_pages(Step* step, uint64_t pages_max) noexcept nogil:
    """From step.page on, until pages_max were read or the end is reached."""
    cdef uint64_t file_pages = atomic_load64(&step.env.published_file_pages)
    cdef uint64_t page = step.page
    cdef bint is_sure = False
    cdef const uint8_t* bitmap
    cdef int result
    while page < file_pages and step.pages_read < pages_max and step.finding_count < STEP_FINDINGS_MAX:
        bitmap = txn_page(&step.txn, bitmap_page(page // BITMAP_PAGES))
        if bitmap == NULL:
            found(step, bitmap_page(page // BITMAP_PAGES), &step.txn.error)
            error_clear(&step.txn.error)
            page = (page // BITMAP_PAGES + 1) * BITMAP_PAGES
            continue
        if not bitmap_test(bitmap, <uint32_t>(page % BITMAP_PAGES)):
            page += 1
            is_sure = True
            continue
        result = scrub_page(step, page, &is_sure, &page)
        if result != OK:
            return result
    step.page = page if page < file_pages else 0
    return OK


cdef int scrub_step(Step* step, uint64_t pages_max, ErrorDetail* error) noexcept nogil:
    cdef Env* env = step.env
    cdef int result = env_begin_read(env, &step.txn)
    if result != OK:
        error[0] = step.txn.error
        return result
    memcpy(&step.direct, &env.pager, sizeof(Pager))
    result = env.disk.open(env.disk, env.pager.file.name, DISK_READ_ONLY | DISK_DIRECT, &step.direct.file)
    if result != 0:
        result = disk_error(error, result, b"open", env.pager.file.name, 0)
    else:
        result = scrub_pages(step, pages_max)
        error[0] = step.txn.error
        env.disk.close(step.direct.file)
    env_end_read(&step.txn)
    return result


def scrub(DocumentStore store not None, uint64_t page, uint64_t pages_max):
    """One step from a page on (0: from the beginning), without the GIL.

    Returns: (where to go on, 0 at the end; pages read; [(page, pages that failed in a row, why)]).
    Raises: Closed; DiskError when the file cannot be opened. A page that cannot be read is a finding.
    """
    cdef Step step
    cdef ErrorDetail error
    cdef int code, i
    memset(&step, 0, sizeof(Step))
    error_clear(&error)
    store_enter_or_raise(store)
    step.env = store.env
    step.page = page
    with nogil:
        code = scrub_step(&step, pages_max, &error)
    store_leave(store)
    if code != OK:
        raise_error(&error)
    findings = [(step.findings[i].page, step.findings[i].pages, str(error_exception(&step.findings[i].error)))
                for i in range(step.finding_count)]
    return step.page, step.pages_read, findings
