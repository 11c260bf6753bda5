"""The writer's queue and loop, which merge waiting batches into one storage transaction (group commit).

Each batch is a *user transaction* (`UserTxn`, often called `user`). The writer takes what is queued, executes it in
one write transaction, and reports each outcome after the commit. A batch that is refused is undone alone, with a
savepoint if necessary. If a batch breaks the whole transaction, the others are executed again without it.

A small transaction is committed in the writing thread. A large one is *sealed*: it is handed to the journal's
thread, so that the next one can be executed meanwhile. In idle time the writer cleans dead rows (`cleaner.pyx`).
In a strong database nothing is sealed, and a transaction passes a gate before its commit (`gate.pyx`).

Only the holder of the *role* may write. That is the writer's thread or a caller of `merger_execute`, and `writing`
is true while either has it. The lock guards the queue and the role, and is never held across a transaction.
"""

from libc.stdlib cimport calloc, free

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_CONCURRENCY, E_INVALID, E_IO, E_NO_MEMORY, E_UNKNOWN_OUTCOME, OK, Condition, ErrorDetail, Mutex,
    Thread, atomic_add64, atomic_load64, atomic_load_pointer, atomic_store64, compare_swap_pointer, condition_broadcast,
    condition_destroy, condition_init, condition_wait, condition_wait_ms, error_clear, error_set, max64, min64,
    mutex_destroy, mutex_init, mutex_lock, mutex_unlock, output_clear, slice_shorten, thread_join, thread_start,
    wake_up,
)
from pynori_core.documents cimport (
    COMMAND_DELETE_PREFIX, COMMAND_EXTEND, INDEX_ID, Command, ExtensionOrder, command_decode, command_failure_release,
    monotonic_ns,
)
from pynori_core.storage cimport (
    Env, Txn, env_abort, env_begin_write, env_commit, env_confirm, env_journal_idle, env_seal, env_user_txn,
    txn_release, txn_rollback, txn_savepoint,
)
from pynori_core.trees cimport prefetch

cdef extern from "<sched.h>":
    int sched_yield() noexcept nogil


cdef enum:
    # Commands of this size are always sealed: a hand-over costs little beside them, and the next caller need not wait.
    SEALED_BYTES_MIN = 262144
    SEALED_COMMANDS_MIN = 32           # fewer are executed sooner than they are handed to the journal's thread
    CROWD_MIN = 8                      # user transactions a commit, from which the writer lets them gather
    CALLERS_WAIT_MS_MAX = 5            # for which a gated writer waits for the callers of its last commit


cdef struct MergedTxn:                 # a sealed transaction, until the journal's thread reports it
    Merger* merger
    UserList users

cdef struct Merger:
    Env* env
    DocumentTables tables              # a pattern for tables_bind
    Mutex lock
    Condition work                     # the writer's thread waits here
    Condition settled                  # merger_close and run_wait wait here
    UserList queue
    uint64_t queue_count
    bint writing                       # the role is taken
    bint thread_waits                  # on `work`
    bint thread_running
    bint thread_joinable
    Thread thread
    bint closing
    bint awaits_callers                # The thread waits on `work`, although it has the role.
    uint64_t caller_count              # batches that the last gated commit has served, or left waiting
    uint64_t callers_due_ns            # until when the next one waits for as many
    uint64_t sealed                    # transactions handed to the journal's thread and not reported yet; atomic
    uint64_t enforces_locks            # whether the locks of a shard count even without a gate; atomic
    # Of the role, without the lock:
    Writer* writer
    GateState* gate                    # NULL unless the database is strong
    bint has_left_sequence             # The files are known not to be those of a strong database.
    uint64_t next_user_txn
    bint began_settled                 # no sealed transaction was pending when the open one began
    Cleaner cleaner
    uint64_t crowd                     # about how many user transactions waited for each of the last commits
    MergerCounters counters            # atomic


# ---- completion

cdef void sink_push(Sink* sink, UserTxn* newest, UserTxn* oldest) noexcept nogil:
    """Put a chain, newest first, in front of what the event loop has not fetched; wake the loop if that was nothing."""
    cdef void* before
    atomic_add64(&sink.pushers, 1)
    while True:
        before = atomic_load_pointer(&sink.completed)
        oldest.next = <UserTxn*>before
        if compare_swap_pointer(&sink.completed, before, newest):
            break
    if before == NULL:
        wake_up(sink.wake)
    atomic_add64(&sink.pushers, <uint64_t>-1)


