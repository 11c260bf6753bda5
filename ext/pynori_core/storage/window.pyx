"""Caches the decrypted pages of encrypted files in bounded memory, at addresses that stay valid.

A *window* replaces the memory map of an encrypted file. To *lend* a page is to decrypt it into an in-memory file and
return its address in a *view*, which is a mapping of that file. Pages are opened for access and evicted in *units*
of a few pages.

All windows of a process share one memory limit, which the clock algorithm enforces. When the clock's *hand* first
passes a unit, the window's owner forgets that the pages are there, so the next reader has to ask for them again. If
no reader has asked by the second pass, the unit is closed and its memory is released.

A transaction keeps the addresses of pages until it ends, and may read more than fits into memory. So it may touch a
closed unit. The signal handler for that fault decrypts the unit again, as the system does for a mapped file. If the
file has gone bad meanwhile, the page comes from a spare copy (`copies.pyx`).

Without such a copy the page is *lost*, and the handler cannot return an error to the reader. So it notes the loss
for the environment and turns the whole window to zeros, which are harmless as sizes and offsets. Each reader runs to
its end and calls `env_confirm`, which fails it. The environment then has to be opened again.

Invariant: in an open unit, every page that was lent is loaded.

Lock order: `windows_mutex`, then a window's mutex. A thread that holds either touches no view, so the handler may
take both.
"""

from libc.errno cimport EIO, ENOMEM, errno
from libc.stdint cimport uint8_t, uint64_t
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memset
from posix.mman cimport PROT_NONE, mprotect

from pynori_core.base cimport (
    E_CORRUPT, HANDLE_MAPPING, OK, ErrorDetail, ForkMark, Mutex, atomic_add64, atomic_load64, atomic_store64,
    error_clear, error_set, fork_watch, handle_closed, handle_opened, max64, mutex_destroy, mutex_init, mutex_lock,
    mutex_unlock,
)

cdef extern from "pynori_window.h" nogil:
    void punch_hole "pyn_punch_hole"(int descriptor, uint64_t offset, uint64_t size) noexcept
    bint memory_blank "pyn_memory_blank"(void* memory, size_t size, int access) noexcept
    uint64_t mappings_max "pyn_mappings_max"() noexcept
    void fault_claim "pyn_fault_claim"(int (*mend)(void* address) noexcept nogil) noexcept

cdef extern from "<unistd.h>" nogil:
    int getpagesize() noexcept

cdef enum:
    WINDOWS_BYTES_DEFAULT = 536870912      # of all windows, in a process without a budget
    WINDOWS_BYTES_MIN = 1048576
    UNIT_BYTES_MIN = 32768                 # and no less than a page of the system
    MAPPINGS_PER_ISLAND = 4                # a stretch of open units takes two, and half of all are left to others
    OLDER_UNITS_MAX = 1024                 # open in the older views of a window; each may take two mappings
    TIME_ROUND_SHIFT = 32                  # a window's time is the rounds of its hand, and below them its unit
    VIEWS_MAX = 24                         # each is at least twice as large as the one before

cdef enum WindowMark:
    MARK_LENT = 1                  # somebody may have the page's address
    MARK_LOADED = 2                # the memory file holds the page
    MARK_OPEN = 4                  # of a unit's first page: the newest view lets the unit be used
    MARK_ASKED = 8                 # of a unit's first page: it was asked for since the hand passed
    MARK_COPIED = 16               # its latest copy, if that is still there, is what the file should hold
    MARK_RUN_VERIFIED = 32         # of a run's first page: its pages belong together

cdef struct WindowView:
    uint8_t* base
    uint64_t size_bytes

