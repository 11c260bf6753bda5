"""The native half of a gRPC connection, for both sides: libnghttp2 speaks HTTP/2, and this part frames the messages.

A `Session` is one connection, and a `Call` one of its streams. The callbacks of libnghttp2 only record what has
happened, and put the call into `Session.ready`. The Python subclass (the "Python half") gets each such call in
`advance` after the library has returned, so it never runs inside the library. Outgoing messages wait in the call's
`outbox` until the library pulls them through `read_body`.

The flow-control window of the connection is renewed at once. That of a call is renewed only by `Call.grant`, so a
call whose messages nobody takes stops its own sender, and no other.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING, PyByteArray_Resize
from libc.string cimport memcmp
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

cdef enum:
    HEADER_BYTES_MAX = 32768             # of all header fields of a call, counted as HTTP/2 does
    HEADER_BYTES_READ_MAX = 262144       # a server reads so many to refuse the call with a status, and then resets it
    STREAM_WINDOW_BYTES = 131072         # what a peer may send to one call unasked
    CONNECTION_WINDOW_BYTES = 16777216
    WRITE_BYTES = 131072                 # the transport gets what has come together from this size on
    RESETS_BURST = 20000                 # streams that a peer may cancel at once,
    RESETS_PER_SECOND = 2000             # and in the long run

cdef tuple RESPONSE_FIELDS = ((b":status", b"200"), (b"content-type", b"application/grpc"))
cdef tuple ACCEPTED_ENCODINGS = (b"grpc-accept-encoding", b"identity,deflate,gzip")
cdef tuple OK_TRAILERS = ((b"grpc-status", b"0"),)
cdef void* callbacks = NULL  # set once, by load_library
cdef void* options = NULL

METADATA_SIZE_BYTES_MAX = HEADER_BYTES_MAX


class Compressed(bytes):
    """A message whose prefix says that it is compressed."""


cpdef double now() noexcept nogil:
    """Seconds of the monotonic clock."""
    cdef timespec time
    clock_gettime(CLOCK_MONOTONIC, &time)
    return time.tv_sec + time.tv_nsec * 1e-9


@cython.final
@cython.auto_pickle(False)
cdef class Memory:
    """What the connections of one listener hold together: what has arrived and is not taken, and what is unsent."""

    cdef readonly Py_ssize_t size_bytes


@cython.final
@cython.auto_pickle(False)
cdef class Call:
    """One stream. After it has closed, it sends nothing more."""

    cdef readonly Session session
    cdef readonly int32_t id
    cdef readonly double began           # by `now`

    # What has arrived.
    cdef readonly bytes path
    cdef readonly bint is_post
    cdef readonly bint has_user_agent
    cdef readonly bint is_grpc           # by its content type
    cdef readonly double timeout         # in seconds; -1: none; -2: malformed
    cdef readonly int status             # grpc-status; -1: none yet
    cdef readonly dict fields            # of gRPC, Pynori or authentication, and a :status other than 200; None: none
    cdef readonly list messages          # complete ones, until `pop`
    cdef readonly Py_ssize_t expected    # size of the message that is incomplete; -1: there is none
    cdef readonly bint is_malformed      # the prefix of a message is invalid
    cdef readonly bint has_ended         # the peer sends no more
    cdef readonly bint is_closed
    cdef readonly uint32_t error_code    # of HTTP/2, once it has closed
    cdef bytearray incomplete            # with its prefix
    cdef Py_ssize_t held                 # bytes of both
    cdef readonly size_t header_bytes    # above HEADER_BYTES_MAX, `is_grpc` is false and fields are missing
    cdef bint has_peer_head              # the peer's first header block is complete
    cdef bint has_encoding               # it has a grpc-encoding other than identity
    cdef size_t ungranted                # bytes that the window of the stream has lost

    # What is to be sent.
    cdef readonly Py_ssize_t unsent      # bytes of `outbox`, without `offset`
    cdef readonly bint is_finished       # this side adds no more
    cdef list outbox
    cdef Py_ssize_t offset               # in the first of them
    cdef tuple trailers
    cdef bint has_head                   # its own header block is submitted
    cdef bint is_deferred                # libnghttp2 waits for data
    cdef bint is_ready                   # it is in `Session.ready`

    # Of the Python half.
    cdef public bint is_followed         # `advance` also gets it when all is sent, and when it closes after `finish`
    cdef public object state
    cdef public object caller            # who has authenticated this call; None: its connection has
    cdef public Py_ssize_t reserved

    def elapsed_ms(self):
        return (now() - self.began) * 1000

    def pop(self):
        """Take the first of `messages`."""
        message = self.messages.pop(0)
        if not self.is_closed:
            self.held -= PREFIX_BYTES + len(message)
            self.session.memory.size_bytes -= PREFIX_BYTES + len(message)
        return message

    def send(self, bytes frame not None):
        """Send a message with its prefix. The caller watches `unsent`."""
        if not (self.is_closed or self.is_finished):
            self.queue(frame)
            self.wake()

    def reply(self, bytes frame not None):
        """Send the last message, and end without an error."""
        if not (self.is_closed or self.is_finished):
            self.queue(frame)
        self.finish(OK_TRAILERS)

    cpdef finish(self, tuple trailers):
        """End this direction after what has been sent. A client has no trailers."""
        cdef pyn_h2_field fields[FIELDS_MAX]
        if self.is_finished:
            return
        self.is_finished, self.trailers = True, trailers
        if self.is_closed:
            self.session.abandoned -= 1
        elif self.has_head or self.unsent:
            self.wake()
        else:
            head = trailers if trailers[0][0] == b":status" else self.response_fields(trailers) + trailers
            checked(pyn_h2_submit_response(self.session.h2, self.id, fields, list_fields(fields, head), NULL))
            self.session.want_flush()

    def reset(self, uint32_t error_code):
        if not self.is_closed:
            checked(pyn_h2_submit_rst_stream(self.session.h2, 0, self.id, error_code))
            self.session.want_flush()

    def grant(self):
        """Let the peer send more: as much as has arrived, and all of the incomplete message."""
        cdef void* h2 = self.session.h2
        if self.is_closed or self.has_ended:
            return
        if STREAM_WINDOW_BYTES < self.expected <= self.session.message_bytes_max:
            checked(pyn_h2_session_set_local_window_size(h2, 0, self.id, self.expected + STREAM_WINDOW_BYTES))
        checked(pyn_h2_session_consume_stream(h2, self.id, self.ungranted))
        self.ungranted = 0
        self.session.want_flush()

    cdef tuple response_fields(self, tuple trailers):
        """Return the fields that begin the response. `trailers` are those that follow in the same header block."""
        if self.has_encoding and ACCEPTED_ENCODINGS not in trailers:
            return RESPONSE_FIELDS + (ACCEPTED_ENCODINGS,)
        return RESPONSE_FIELDS

    cdef int queue(self, bytes frame) except -1:
        self.outbox.append(frame)
        self.unsent += len(frame)
        self.session.memory.size_bytes += len(frame)
        return 0

    cdef int wake(self) except -1:
        cdef pyn_h2_field fields[FIELDS_MAX]
        cdef pyn_h2_provider body = pyn_h2_provider(NULL, <void*>read_body)
        if not self.has_head:
            self.has_head = True
            head = self.response_fields(())
            checked(pyn_h2_submit_response(self.session.h2, self.id, fields, list_fields(fields, head), &body))
        elif self.is_deferred:
            self.is_deferred = False
            pyn_h2_session_resume_data(self.session.h2, self.id)  # it fails for a stream that is being reset
        return self.session.want_flush()

    cdef int notify(self) except -1:
        if not self.is_ready:
            self.is_ready = True
            self.session.ready.append(self)
        return 0

    cdef int closed(self, uint32_t error_code) except -1:
        self.is_closed, self.error_code = True, error_code
        self.session.memory.size_bytes -= self.unsent + self.held
        self.unsent, self.outbox, self.incomplete = 0, None, None
        self.session.abandoned += not self.is_finished
        return self.notify() if self.is_followed or not self.is_finished else 0

    cdef Py_ssize_t split(self, const uint8_t* data, Py_ssize_t size) except -1:
        """Append the complete messages in `data` to `messages`, and return how many bytes they took."""
        cdef Py_ssize_t used = 0
        cdef const uint8_t* prefix
        while size - used >= PREFIX_BYTES:
            prefix = data + used
            self.expected = <Py_ssize_t>prefix[1] << 24 | prefix[2] << 16 | prefix[3] << 8 | prefix[4]
            self.is_malformed = prefix[0] > 1
            if self.is_malformed or self.expected > min(size - used - PREFIX_BYTES, self.session.message_bytes_max):
                return used
            message = PyBytes_FromStringAndSize(<const char*>prefix + PREFIX_BYTES, self.expected)
            self.messages.append(Compressed(message) if prefix[0] else message)
            used += PREFIX_BYTES + self.expected
        self.expected = 0 if used < size else -1
        return used

    cdef int take(self, const uint8_t* data, Py_ssize_t size) except -1:
        cdef Py_ssize_t used, held
        self.ungranted += size
        self.held += size
        self.session.memory.size_bytes += size
        if self.incomplete is None:
            used = self.split(data, size)
            if used < size:
                self.incomplete = bytearray(data[used:size])
            return 0
        held = len(self.incomplete)
        PyByteArray_Resize(self.incomplete, held + size)
        memcpy(PyByteArray_AS_STRING(self.incomplete) + held, data, size)
        used = self.split(<const uint8_t*>PyByteArray_AS_STRING(self.incomplete), held + size)
        if used:
            self.incomplete = self.incomplete[used:] if used < held + size else None
        return 0


@cython.auto_pickle(False)
cdef class Session:
    """Base of a connection's protocol. The Python half defines `advance(call)` and `failed(cause)`."""

    cdef void* h2                             # NULL before `open` and after `close`
    cdef bint is_server
    cdef object write                         # of the transport
    cdef object call_soon
    cdef list ready
    cdef bint will_flush
    cdef readonly object transport
    cdef readonly Memory memory
    cdef readonly Py_ssize_t message_bytes_max
    cdef readonly dict calls                  # the open ones, by id
    cdef readonly Py_ssize_t abandoned        # calls that have closed, and still await their `finish`
    cdef readonly bint is_leaving             # the peer takes no new calls
    cdef public bint is_paused                # the transport is full
    cdef public bint has_heard                # set when bytes arrive

    def __cinit__(self):
        self.calls = {}
        self.ready = []

    def __dealloc__(self):
        if self.h2 != NULL:
            pyn_h2_session_del(self.h2)

    def open(self, transport, call_soon, Memory memory not None, int message_bytes_max, uint32_t streams_max):
        """Begin HTTP/2. streams_max: the calls that the peer may have open; 0 makes this side the client."""
        cdef pyn_h2_setting settings[3]
        if options == NULL or self.transport is not None:
            raise RuntimeError("a session opens once, after load_library")
        self.transport, self.write, self.call_soon, self.memory = transport, transport.write, call_soon, memory
        self.message_bytes_max, self.is_server = message_bytes_max, streams_max > 0
        if self.is_server:
            checked(pyn_h2_session_server_new2(&self.h2, callbacks, <void*>self, options))
            settings[0] = pyn_h2_setting(PYN_H2_SETTINGS_MAX_CONCURRENT_STREAMS, streams_max)
        else:
            checked(pyn_h2_session_client_new2(&self.h2, callbacks, <void*>self, options))
            settings[0] = pyn_h2_setting(PYN_H2_SETTINGS_ENABLE_PUSH, 0)
        settings[1] = pyn_h2_setting(PYN_H2_SETTINGS_INITIAL_WINDOW_SIZE, STREAM_WINDOW_BYTES)
        settings[2] = pyn_h2_setting(PYN_H2_SETTINGS_MAX_HEADER_LIST_SIZE, HEADER_BYTES_MAX)
        checked(pyn_h2_submit_settings(self.h2, 0, settings, 3))
        checked(pyn_h2_session_set_local_window_size(self.h2, 0, 0, CONNECTION_WINDOW_BYTES))
        self.want_flush()

    def close(self):
        """End all calls, as if the peer had reset them. The transport is left to the caller."""
        cdef Call call
        if self.h2 != NULL:
            pyn_h2_session_del(self.h2)
            self.h2, self.is_leaving = NULL, True
            for call in self.calls.values():
                call.closed(<uint32_t>-1)
            self.calls.clear()
            self.hand_over()

    def data_received(self, bytes data not None):
        cdef ssize_t result
        if self.h2 == NULL:
            return
        self.has_heard = True
        result = pyn_h2_session_mem_recv(self.h2, data, len(data))
        if result < 0:
            self.failed(pyn_h2_strerror(result).decode("ascii"))
            return
        will_flush, self.will_flush = self.will_flush, True
        try:
            self.hand_over()
        finally:
            self.will_flush = will_flush
        if not will_flush:
            self.flush()

    cpdef flush(self):
        """Give the transport what is ready to be sent, as far as it takes it."""
        cdef Buffer buffer = Buffer(NULL, 0, 0)
        cdef const uint8_t* data
        cdef ssize_t size = 1
        self.will_flush = False
        try:
            while size and self.h2 != NULL and not (self.is_paused and buffer.size == 0):
                size = pyn_h2_session_mem_send(self.h2, &data)
                if size < 0:
                    self.failed(pyn_h2_strerror(size).decode("ascii"))
                    return
                if size:
                    write_bytes(&buffer, data, size)
                if buffer.size >= WRITE_BYTES or (buffer.size and not size):
                    if not self.transport.is_closing():
                        self.write(PyBytes_FromStringAndSize(<const char*>buffer.data, buffer.size))
                    buffer.size = 0
        finally:
            PyMem_Free(buffer.data)
        self.hand_over()
        if self.h2 != NULL and not (pyn_h2_session_want_read(self.h2) or pyn_h2_session_want_write(self.h2)):
            self.transport.close()
            self.close()

    def request(self, tuple pairs not None):
        """Begin a call. Raises: ConnectionError, when this connection takes no more."""
        cdef pyn_h2_field fields[FIELDS_MAX]
        cdef pyn_h2_provider body = pyn_h2_provider(NULL, <void*>read_body)
        cdef Call call
        cdef int32_t id
        if self.h2 == NULL:
            raise ConnectionError("the connection is closed")
        id = pyn_h2_submit_request(self.h2, NULL, fields, list_fields(fields, pairs), &body, NULL)
        self.is_leaving |= id < 0
        call = self.add_call(checked(id))
        call.has_head = call.is_followed = True
        self.want_flush()
        return call

    def ping(self):
        if self.h2 != NULL:
            checked(pyn_h2_submit_ping(self.h2, 0, NULL))
            self.want_flush()

    def announce_end(self):
        """Ask the client to begin no more calls. Those that are on their way are still taken."""
        if self.h2 != NULL:
            checked(pyn_h2_submit_shutdown_notice(self.h2))
            self.want_flush()

    def go_away(self, uint32_t error_code, bytes cause not None):
        """Take no more calls, and close the transport after those that are open."""
        if self.h2 != NULL:
            checked(pyn_h2_submit_goaway(
                self.h2, 0, pyn_h2_session_get_last_proc_stream_id(self.h2), error_code, cause, len(cause)))
            self.want_flush()

    cdef Call add_call(self, int32_t id):
        cdef Call call = Call.__new__(Call)
        call.session, call.id, call.began = self, id, now()
        call.path, call.messages, call.outbox = b"", [], []
        call.timeout = call.status = call.expected = -1
        self.calls[id] = call
        return call

    cdef int want_flush(self) except -1:
        """Schedule a flush, so that all that one turn of the event loop has to send goes out together."""
        if not self.will_flush:
            self.will_flush = True
            self.call_soon(self.flush)
        return 0

    cdef int hand_over(self) except -1:
        cdef list ready = self.ready
        cdef Call call
        if ready:
            self.ready = []
            advance = self.advance
            for call in ready:
                call.is_ready = False
                advance(call)
        return 0