cdef void complete_count(Merger* merger, UserTxn* user, const ErrorDetail* outcome) noexcept nogil:
    """Set the outcomes and update the counters first, so that a caller who has its result is already counted."""
    cdef uint64_t commands = 0
    cdef uint64_t failed = 0
    while user != NULL:
        if outcome != NULL and outcome.code != OK:
            # A refusal was found against a state that is not durable either, so it gets the same answer.
            user.failure.code = outcome.code
            user.failure.detail = outcome[0]
        if user.failure.code == OK:
            commands += user.command_count
        else:
            user.number = 0
            failed += 1
        user = user.next
    atomic_add64(&merger.counters.commands, commands)
    atomic_add64(&merger.counters.failed, failed)


cdef void complete(Merger* merger, UserList* users, const ErrorDetail* outcome) noexcept nogil:
    """Answer a committed or failed transaction. Whoever is answered may free its UserTxn at once."""
    cdef UserTxn* user = users.first
    cdef UserTxn* next
    cdef UserTxn* newest = NULL
    cdef UserTxn* oldest = NULL
    complete_count(merger, user, outcome)
    while user != NULL:
        next = user.next
        if newest != NULL and newest.sink != user.sink:
            sink_push(newest.sink, newest, oldest)
            newest = NULL
        if user.sink == NULL:
            mutex_lock(&merger.lock)
            user.waiter.done = True
            condition_broadcast(&user.waiter.done_changed)
            mutex_unlock(&merger.lock)
        else:
            if newest == NULL:
                oldest = user
            user.next = newest
            newest = user
        user = next
    if newest != NULL:
        sink_push(newest.sink, newest, oldest)


cdef void sealed_done(void* context, uint64_t txn_id, const ErrorDetail* outcome) noexcept nogil:
    """Called on the journal's thread, in transaction order."""
    cdef MergedTxn* merged = <MergedTxn*>context
    cdef Merger* merger = merged.merger
    complete(merger, &merged.users, outcome)
    free(merged)
    mutex_lock(&merger.lock)
    atomic_add64(&merger.sealed, <uint64_t>-1)
    condition_broadcast(&merger.settled)
    mutex_unlock(&merger.lock)


# ---- one transaction

cdef void queue_take(Merger* merger, UserList* users) noexcept nogil:
    """Move what waits to a list, up to the bounds of one transaction, at least one. The lock is held."""
    cdef UserTxn* user = merger.queue.first
    cdef UserTxn* next
    while user != NULL:
        if users.first != NULL and (users.commands + user.command_count > MERGE_COMMANDS_MAX
                                    or users.bytes + user.commands_size > MERGE_BYTES_MAX):
            break
        next = user.next
        merger.queue.bytes -= user.commands_size
        merger.queue_count -= 1
        list_add(users, user)
        user = next
    merger.queue.first = user
    if user == NULL:
        merger.queue.last = NULL


cdef inline bint refuses_late(const UserTxn* user) noexcept nogil:
    """Whether its only command can be refused after it has written something, and so needs a savepoint."""
    cdef Command command
    if user.command_count == 0:
        return False
    command_decode(user.commands, &command)
    if command.header.kind == COMMAND_EXTEND:
        return not (<const ExtensionOrder*>command.body).refuses_first
    return command.header.kind == COMMAND_DELETE_PREFIX


cdef int execute_user(Merger* merger, Txn* txn, UserTxn* user) noexcept nogil:
    """Execute one user transaction. A refusal is stored in it. Any code but OK means the whole merge is lost."""
    cdef Writer* writer = merger.writer
    cdef bint several = user.command_count > 1 or refuses_late(user) or writer.unique.rules.size != 0 or user.sequence
    cdef uint64_t etag = writer.state.last_etag
    cdef int code = OK
    output_clear(&user.results)
    command_failure_release(&user.failure)
    user.failure.code = OK
    user.failure.actual_count = 0
    error_clear(&user.failure.detail)
    user.number = merger.next_user_txn
    writer.user_txn = user.number
    writer_choose_timestamp(writer, user.timestamp)
    if several:
        code = writer_flush(writer)
        if code == OK:
            code = txn_savepoint(txn)
        if code != OK:
            return code
    if merger.gate == NULL and user.ticket:
        code = user.failure.code = E_BUSY
        error_set(&user.failure.detail, code, b"nothing was written, because the database is no longer strong")
    elif merger.gate == NULL:
        if atomic_load64(&merger.enforces_locks):
            code = refuse_locked(writer, user.commands, user.commands_size, &user.failure)
        code = code or writes_execute(writer, user.commands, user.commands_size, &user.results, &user.failure)
    elif user.sequence:
        code = execute_agreed(writer, user)
    else:
        code = execute_for_offer(writer, user)
    if code == OK:
        merger.next_user_txn += 1
        if several:
            txn_release(txn)
        return OK
    if not several and writer.state.last_etag != etag and txn.error.code == OK:
        txn.error = user.failure.detail    # half of it is written, and there is no savepoint to go back to
    if code >= E_IO or txn.error.code != OK:
        return code
    if not is_unique_refusal(&user.failure) and not is_claim_refusal(&user.failure):
        output_clear(&user.results)
    if several:
        atomic_add64(&merger.counters.rollbacks, 1)
        code = txn_rollback(txn)
        return writer_reload(writer) if code == OK else code
    return OK