cdef struct PageWindow:
    void* owner                    # given to the four functions, which are called with the window's mutex held
    int (*fill)(void* owner, uint64_t page, uint8_t* plain, ErrorDetail* error) noexcept nogil
    bint (*drain)(void* owner, uint64_t page, uint8_t* plain) noexcept nogil   # keeps a page; NULL: views are read-only
    void (*forget)(void* owner, uint64_t page) noexcept nogil                  # or NULL
    uint64_t (*oldest_time)(void* owner) noexcept nogil    # at which an open transaction began; NULL without copies
    PageLoss* loss                 # written with `windows_mutex` held
    PageWindow* next
    Mutex mutex                    # guards all below; views are added with `windows_mutex` held too
    int descriptor                 # of the memory file
    WindowView views[VIEWS_MAX]    # the last is the newest; faults alone open units of the others
    int view_count
    bint is_blank                  # the views hold zeros for good
    int older_units                # opened in the older views since they were shut
    uint8_t* marks                 # WindowMark by page, for the newest view and one unit more
    uint64_t pages_high            # units from this page on were never open
    uint64_t hand                  # first page of the unit that the clock looks at next
    uint64_t rounds                # that the hand has begun
    uint64_t time                  # atomic: see `window_time`
    uint64_t copies_time           # atomic: transactions from this time on need none of the copies; 0: there are none
    PageCopies copies
    uint64_t loaded_bytes
    uint64_t islands               # stretches of open units
    uint8_t plain[PAGE_SIZE]       # not on the stack, which is small in a handler

cdef PageWindow* windows = NULL
cdef PageWindow* windows_hand = NULL
cdef Mutex windows_mutex           # guards the list and the hand
cdef ForkMark windows_fork_mark
cdef uint64_t windows_bytes = 0    # atomic, as the next four
cdef uint64_t windows_bytes_max = WINDOWS_BYTES_DEFAULT
cdef uint64_t windows_islands = 0
cdef uint64_t windows_islands_max = 0
cdef uint64_t windows_may_fault = 0        # a unit that somebody may point into has been closed
cdef uint64_t unit_bytes = max64(UNIT_BYTES_MIN, getpagesize())
cdef uint64_t unit_pages = unit_bytes >> PAGE_SHIFT
# Where the system's pages are larger than ours, one loaded page may take the memory of its whole unit.
cdef uint64_t open_unit_bytes = unit_bytes if getpagesize() > PAGE_SIZE else 0
cdef uint64_t loaded_page_bytes = 0 if open_unit_bytes else PAGE_SIZE


def decrypted_memory():
    """Bytes that all encrypted environments of this process hold for decrypted pages."""
    return atomic_load64(&windows_bytes)


cdef void windows_limit(uint64_t size_bytes) noexcept nogil:
    """0: the default."""
    atomic_store64(&windows_bytes_max, max64(size_bytes, WINDOWS_BYTES_MIN) if size_bytes else WINDOWS_BYTES_DEFAULT)


cdef void windows_keep_handler() noexcept nogil:
    """Before a transaction: the program may have replaced the handler. It costs a system call once pages have gone."""
    if atomic_load64(&windows_may_fault):
        fault_claim(window_fault)


