"""Divides one memory budget among the page images of all environments in a process.

A *page image* is a changed page that is kept in memory until a checkpoint has written it to the data file. An
environment's *allowance* is two thirds of what the other environments leave of the budget. So a lone writer gets
most of the budget, several writers settle at equal shares, and some is always left for a newcomer. At half of its
allowance an environment starts a checkpoint. Above its allowance the next write transaction waits, but a transaction
that has already begun takes what it needs.

Decrypted pages (`window.pyx`) take up to half of the budget, and log-structured stores charge their memory to it. If
no budget is set, or an environment was opened with its own limit, only its `scratch_bytes_max` applies.

Every `Env` is allocated as a `Member`, which links it into the list of open environments and holds the fields that
are private to this extension module.
"""

from libc.stdint cimport UINT64_MAX, int64_t, uint32_t, uint64_t

from pynori_core.base cimport (
    ForkMark, Mutex, atomic_add64, atomic_load32, atomic_load64, atomic_store64, condition_broadcast, fork_watch, max64,
    mutex_init, mutex_lock, mutex_unlock,
)

cdef enum:
    ALLOWANCE_BYTES_MIN = 1048576      # so that small commits never wait for a checkpoint each
    ALLOWANCE_KEPT_SHARE = 8           # the part of its allowance that stays with an environment in free buffers
    GROWTH_BYTES = 33554432            # of new pages in memory, from which they alone call for a checkpoint,
    GROWTH_PER_CHANGED_PAGE = 4        # if they are so many times the pages of the file that were changed beside them

cdef struct JournalDraft:          # the next journal while it is being filled (`next_journal.pyx`)
    uint64_t number                # 0: none was begun
    uint64_t size_bytes            # of zeros that are on the disk
    bint has_ended                 # it is complete or was given up; its file is no longer the draft's

cdef struct Member:                # how every Env is allocated; other modules know the Env alone
    Env env
    Member* next                   # in the list of open environments
    Member** link                  # what points to it there; NULL: it is not listed
    bint trimming                  # a checkpoint has the writer's pools; guarded by env.mutex
    uint64_t unused_from           # no transaction has used this page or one behind it, bitmaps aside (`placing.pyx`)
    uint64_t placed_bytes          # that commits have written to such pages; atomic
    uint64_t logged_bytes          # what commits had written or published at the last call of release_quiet_memory
    JournalDraft draft             # of the writer
    uint64_t journals_restored     # after they were deleted (`lost_files.pyx`); atomic
    bint needs_last_checkpoint     # it is poisoned by nothing but a lost journal; guarded by env.mutex
    # Of the journal step, counted since the checkpoint that began behind the transaction `counted_since`:
    uint64_t counted_since
    uint64_t pages_new
    uint64_t pages_changed
    # Of commits that are published before they are logged (`unlogged.pyx`):
    uint64_t logged_txn            # of the journal's last record; atomic
    uint64_t unlogged_txn          # the last such commit; atomic
    uint64_t unlogged_bytes        # an estimate of what their own records would have held; atomic
    uint64_t unlogged_pages        # at least as many as the next catch-up record has; guarded by env.mutex
    uint64_t cut_txn               # of the last attempt at such a record; guarded by env.mutex
    bint writes_sealed             # the journal step has a sealed transaction; guarded by env.mutex
    Mutex dirty_mutex              # held to clear dirty bits, and to read them without missing a page

cdef uint64_t budget_bytes = 0     # 0: none; atomic
cdef Member* members = NULL
cdef Mutex members_mutex           # guards the list; taken before the mutex of an environment
cdef ForkMark members_fork_mark


