"""The accepted connections of one event loop, and the step in which the loop serves them.

A step reads all ready sockets of the loop's poller, takes what the threads have completed, calls the protocols, and
submits what they have written in batches. The kernel's TCP code and the interpreter do not fit into a core's caches
together, so alternating between them less often saves CPU time also where there are no threads.

A *draft* is an operation that has been made but not yet submitted to its poller. A socket is *due* when it has
something to act on, such as input for its protocol. To *advance* it is to do that; see sockets.pyx.
"""

cimport cython
from cpython.exc cimport PyErr_SetFromErrno
from libc.errno cimport EAGAIN, ECONNABORTED, EINTR, EPROTO, errno
from posix.time cimport CLOCK_MONOTONIC
from posix.types cimport pid_t
from posix.unistd cimport getpid

cdef enum:
    BATCH_WRITES_MAX = 32              # that are submitted together; meanwhile their clients have work
    BATCH_DELAY_US_MAX = 300           # No further protocol is called while a write has waited so long.
    ACCEPTS_MAX = 32                   # of one call, after which the other connections are served


@cython.final
cdef class Network(Pollers):
    """Belongs to the thread of `loop`, and has to be closed there.

    `zstd` has the addresses of ZSTD_createCCtx, ZSTD_freeCCtx, ZSTD_compressCCtx, ZSTD_CCtx_setParameter and
    ZSTD_compress2, and `gzip` those of isal_deflate_stateless_init and isal_deflate_stateless. Either may be empty. The
    libraries must stay loaded. Raises: OSError.
    """

    cdef pid_t process_id              # A forked child has none of the threads.
    cdef size_t accepted_count

    def __cinit__(self, loop, int thread_count_max, HandOver hand_over, int handshake_steps_max,
                  tuple zstd not None=(), tuple gzip not None=()):
        if not 0 <= thread_count_max <= THREADS_MAX:
            raise ValueError(f"the number of threads must be from 0 to {THREADS_MAX}, got {thread_count_max}")
        self.thread_count_max = thread_count_max
        self.hand_over = hand_over
        self.process_id = getpid()
        codecs_set(&self.codecs, zstd, gzip)
        self.codings = frozenset(name for name, functions in ((b"zstd", zstd), (b"gzip", gzip)) if functions)
        self.open(loop, handshake_steps_max)
        loop.add_reader(self.pollers[LOOP_POLLER].sockets.descriptor, self.step)

    def __del__(self):
        """Release a network that was never closed. Its loop is gone by now, so no protocol can be told."""
        if not self.is_closed() and self.process_id == getpid():
            self.release()

    @property
    def threads_in_use(self):
        """The number of threads that sockets are given to at present."""
        if self.is_closed():
            return 0
        self.measure_load()
        return self.thread_count if self.uses_threads() else 0

    @property
    def socket_count(self):
        return len(self.sockets)

    def accept(self, int listening_descriptor, create_protocol):
        """Accept waiting connections, and give each one a protocol. Raises: OSError, if the process is out of files."""
        cdef Socket socket
        cdef int descriptor
        for _ in range(ACCEPTS_MAX):
            if self.is_closed():
                return
            socket = Socket.__new__(Socket)
            socket.peer_size = sizeof(socket.peer)
            descriptor = accept_socket(listening_descriptor, <sockaddr*>&socket.peer, &socket.peer_size)
            if descriptor >= 0:
                self.begin_connection(socket, descriptor, create_protocol)
            elif errno == EAGAIN:
                return
            elif errno not in (EINTR, ECONNABORTED, EPROTO):
                PyErr_SetFromErrno(OSError)

    def step(self):
        """Called by the loop when its poller has events, or was woken."""
        cdef size_t inputs_before = self.input_count
        cdef Poller* own = self.pollers[LOOP_POLLER]
        cdef int index
        if self.is_closed():
            return
        self.measure_load()
        self.is_step_requested = False
        self.is_stepping = True
        try:
            poller_poll(own, 0)
            poller_take(own, &self.drafts[LOOP_POLLER])
            poller_serve(own, own.handshake_steps_max)
            for index in range(self.thread_count + 1):
                collect_completed(self, index)
            self.advance_due_sockets()
        finally:
            self.end_step()
        self.load.note_step(self.input_count - inputs_before)

    def close(self):
        """Abort all connections and end the threads. The protocols are told in the next iteration of the loop."""
        if self.is_closed():
            return
        self.loop.remove_reader(self.pollers[LOOP_POLLER].sockets.descriptor)
        for socket in self.release():
            self.loop.call_soon(socket_report_loss, socket)

    cdef inline bint is_closed(self) noexcept:
        return self.pollers[LOOP_POLLER] == NULL

    cdef int begin_connection(self, Socket socket, int descriptor, create_protocol) except -1:
        self.accepted_count += 1
        socket_open(socket, self, descriptor, self.accepted_count)
        try:
            socket.protocol = create_protocol()
            socket.protocol.connection_made(socket)
            socket_advance(socket)
        except BaseException as error:
            socket_fail(socket, error)
        return socket_submit(socket)

    cdef int advance_due_sockets(self) except -1:
        """Advance the sockets that are due now. Later ones wait for the next step, so that other work gets its turn."""
        cdef list due = self.due
        cdef Py_ssize_t count = len(due)
        cdef Py_ssize_t advanced_count = 0
        cdef double submitted_us = clock_us(CLOCK_MONOTONIC)
        self.is_batching = count > 1
        try:
            while advanced_count < count and not self.is_closed():
                advanced_count += 1
                advance_or_fail(due[advanced_count - 1])
                if self.is_batch_complete(submitted_us):
                    self.submit_drafts()
                    submitted_us = clock_us(CLOCK_MONOTONIC)
        finally:
            del due[:advanced_count]
        return 0

    cdef inline bint is_batch_complete(self, double submitted_us) noexcept:
        if self.drafted_write_count == 0 or self.is_closed():
            return False
        if self.drafted_write_count >= BATCH_WRITES_MAX:
            return True
        return clock_us(CLOCK_MONOTONIC) - submitted_us > BATCH_DELAY_US_MAX

    cdef int end_step(self) except -1:
        if self.is_closed():
            return 0
        self.is_stepping = False
        self.is_batching = False
        self.submit_drafts()
        collect_completed(self, LOOP_POLLER)
        if self.due:
            self.request_step()
        return 0

    cdef list release(self):
        """Free the pollers and close all sockets, after one attempt at their writes. Return the sockets."""
        cdef list sockets = list(self.sockets)
        cdef Socket socket
        cdef int index
        self.is_stepping = True        # So no further step is requested.
        self.stop_threads()
        poller_poll(self.pollers[LOOP_POLLER], 0)
        self.run_own_drafts()
        for socket in sockets:
            socket.is_aborted = True
        for index in range(self.thread_count + 1):
            collect_completed(self, index)
        for socket in sockets:
            if socket.place == PLACE_DETACHED:         # It was moving, and its last writes have reached no poller.
                socket_attach(socket, LOOP_POLLER)
        self.run_own_drafts()
        collect_completed(self, LOOP_POLLER)
        for index in range(self.thread_count + 1):
            poller_release(self.pollers[index])
            self.pollers[index] = NULL
        for socket in sockets:
            socket_release(socket)
        self.due.clear()
        return sockets


cdef int advance_or_fail(Socket socket) except -1:
    socket.is_due = False
    try:
        socket_advance(socket)
    except BaseException as error:
        socket_fail(socket, error)
    return 0