cdef int execute_for_offer(Writer* writer, UserTxn* user) noexcept nogil:
    """Execute a batch, and take its receipt and its effects out of the offer if it is refused."""
    if lacks_validation(writer, user):
        user.failure.code = E_BUSY
        error_set(&user.failure.detail, E_BUSY, b"nothing was written, because a schema was just added. Try again.")
        return E_BUSY
    cdef size_t receipts_size = writer.new_receipts.size
    cdef size_t effects_size = writer.new_effects.size
    cdef uint64_t etag_before = writer.state.last_etag
    cdef int code = refuse_locked(writer, user.commands, user.commands_size, &user.failure)
    code = code or writes_execute(writer, user.commands, user.commands_size, &user.results, &user.failure)
    if code != OK:
        writer.new_receipts.size = receipts_size
        writer.new_effects.size = effects_size
    if code == E_INVALID and releases_lock(user.commands, user.commands_size):  # as the trial of an intent ends
        return refuse_large_changes(writer, etag_before, &user.failure) or code
    return code


cdef int execute_agreed(Writer* writer, UserTxn* user) noexcept nogil:
    """Write an agreed commit if it is the next one. Ignore one that is stored, and refuse one after a gap."""
    cdef uint64_t position = 0
    cdef uint64_t commit_id = 0
    cdef int code = strong_read(writer, POSITION_KEY, &position) or strong_read(writer, COMMIT_ID_KEY, &commit_id)
    if code != OK or user.sequence <= position:
        return code
    if user.sequence > position + 1:
        user.failure.code = E_INVALID
        error_set(&user.failure.detail, E_INVALID, b"an agreed commit has come before the one that precedes it")
        return E_INVALID
    if user.parent_id != commit_id:
        user.failure.code = E_CONCURRENCY
        error_set(&user.failure.detail, E_CONCURRENCY, b"an agreed commit was executed on another one than is stored")
        return E_CONCURRENCY
    writer.state.last_etag = max64(writer.state.last_etag, user.etag_floor)
    writer.is_following = True
    writer.etag_before_agreed = writer.state.last_etag
    code = writes_execute(writer, user.commands, user.commands_size, &user.results, &user.failure)
    writer.is_following = False
    return code or strong_write(writer, POSITION_KEY, user.sequence)


cdef UserTxn* look_ahead(Ahead* ahead, UserTxn* user) noexcept nogil:
    """Start prefetching the index entry for the first command of `user`, and return the next user transaction."""
    cdef Command command
    if user == NULL:
        ahead_step(ahead, NULL, 0)
        return NULL
    if user.next != NULL:
        prefetch(user.next.commands)
    if user.commands_size != 0:
        command_decode(user.commands, &command)
    if user.commands_size == 0 or command.header.make_id:
        ahead_step(ahead, NULL, 0)
    else:
        ahead_step(ahead, command.key, command.header.key_size)
    return user.next


cdef int execute_list(Merger* merger, Txn* txn, UserTxn* user, UserTxn** broke) noexcept nogil:
    """Execute from `user` on. On a code that loses the transaction `broke` is the one during which it came."""
    cdef Ahead ahead
    cdef UserTxn* coming = user if user != NULL and user.next != NULL else NULL
    cdef int code
    ahead_start(&ahead, &merger.writer.tables.items.indexes[INDEX_ID])
    for _ in range(AHEAD_KEYS):
        coming = look_ahead(&ahead, coming)
    while user != NULL:
        coming = look_ahead(&ahead, coming)
        code = execute_user(merger, txn, user)
        if code != OK:
            broke[0] = user
            return code
        user = user.next
    return OK


cdef int adopt_unique_rules(Merger* merger, ErrorDetail* error) noexcept nogil:
    """Commit the steps of `unique_rules.pyx` until none is left. The caller has the role."""
    cdef Txn txn
    cdef uint64_t began_ns
    cdef int code
    while not unique_is_adopted(merger.writer):
        began_ns = monotonic_ns()
        txn.error.code = OK
        code = env_begin_write(merger.env, &txn)
        if code != OK:
            error_take(error, &txn, code)
            return code
        code = adoption_commit(merger, &txn, error)
        if code != OK and not unique_set_aside(merger.writer, error, monotonic_ns() - began_ns):
            return code
        error_clear(error)
    return OK


