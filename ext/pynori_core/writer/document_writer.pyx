"""The Python interface of the writer: it hands batches to the merger (`merger.pyx`) and delivers their results.

`DocumentWriter.execute` waits for the commit without the GIL. `DocumentWriter.submit` returns at once and resolves a
future later. For that, the merger pushes completed transactions onto a *sink*, which is a lock-free list with a
`Wake`. The `Dispatcher` of an event loop watches its descriptor, and resolves the futures on the loop.

A *frame* is a group of items that another instance has sent for replication. Times are in *ticks* of 100 ns.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.string cimport memset

import threading
from weakref import WeakKeyDictionary, ref

from pynori_core.base import DiskFull
from pynori_core.encoding import blittable_bytes

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_CONCURRENCY, OK, ErrorDetail, atomic_add32, atomic_load32, atomic_load64, atomic_load_pointer,
    atomic_store32, atomic_store64, atomic_store_pointer, compare_swap_pointer, error_clear, error_exception, error_set,
    output_init, sleep_us, wake_clear, wake_close, wake_open, wake_up, wake_wait,
)
from pynori_core.documents cimport (
    STORE_FORKED, applied_results, command_exception, command_results, store_enter_or_raise, store_leave, tag_parse,
    timestamp_now,
)

cdef enum:
    CLOSE_LOOK_US = 50                 # how often a close looks for calls that are still leaving


cdef int sink_open(Sink* sink) except -1:
    sink.completed = NULL
    sink.pushers = 0
    sink.wake = wake_open()
    if sink.wake.reader < 0:
        raise OSError("cannot create a descriptor to wake the event loop")
    return 0


cdef void sink_close(Sink* sink) noexcept nogil:
    """Close the descriptor, after waiting for any thread that has pushed and may be about to write to it."""
    while atomic_load64(&sink.pushers):
        sleep_us(CLOSE_LOOK_US)
    wake_close(sink.wake)


cdef UserTxn* sink_take(Sink* sink) noexcept nogil:
    """All that is completed, oldest first. Clears the descriptor first, so that what comes later wakes again."""
    cdef void* taken
    cdef UserTxn* user
    cdef UserTxn* next
    cdef UserTxn* oldest = NULL
    wake_clear(sink.wake)
    while True:
        taken = atomic_load_pointer(&sink.completed)
        if taken == NULL or compare_swap_pointer(&sink.completed, taken, NULL):
            break
    user = <UserTxn*>taken
    while user != NULL:
        next = user.next
        user.next = oldest
        oldest = user
        user = next
    return oldest


# Python knows refusals only by these names. Each number is defined beside the command that gives it.
cdef dict REFUSAL_NAMES = {
    REFUSAL_NO_DOCUMENT: "no_document",
    REFUSAL_COUNTER_OVERFLOW: "counter_overflow",
    REFUSAL_NO_ATTACHMENT: "no_attachment",
    REFUSAL_COUNTER_MOVED: "counter_moved",
    REFUSAL_NO_REVISION: "no_revision",
    REFUSAL_UNIQUE: "unique",
    REFUSAL_DECLINED: "declined",
    REFUSAL_NO_MATCH: "no_match",
    REFUSAL_AFTER_TAKING: "after_taking",
    REFUSAL_OUTDATED: "outdated",
    REFUSAL_UNBUILT: "unbuilt",
    REFUSAL_UNKNOWN_RULE: "unknown_rule",
    REFUSAL_SPELLING: "spelling",
    REFUSAL_HIDDEN: "hidden",
}


def refusal_name(error):
    """Return the name of the reason for which the writer has raised an exception, or "" if it has given none."""
    return REFUSAL_NAMES.get(getattr(error, "refusal", 0), "")


cdef object user_exception(const UserTxn* user):
    """Return the exception for a user transaction that has failed."""
    if user.sequence and user.failure.code == E_CONCURRENCY:  # It has the wrong parent, and no command is to blame.
        return error_exception(&user.failure.detail)
    exception = command_exception(&user.failure, user.commands, user.commands_size)
    if is_unique_refusal(&user.failure):
        exception.unique_refusal = user.results.data[:user.results.size]
    elif is_claim_refusal(&user.failure):
        claim_refusal_describe(exception, user.failure.detail.offset, &user.results)
    elif is_edit_refusal(&user.failure) or is_rule_refusal(&user.failure) or is_hidden_refusal(&user.failure):
        exception.refusal = user.failure.detail.offset
    return exception


# ---- the event loop's side

# Event loop -> its Completions, as long as it has open databases.
COMPLETIONS = WeakKeyDictionary()


@cython.final
cdef class Completions:
    """Resolves, on one event loop, the futures of all databases that were opened there."""

    def __cinit__(self):
        self.sink.wake.reader = -1
        self.woken = set()

    def __dealloc__(self):
        if self.sink.wake.reader >= 0:
            sink_close(&self.sink)

    def drain(self):
        """Resolve the futures of everything that is completed, then tell the listeners of those databases."""
        cdef UserTxn* user = sink_take(&self.sink)
        cdef UserTxn* next
        while user != NULL:
            next = user.next
            try:
                future, dispatcher = <tuple>user.owner
                self.woken.add(dispatcher)
                self.finish(user, future)
            except Exception as error:
                self.report("the result of a write could not be delivered", error)
            finally:
                Py_DECREF(<object>user.owner)
                user_destroy(user)
            user = next
        # A thread that adds one meanwhile wakes the loop again.
        woken = [self.woken.pop() for _ in range(len(self.woken))]
        for dispatcher in woken:
            for listener in (<Dispatcher>dispatcher).listeners:
                try:
                    listener()
                except Exception as error:
                    self.report("a listener to commits has failed", error)

    cdef int report(self, str message, object error) except -1:
        """Hand an error to the loop, so that the other futures and listeners are still served."""
        self.loop_reference().call_exception_handler({"message": message, "exception": error})
        return 0

    cdef int finish(self, UserTxn* user, object future) except -1:
        if future.done():
            return 0  # cancelled by its owner; what was committed stays
        if user.failure.code != OK:
            future.set_exception(self.make_exception(user_exception(user)))
            return 0
        if user.answer == ANSWER_APPLIED:
            future.set_result(applied_results(user.results.data, user.results.size))
            return 0
        cdef list results = command_results(&user.results)
        future.set_result(results[0] if user.answer == ANSWER_SINGLE else results)
        return 0


@cython.final
cdef class Dispatcher:
    """Brings the results and the commits of one database to its event loop."""

    @staticmethod
    def acquire(loop, make_exception):
        """Return a new dispatcher, which needs one call of `release`.

        make_exception: turns an exception of the engine into what a future gets; that of a loop's first caller counts.
        """
        cdef Completions completions = COMPLETIONS.get(loop)
        cdef Dispatcher dispatcher = Dispatcher.__new__(Dispatcher)
        if completions is None:
            completions = Completions.__new__(Completions)
            sink_open(&completions.sink)
            completions.loop_reference = ref(loop)
            completions.make_exception = make_exception
            loop.add_reader(completions.sink.wake.reader, completions.drain)
            COMPLETIONS[loop] = completions
        completions.users += 1
        dispatcher.completions = completions
        dispatcher.listeners = ()
        return dispatcher

    def release(self):
        """Take note that the database was closed, and all its futures are resolved."""
        cdef Completions completions = self.completions
        completions.users -= 1
        loop = completions.loop_reference()
        if completions.users == 0 and loop is not None:
            COMPLETIONS.pop(loop, None)
            if not loop.is_closed():
                loop.remove_reader(completions.sink.wake.reader)

    def listen(self, listener):
        """Call `listener()` on the loop whenever this database has committed or refused something."""
        self.listeners = (*self.listeners, listener)

    def unlisten(self, listener):
        self.listeners = tuple(each for each in self.listeners if each != listener)

    def wake(self):
        """From any thread: something was committed that no future of this loop waited for. The listeners hear of it."""
        self.completions.woken.add(self)
        wake_up(self.completions.sink.wake)

    def drain(self):
        """Resolve the futures of everything that is completed now, and tell the listeners."""
        self.completions.woken.add(self)
        self.completions.drain()


# ---- the writer

cdef object refusal(int code):
    cdef ErrorDetail error
    error_clear(&error)
    if code == E_BUSY:
        error_set(&error, code, b"too many writes are waiting (MERGER_QUEUE_SIZE_BYTES_MAX, MERGER_WAIT_MS_MAX)")
    elif code == E_CLOSED:
        error_set(&error, code, b"the database is closed, or was opened before a fork")
    else:
        error_set(&error, code, b"no memory or thread for writing")
    return error_exception(&error)


cdef int rules_give(Writer* writer, list given_rules, bytes rules) except -1:
    """Point the writer to some unique rules, and remove from `given_rules` those that it can no longer read."""
    cdef void* taken = atomic_load_pointer(&writer.unique.taken)
    cdef bytes earlier
    if given_rules and given_rules[len(given_rules) - 1] == rules:
        return 0
    given_rules.append(rules)
    while not compare_swap_pointer(&writer.unique.given, atomic_load_pointer(&writer.unique.given), <char*>rules):
        pass
    for position, earlier in enumerate(given_rules):
        if <char*>earlier == <char*>taken:
            del given_rules[:position]
            break
    return 0


@cython.final
@cython.no_gc_clear  # __dealloc__ needs the store, also in a reference cycle
cdef class DocumentWriter:
    """The one way to change a database: each batch is one user transaction, merged with whatever else waits."""

    def __cinit__(self, DocumentStore store not None):
        store_enter_or_raise(store)
        self.store = store
        self.filter_keys = {}
        self.given_rules = []
        self.rules_lock = threading.Lock()
        self.merger = merger_create(store.env, &store.tables)
        if self.merger == NULL:
            store_leave(store)
            raise MemoryError

    def __dealloc__(self):
        self.close()

    def close(self):
        """Refuse what comes, finish what waits. Futures of the latter are in their dispatcher when this returns."""
        cdef Merger* merger = <Merger*>atomic_load_pointer(<void**>&self.merger)
        if merger == NULL or atomic_load32(&self.store.closing) == STORE_FORKED:
            return  # after a fork: its thread is the parent's
        if not compare_swap_pointer(<void**>&self.merger, merger, NULL):
            return
        if self.gate is not None:
            self.gate.close()
        with nogil:
            merger_close(merger)
            while atomic_load32(&self.inside):
                sleep_us(CLOSE_LOOK_US)
            merger_destroy(merger)
        store_leave(self.store)

    cdef Merger* enter(self) except NULL:
        """Return the merger and keep it alive until the caller decrements `inside`. Raises Closed."""
        cdef Merger* merger
        atomic_add32(&self.inside, 1)
        merger = <Merger*>atomic_load_pointer(<void**>&self.merger)
        if merger == NULL or atomic_load32(&self.store.closing) == STORE_FORKED:
            atomic_add32(&self.inside, <uint32_t>-1)
            raise refusal(E_CLOSED)
        return merger

    cdef UserTxn* hand_over(self, Merger* merger, Batch batch, bint skips_validation) except NULL:
        """Validate a batch and move its records into a new user transaction. The batch cannot be used again."""
        cdef UserTxn* user
        if self.growth_refused is not None and batch.body_bytes != 0:
            raise DiskFull(self.growth_refused)
        batch.check_handed_over()
        if self.validated is not None and not skips_validation:
            if (<CollectionFilter>self.validated).selected_size(batch):
                self.validate(batch)
        user = user_create(batch.records.data, batch.records.size, <unsigned int>batch.count)
        if user == NULL:
            raise MemoryError
        user.met_no_schema = self.validated is None and not skips_validation
        batch.handed_over = True
        output_init(&batch.records, batch.records.limit_bytes)
        return user

    def submit(self, Batch batch not None, future not None, Dispatcher dispatcher not None, bint single=False,
               bint skips_validation=False, uint64_t timestamp=0):
        """Queue a batch; the future gets the list of its CommandResults (single: the only one), or an exception.

        timestamp: the ticks that its rows get, if it is a part of a batch over several shards.
        To be called on the dispatcher's loop. Raises: Busy, Closed; the batch is used up all the same.
        """
        if batch.count == 0 and not batch.handed_over:
            future.set_result([])
        else:
            self.submit_for(batch, future, dispatcher, ANSWER_SINGLE if single else ANSWER_LIST, skips_validation,
                            timestamp)

    def submit_frame(self, Batch batch not None, future not None, Dispatcher dispatcher not None):
        """As submit, of a batch that a frame was added to; the future gets an Applied."""
        self.submit_for(batch, future, dispatcher, ANSWER_APPLIED, True, 0)

    def open_gate(self):
        """Make every later commit wait for a verdict, and return the Gate that gives them. Blocks during a write."""
        if self.gate is not None:
            raise RuntimeError("the writer has a gate already")
        cdef Gate gate = Gate()
        cdef Merger* merger = self.enter()
        self.gate = gate
        with nogil:
            merger_use_gate(merger, &gate.state)
        atomic_add32(&self.inside, <uint32_t>-1)
        return gate

    def remove_gate(self):
        """Close the gate, and let later commits go without a verdict. Blocks during a write."""
        if self.gate is None:
            return
        cdef Merger* merger = self.enter()
        self.gate.close()
        with nogil:
            merger_use_gate(merger, NULL)
        self.gate = None
        atomic_add32(&self.inside, <uint32_t>-1)

    def enforce_locks(self, bint enforces):
        """Set whether the locks of a shard hold without a gate, as they always do with one."""
        merger_enforce_locks(self.enter(), enforces)
        atomic_add32(&self.inside, <uint32_t>-1)

    def submit_alone(self, Batch batch not None, future not None, Dispatcher dispatcher not None, uint64_t ticket,
                     uint64_t timestamp=0):
        """Queue a validated batch. Unless it is refused, it becomes an offer of its own that has this ticket."""
        if self.gate is None or ticket == 0 or batch.count == 0:
            raise ValueError("a batch that is offered alone needs a gate, a ticket and a command")
        self.submit_for(batch, future, dispatcher, ANSWER_LIST, True, timestamp, 0, 0, ticket)

    def submit_agreed(self, Batch batch not None, future not None, Dispatcher dispatcher not None, uint64_t sequence,
                      uint64_t etag_floor, uint64_t parent_id):
        """As `submit_frame`, for the agreed commit with this number. Its rows get etags above `etag_floor`.

        It fails with ConcurrencyError unless the last stored commit has the id `parent_id`. The batch stores its own.
        """
        if self.gate is None or sequence == 0 or batch.count == 0:
            raise ValueError("an agreed commit needs a gate, a number and a command")
        self.submit_for(batch, future, dispatcher, ANSWER_APPLIED, True, 0, sequence, etag_floor, 0, parent_id)

    cdef int submit_for(self, Batch batch, object future, Dispatcher dispatcher, UserAnswer answer,
                        bint skips_validation, uint64_t timestamp, uint64_t sequence=0,
                        uint64_t etag_floor=0, uint64_t ticket=0, uint64_t parent_id=0) except -1:
        """Queue a batch for a future."""
        cdef tuple owner = (future, dispatcher)
        cdef UserTxn* user
        cdef Merger* merger = self.enter()
        cdef int code
        try:
            user = self.hand_over(merger, batch, skips_validation)
            user.answer = answer
            user.timestamp = timestamp
            user.sequence = sequence
            user.etag_floor = etag_floor
            user.ticket = ticket
            user.parent_id = parent_id
            user.sink = &dispatcher.completions.sink
            user.owner = <void*>owner
            Py_INCREF(owner)
            code = merger_submit(merger, user)
            if code != OK:
                Py_DECREF(owner)
                user_destroy(user)
                raise refusal(code)
        finally:
            atomic_add32(&self.inside, <uint32_t>-1)
        return 0

    def execute(self, Batch batch not None, uint64_t timestamp=0):
        """Write a batch and wait for it without the GIL, in this thread when nobody else writes.

        timestamp: as in submit. Returns: the list of its CommandResults. Raises: what refused it.
        """
        return self.execute_for(batch, ANSWER_LIST, timestamp)

    def execute_frame(self, Batch batch not None):
        """As execute, of a batch that a frame was added to; returns an Applied."""
        return self.execute_for(batch, ANSWER_APPLIED, 0)

    cdef object execute_for(self, Batch batch, UserAnswer answer, uint64_t timestamp):
        cdef UserTxn* user
        cdef Merger* merger = self.enter()
        cdef int code
        try:
            if batch.count == 0:
                return []
            user = self.hand_over(merger, batch, answer == ANSWER_APPLIED)
            user.timestamp = timestamp
            with nogil:
                code = merger_execute(merger, user)
        finally:
            atomic_add32(&self.inside, <uint32_t>-1)
        try:
            if code != OK:
                raise refusal(code)
            if user.failure.code != OK:
                raise user_exception(user)
            if answer == ANSWER_APPLIED:
                return applied_results(user.results.data, user.results.size)
            return command_results(&user.results)
        finally:
            user_destroy(user)

    def execute_all(self, list batches not None, int waiting_max=64):
        """Write many batches, each a user transaction, keeping up to `waiting_max` on their way; without the GIL.

        Returns: how many were committed. Raises: the first failure, after all have ended.
        """
        cdef Sink sink
        cdef UserTxn* first = NULL
        cdef UserTxn* last = NULL
        cdef UserTxn* user
        cdef Batch batch
        cdef object failure = None
        cdef Py_ssize_t committed = 0
        cdef Merger* merger = self.enter()
        try:
            sink_open(&sink)
        except OSError:
            atomic_add32(&self.inside, <uint32_t>-1)
            raise
        try:
            for batch in batches:
                if batch.count == 0:
                    continue
                user = self.hand_over(merger, batch, False)
                user.sink = &sink
                if last == NULL:
                    first = user
                else:
                    last.next = user
                last = user
            with nogil:
                first = run_all(merger, &sink, first, waiting_max if waiting_max > 0 else 1)
        finally:
            atomic_add32(&self.inside, <uint32_t>-1)
            sink_close(&sink)
            while first != NULL:
                user = first
                first = user.next
                if user.failure.code == OK:
                    committed += 1
                elif failure is None:
                    failure = user_exception(user)
                user_destroy(user)
        if failure is not None:
            raise failure
        return committed

    def validate_with(self, validate, CollectionFilter collections):
        """Call `validate(batch)` for each batch that puts into `collections`, and decline patches there.

        Both are None to end this.
        """
        cdef Merger* merger = self.enter()
        cdef void* keys = NULL
        try:
            if collections is not None:
                kept = self.filter_keys.setdefault(collections.keys, collections.keys)
                keys = <char*>kept
            while not compare_swap_pointer(&merger.writer.validated_keys,
                                           atomic_load_pointer(&merger.writer.validated_keys), keys):
                pass
            self.validate = validate
            self.validated = collections
        finally:
            atomic_add32(&self.inside, <uint32_t>-1)

    def enforce_unique(self, bytes rules_json not None):
        """Check all later batches against these unique rules and former names, or none if they are empty.

        The next batch waits until the documents of a new rule are read.
        """
        cdef bytes rules = blittable_bytes(rules_json) if rules_json else b""
        cdef bytes given = len(rules).to_bytes(4, "little") + rules
        cdef Merger* merger = self.enter()
        try:
            with self.rules_lock:
                rules_give(merger.writer, self.given_rules, given)
        finally:
            atomic_add32(&self.inside, <uint32_t>-1)

    def compress_by(self, bytes rule not None):
        """Compress later rows by this rule (pynori/documents/TABLES.md), or not at all if it is empty.

        The next commit stores the rule. A writer that is given none follows the stored one.
        """
        cdef bytes given = len(rule).to_bytes(4, "little") + rule
        given = self.filter_keys.setdefault(given, given)
        cdef Merger* merger = self.enter()
        atomic_store_pointer(&merger.writer.compression_rule, <char*>given)
        atomic_add32(&self.inside, <uint32_t>-1)

    def exempt_versions_before(self, uint64_t ticks):
        """While this instance is being filled, exempt versions older than `ticks` from revision rules. 0 ends that."""
        cdef Merger* merger = self.enter()
        atomic_store64(&merger.writer.exempt_before, ticks)
        atomic_add32(&self.inside, <uint32_t>-1)

    def limit_ages(self, uint64_t ticks):
        """Revisions do not age beyond this time, so a clock that jumps removes none of them. 0: no limit."""
        cdef Merger* merger = self.enter()
        atomic_store64(&merger.writer.ages_until, ticks)
        atomic_add32(&self.inside, <uint32_t>-1)

    def limit_time(self, margin_ms):
        """No write is dated later than the present time plus this, which may be negative. None: no limit."""
        cdef uint64_t ticks = 0 if margin_ms is None else max(1, <int64_t>timestamp_now() + <int64_t>margin_ms * 10000)
        cdef Merger* merger = self.enter()
        atomic_store64(&merger.writer.now_max, ticks)
        atomic_add32(&self.inside, <uint32_t>-1)

    def next_timestamp(self) -> int:
        """Return the ticks that a write would get now."""
        cdef Merger* merger = self.enter()
        cdef uint64_t ticks = writer_next_timestamp(merger.writer)
        atomic_add32(&self.inside, <uint32_t>-1)
        return ticks

    def end_ids_with(self, bytes tag not None):
        """The tag that ends the ids which the writer makes, of 1 to 4 letters or digits. Else it is the node's."""
        cdef Merger* merger = self.enter()
        atomic_store32(&merger.writer.id_tag, tag_parse(tag, len(tag)))
        atomic_add32(&self.inside, <uint32_t>-1)

    def counters(self) -> dict:
        """The merger's counters since opening; see MergerCounters."""
        cdef MergerCounters counters
        memset(&counters, 0, sizeof(MergerCounters))
        merger_counters(self.enter(), &counters)
        atomic_add32(&self.inside, <uint32_t>-1)
        return counters


cdef UserTxn* run_all(Merger* merger, Sink* sink, UserTxn* waiting, int waiting_max) noexcept nogil:
    """Submit a list with at most `waiting_max` in flight. Return them as a list once all have completed."""
    cdef UserTxn* done = NULL
    cdef UserTxn* user
    cdef UserTxn* next
    cdef int on_their_way = 0
    cdef int code
    while waiting != NULL or on_their_way:
        while waiting != NULL and on_their_way < waiting_max:
            user = waiting
            waiting = user.next
            code = merger_submit(merger, user)
            if code == OK:
                on_their_way += 1
                continue
            user.failure.code = code
            error_set(&user.failure.detail, code, b"the merger's queue is full or closed")
            user.next = done
            done = user
        if on_their_way == 0:
            continue
        wake_wait(sink.wake)
        user = sink_take(sink)
        while user != NULL:
            next = user.next
            user.next = done
            done = user
            on_their_way -= 1
            user = next
    return done