# ---------------------------------------------------------------- callbacks of libnghttp2

cdef inline Call call_of(void* user, int32_t id):
    return (<Session>user).calls.get(id)


cdef inline bint begins(const uint8_t* text, size_t size, const char* start, size_t start_size) noexcept nogil:
    return size >= start_size and memcmp(text, start, start_size) == 0


cdef inline bint equals(const uint8_t* text, size_t size, const char* other, size_t other_size) noexcept nogil:
    return size == other_size and memcmp(text, other, size) == 0


cdef int64_t number_of(const uint8_t* digits, size_t size) noexcept nogil:
    """Parse one to nine decimal digits. Return -2 for anything else."""
    cdef int64_t number = 0
    cdef size_t index
    if not 1 <= size <= 9:
        return -2
    for index in range(size):
        if not c"0" <= digits[index] <= c"9":
            return -2
        number = number * 10 + (digits[index] - c"0")
    return number


cdef double seconds_of(const uint8_t* text, size_t size) noexcept nogil:
    """Parse a grpc-timeout into seconds. Return -2 if it is malformed."""
    cdef int64_t number = number_of(text, size - 1) if size else -2
    cdef const char* units = b"HMSmun"
    cdef double[6] seconds = [3600, 60, 1, 1e-3, 1e-6, 1e-9]
    cdef int index
    for index in range(6):
        if number >= 0 and text[size - 1] == units[index]:
            return number * seconds[index]
    return -2


