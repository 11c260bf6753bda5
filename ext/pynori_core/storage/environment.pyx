"""The Python classes for an environment, its transactions, and commits that are not durable yet.

They are thin wrappers of the functions in `env.pyx`, `commit.pyx` and `txn.pyx`, and turn error codes into
exceptions. A method of `Environment` counts itself as a *user* between `enter` and `leave`, so that `close` in
another thread does not free the environment under it.
"""

import importlib
import os

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, OK, Condition, Mutex, atomic_add32, atomic_load32, atomic_load_pointer, atomic_store_pointer,
    condition_broadcast, condition_destroy, condition_init, condition_wait, error_clear, error_set, fence,
    mutex_destroy, mutex_init, mutex_lock, mutex_unlock, raise_error, sleep_us,
)

cdef enum:
    USERS_POLL_US = 100            # between two looks at whether calls from Python have ended


cdef object fill_options(EnvOptions* options, bint in_memory, bint read_only, uint64_t accept_loss_after,
                         object allow_filesystem, uint64_t scratch_bytes_max, uint64_t checkpoint_bytes,
                         uint64_t spill_bytes_max, object directory):
    """Fill in the options. Return the object that they point into, which the caller must keep alive."""
    cdef bytes name = allow_filesystem.encode() if allow_filesystem else b""
    memset(options, 0, sizeof(EnvOptions))
    options.in_memory = in_memory
    options.read_only = read_only
    options.accept_loss_after = accept_loss_after
    options.allow_filesystem = <const char*>name if name else NULL
    options.scratch_bytes_max = scratch_bytes_max
    options.checkpoint_bytes = checkpoint_bytes
    options.spill_bytes_max = spill_bytes_max
    options.disk = (<DiskHandle>directory).disk if isinstance(directory, DiskHandle) else NULL
    return name