cdef PageWindow* window_make(void* owner, PageLoss* loss) noexcept nogil:
    """A window without a view; the owner sets its functions. NULL: errno says why."""
    global windows
    cdef PageWindow* window = <PageWindow*>calloc(1, sizeof(PageWindow))
    if window == NULL:
        return NULL
    window.descriptor = memory_file(is_secret=True)
    if window.descriptor < 0:
        free(window)
        return NULL
    handle_opened(HANDLE_MAPPING)
    window.owner = owner
    window.loss = loss
    window.rounds = 1
    window.time = unit_time(window, 0)
    mutex_init(&window.mutex)
    atomic_store64(&windows_islands_max, mappings_max() // MAPPINGS_PER_ISLAND)
    mutex_lock(&windows_mutex)
    window.next = windows
    windows = window
    mutex_unlock(&windows_mutex)
    return window


cdef void window_release(PageWindow* window) noexcept nogil:
    global windows_hand
    cdef PageWindow** link = &windows
    cdef int i
    if window == NULL:
        return
    mutex_lock(&windows_mutex)
    while link[0] != window:
        link = &link[0].next
    link[0] = window.next
    if windows_hand == window:
        windows_hand = window.next
    window_count(window, -window.loaded_bytes, -window.islands)
    mutex_unlock(&windows_mutex)
    copies_drop(&window.copies)
    for i in range(window.view_count):
        munmap(window.views[i].base, window.views[i].size_bytes)
    close_descriptor(window.descriptor)
    handle_closed(HANDLE_MAPPING)
    mutex_destroy(&window.mutex)
    sodium.wipe(window.plain, PAGE_SIZE)
    free(window.marks)
    free(window)


cdef int window_view(PageWindow* window, uint64_t size_bytes, uint8_t** base) noexcept nogil:
    """A larger view, of whole units. Older ones stay valid. Returns 0 or an errno value."""
    cdef uint64_t count = (size_bytes >> PAGE_SHIFT) + unit_pages
    cdef uint8_t* marks
    cdef uint64_t unit
    if atomic_load64(&window.loss.happened):
        return EIO
    if window.view_count == VIEWS_MAX:
        return ENOMEM
    if ftruncate(window.descriptor, size_bytes) != 0:
        return errno
    base[0] = <uint8_t*>mmap(NULL, size_bytes, PROT_NONE, MAP_SHARED, window.descriptor, 0)
    if base[0] == MAP_FAILED:
        return errno
    memory_conceal(base[0], size_bytes)
    mutex_lock(&windows_mutex)
    fault_claim(window_fault)
    if window.drain != NULL:
        atomic_store64(&windows_may_fault, 1)      # only faults open its units
    mutex_lock(&window.mutex)
    marks = <uint8_t*>realloc(window.marks, count)
    if marks != NULL:
        window.marks = marks
        memset(marks + window.pages_high, 0, count - window.pages_high)
        window.views[window.view_count] = WindowView(base[0], size_bytes)
        window.view_count += 1
        window_shut_older(window)
        for unit in range(window.pages_high // unit_pages):
            if marks[unit * unit_pages] & MARK_OPEN:
                unit_admit(window, window.view_count - 1, unit * unit_pages)   # if this fails, a fault tries again
    else:
        munmap(base[0], size_bytes)
    mutex_unlock(&window.mutex)
    mutex_unlock(&windows_mutex)
    return ENOMEM if marks == NULL else 0


cdef const uint8_t* window_lend(PageWindow* window, uint64_t page, ErrorDetail* error) noexcept nogil:
    """The page's address in the newest view; the other views have it too. NULL: the error is set."""
    cdef const uint8_t* data = NULL
    windows_make_room()
    mutex_lock(&window.mutex)
    if window.is_blank:
        error[0] = window.loss.cause
    elif page << PAGE_SHIFT >= window.views[window.view_count - 1].size_bytes:
        error_set(error, E_CORRUPT, "page %llu is beyond the end of the file", <unsigned long long>page)
    elif unit_open(window, page & ~(unit_pages - 1), error) == OK and window_load(window, page, error) == OK:
        window.marks[page] |= MARK_LENT
        data = window.views[window.view_count - 1].base + (page << PAGE_SHIFT)
    mutex_unlock(&window.mutex)
    return data


cdef void window_replace(PageWindow* window, uint64_t page, uint8_t* plain) noexcept nogil:
    """The file is about to get other bytes for a page that nobody reads. `plain` lies in no view."""
    mutex_lock(&window.mutex)
    window.marks[page] &= ~(MARK_LENT | MARK_COPIED | MARK_RUN_VERIFIED)
    if window.marks[page] & MARK_LOADED and window_store(window, page, plain) != 0:
        window_unload(window, page)
    mutex_unlock(&window.mutex)


cdef bint window_run_verified(PageWindow* window, uint64_t page, bint set) noexcept nogil:
    """Whether the hash of the run that begins at this page was found right. set: it just was."""
    mutex_lock(&window.mutex)
    if set:
        window.marks[page] |= MARK_RUN_VERIFIED
    set = window.marks[page] & MARK_RUN_VERIFIED
    mutex_unlock(&window.mutex)
    return set


cdef inline uint64_t window_time(PageWindow* window) noexcept nogil:
    """Where the hand stands, never 0. A transaction that begins now has to ask for all units that it has passed."""
    return atomic_load64(&window.time)


cdef void window_transaction_ended(PageWindow* window) noexcept nogil:
    if atomic_load64(&window.copies_time) == 0:
        return
    mutex_lock(&window.mutex)
    if window.oldest_time(window.owner) >= window.copies_time:
        copies_drop(&window.copies)
        atomic_store64(&window.copies_time, 0)
    mutex_unlock(&window.mutex)


# Pages and units. The window's mutex is held.

cdef inline void window_count(PageWindow* window, uint64_t size_bytes, uint64_t islands) noexcept nogil:
    window.loaded_bytes += size_bytes
    window.islands += islands
    atomic_add64(&windows_bytes, size_bytes)
    atomic_add64(&windows_islands, islands)


cdef inline Relay window_relay(const PageWindow* window) noexcept nogil:
    """The place after the last page."""
    return Relay(window.descriptor, window.views[window.view_count - 1].size_bytes)


cdef inline int window_access(const PageWindow* window) noexcept nogil:
    return PROT_READ if window.drain == NULL else PROT_READ | PROT_WRITE


cdef int window_store(PageWindow* window, uint64_t page, uint8_t* plain) noexcept nogil:
    cdef iovec vector = iovec(plain, PAGE_SIZE)
    return write_descriptor(window.descriptor, &vector, 1, page << PAGE_SHIFT)


cdef int window_load(PageWindow* window, uint64_t page, ErrorDetail* error) noexcept nogil:
    cdef ErrorDetail failure
    cdef int result
    if window.marks[page] & MARK_LOADED:
        return OK
    error_clear(&failure)
    result = window.fill(window.owner, page, window.plain, &failure)
    if result != OK and not (window.marks[page] & MARK_COPIED
                             and copies_find(&window.copies, window_relay(window), page, window.plain)):
        if error.code == OK:
            error[0] = failure
        return result
    if window_store(window, page, window.plain) != 0:
        return disk_error(error, ENOMEM, b"keep", b"a decrypted page", page << PAGE_SHIFT)
    window.marks[page] |= MARK_LOADED
    window_count(window, loaded_page_bytes, 0)
    return OK


cdef void window_unload(PageWindow* window, uint64_t page) noexcept nogil:
    if window.marks[page] & MARK_LOADED:
        window.marks[page] &= ~MARK_LOADED
        window_count(window, -loaded_page_bytes, 0)


cdef void window_shut_older(PageWindow* window) noexcept nogil:
    """Close the older views entirely, so that each counts as one kernel mapping again."""
    cdef int i
    window.older_units = 0
    if window.is_blank:
        return
    for i in range(window.view_count - 1):
        mprotect(window.views[i].base, window.views[i].size_bytes, PROT_NONE)


cdef bint unit_admit(PageWindow* window, int view, uint64_t first) noexcept nogil:
    return mprotect(window.views[view].base + (first << PAGE_SHIFT), unit_bytes, window_access(window)) == 0


cdef uint64_t unit_open_neighbours(PageWindow* window, uint64_t first) noexcept nogil:
    cdef uint64_t count = window.marks[first + unit_pages] & MARK_OPEN != 0
    return count + (first != 0 and window.marks[first - unit_pages] & MARK_OPEN != 0)


cdef int unit_open(PageWindow* window, uint64_t first, ErrorDetail* error) noexcept nogil:
    cdef uint64_t page
    cdef int result = OK
    if not window.marks[first] & MARK_OPEN:
        for page in range(first, first + unit_pages):
            if result == OK and (window.marks[page] & MARK_LENT or window.drain != NULL):
                result = window_load(window, page, error)
        if result == OK and not unit_admit(window, window.view_count - 1, first):
            result = disk_error(error, ENOMEM, b"map", b"a decrypted page", first << PAGE_SHIFT)
        if result != OK:
            unit_discard(window, first)
            return result
        window_count(window, open_unit_bytes, 1 - unit_open_neighbours(window, first))
        window.pages_high = max64(window.pages_high, first + unit_pages)
    window.marks[first] |= MARK_OPEN | MARK_ASKED
    return OK


cdef void unit_discard(PageWindow* window, uint64_t first) noexcept nogil:
    cdef uint64_t page
    for page in range(first, first + unit_pages):
        window_unload(window, page)
    punch_hole(window.descriptor, first << PAGE_SHIFT, unit_bytes)


cdef void unit_pass(PageWindow* window, uint64_t first) noexcept nogil:
    """The hand passes an open unit. One that cannot be closed stays open."""
    cdef uint64_t page
    cdef int i
    if window.forget != NULL:
        for page in range(first, first + unit_pages):
            window.forget(window.owner, page)
    if window.marks[first] & MARK_ASKED:
        window.marks[first] &= ~MARK_ASKED
        return
    for i in range(window.view_count):
        if first << PAGE_SHIFT < window.views[i].size_bytes \
                and mprotect(window.views[i].base + (first << PAGE_SHIFT), unit_bytes, PROT_NONE) != 0:
            return
    if window.drain != NULL:
        for page in range(first, first + unit_pages):
            if read_descriptor(window.descriptor, window.plain, PAGE_SIZE, page << PAGE_SHIFT) != 0 \
                    or not window.drain(window.owner, page, window.plain):
                return
    elif window.oldest_time != NULL:
        unit_copy(window, first)
    window.marks[first] &= ~MARK_OPEN
    window_count(window, -open_unit_bytes, unit_open_neighbours(window, first) - 1)
    unit_discard(window, first)


cdef inline uint64_t unit_time(PageWindow* window, uint64_t first) noexcept nogil:
    return window.rounds << TIME_ROUND_SHIFT | first // unit_pages


cdef void unit_copy(PageWindow* window, uint64_t first) noexcept nogil:
    """Make spare copies of a unit's pages if a transaction that began before the hand's last pass is still open."""
    cdef uint64_t passed = unit_time(window, first) - (<uint64_t>1 << TIME_ROUND_SHIFT)
    cdef uint64_t page
    if window.oldest_time(window.owner) > passed:
        return
    atomic_store64(&window.copies_time, passed + 1)
    for page in range(first, first + unit_pages):
        if window.marks[page] & MARK_LENT and window.marks[page] & MARK_LOADED \
                and read_descriptor(window.descriptor, window.plain, PAGE_SIZE, page << PAGE_SHIFT) == 0 \
                and copies_add(&window.copies, window_relay(window), page, window.plain):
            window.marks[page] |= MARK_COPIED


# All windows.

cdef inline bint windows_are_full() noexcept nogil:
    return atomic_load64(&windows_bytes) + unit_bytes > atomic_load64(&windows_bytes_max) \
        or atomic_load64(&windows_islands) >= atomic_load64(&windows_islands_max)


cdef void windows_make_room() noexcept nogil:
    """Evict until one more unit fits. The hand continues where it stopped, and goes around at most twice."""
    global windows_hand
    cdef PageWindow* window
    cdef int rounds = 0
    if not windows_are_full():
        return
    mutex_lock(&windows_mutex)
    fault_claim(window_fault)
    atomic_store64(&windows_may_fault, 1)
    while windows_are_full() and rounds <= 2:
        window = windows_hand
        if window == NULL:
            windows_hand = windows
            rounds += 1
            continue
        mutex_lock(&window.mutex)
        while window.hand < window.pages_high and windows_are_full():
            if window.marks[window.hand] & MARK_OPEN:
                unit_pass(window, window.hand)
            window.hand += unit_pages
        if window.hand == window.pages_high:
            window.hand = 0
            window.rounds += 1
            windows_hand = window.next
        atomic_store64(&window.time, unit_time(window, window.hand))
        mutex_unlock(&window.mutex)
    mutex_unlock(&windows_mutex)


cdef int window_fault(void* address) noexcept nogil:
    """Opens the unit of an address; False: it lies in no window. The window stays, since this thread is using it."""
    cdef PageWindow* found = NULL
    cdef PageWindow* window
    cdef uint64_t offset = 0
    cdef int view = 0
    mutex_lock(&windows_mutex)
    window = windows
    while window != NULL and found == NULL:
        for view in range(window.view_count):
            offset = <size_t>address - <size_t>window.views[view].base
            if offset < window.views[view].size_bytes:
                found = window
                break
        window = window.next
    mutex_unlock(&windows_mutex)
    if found != NULL:
        window_fault_open(found, view, (offset >> PAGE_SHIFT) & ~(unit_pages - 1))
    return found != NULL


cdef void window_fault_open(PageWindow* window, int view, uint64_t first) noexcept nogil:
    cdef ErrorDetail error
    error_clear(&error)
    windows_make_room()
    mutex_lock(&window.mutex)
    window.older_units += view < window.view_count - 1
    if window.older_units > OLDER_UNITS_MAX:
        window_shut_older(window)
    if window.is_blank:            # since the fault, or in a view that was being added then
        window_blank(window)
    elif unit_open(window, first, &error) == OK and not unit_admit(window, view, first):
        window_shut_older(window)
        if not unit_admit(window, view, first):
            disk_error(&error, ENOMEM, b"map", b"a decrypted page", first << PAGE_SHIFT)
    mutex_unlock(&window.mutex)
    if error.code != OK:
        window_lose(window, &error)


cdef void window_lose(PageWindow* window, const ErrorDetail* cause) noexcept nogil:
    mutex_lock(&windows_mutex)
    if not atomic_load64(&window.loss.happened):
        error_set(&window.loss.cause, E_CORRUPT, "a page that was in use is lost, and the files must be opened again: "
                  "%.160s", cause.text)
        window.loss.cause.errno_ = cause.errno_
        atomic_store64(&window.loss.happened, 1)
    mutex_lock(&window.mutex)
    window_blank(window)
    mutex_unlock(&window.mutex)
    mutex_unlock(&windows_mutex)


cdef void window_blank(PageWindow* window) noexcept nogil:
    """With the window's mutex held. Afterwards no unit is open, so the hand passes none."""
    cdef WindowView* view
    cdef int i
    window.is_blank = True
    for i in range(window.view_count):
        view = &window.views[i]
        if not memory_blank(view.base, view.size_bytes, window_access(window)):
            window_blank_in_place(window, view)
    memset(window.marks, 0, window.pages_high)
    punch_hole(window.descriptor, 0, window.pages_high << PAGE_SHIFT)
    window_count(window, -window.loaded_bytes, -window.islands)


cdef void window_blank_in_place(PageWindow* window, const WindowView* view) noexcept nogil:
    """Shows the emptied memory file, for a process that has used up `vm.max_map_count` and gets no mapping at all.

    Protecting a whole view splits no mapping. Its readers wait in the handler meanwhile, so they see all zeros at once.
    If the view stays shut, their next fault tries again. Unlike blank memory, each page that they touch takes memory.
    """
    mprotect(view.base, view.size_bytes, PROT_NONE)
    punch_hole(window.descriptor, 0, view.size_bytes)
    mprotect(view.base, view.size_bytes, window_access(window))


cdef void windows_forget(void* argument) noexcept nogil:
    """After a fork: the child has none of the views, and must not change the memory files of its parent."""
    global windows, windows_hand
    while windows != NULL:
        close_descriptor(windows.descriptor)
        windows.descriptor = -1
        windows = windows.next
    windows_hand = NULL
    atomic_store64(&windows_bytes, 0)
    atomic_store64(&windows_islands, 0)
    mutex_init(&windows_mutex)


mutex_init(&windows_mutex)
fork_watch(&windows_fork_mark, windows_forget, NULL)