cdef int on_begin_headers(void* h2, const pyn_h2_frame* frame, void* user) except -902:
    if (<Session>user).is_server and call_of(user, frame.stream_id) is None:
        (<Session>user).add_call(frame.stream_id)
    return 0


cdef int on_header(
    void* h2, const pyn_h2_frame* frame, const uint8_t* name, size_t name_size, const uint8_t* value, size_t size,
    uint8_t flags, void* user
) except -902:
    cdef Call call = call_of(user, frame.stream_id)
    if call is None:
        return 0
    call.header_bytes += name_size + size + 32
    if call.has_peer_head and call.session.is_server:  # gRPC has no trailers in requests, so they change nothing
        return PYN_H2_ERR_TEMPORAL_CALLBACK_FAILURE if call.header_bytes > HEADER_BYTES_READ_MAX else 0
    if call.header_bytes > HEADER_BYTES_MAX:
        if not call.session.is_server or call.header_bytes > HEADER_BYTES_READ_MAX:
            return PYN_H2_ERR_TEMPORAL_CALLBACK_FAILURE  # resets the stream
        call.is_grpc = False
        return 0
    if equals(name, name_size, b":path", 5):
        call.path = value[:size]
    elif equals(name, name_size, b":method", 7):
        call.is_post = equals(value, size, b"POST", 4)
    elif equals(name, name_size, b"content-type", 12):
        call.is_grpc = begins(value, size, b"application/grpc", 16) and (
            size == 16 or value[16] == c";" or begins(value + 16, size - 16, b"+proto", 6))
    elif equals(name, name_size, b"user-agent", 10):
        call.has_user_agent = True
    elif equals(name, name_size, b"grpc-timeout", 12):
        call.timeout = seconds_of(value, size)
    elif equals(name, name_size, b"grpc-status", 11):
        call.status = number_of(value, size)
    elif (
        equals(name, name_size, b"grpc-encoding", 13) or equals(name, name_size, b"grpc-message", 12)
        or begins(name, name_size, b"pynori-", 7)
        or equals(name, name_size, b"authorization", 13) or equals(name, name_size, b"x-forwarded-for", 15)
        or (equals(name, name_size, b":status", 7) and not equals(value, size, b"200", 3))
    ):
        if call.fields is None:
            call.fields = {}
        call.fields[name[:name_size]] = value[:size]
        if equals(name, name_size, b"grpc-encoding", 13):
            call.has_encoding = not equals(value, size, b"identity", 8)
    return 0


