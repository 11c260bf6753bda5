"""An accepted connection as a transport of asyncio.

A socket does no I/O itself. Its methods *draft* operations (operations.pyx), which are then submitted to its poller.
When one comes back complete, the socket only notes the result and becomes *due*. A step of the network later calls
`socket_advance`, which calls the protocol. Only `pause_writing` is called from within a write.

To move to another poller, a socket detaches its link from the old one, and attaches it to the new one when that is
complete. Operations drafted in between wait in its `backlog`.

It differs from the transports of asyncio in these points:

- After `write_eof`, further writes and all input are discarded, and the protocol hears only of the peer's end. That is
  how a server lets a client that still sends read its refusal.
- A write counts as unsent until its poller reports it. So on a thread, any write above the limit pauses the protocol.
  One batch of encrypted records may be unsent without being counted.
- The address of a peer is a host and a port, also with IPv6.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stdlib cimport free
from libc.string cimport memset
from posix.unistd cimport close

from pynori_core.base cimport output_init, output_release

import os
import socket as socket_module
from asyncio.trsock import TransportSocket

cdef enum:
    HIGH_WATER_BYTES = 65536           # asyncio's defaults: writing pauses above this, and resumes at a quarter of it
    LOW_WATER_DIVISOR = 4

cdef enum InputState:
    INPUT_IDLE                         # None is submitted.
    INPUT_SUBMITTED
    INPUT_COMPLETE                     # It waits for the protocol.
    INPUT_ENDED                        # The protocol has heard of the peer's end.

cdef enum Place:
    PLACE_ATTACHED                     # The link belongs to `poller_index`.
    PLACE_DETACHING
    PLACE_DETACHED                     # It belongs to the loop.
    PLACE_CLOSED


class BorrowedSocket(socket_module.socket):
    """A socket object for a descriptor that somebody else closes."""

    def __del__(self):
        self.detach()


@cython.final
cdef class Socket:
    """Made by `Network.accept`. `get_extra_info` knows "socket", "peername", "sockname" and "peer_certificate"."""

    cdef object __weakref__
    cdef Pollers network
    cdef object protocol               # None once it has been told that the connection is lost
    cdef size_t number                 # among the sockets of its network
    cdef sockaddr_storage peer
    cdef socklen_t peer_size
    cdef object borrowed               # a BorrowedSocket, once somebody has asked for it
    cdef TlsContext tls_context
    cdef bytes hello                   # the first bytes of a handshake, while the poller needs them
    cdef bytes certificate             # the peer's, as DER; or None

    cdef Place place
    cdef int poller_index
    cdef int next_poller_index         # where the link goes once it is detached
    cdef OperationQueue backlog        # drafted while the link was between two pollers
    cdef bint is_due
    cdef InputState input_state
    cdef bint is_reading_paused
    cdef bint is_writing_paused
    cdef bint awaits_last_write        # The completion of the last write wakes the loop.
    cdef size_t unsent_size
    cdef size_t high_water_size
    cdef size_t low_water_size
    cdef bint is_ending                # An END was drafted, or none is needed. Writes are discarded.
    cdef bint has_ended                # That END is complete.
    cdef bint is_closed_by_caller      # The socket is released when it has ended.
    cdef bint is_aborted               # It is released as soon as it is detached.
    cdef object failure                # for `connection_lost`

    cdef Link link
    cdef Operation attach_operation
    cdef Operation detach_operation
    cdef Operation input_operation
    cdef Operation end_operation

    def __init__(self):
        raise TypeError("sockets are made by Network.accept")

    # ---- writing

    def write(self, data):
        """Send bytes after all that were written before."""
        socket_draft_bytes(self, data)
        socket_end_writes(self)

    def writelines(self, parts):
        try:
            for data in parts:
                socket_draft_bytes(self, data)
        finally:
            socket_end_writes(self)

    def write_compressed(self, bytes before_size not None, bytes after_size not None, bytes body not None, coding):
        """Send `before_size`, the size of the compressed body in decimal digits, `after_size`, and that body.

        `coding` is one of the network's `codings`.
        """
        cdef Operation* write
        if coding not in self.network.codings or len(body) > COMPRESSED_BYTES_MAX:
            raise ValueError(f"cannot compress {len(body)} bytes with {coding!r}")
        if self.is_ending:
            return
        write = create_write((before_size, after_size, body), span_of(body))
        write.coding = CODING_ZSTD if coding == b"zstd" else CODING_GZIP
        write.before_size = span_of(before_size)
        write.after_size = span_of(after_size)
        write.counted_size += len(before_size) + len(after_size)
        socket_draft_write(self, write)
        socket_end_writes(self)

    def get_write_buffer_size(self):
        if self.place != PLACE_CLOSED and self.unsent_size > 0:
            socket_update_unsent(self)
        return self.unsent_size

    def get_write_buffer_limits(self):
        return self.low_water_size, self.high_water_size

    def set_write_buffer_limits(self, high=None, low=None):
        """The new limits apply from the next write on."""
        if high is None:
            high = HIGH_WATER_BYTES if low is None else LOW_WATER_DIVISOR * low
        if low is None:
            low = high // LOW_WATER_DIVISOR
        if not high >= low >= 0:
            raise ValueError(f"the limits must be in the order 0, low, high; got low {low} and high {high}")
        self.high_water_size = high
        self.low_water_size = low

    # ---- reading

    def pause_reading(self):
        """What a poller has read meanwhile waits in the transport."""
        self.is_reading_paused = True

    def resume_reading(self):
        if self.is_reading_paused:
            self.is_reading_paused = False
            socket_make_due(self)

    def is_reading(self):
        return not (self.is_reading_paused or self.is_closed_by_caller or self.is_aborted)

    def start_tls(self, TlsContext context not None, bytes hello not None):
        """Begin TLS from within the protocol's first `data_received`, which has got the bytes `hello`.

        The protocol's `handshake_succeeded()` or `handshake_failed(cause)` is called later. It must not write before.
        After a failure the connection is plain, and an empty cause means that the peer has left.
        """
        if self.tls_context is not None or self.input_state != INPUT_IDLE or not 0 < len(hello) <= READ_BYTES_MAX:
            raise RuntimeError("TLS has to begin with the first bytes of a connection")
        if self.is_ending:
            return
        self.tls_context = context
        self.hello = hello
        self.link.tls_settings = &context.settings
        self.input_operation.bytes = span_of(hello)
        socket_draft_input(self, HANDSHAKE)
        socket_submit(self)

    # ---- the end

    def can_write_eof(self):
        return True

    def write_eof(self):
        """End this direction after what has been written."""
        if not self.is_ending:
            self.is_ending = True
            socket_draft(self, &self.end_operation)
            socket_submit(self)

    def close(self):
        """Close the connection after what has been written."""
        if not self.is_closed_by_caller:
            self.is_closed_by_caller = True
            self.write_eof()
            socket_make_due(self)

    def abort(self):
        """Close the connection. Of what has been written, the peer gets only what the socket takes at once."""
        socket_abort(self, None)

    def is_closing(self):
        return self.is_closed_by_caller or self.is_aborted

    # ---- what it is

    def get_protocol(self):
        return self.protocol

    def set_protocol(self, protocol):
        self.protocol = protocol

    def get_extra_info(self, name, default=None):
        if name == "peer_certificate":
            return self.certificate
        if name == "peername":
            return socket_peer_name(self) or default
        if name not in ("socket", "sockname") or self.place == PLACE_CLOSED:
            return default
        if self.borrowed is None:
            kind = socket_module.SOCK_STREAM | PYN_SOCKET_NONBLOCKING
            self.borrowed = BorrowedSocket(self.peer.ss_family, kind, 0, self.link.descriptor)
        return TransportSocket(self.borrowed) if name == "socket" else self.borrowed.getsockname()


cdef tuple socket_peer_name(Socket socket):
    """Return the host and the port of the peer, or nothing."""
    cdef char host[NI_MAXHOST]
    cdef char port[NI_MAXSERV]
    cdef int flags = NI_NUMERICHOST | NI_NUMERICSERV
    if getnameinfo(<sockaddr*>&socket.peer, socket.peer_size, host, sizeof(host), port, sizeof(port), flags) != 0:
        return ()
    return os.fsdecode(<bytes>host), int(<bytes>port)


cdef int socket_open(Socket socket, Pollers network, int descriptor, size_t number) except -1:
    """Make a new socket the owner of a descriptor, and attach it. It reads from its first advance on."""
    cdef Link* link = &socket.link
    try:
        network.sockets.add(socket)
    except MemoryError:
        close(descriptor)
        raise
    socket.network = network
    socket.number = number
    socket.high_water_size = HIGH_WATER_BYTES
    socket.low_water_size = HIGH_WATER_BYTES // LOW_WATER_DIVISOR
    link.owner = <void*>socket
    link.descriptor = descriptor
    link.is_readable = True            # Many clients have sent their request by now.
    link.is_writable = True
    output_init(&link.records, UNSENT_RECORDS_BYTES_MAX)
    operation_init(&socket.attach_operation, link, ATTACH)
    operation_init(&socket.detach_operation, link, DETACH)
    operation_init(&socket.input_operation, link, READ)
    operation_init(&socket.end_operation, link, END)
    socket_attach(socket, network.choose_poller(number, LOOP_POLLER, False))
    return 0


cdef inline void operation_init(Operation* operation, Link* link, OperationKind kind) noexcept:
    operation.link = link
    operation.kind = kind
    operation.is_awaited = True


# ---- from the loop to the poller


cdef inline void socket_draft(Socket socket, Operation* operation) noexcept:
    if socket.place == PLACE_ATTACHED:
        queue_add(&socket.network.drafts[socket.poller_index], operation)
    else:
        queue_add(&socket.backlog, operation)


cdef int socket_submit(Socket socket) except -1:
    """See that the drafts are carried out: by the step that is under way, at once on the loop, or by the next step."""
    if socket.network.is_batching or socket.place == PLACE_CLOSED:
        return 0
    if socket.poller_index == LOOP_POLLER:
        socket.network.run_own_drafts()
        collect_completed(socket.network, LOOP_POLLER)
    else:
        socket.network.request_step()  # The writes of one iteration of the loop wake a thread only once.
    return 0


cdef void socket_attach(Socket socket, int poller_index) noexcept:
    socket.place = PLACE_ATTACHED
    socket.poller_index = poller_index
    socket_draft(socket, &socket.attach_operation)
    queue_move(&socket.network.drafts[poller_index], &socket.backlog)


cdef void socket_detach(Socket socket) noexcept:
    if socket.place == PLACE_ATTACHED:
        socket_draft(socket, &socket.detach_operation)
        socket.place = PLACE_DETACHING


cdef void socket_follow_load(Socket socket, bint is_handshake) noexcept:
    """Begin a move if the socket belongs elsewhere. Only reads and writes ask, so an idle one stays where it is."""
    socket.next_poller_index = socket.network.choose_poller(socket.number, socket.poller_index, is_handshake)
    if socket.next_poller_index != socket.poller_index:
        socket_detach(socket)


cdef void socket_draft_input(Socket socket, OperationKind kind) noexcept:
    socket_follow_load(socket, kind == HANDSHAKE)
    socket.input_operation.kind = kind
    socket.input_state = INPUT_SUBMITTED
    socket_draft(socket, &socket.input_operation)


cdef Operation* create_write(source, Span data) except NULL:
    cdef Operation* write = <Operation*>PyMem_Malloc(sizeof(Operation))
    if write == NULL:
        raise MemoryError()
    memset(write, 0, sizeof(Operation))
    Py_INCREF(source)
    write.kind = WRITE
    write.source = <void*>source
    write.bytes = data
    write.counted_size = data.size
    return write


cdef void release_write(Operation* write) noexcept:
    Py_DECREF(<object>write.source)
    free(write.memory)
    PyMem_Free(write)


cdef int socket_draft_bytes(Socket socket, data) except -1:
    """Bytes are sent from where they are. Any other buffer is copied, since its owner may change it."""
    cdef bytes source = data if type(data) is bytes else memoryview(data).tobytes()
    if len(source) > 0 and not socket.is_ending:
        socket_draft_write(socket, create_write(source, span_of(source)))
    return 0


cdef void socket_draft_write(Socket socket, Operation* write) noexcept:
    socket.unsent_size += write.counted_size
    write.link = &socket.link
    write.is_awaited = socket.is_writing_paused or socket.unsent_size > socket.high_water_size
    socket.awaits_last_write = write.is_awaited
    socket.network.drafted_write_count += 1
    socket_draft(socket, write)


cdef int socket_end_writes(Socket socket) except -1:
    """Submit the drafted writes, and pause the protocol if too much remains unsent."""
    if not socket.is_ending:
        socket_follow_load(socket, False)
    socket_submit(socket)
    if not socket.awaits_last_write or socket.is_writing_paused or socket.is_ending:
        return 0
    socket_update_unsent(socket)
    if socket.unsent_size > socket.high_water_size and not socket.is_aborted:
        socket.is_writing_paused = True
        try:
            socket.protocol.pause_writing()
        except BaseException as error:
            socket_fail(socket, error)
    return 0


cdef int socket_update_unsent(Socket socket) except -1:
    """Collect completed writes to update `unsent_size`. A thread does not wake the loop for each of them."""
    if socket.poller_index == LOOP_POLLER:
        socket.network.run_own_drafts()
    return collect_completed(socket.network, socket.poller_index)


cdef int socket_abort(Socket socket, failure) except -1:
    if socket.is_aborted:
        return 0
    socket.is_aborted = True
    socket.is_ending = True
    socket.failure = failure
    socket_detach(socket)
    return socket_make_due(socket)     # That step submits the DETACH.


cdef int socket_fail(Socket socket, error) except -1:
    """End the connection after an exception of its protocol, and report that as the transports of asyncio do."""
    socket_abort(socket, error)
    if isinstance(error, (KeyboardInterrupt, SystemExit)):
        raise error
    if not isinstance(error, OSError):
        socket.network.loop.call_exception_handler({"message": "a connection has failed", "exception": error})
    return 0


# ---- from the poller to the loop


cdef int socket_make_due(Socket socket) except -1:
    if not socket.is_due and socket.place != PLACE_CLOSED:
        socket.network.due.append(socket)
        socket.is_due = True
        socket.network.request_step()
    return 0


cdef int collect_completed(Pollers network, int poller_index) except -1:
    """Note what a poller has completed. This calls no protocol."""
    cdef OperationQueue completed = network.take_completed(poller_index)
    cdef Operation* operation
    while completed.first != NULL:
        operation = queue_pop(&completed)
        socket_note(<Socket>operation.link.owner, operation)
    return 0


cdef int socket_note(Socket socket, Operation* operation) except -1:
    cdef int error = operation.error
    cdef bint has_news = True
    if operation.kind == WRITE:
        socket.unsent_size -= operation.counted_size
        release_write(operation)
        has_news = socket.is_writing_paused and socket.unsent_size <= socket.low_water_size
    elif operation.kind == END:
        socket.has_ended = True
    elif operation.kind == DETACH:
        socket.place = PLACE_DETACHED
    else:
        socket.input_state = INPUT_COMPLETE
    if error != 0 and not socket.is_aborted:
        socket_abort(socket, OSError(error, os.strerror(error)))
    return socket_make_due(socket) if has_news else 0


cdef int socket_advance(Socket socket) except -1:
    """Act on the state of a due socket. Each call of the protocol may close the socket, or the whole network."""
    if socket.is_closed_by_caller and socket.has_ended:
        socket_abort(socket, None)
    if socket.place == PLACE_DETACHED:
        if socket.is_aborted and socket.backlog.first == NULL:
            socket_release(socket)
            return socket_report_loss(socket)
        if socket.next_poller_index != socket.poller_index:
            socket.network.move_count += 1
        socket_attach(socket, socket.next_poller_index)
        if socket.is_aborted:          # The writes that came before the abort get their one attempt.
            socket_detach(socket)
    if socket.is_writing_paused and socket.unsent_size <= socket.low_water_size and not socket.is_aborted:
        socket.is_writing_paused = False
        socket.protocol.resume_writing()
    if socket.input_state == INPUT_COMPLETE and socket_wants_input(socket):
        socket_deliver(socket)
    if socket.input_state == INPUT_IDLE and socket_wants_input(socket):
        socket_draft_input(socket, READ)
    return 0


cdef inline bint socket_wants_input(Socket socket) noexcept:
    return not (socket.is_reading_paused or socket.is_closed_by_caller or socket.is_aborted)


cdef int socket_deliver(Socket socket) except -1:
    """Give the protocol the result of a READ or a HANDSHAKE."""
    cdef Operation* operation = &socket.input_operation
    cdef bytes data = PyBytes_FromStringAndSize(operation.bytes.data, operation.bytes.size)
    cdef const char* refusal = operation.refusal
    free(operation.memory)
    operation.memory = NULL
    operation.bytes = Span(NULL, 0)
    operation.refusal = NULL
    socket.input_state = INPUT_IDLE
    socket.network.input_count += 1
    if operation.kind == HANDSHAKE:
        socket.hello = None
        if refusal != NULL:
            socket.protocol.handshake_failed(refusal.decode("ascii", "replace"))
        else:
            socket.certificate = data or None
            socket.protocol.handshake_succeeded()
    elif not data:
        socket.input_state = INPUT_ENDED
        if not socket.protocol.eof_received():
            socket.close()
    elif not socket.is_ending:
        socket.protocol.data_received(data)
    return 0


cdef int socket_release(Socket socket) except -1:
    """Close the descriptor of a link that no poller has, and free all that it holds."""
    cdef Link* link = &socket.link
    cdef Operation* operation
    socket.place = PLACE_CLOSED
    socket.is_aborted = True
    socket.is_ending = True
    socket.unsent_size = 0
    queue_move(&link.outputs, &socket.backlog)
    while link.outputs.first != NULL:
        operation = queue_pop(&link.outputs)
        if operation.kind == WRITE:
            release_write(operation)
    free(socket.input_operation.memory)
    socket.input_operation.memory = NULL
    tls_release(&link.tls)
    output_release(&link.records)
    if socket.borrowed is not None:
        socket.borrowed.detach()
    close(link.descriptor)
    socket.network.sockets.discard(socket)
    return 0


cpdef int socket_report_loss(Socket socket) except -1:
    protocol = socket.protocol
    failure = socket.failure
    socket.protocol = None
    socket.failure = None
    if protocol is not None:
        protocol.connection_lost(failure)
    return 0
