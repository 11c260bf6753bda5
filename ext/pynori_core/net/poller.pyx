"""A socket set that carries out the operations of its links. The event loop runs one itself, and threads run others.

All pollers repeat the same *step*: `poller_poll` collects events, `poller_take` gives new operations to their links
(connections), and `poller_serve` lets each ready link send and receive. A thread's poller exchanges operations with
the loop in batches, through a *mailbox* under one mutex. The set reports a socket once, and its link remembers that
until a call would block.

No link can starve the others: in one pass it gets one read and one turn of sending, and then waits for the next step.
"""

from libc.stdint cimport uint32_t
from libc.stdlib cimport free
from posix.time cimport CLOCK_MONOTONIC

from pynori_core.base cimport Mutex, Thread, Wake, mutex_destroy, mutex_init, mutex_lock, mutex_unlock, wake_up

cdef enum:
    EVENTS_MAX = 256                   # of one step
    POST_DELAY_US_MAX = 300            # A thread serves no further link while the loop has waited so long for a result.
    BACKLOG_BYTES_MAX = 4194304        # While completed operations hold more, reads are small.
    BACKLOG_READ_BYTES = 16384
    UNAWAITED_BYTES_MAX = 262144       # Completed writes wake the loop, which frees them, only when they hold so much.

cdef struct LinkList:
    Link* first
    Link* last

cdef struct Mailbox:                   # between the loop and a thread
    Mutex lock                         # guards the rest
    OperationQueue submitted
    Completions completed
    bint is_sleeping                   # The thread waits for events, and nobody has woken it.
    bint has_woken_loop                # since the loop last took `completed`
    bint is_stopping

cdef struct Poller:
    SocketSet sockets
    const Wake* loop_wake              # that of the loop's poller; NULL in that poller itself
    int handshake_steps_max            # of one step
    LinkList ready                     # links to serve in this pass
    LinkList waiting                   # links that have work for the next step
    size_t backlog_size                # bytes of completed operations that the loop had not taken at the last look
    Thread thread
    Mailbox mailbox
    Workspace workspace


cdef int poller_open(Poller* poller, const Codecs* codecs, int handshake_steps_max,
                     const Wake* loop_wake) noexcept nogil:
    """Set up a poller whose memory is from calloc. Return 0 or an errno; it has to be released in either case."""
    poller.loop_wake = loop_wake
    poller.handshake_steps_max = handshake_steps_max
    poller.workspace.compressor.codecs = codecs
    mutex_init(&poller.mailbox.lock)
    return socket_set_open(&poller.sockets)


cdef void poller_release(Poller* poller) noexcept nogil:
    socket_set_close(&poller.sockets)
    compressor_release(&poller.workspace.compressor)
    mutex_destroy(&poller.mailbox.lock)
    free(poller)


# ---- the steps


cdef inline void list_add(LinkList* links, Link* link) noexcept nogil:
    """Add a link unless it is in one of its poller's lists."""
    if link.is_listed:
        return
    link.is_listed = True
    link.next_ready = NULL
    if links.first == NULL:
        links.first = link
    else:
        links.last.next_ready = link
    links.last = link


cdef void poller_watch(Poller* poller, Link* link) noexcept nogil:
    cdef int error = socket_set_add(&poller.sockets, link.descriptor, link)
    if error != 0:
        link.error = error


cdef void poller_take(Poller* poller, OperationQueue* submitted) noexcept nogil:
    """Give each operation to its link, and make the links ready that can act on them."""
    cdef Operation* operation
    cdef Link* link
    while submitted.first != NULL:
        operation = queue_pop(submitted)
        link = operation.link
        if operation.kind == ATTACH:
            poller_watch(poller, link)
        elif operation.kind == DETACH:
            link.detach = operation
        elif operation.kind == READ or operation.kind == HANDSHAKE:
            link.input = operation
        else:
            link.discards_input |= operation.kind == END
            queue_add(&link.outputs, operation)
        if link.error != 0 or link.detach != NULL or link_can_send(link) or link_can_receive(link):
            list_add(&poller.ready, link)


cdef void poller_poll(Poller* poller, int timeout_ms) noexcept nogil:
    """Make the links ready that have events, behind those that have waited for this step."""
    cdef SocketEvent events[EVENTS_MAX]
    cdef int count = socket_set_wait(&poller.sockets, events, EVENTS_MAX, timeout_ms)
    cdef int index
    cdef uint32_t kinds
    cdef Link* link
    poller.ready = poller.waiting
    poller.waiting.first = NULL
    for index in range(count):
        link = <Link*>events[index].owner
        if link == NULL:
            continue
        kinds = events[index].kinds
        if kinds & (PYN_EVENT_HIDES_INPUT | PYN_EVENT_BROKEN):
            link.hides_input = True
        if kinds & ~PYN_EVENT_WRITABLE:
            link.is_readable = True
        if kinds & (PYN_EVENT_WRITABLE | PYN_EVENT_BROKEN):
            link.is_writable = True
        list_add(&poller.ready, link)