cdef int adoption_commit(Merger* merger, Txn* txn, ErrorDetail* error) noexcept nogil:
    """Do one step in a transaction, and end that."""
    cdef uint32_t change_count = 0
    cdef int code = writer_begin(merger.writer, txn, &merger.tables) or unique_adopt_step(merger.writer, &change_count)
    code = env_confirm(merger.env, &txn.error) or code
    merger.writer.unique.is_adopted = code == OK and change_count == 0
    if code != OK:
        error_take(error, txn, code)
    if code != OK or change_count == 0:
        env_abort(txn)
        return code
    txn.user_txn_first = 1
    txn.user_txn_last = 0
    atomic_add64(&merger.counters.commits, 1)
    code = env_commit(txn, error)
    if code != OK:
        error_set(error, code, b"the commit failed")
    return code


cdef void merger_run(Merger* merger, UserList* users, bint may_seal) noexcept nogil:
    """Execute and commit a list; each is answered, now or by the journal's thread. The caller has the role."""
    if merger.gate != NULL:
        run_offers(merger, users, False)
        return
    while run_attempt(merger, users, may_seal) == RUN_AGAIN:
        pass


cdef void run_offers(Merger* merger, UserList* users, bint is_singly) noexcept nogil:
    """Run the batches of a strong database in their order, in as few offers as their tickets and sizes allow."""
    cdef UserList offered
    cdef UserTxn* next
    run_agreed(merger, users)
    cdef UserTxn* user = users.first
    list_clear(&offered)
    while user != NULL:
        next = user.next
        list_add(&offered, user)
        if next == NULL or is_singly or user.ticket or next.ticket:
            run_offer(merger, &offered)
            list_clear(&offered)
        user = next


cdef void run_offer(Merger* merger, UserList* users) noexcept nogil:
    merger.gate.loss_count = 0
    cdef int code = run_attempt(merger, users, False)
    while code == RUN_AGAIN:
        run_agreed(merger, users)
        code = run_attempt(merger, users, False)
    if code == RUN_SINGLY:
        run_offers(merger, users, True)


cdef void run_agreed(Merger* merger, UserList* users) noexcept nogil:
    """Write the agreed commits of a list and of the queue first, since an offer would be outdated without them."""
    cdef UserList agreed = take_ahead(merger, users, is_agreed)
    cdef UserList reordered
    while run_attempt(merger, &agreed, False) == RUN_AGAIN:
        pass
    # One of them may have published new rules, which bind the waiting batches. One with a ticket has passed a barrier.
    if users.first != NULL and (users.first.ticket == 0 or users.first.next != NULL):
        reordered = take_ahead(merger, users, sets_revision_rules)
        list_append(&reordered, users)
        users[0] = reordered


cdef UserList take_ahead(Merger* merger, UserList* users, UserTest test) noexcept nogil:
    """Take the batches that pass a test out of a list and out of the queue."""
    cdef UserList taken
    list_clear(&taken)
    list_move(users, &taken, test)
    mutex_lock(&merger.lock)
    merger.queue_count -= list_move(&merger.queue, &taken, test)
    mutex_unlock(&merger.lock)
    return taken


cdef int run_attempt(Merger* merger, UserList* users, bint may_seal) noexcept nogil:
    """Run one transaction for a list. Return OK if all are or will be answered, or RUN_AGAIN for what is left of it."""
    cdef Txn txn
    cdef UserList broken_alone
    cdef UserTxn* broke
    cdef ErrorDetail error
    cdef int code
    if users.first == NULL:
        return OK
    error_clear(&error)
    if adopt_unique_rules(merger, &error) != OK:
        complete(merger, users, &error)
        return OK
    merger.began_settled = atomic_load64(&merger.sealed) == 0
    txn.error.code = OK
    code = env_begin_write(merger.env, &txn)
    if code != OK:
        error_take(&error, &txn, code)
        complete(merger, users, &error)
        return OK
    broke = NULL
    code = run_transaction(merger, &txn, users, may_seal, &broke)
    if code in (OK, RUN_AGAIN, RUN_SINGLY):
        return code
    error_take(&error, &txn, code)
    env_abort(&txn)
    if broke == NULL:
        complete(merger, users, &error)
        return OK
    # One of them broke the transaction: it is answered alone, and the others are executed again without it.
    atomic_add64(&merger.counters.repeated, 1)
    list_without(users, broke)
    list_clear(&broken_alone)
    list_add(&broken_alone, broke)
    complete(merger, &broken_alone, &error)
    return RUN_AGAIN