@cython.final
@cython.no_gc_clear
cdef class Environment:
    """One directory of pages with a journal, or the same in memory. Made by `create` and `open`; a context manager."""

    @staticmethod
    def create(directory, *, allow_filesystem=None, uint64_t scratch_bytes_max=0, uint64_t checkpoint_bytes=0,
               uint64_t spill_bytes_max=0, key=None, bint settles_later=False):
        """A new environment in a directory that does not exist yet; None: in memory, gone when it is closed; a
        DiskHandle: on that disk, which stays. With a key it is encrypted.

        settles_later: a crash leaves nothing of it until `settle` is called, after its first commit.
        Raises: DiskError, UnsafeFilesystem; Busy while somebody else is creating it.
        """
        cdef EnvOptions options
        keep = fill_options(&options, directory is None, False, 0, allow_filesystem, scratch_bytes_max,
                            checkpoint_bytes, spill_bytes_max, directory)
        options.settles_later = settles_later
        made = begin_environment(directory, &options, key, True)
        del keep
        return made

    @staticmethod
    def open(directory, *, bint read_only=False, uint64_t accept_loss_after=0, allow_filesystem=None,
             uint64_t scratch_bytes_max=0, uint64_t checkpoint_bytes=0, uint64_t spill_bytes_max=0, key=None):
        """An existing environment, by directory or DiskHandle; recovers what the journals hold.

        accept_loss_after: cut the journals behind this transaction although later ones are there (rule D10).
        One new, empty journal then replaces all others, also when nothing was cut.
        Raises: NotFound, Busy (open elsewhere), CorruptError, VersionError, UnsafeFilesystem, DiskError, WrongKey.
        """
        cdef EnvOptions options
        keep = fill_options(&options, False, read_only, accept_loss_after, allow_filesystem, scratch_bytes_max,
                            checkpoint_bytes, spill_bytes_max, directory)
        made = begin_environment(directory, &options, key, False)
        del keep
        return made

    def __dealloc__(self):
        cdef ErrorDetail error
        error_clear(&error)
        if self.env != NULL:
            with nogil:
                env_close(self.env, &error)

    def close(self):
        """Writes what the journal holds to the data file and gives everything back. Twice is allowed.

        Raises: Busy while transactions are open, and then stays open; DiskError when the last checkpoint failed, or
        when the data file was overwritten.
        """
        cdef ErrorDetail error
        cdef Env* env = self.env
        cdef int code
        if env == NULL:
            return
        error_clear(&error)
        atomic_store_pointer(<void**>&self.env, NULL)
        with nogil:
            # Calls of other threads that have begun are let out before anything is given back.
            fence()
            while atomic_load32(&self.users) != 0 and not env.writer_active:
                sleep_us(USERS_POLL_US)
            code = env_close(env, &error)
        if code == E_BUSY:
            atomic_store_pointer(<void**>&self.env, env)
        if code != OK:
            raise_error(&error)

    def __enter__(self):
        return self

    def __exit__(self, kind, value, traceback):
        self.close()

    cdef Env* enter(self) except NULL:
        """Return the environment and keep it open until `leave`. Raise if it is closed."""
        cdef Env* env
        cdef ErrorDetail error
        atomic_add32(&self.users, 1)
        fence()
        env = <Env*>atomic_load_pointer(<void**>&self.env)
        if env == NULL:
            self.leave()
            error_clear(&error)
            error_set(&error, E_CLOSED, "the environment is closed")
            raise_error(&error)
        return env

    cdef void leave(self) noexcept:
        atomic_add32(&self.users, <uint32_t>-1)

    def read(self):
        """A ReadTxn: a snapshot of the last published transaction."""
        cdef ReadTxn txn = ReadTxn.__new__(ReadTxn)
        cdef int code = env_begin_read(self.enter(), &txn.memory)
        self.leave()
        if code != OK:
            raise_error(&txn.memory.error)
        txn.txn = &txn.memory
        txn.owner = self
        return txn

    def write(self):
        """A WriteTxn. Waits for the one that is being executed; one at a time."""
        cdef WriteTxn txn = WriteTxn.__new__(WriteTxn)
        cdef Env* env = self.enter()
        cdef int code
        with nogil:
            code = env_begin_write(env, &txn.memory)
        self.leave()
        if code != OK:
            raise_error(&txn.memory.error)
        txn.txn = &txn.memory
        txn.owner = self
        return txn

    def try_write(self):
        """A WriteTxn that can be published without waiting, or None. This call keeps the GIL."""
        cdef WriteTxn txn = WriteTxn.__new__(WriteTxn)
        cdef int code = begin_write(self.enter(), &txn.memory, False)
        self.leave()
        if code == E_BUSY:
            return None
        if code != OK:
            raise_error(&txn.memory.error)
        txn.txn = &txn.memory
        txn.owner = self
        return txn

    def make_durable(self):
        """Make all published transactions durable. Raises as `WriteTxn.commit`, but DiskFull undoes nothing."""
        cdef ErrorDetail error
        cdef Env* env = self.enter()
        cdef int code
        error_clear(&error)
        with nogil:
            code = env_make_durable(env, &error)
        self.leave()
        if code != OK:
            raise_error(&error)

    def checkpoint(self, uint64_t reader_wait_ms=CHECKPOINT_READER_WAIT_MS):
        """Write every page to the data file now. Raises Busy when a read transaction stays older than that."""
        cdef ErrorDetail error
        cdef Env* env = self.enter()
        cdef int code
        error_clear(&error)
        with nogil:
            code = checkpoint_within(env, reader_wait_ms, SCRATCH_KEEP_BYTES, &error)
        self.leave()
        if code != OK:
            raise_error(&error)

    def settle(self):
        """Complete a creation that was begun with `settles_later`."""
        cdef ErrorDetail error
        cdef Env* env = self.enter()
        cdef int code
        error_clear(&error)
        with nogil:
            code = env_settle(env, &error)
        self.leave()
        if code != OK:
            raise_error(&error)

    def statistics(self):
        """Counters since opening, by the names of EnvStatistics."""
        cdef EnvStatistics statistics
        env_statistics(self.enter(), &statistics)
        self.leave()
        return statistics

    @property
    def id(self):
        """16 bytes, chosen at creation."""
        cdef bytes id = (<const char*>env_id(self.enter()))[:16]
        self.leave()
        return id

    @property
    def user_txn(self):
        """Last user transaction number that was committed."""
        cdef uint64_t number = env_user_txn(self.enter())
        self.leave()
        return number