cdef int on_data(void* h2, uint8_t flags, int32_t id, const uint8_t* data, size_t size, void* user) except -902:
    cdef Call call = call_of(user, id)
    checked(pyn_h2_session_consume_connection(h2, size))
    if call is None or call.is_malformed or call.expected > call.session.message_bytes_max:
        return 0
    if not (call.is_finished and call.session.is_server):
        call.take(data, size)
    return 0


cdef int on_frame_received(void* h2, const pyn_h2_frame* frame, void* user) except -902:
    cdef Call call
    if frame.type == PYN_H2_DATA or frame.type == PYN_H2_HEADERS:
        call = call_of(user, frame.stream_id)
        if call is not None:
            call.has_peer_head = True
            call.has_ended = frame.flags & PYN_H2_FLAG_END_STREAM
            call.notify()
    elif frame.type == PYN_H2_GOAWAY:
        (<Session>user).is_leaving = True
    return 0


cdef int on_frame_sent(void* h2, const pyn_h2_frame* frame, void* user) except -902:
    cdef Call call
    if frame.type == PYN_H2_HEADERS and frame.flags & PYN_H2_FLAG_END_STREAM and (<Session>user).is_server:
        call = call_of(user, frame.stream_id)
        if call is not None and not call.has_ended:  # the rest of the request is not wanted
            checked(pyn_h2_submit_rst_stream(h2, 0, frame.stream_id, 0))
    return 0