cdef inline void error_take(ErrorDetail* error, Txn* txn, int code) noexcept nogil:
    if txn.error.code != OK:
        error[0] = txn.error
    error_set(error, code, b"the transaction failed")


cdef int run_transaction(Merger* merger, Txn* txn, UserList* users, bint may_seal, UserTxn** broke) noexcept nogil:
    """Everything inside one write transaction. OK: it has ended and `users` are or will be answered."""
    cdef uint64_t first
    cdef int code
    if atomic_load64(&merger.sealed) == 0:
        merger.next_user_txn = env_user_txn(merger.env) + 1
    first = merger.next_user_txn
    code = writer_begin(merger.writer, txn, &merger.tables)
    cdef uint64_t etag_before = merger.writer.state.last_etag
    if merger.gate != NULL:
        output_clear(&merger.gate.receipts)
        output_clear(&merger.gate.effects)
    if code == OK:
        code = execute_list(merger, txn, users.first, broke)
    while code == OK and may_seal and not env_journal_idle(merger.env):
        # The journal is still writing the previous transaction, so add the batches that arrived meanwhile.
        if not run_more(merger, txn, users, broke, &code):
            if users.bytes < SEALED_BYTES_MIN:
                run_wait(merger)
                run_more(merger, txn, users, broke, &code)
            break
    code = env_confirm(<Env*>txn.env, &txn.error) or code
    if code != OK:
        merger.next_user_txn = first
        return code
    if merger.gate != NULL and users.first.sequence == 0:
        return run_gated(merger, txn, users, first, etag_before)
    if merger.next_user_txn == first:
        # All were refused, each for its own reason: nothing to write.
        env_abort(txn)
        if not merger.began_settled:
            run_wait(merger)               # A refusal tells of what is stored, so that must be durable.
            return RUN_AGAIN
        complete(merger, users, NULL)
        return OK
    code = cleaner_press(&merger.cleaner, &merger.writer.tables.items, &merger.writer.state, users.commands)
    if code == OK and merger.gate == NULL and not merger.has_left_sequence and not are_all_local(users.first):
        code = strong_leave(merger.writer, &merger.has_left_sequence)
    if code == OK:
        code = writer_flush(merger.writer)
    if code != OK:
        merger.next_user_txn = first
        return code
    txn.user_txn_first = first
    txn.user_txn_last = merger.next_user_txn - 1
    run_end(merger, txn, users, may_seal)
    return OK


cdef int run_gated(Merger* merger, Txn* txn, UserList* users, uint64_t first, uint64_t etag_before) noexcept nogil:
    """End a transaction as its verdict says. Refusals wait for one too, since they tell of what is stored."""
    cdef ErrorDetail error
    cdef bint has_writes = merger.next_user_txn != first
    cdef int code = cleaner_press(&merger.cleaner, &merger.writer.tables.items, &merger.writer.state, users.commands)
    if code != OK:
        return code
    error_clear(&error)
    code = gate_pass(merger.gate, merger.writer, users.first, etag_before, &error)
    if code != OK or not has_writes:
        env_abort(txn)
        if code in (RUN_AGAIN, RUN_SINGLY):
            return code
        if code != OK and not are_all_local(users.first):
            fail_all_but_local(merger, users, &error)
            return RUN_AGAIN
    else:
        txn.user_txn_first = first
        txn.user_txn_last = merger.next_user_txn - 1
        atomic_add64(&merger.counters.commits, 1)
        if env_commit(txn, &error) != OK:
            error.code = E_UNKNOWN_OUTCOME  # The other members have it.
            merger.gate.is_settled = False
    complete(merger, users, &error)
    return OK


cdef void fail_all_but_local(Merger* merger, UserList* users, const ErrorDetail* error) noexcept nogil:
    """Answer the batches that needed the other members, and leave the rest in the list."""
    cdef UserList failed
    cdef UserTxn* user = users.first
    cdef UserTxn* next
    list_clear(&failed)
    list_clear(users)
    while user != NULL:
        next = user.next
        list_add(users if is_local(user) else &failed, user)
        user = next
    complete(merger, &failed, error)


cdef bint run_more(Merger* merger, Txn* txn, UserList* users, UserTxn** broke, int* code) noexcept nogil:
    """Execute what has come since into the same transaction. False: nothing came, or it is full."""
    cdef UserList more
    cdef UserTxn* last = users.last
    list_clear(&more)
    mutex_lock(&merger.lock)
    # The bounds hold for the whole: begin counting where `users` stands.
    more.bytes = users.bytes
    more.commands = users.commands
    if merger.queue.first != NULL and users.commands < MERGE_COMMANDS_MAX and users.bytes < MERGE_BYTES_MAX \
            and unique_is_adopted(merger.writer):
        queue_take(merger, &more)
    mutex_unlock(&merger.lock)
    if more.first == NULL:
        return False
    more.bytes -= users.bytes
    more.commands -= users.commands
    list_append(users, &more)
    code[0] = execute_list(merger, txn, last.next, broke)
    return True