cdef Environment begin_environment(object directory, EnvOptions* options, object key, bint create):
    cdef bytes secret = cipher_secret(key)
    cdef Environment made = Environment.__new__(Environment)
    cdef bytes path = b"" if directory is None or isinstance(directory, DiskHandle) else os.fsencode(directory)
    cdef const char* path_text = path
    cdef ErrorDetail error
    cdef int code
    if secret is not None:
        options.key = secret
    if path and not create and not options.read_only:
        check_if_overwritten(path, key)
    made.directory = os.fsdecode(path)
    made.disk = directory if isinstance(directory, DiskHandle) else None
    error_clear(&error)
    with nogil:
        if create:
            code = env_create(path_text, options, &made.env, &error)
        else:
            code = env_open(path_text, options, &made.env, &error)
    if code != OK:
        raise_error(&error)
    return made


# In this module `Env` is the struct; Python knows the class by the short name.
globals()["Env"] = Environment


cdef object page_bytes(Txn* txn, uint64_t page, uint32_t pages):
    cdef const uint8_t* data = txn_page(txn, page)
    if data == NULL:
        raise_error(&txn.error)
    if pages != 1 and pages != (<const PageHeader*>data).run_pages:
        raise ValueError(f"page {page} does not begin a run of {pages} pages")
    copy = (<const char*>data)[:<uint64_t>pages << PAGE_SHIFT]
    env_confirm_or_raise(<Env*>txn.env)
    return copy


cdef object tree_view_type = None      # Trees are a higher layer, which is imported when the first one is opened.


cdef object open_tree(Transaction txn, bytes name, bint create, bint integer):
    global tree_view_type
    if tree_view_type is None:
        tree_view_type = importlib.import_module("pynori_core.trees").TreeView
    return tree_view_type(txn, name, create, integer)


@cython.final
@cython.no_gc_clear
cdef class ReadTxn(Transaction):
    """A snapshot. Ends with `close`, or when the `with` block does; what was got from it is then not to be used."""

    def __dealloc__(self):
        env_end_read(&self.memory)

    def __enter__(self):
        return self

    def __exit__(self, kind, value, traceback):
        try:
            if self.memory.env != NULL:
                env_confirm_or_raise(<Env*>self.memory.env)
        finally:
            self.close()

    def close(self):
        """End the transaction. Twice is allowed."""
        env_end_read(&self.memory)

    @property
    def id(self):
        """The transaction whose state this is."""
        return self.memory.id

    def tree(self, bytes name not None, bint create=False, bint integer=False):
        """The tree of that name as a TreeView. Raises NotFound; `create` is for write transactions."""
        return open_tree(self, name, create, integer)

    def page(self, uint64_t number, uint32_t pages=1):
        """A copy of one page, or with `pages` of a whole run."""
        return page_bytes(&self.memory, number, pages)


cdef struct PendingState:          # shared by the object and the journal thread; the last one frees it
    Mutex mutex
    Condition changed
    int owners
    bint done
    ErrorDetail outcome


cdef void pending_give(PendingState* state) noexcept nogil:
    cdef bint last
    mutex_lock(&state.mutex)
    state.owners -= 1
    last = state.owners == 0
    mutex_unlock(&state.mutex)
    if last:
        condition_destroy(&state.changed)
        mutex_destroy(&state.mutex)
        free(state)


cdef void pending_done(void* context, uint64_t txn_id, const ErrorDetail* outcome) noexcept nogil:
    cdef PendingState* state = <PendingState*>context
    mutex_lock(&state.mutex)
    state.outcome = outcome[0]
    state.done = True
    condition_broadcast(&state.changed)
    mutex_unlock(&state.mutex)
    pending_give(state)