def set_page_budget(uint64_t size_bytes):
    """Let the page images of all environments of this process share so much memory; 0: each has its own limit."""
    atomic_store64(&budget_bytes, size_bytes)
    windows_limit(size_bytes // 2)


def page_budget():
    """The bytes of `set_page_budget`."""
    return atomic_load64(&budget_bytes)


def page_memory():
    """Bytes that all environments of this process hold for page images, free buffers included."""
    return atomic_load64(&process_reserved_bytes)


cdef uint64_t budget_allowance(Env* env) noexcept nogil:
    """Bytes of page images that the environment may hold now."""
    cdef uint64_t share
    if env.scratch_bytes_max != SCRATCH_BYTES_DEFAULT:
        return env.scratch_bytes_max
    share = budget_share(atomic_load64(&env.scratch.reserved_bytes))
    return min(max64(share, ALLOWANCE_BYTES_MIN), env.scratch_bytes_max)


cdef void budget_charge(int64_t change_bytes) noexcept nogil:
    atomic_add64(&process_reserved_bytes, <uint64_t>change_bytes)


cdef uint64_t budget_share(uint64_t held_bytes) noexcept nogil:
    cdef uint64_t budget = atomic_load64(&budget_bytes)
    cdef uint64_t total = atomic_load64(&process_reserved_bytes) + atomic_load64(&windows_bytes)
    return (max64(budget + held_bytes, total) - total) // 3 * 2 if budget else UINT64_MAX


cdef bint budget_is_tight(Env* env, uint64_t size_bytes) noexcept nogil:
    """Whether the budget is what limits the environment, and so many bytes are more than half of its allowance."""
    cdef uint64_t allowance = budget_allowance(env)
    return allowance < env.scratch_bytes_max and size_bytes > allowance // 2


cdef void budget_count(Env* env, PageVersion* version) noexcept nogil:
    """Counts the pages of a transaction that had no image in memory. For the journal step, before it publishes."""
    cdef Member* member = <Member*>env
    cdef uint32_t flags
    if member.counted_since != env.whole_limit:
        member.counted_since = env.whole_limit
        member.pages_new = member.pages_changed = 0
    while version != NULL:
        flags = atomic_load32(&version.flags)
        if version.older == NULL and not flags & VERSION_FREED:
            member.pages_new += (flags & VERSION_FRESH) != 0
            member.pages_changed += (flags & VERSION_FRESH) == 0
        version = version.next


cdef bint budget_has_grown(Env* env) noexcept nogil:
    """Whether memory holds mostly appended pages. They are written once anyway, so waiting would only cost memory."""
    cdef Member* member = <Member*>env
    return env.checkpoint_bytes == CHECKPOINT_BYTES_DEFAULT and member.pages_new >= max64(
        GROWTH_BYTES // PAGE_SIZE, member.pages_changed * GROWTH_PER_CHANGED_PAGE)


cdef void budget_trim(Env* env) noexcept nogil:
    """Gives free buffers back when the environment holds more than it may. For the writer."""
    cdef uint64_t allowance = budget_allowance(env)
    if allowance < env.scratch_bytes_max and atomic_load64(&env.scratch.reserved_bytes) > allowance:
        scratch_trim(&env.scratch, allowance // ALLOWANCE_KEPT_SHARE)


cdef void budget_give_back(Env* env, uint64_t keep_bytes) noexcept nogil:
    """Release the memory that a checkpoint has freed, unless a write transaction is open.

    The caller has set `checkpoint_running`. `keep_bytes` of free memory stay for each buffer size.
    """
    cdef bint is_free
    mutex_lock(&env.mutex)
    is_free = not env.writer_active and not env.closing
    (<Member*>env).trimming = is_free
    if keep_bytes == 0 and not env.journal_busy:
        record_release(&env.encoder)
    mutex_unlock(&env.mutex)
    if not is_free:
        return
    scratch_reclaim(&env.scratch)
    if keep_bytes == 0 and scratch_is_empty(&env.scratch):
        scratch_drop_pools(&env.scratch)
    else:
        scratch_trim(&env.scratch, keep_bytes)
    mutex_lock(&env.mutex)
    (<Member*>env).trimming = False
    condition_broadcast(&env.changed)
    mutex_unlock(&env.mutex)


cdef void budget_join(Env* env) noexcept nogil:
    global members
    cdef Member* member = <Member*>env
    mutex_lock(&members_mutex)
    member.next = members
    member.link = &members
    if members != NULL:
        members.link = &member.next
    members = member
    mutex_unlock(&members_mutex)


cdef void budget_leave(Env* env) noexcept nogil:
    cdef Member* member = <Member*>env
    mutex_lock(&members_mutex)
    if member.link != NULL:
        member.link[0] = member.next
        if member.next != NULL:
            member.next.link = member.link
    mutex_unlock(&members_mutex)


cdef void budget_forget_members(void* argument) noexcept nogil:
    """Empty the list after a fork, because the child can neither use nor close its parent's environments."""
    global members
    members = NULL
    atomic_store64(&process_reserved_bytes, 0)
    mutex_init(&members_mutex)


mutex_init(&members_mutex)
fork_watch(&members_fork_mark, budget_forget_members, NULL)