cdef void run_wait(Merger* merger) noexcept nogil:
    """Wait until the journal has written all that is sealed. The open transaction could not be written sooner."""
    mutex_lock(&merger.lock)
    while merger.sealed:
        condition_wait(&merger.settled, &merger.lock)
    mutex_unlock(&merger.lock)


cdef void run_end(Merger* merger, Txn* txn, UserList* users, bint may_seal) noexcept nogil:
    """Commit here when that is the fastest, else seal and let the next transaction begin."""
    cdef ErrorDetail error
    cdef MergedTxn* merged = NULL
    cdef bint more_waits
    cdef int code
    error_clear(&error)
    atomic_add64(&merger.counters.commits, 1)
    mutex_lock(&merger.lock)
    more_waits = merger.queue.first != NULL
    mutex_unlock(&merger.lock)
    if may_seal and (users.bytes >= SEALED_BYTES_MIN or (
            users.commands >= SEALED_COMMANDS_MIN and (more_waits or not env_journal_idle(merger.env)))):
        merged = <MergedTxn*>calloc(1, sizeof(MergedTxn))
    if merged == NULL:
        atomic_add64(&merger.counters.commits_inline, 1)
        code = env_commit(txn, &error)
        if code != OK:
            error_set(&error, code, b"the commit failed")
        complete(merger, users, &error)
        return
    merged.merger = merger
    merged.users = users[0]
    mutex_lock(&merger.lock)
    atomic_add64(&merger.sealed, 1)
    mutex_unlock(&merger.lock)
    code = env_seal(txn, sealed_done, merged)
    if code != OK:
        error_take(&error, txn, code)
        sealed_done(merged, 0, &error)


# ---- cleaning of dead rows in idle time

cdef bint clean_idle(Merger* merger) noexcept nogil:
    """Clean a little in a transaction of its own. False: that failed. Has the role."""
    cdef Txn txn
    cdef ErrorDetail error
    cdef int code
    txn.error.code = OK
    if env_begin_write(merger.env, &txn) != OK:
        return False
    code = writer_begin(merger.writer, &txn, &merger.tables)
    if code == OK:
        code = cleaner_idle(&merger.cleaner, &merger.writer.tables.items)
        cleaner_count(&merger.cleaner, &merger.writer.tables.items, &merger.writer.state)
    if code != OK:
        env_abort(&txn)
        return False
    error_clear(&error)
    txn.user_txn_first = 1
    txn.user_txn_last = 0
    return env_commit(&txn, &error) == OK


# ---- the queue and the role

cdef Merger* merger_create(Env* env, const DocumentTables* tables) noexcept nogil:
    cdef Merger* merger = <Merger*>calloc(1, sizeof(Merger))
    if merger == NULL:
        return NULL
    merger.writer = writer_create()
    if merger.writer == NULL:
        free(merger)
        return NULL
    merger.env = env
    merger.tables = tables[0]
    cleaner_init(&merger.cleaner)
    mutex_init(&merger.lock)
    condition_init(&merger.work)
    condition_init(&merger.settled)
    return merger


cdef void merger_destroy(Merger* merger) noexcept nogil:
    condition_destroy(&merger.settled)
    condition_destroy(&merger.work)
    mutex_destroy(&merger.lock)
    writer_destroy(merger.writer)
    free(merger)


cdef bint thread_wake(Merger* merger) noexcept nogil:
    """See to it that the writer's thread looks at the queue. The lock is held. False: no thread can be had."""
    if merger.thread_running:
        if merger.thread_waits:
            merger.thread_waits = False
            condition_broadcast(&merger.work)
        return True
    if merger.thread_joinable:
        # It has left its last critical section: this wait is short.
        thread_join(&merger.thread)
        merger.thread_joinable = False
    if thread_start(&merger.thread, writer_main, merger):
        return False
    merger.thread_running = True
    merger.thread_joinable = True
    atomic_add64(&merger.counters.threads_started, 1)
    return True