cdef int on_stream_close(void* h2, int32_t id, uint32_t error_code, void* user) except -902:
    cdef Call call = (<Session>user).calls.pop(id, None)
    return 0 if call is None else call.closed(error_code)


cdef ssize_t read_body(
    void* h2, int32_t id, uint8_t* target, size_t room, uint32_t* flags, void* source, void* user
) except -902:
    cdef Call call = call_of(user, id)
    cdef pyn_h2_field fields[FIELDS_MAX]
    cdef Py_ssize_t size, taken = 0, count = 0
    cdef bytes frame
    if call is None:
        return PYN_H2_ERR_TEMPORAL_CALLBACK_FAILURE
    for frame in call.outbox:
        size = min(len(frame) - call.offset, <Py_ssize_t>room - taken)
        memcpy(target + taken, <const uint8_t*>frame + call.offset, size)
        taken += size
        call.offset += size
        if call.offset < len(frame):
            break
        call.offset = 0
        count += 1
    del call.outbox[:count]
    call.unsent -= taken
    call.session.memory.size_bytes -= taken
    if call.unsent:
        return taken
    if call.is_finished:
        flags[0] |= PYN_H2_DATA_FLAG_EOF
        if call.trailers:
            flags[0] |= PYN_H2_DATA_FLAG_NO_END_STREAM
            checked(pyn_h2_submit_trailer(h2, id, fields, list_fields(fields, call.trailers)))
    elif not taken:
        call.is_deferred = True
        return PYN_H2_ERR_DEFERRED
    elif call.is_followed:
        call.notify()
    return taken