@cython.final
@cython.no_gc_clear
cdef class WriteTxn(Transaction):
    """Private changes until `commit`. Leaving the `with` block commits, or aborts when an exception leaves it."""

    def __dealloc__(self):
        env_abort(&self.memory)

    def __enter__(self):
        return self

    def __exit__(self, kind, value, traceback):
        if kind is None:
            self.commit()
        else:
            self.abort()

    cdef int checked(self, bint good) except -1:
        if not good:
            raise_error(&self.memory.error)
        return 0

    def commit(self):
        """Durable when this returns. Nothing happens when the transaction has ended already.

        Raises: DiskFull (undone), UnknownOutcome, Poisoned; in every case the transaction has ended.
        """
        cdef ErrorDetail error
        cdef int code
        if self.memory.env == NULL:
            return
        error_clear(&error)
        with nogil:
            code = env_commit(&self.memory, &error)
        if code != OK:
            raise_error(&error)

    def seal(self):
        """End the transaction and let the journal thread make it durable; returns a PendingCommit.

        The next write transaction may begin at once, on top of this one. Raises as `commit` when it cannot be sealed.
        """
        cdef PendingCommit pending = PendingCommit.__new__(PendingCommit)
        cdef int code
        if self.memory.env == NULL:
            raise ValueError("the transaction has ended")
        pending.state = <PendingState*>calloc(1, sizeof(PendingState))
        if pending.state == NULL:
            raise MemoryError()
        mutex_init(&pending.state.mutex)
        condition_init(&pending.state.changed)
        pending.state.owners = 2
        pending.txn_id = self.memory.id
        with nogil:
            code = env_seal(&self.memory, pending_done, pending.state)
        if code != OK:
            pending.state.owners = 1       # nobody will call back
            raise_error(&self.memory.error)
        return pending

    def publish(self):
        """End the transaction of an index, let new readers see it before it is durable, and return its number."""
        cdef int code
        if self.memory.env == NULL:
            raise ValueError("the transaction has ended")
        if publishing_waits(<Env*>self.memory.env):
            with nogil:
                code = env_publish(&self.memory)
        else:
            code = env_publish(&self.memory)
        self.checked(code == OK)
        return self.memory.id

    def abort(self):
        """Undo everything. Nothing happens when the transaction has ended already."""
        if self.memory.env == NULL:
            return
        with nogil:
            env_abort(&self.memory)

    @property
    def id(self):
        """The number that the transaction will have."""
        return self.memory.id

    def set_user_txn(self, uint64_t first, uint64_t last):
        """The numbers of the user transactions that this one carries."""
        self.memory.user_txn_first = first
        self.memory.user_txn_last = last

    def tree(self, bytes name not None, bint create=False, bint integer=False):
        """The tree of that name as a TreeView. Raises NotFound unless `create`."""
        return open_tree(self, name, create, integer)

    def page(self, uint64_t number, uint32_t pages=1):
        """A copy of one page, or with `pages` of a whole run."""
        return page_bytes(&self.memory, number, pages)

    def allocate(self, uint32_t run_pages=1, uint8_t type=PAGE_TYPE_LEAF, uint16_t tree=0):
        """The first of `run_pages` new pages in a row."""
        cdef uint64_t page = 0
        self.checked(txn_allocate(&self.memory, run_pages, type, tree, &page) != NULL)
        return page

    def free(self, uint64_t page, uint32_t run_pages=1):
        self.checked(txn_free(&self.memory, page, run_pages) == OK)

    def patch(self, uint64_t page, uint32_t offset, const uint8_t[:] data not None, bint noted=False):
        """Overwrite bytes of a page; for tools and tests, which answer for what the page means.

        `noted`: the journal is told which bytes, and need not look for them.
        """
        cdef uint8_t* target
        if offset + data.shape[0] > PAGE_SIZE:
            raise ValueError("the range exceeds the page")
        if noted:
            target = txn_modify_range(&self.memory, page, offset, offset + <uint32_t>data.shape[0])
        else:
            target = txn_modify(&self.memory, page)
        self.checked(target != NULL)
        if data.shape[0] != 0:
            memcpy(target + offset, &data[0], <size_t>data.shape[0])

    def savepoint(self):
        self.checked(txn_savepoint(&self.memory) == OK)

    def rollback(self):
        """Back to the savepoint, which is then gone."""
        self.checked(txn_rollback(&self.memory) == OK)

    def release(self):
        txn_release(&self.memory)


@cython.final
cdef class PendingCommit:
    """A sealed transaction on its way to the journal."""
    cdef PendingState* state
    cdef readonly uint64_t txn_id

    def __dealloc__(self):
        if self.state != NULL:
            pending_give(self.state)

    @property
    def done(self):
        """Whether the outcome is known."""
        cdef bint done
        mutex_lock(&self.state.mutex)
        done = self.state.done
        mutex_unlock(&self.state.mutex)
        return done

    def wait(self):
        """Return when the transaction is durable. Raises UnknownOutcome or Poisoned."""
        cdef ErrorDetail outcome
        with nogil:
            mutex_lock(&self.state.mutex)
            while not self.state.done:
                condition_wait(&self.state.changed, &self.state.mutex)
            outcome = self.state.outcome
            mutex_unlock(&self.state.mutex)
        if outcome.code != OK:
            raise_error(&outcome)