cdef void* writer_main(void* argument) noexcept nogil:
    """The writer's thread."""
    cdef Merger* merger = <Merger*>argument
    cdef uint64_t commits
    cdef bint idle = False             # nothing was written since a while
    cdef bint timely                   # something came to write, or was written by its caller
    slice_shorten()
    mutex_lock(&merger.lock)
    while True:
        if merger.queue.first != NULL and not merger.writing:
            idle = False
            merger.writing = True
            writer_run_queue(merger)
            role_return(merger)
        elif merger.closing and merger.queue.first == NULL:
            break
        elif not (idle and writer_cleans(merger)) and (merger.queue.first == NULL or merger.writing):
            # Under this lock nothing has come since the look at the queue: who adds to it now sees us waiting.
            commits = atomic_load64(&merger.counters.commits)
            merger.thread_waits = True
            timely = condition_wait_ms(&merger.work, &merger.lock, WRITER_IDLE_MS if idle else CLEAN_IDLE_AFTER_MS)
            merger.thread_waits = False
            timely = timely or atomic_load64(&merger.counters.commits) != commits
            if idle and not timely and merger.queue.first == NULL:
                break
            idle = not timely
    merger.thread_running = False
    condition_broadcast(&merger.settled)
    mutex_unlock(&merger.lock)
    return NULL


cdef void writer_run_queue(Merger* merger) noexcept nogil:
    """Let batches gather, and write them. The lock is held before and after, not between."""
    cdef UserList users
    if merger.gate != NULL:
        writer_await_callers(merger)
    writer_gather(merger)
    cdef uint64_t queue_count = merger.queue_count
    cdef uint64_t began_ns = monotonic_ns()
    list_clear(&users)
    queue_take(merger, &users)
    cdef uint64_t served_count = queue_count - merger.queue_count
    cdef bint is_offer = merger.gate != NULL and users.first != NULL and not is_agreed(users.first)
    mutex_unlock(&merger.lock)
    merger_run(merger, &users, True)
    mutex_lock(&merger.lock)
    cdef uint64_t ended_ns = monotonic_ns()
    merger.caller_count = served_count + merger.queue_count if is_offer else 0
    merger.callers_due_ns = ended_ns + min64(ended_ns - began_ns, CALLERS_WAIT_MS_MAX * 1000000)