def load_library(bytes path not None):
    """Use the libnghttp2 of this file, unless one is in use. Callers hold a lock. Raises: OSError."""
    global callbacks, options
    cdef const char* cause
    if options != NULL:
        return
    cause = pyn_h2_load(path)
    if cause != NULL:
        raise OSError(cause.decode("utf-8", "replace"))
    checked(pyn_h2_session_callbacks_new(&callbacks))
    pyn_h2_session_callbacks_set_on_begin_headers_callback(callbacks, <void*>on_begin_headers)
    pyn_h2_session_callbacks_set_on_header_callback(callbacks, <void*>on_header)
    pyn_h2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, <void*>on_data)
    pyn_h2_session_callbacks_set_on_frame_recv_callback(callbacks, <void*>on_frame_received)
    pyn_h2_session_callbacks_set_on_frame_send_callback(callbacks, <void*>on_frame_sent)
    pyn_h2_session_callbacks_set_on_stream_close_callback(callbacks, <void*>on_stream_close)
    checked(pyn_h2_option_new(&options))
    pyn_h2_option_set_no_auto_window_update(options, 1)
    pyn_h2_option_set_no_closed_streams(options, 1)
    if pyn_h2_option_set_stream_reset_rate_limit != NULL:
        pyn_h2_option_set_stream_reset_rate_limit(options, RESETS_BURST, RESETS_PER_SECOND)