cdef void poller_serve(Poller* poller, int handshake_steps) noexcept nogil:
    """Serve each ready link once, with at most so many steps of handshakes."""
    cdef Workspace* workspace = &poller.workspace
    cdef bint is_thread = poller.loop_wake != NULL
    cdef double posted_us = clock_us(CLOCK_MONOTONIC) if is_thread else 0
    cdef Link* link
    while poller.ready.first != NULL:
        link = poller.ready.first
        poller.ready.first = link.next_ready
        link.is_listed = False
        link_send(link, workspace)
        if link.detach == NULL and link_can_receive(link):
            if link.input.kind == READ:
                workspace.read_size = poller_read_size(poller)
                link_receive(link, workspace)
            elif handshake_steps > 0:
                handshake_steps -= 1
                link_shake_hands(link, workspace)
        poller_end_turn(poller, link)
        if is_thread and clock_us(CLOCK_MONOTONIC) - posted_us > POST_DELAY_US_MAX:
            poller_post(poller)
            posted_us = clock_us(CLOCK_MONOTONIC)


cdef inline size_t poller_read_size(const Poller* poller) noexcept nogil:
    """Return the size of the next read. It is small while the loop lags, which bounds memory but starves nobody."""
    if poller.backlog_size + poller.workspace.completed.size > BACKLOG_BYTES_MAX:
        return BACKLOG_READ_BYTES
    return READ_BYTES_MAX


cdef void poller_end_turn(Poller* poller, Link* link) noexcept nogil:
    """Report a link's failure, let it go, or keep it for the next step if it has more to do."""
    cdef Completions* completed = &poller.workspace.completed
    cdef Operation* operation
    if link.error != 0:
        if link.input != NULL:
            queue_add(&link.outputs, link.input)
            link.input = NULL
        while link.outputs.first != NULL:
            operation = queue_pop(&link.outputs)
            operation.error = link.error
            operation.is_awaited = True
            complete(completed, operation)
    if link.detach != NULL:
        socket_set_remove(&poller.sockets, link.descriptor)
        complete(completed, link.detach)
        link.detach = NULL
        return
    if link_can_send(link) or link_can_receive(link):
        list_add(&poller.waiting, link)


# ---- a poller in a thread


cdef void poller_post(Poller* poller) noexcept nogil:
    """Hand the completed operations to the loop, and wake it if it has to know."""
    cdef Mailbox* mailbox = &poller.mailbox
    cdef bint wakes_loop
    if poller.workspace.completed.queue.first == NULL:
        return
    mutex_lock(&mailbox.lock)
    completions_move(&mailbox.completed, &poller.workspace.completed)
    poller.backlog_size = mailbox.completed.size
    wakes_loop = mailbox.completed.is_awaited or mailbox.completed.size > UNAWAITED_BYTES_MAX
    wakes_loop &= not mailbox.has_woken_loop
    mailbox.has_woken_loop |= wakes_loop
    mutex_unlock(&mailbox.lock)
    if wakes_loop:
        wake_up(poller.loop_wake[0])


cdef void* poller_run(void* argument) noexcept nogil:
    """The body of a thread. What was submitted before the stop is still served once."""
    cdef Poller* poller = <Poller*>argument
    cdef Mailbox* mailbox = &poller.mailbox
    cdef OperationQueue submitted = OperationQueue(NULL, NULL)
    cdef bint is_stopping = False
    cdef bint may_sleep = False
    thread_set_name("pynori-net")
    while not is_stopping:
        poller_poll(poller, -1 if may_sleep else 0)
        mutex_lock(&mailbox.lock)
        mailbox.is_sleeping = False
        is_stopping = mailbox.is_stopping
        queue_move(&submitted, &mailbox.submitted)
        poller.backlog_size = mailbox.completed.size
        mutex_unlock(&mailbox.lock)
        poller_take(poller, &submitted)
        poller_serve(poller, poller.handshake_steps_max)
        poller_post(poller)
        mutex_lock(&mailbox.lock)
        may_sleep = poller.waiting.first == NULL and mailbox.submitted.first == NULL and not mailbox.is_stopping
        mailbox.is_sleeping = may_sleep
        mutex_unlock(&mailbox.lock)
    return NULL


cdef void mailbox_submit(Poller* poller, OperationQueue* operations, bint is_stopping) noexcept nogil:
    """Give operations to a thread. With `is_stopping`, the thread ends after them."""
    cdef Mailbox* mailbox = &poller.mailbox
    cdef bint was_sleeping
    mutex_lock(&mailbox.lock)
    queue_move(&mailbox.submitted, operations)
    mailbox.is_stopping |= is_stopping
    was_sleeping = mailbox.is_sleeping
    mailbox.is_sleeping = False
    mutex_unlock(&mailbox.lock)
    if was_sleeping:
        wake_up(poller.sockets.wake)


cdef void mailbox_collect(Poller* poller, Completions* target) noexcept nogil:
    """Take the operations that a thread has completed."""
    mutex_lock(&poller.mailbox.lock)
    completions_move(target, &poller.mailbox.completed)
    poller.mailbox.has_woken_loop = False
    mutex_unlock(&poller.mailbox.lock)