cdef void writer_await_callers(Merger* merger) noexcept nogil:
    """Wait for the many callers of the last offer to come back, but no longer than that offer has taken.

    An offer costs every member a message and syncs. Without this wait, the callers would form two groups that take
    turns, and each would wait a whole offer for the other. The lock is held before and after, not between.
    """
    cdef uint64_t now_ns = monotonic_ns()
    merger.awaits_callers = True
    while lacks_callers(merger) and now_ns + 1000000 <= merger.callers_due_ns:
        condition_wait_ms(&merger.work, &merger.lock, (merger.callers_due_ns - now_ns) // 1000000)
        now_ns = monotonic_ns()
    merger.awaits_callers = False


cdef bint lacks_callers(const Merger* merger) noexcept nogil:
    """Whether the queue is worth a wait for more batches. The lock is held."""
    if merger.closing or merger.queue.bytes >= SEALED_BYTES_MIN:
        return False
    return merger.caller_count >= CROWD_MIN and merger.queue_count < merger.caller_count


cdef void writer_gather(Merger* merger) noexcept nogil:
    """Yield the processor if far fewer batches wait than usual, since this thread may have preempted the loop.

    A commit for the first few would cost as much as one for all. The lock is held before and after, not between.
    """
    if merger.crowd >= CROWD_MIN and merger.queue_count * 2 < merger.crowd:
        mutex_unlock(&merger.lock)
        sched_yield()
        mutex_lock(&merger.lock)
    merger.crowd = max64(merger.queue_count, merger.crowd * 3 // 4)


cdef bint writer_cleans(Merger* merger) noexcept nogil:
    """Use idle time for one step of cleaning; the lock is held before and after, not between. False: no need."""
    cdef bint cleaned
    if merger.writing or merger.queue.first != NULL or merger.closing:
        return False
    if not cleaner_wants_idle(&merger.cleaner):
        return False
    merger.writing = True
    mutex_unlock(&merger.lock)
    cleaned = clean_idle(merger)
    mutex_lock(&merger.lock)
    role_return(merger)
    return cleaned


cdef void role_return(Merger* merger) noexcept nogil:
    merger.writing = False
    condition_broadcast(&merger.settled)


cdef int queue_refusal(Merger* merger, const UserTxn* user) noexcept nogil:
    """OK, or why the queue takes nothing more. The lock is held."""
    if merger.closing:
        return E_CLOSED
    if merger.queue.first == NULL or user.sequence:  # The waiting batches may need an agreed commit to go on.
        return OK
    if merger.queue.bytes + user.commands_size > QUEUE_BYTES_MAX or (
            user.queued_ns > merger.queue.first.queued_ns + <uint64_t>QUEUE_WAIT_MS_MAX * 1000000):
        atomic_add64(&merger.counters.refused, 1)
        return E_BUSY
    return OK


cdef int queue_add(Merger* merger, UserTxn* user) noexcept nogil:
    """Queue under the lock. Wake the thread unless the role is taken, as its holder checks the queue at the end."""
    if not merger.writing and not thread_wake(merger):
        return E_NO_MEMORY
    list_add(&merger.queue, user)
    merger.queue_count += 1
    if is_agreed(user) or user.ticket:  # Readers may wait for the former, and the latter shares no offer.
        merger.caller_count = 0
    if merger.awaits_callers and not lacks_callers(merger):
        condition_broadcast(&merger.work)
    merger.counters.queue_count_max = max64(merger.counters.queue_count_max, merger.queue_count)
    atomic_add64(&merger.counters.transactions, 1)
    return OK


cdef int merger_submit(Merger* merger, UserTxn* user) noexcept nogil:
    cdef int code
    user.queued_ns = monotonic_ns()
    mutex_lock(&merger.lock)
    code = queue_refusal(merger, user)
    if code == OK:
        code = queue_add(merger, user)
    mutex_unlock(&merger.lock)
    return code


cdef int merger_execute(Merger* merger, UserTxn* user) noexcept nogil:
    cdef Waiter waiter
    cdef int code
    user.sink = NULL
    user.waiter = &waiter
    user.queued_ns = monotonic_ns()
    condition_init(&waiter.done_changed)
    waiter.done = False
    mutex_lock(&merger.lock)
    code = queue_refusal(merger, user)
    if code == OK and not merger.writing and merger.queue.first == NULL and user.commands_size < SEALED_BYTES_MIN:
        merger.writing = True
        atomic_add64(&merger.counters.transactions, 1)
        execute_inline(merger, user)
    elif code == OK:
        code = queue_add(merger, user)
        while code == OK and not waiter.done:
            condition_wait(&waiter.done_changed, &merger.lock)
    mutex_unlock(&merger.lock)
    condition_destroy(&waiter.done_changed)
    return code


cdef void execute_inline(Merger* merger, UserTxn* user) noexcept nogil:
    """Write in the caller's thread, which has taken the role; the lock is held before and after."""
    cdef UserList users
    list_clear(&users)
    list_add(&users, user)
    while users.first != NULL:
        mutex_unlock(&merger.lock)
        merger_run(merger, &users, False)
        mutex_lock(&merger.lock)
        list_clear(&users)
        # Leave new arrivals to the writer's thread. If none can be started, write them here.
        if merger.queue.first != NULL and not thread_wake(merger):
            queue_take(merger, &users)
    role_return(merger)


cdef void merger_enforce_locks(Merger* merger, bint enforces) noexcept nogil:
    """Set whether later transactions without a gate meet the locks of a shard."""
    atomic_store64(&merger.enforces_locks, enforces)


cdef void merger_use_gate(Merger* merger, GateState* gate) noexcept nogil:
    """Wait until no transaction is open, and make all later ones pass a gate, or none if it is NULL."""
    mutex_lock(&merger.lock)
    while merger.writing or merger.sealed:
        condition_wait(&merger.settled, &merger.lock)
    merger.gate = gate
    merger.has_left_sequence = False
    merger.writer.is_strong = gate != NULL
    if gate != NULL:
        merger.writer.new_receipts = &gate.receipts
        merger.writer.new_effects = &gate.effects
    mutex_unlock(&merger.lock)


cdef void merger_close(Merger* merger) noexcept nogil:
    mutex_lock(&merger.lock)
    merger.closing = True
    condition_broadcast(&merger.work)
    while merger.thread_running or merger.writing or merger.queue.first != NULL or merger.sealed:
        condition_wait(&merger.settled, &merger.lock)
    if merger.thread_joinable:
        thread_join(&merger.thread)
        merger.thread_joinable = False
    mutex_unlock(&merger.lock)


cdef void merger_counters(Merger* merger, MergerCounters* counters) noexcept nogil:
    cdef const uint64_t* source = <const uint64_t*>&merger.counters
    cdef size_t index
    for index in range(sizeof(MergerCounters) // sizeof(uint64_t)):
        (<uint64_t*>counters)[index] = atomic_load64(&source[index])
    counters.pages_cleaned = atomic_load64(&merger.cleaner.pages_freed)
    counters.rows_dead = atomic_load64(&merger.cleaner.dead)
    mutex_lock(&merger.lock)
    counters.queue_count = merger.queue_count
    counters.queue_bytes = merger.queue.bytes
    mutex_unlock(&merger.lock)
