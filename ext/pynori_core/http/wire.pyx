"""The way of every request from its bytes to its handler, and of a finished response back to the socket.

A plain request (heads.pyx) that arrives alone is read here. Many clients send a head and its body one after the other,
so the beginning of a small one is held back for a moment. All other bytes go to the parser of the Python half, whose
callbacks for target and fields land here too.

When requests arrive faster than they are served, those of one poll wait for a *round* (rounds.pyx).
"""

from asyncio import CancelledError

from pynori_core.thread_pool cimport pool_wake

cdef extern from *:
    """
    #include <sys/resource.h>
    static long pyn_disk_waits(void) {
        struct rusage usage;
        return getrusage(RUSAGE_THREAD, &usage) == 0 ? usage.ru_majflt + usage.ru_inblock : 0;
    }
    """
    long disk_waits "pyn_disk_waits"() noexcept nogil       # grows when this thread reads from the disk

cdef enum:
    HELD_BYTES_MAX = 65536             # of a request whose rest is awaited; no such body has to claim memory
    HELD_READS_MAX = 4                 # each reads the request from its start again
    JOINED_BYTES_MAX = 65536           # a larger body is handed over beside its head instead of copied behind it
    BUSY_GAP_US_MAX = 12               # from one request's end to the next one's arrival; no client responds sooner
    SATURATED_US = 2000                # after a round, the loop counts as saturated for this long
    DISK_WAIT_US_MIN = 60              # a handler that took less has not waited for the disk

# Fields that must not come twice: two readers of such a request could understand it differently.
cdef frozenset SINGLE_FIELDS = frozenset(
    (b"host", b"content-encoding", b"if-match", b"if-none-match", b"expect", b"origin")
)


@cython.final
@cython.internal
cdef class Target:
    """What a method and a path lead to."""

    cdef str method
    cdef str path
    cdef object route
    cdef str database_name
    cdef bint is_simple                # the route reads its body as a whole, whatever its type


@cython.final
cdef class Shared:
    """What all connections of a listener share."""

    cdef public double now             # seconds of the loop's clock, as of the listener's last tick
    cdef public bint draining          # no connection is kept after its response
    cdef readonly dict heads           # by status, of responses with JSON; the listener clears it when the date changes
    cdef public object watcher         # gets each request that has its response, and the status; or None
    cdef type request_type
    cdef object streamed               # the `body` of a route that reads a stream
    cdef tuple bounds_ms               # of the buckets of request counters
    cdef Py_ssize_t compressed_size_bytes_min
    cdef dict counters                 # by operation
    cdef long disk_waits               # of the loop's thread, when they were last looked at
    cdef PlainReader reader
    cdef Target target                 # of the last plain request, or None
    cdef object loop                   # runs the rounds; None: there are none
    cdef list waiting                  # the connections of the next round
    cdef list responded                # those with `unsent` bytes
    cdef double left_us                # when the last request or round ended
    cdef public double saturated_until_us
    cdef public Compressors compressors    # None: all bodies are compressed on the loop

    def __init__(self, type request_type not None, streamed, tuple bounds_ms not None, compressed_size_bytes_min,
                 loop=None):
        if not issubclass(request_type, RequestBase):
            raise TypeError("the type of requests must derive from RequestBase")
        self.request_type = request_type
        self.streamed = streamed
        self.bounds_ms = bounds_ms
        self.compressed_size_bytes_min = compressed_size_bytes_min
        self.heads = {}
        self.counters = {}
        self.disk_waits = disk_waits()
        self.reader = PlainReader.__new__(PlainReader)
        self.loop = loop
        self.waiting = []
        self.responded = []

    def run_round(self):
        round_run(self)


cdef class Wire:
    """Base of a connection. The Python half defines what is called here on self and not defined here."""

    cdef readonly Shared shared
    cdef public object listener
    cdef public object caller
    cdef public object transport       # None when the connection is gone
    cdef public object current         # the request whose response is due, or None
    cdef public Deferred deferred      # of that request
    cdef public object queue           # later requests
    cdef public bint last_request      # nothing more will be answered after what is under way
    cdef public bint closing           # nothing more is parsed
    cdef public bint write_paused
    cdef public bint reading_paused
    cdef public double active_at       # when something last arrived or was answered, in seconds
    cdef public long requests          # taken in on this connection

    cdef bytes held                    # the beginning of a plain request, or what waits for the round; or None
    cdef int held_reads
    cdef bint is_in_round              # its plain request is being started by a round
    cdef bytes unsent                  # the response to that request, until the round sends it; or None

    # The message that the parser is reading.
    cdef public bint in_head           # its head has begun and is not complete
    cdef public bint in_body           # its head is complete, its body is not
    cdef public bytes target
    cdef public dict fields            # lower-case names
    cdef Py_ssize_t head_size          # bytes of target and fields so far
    cdef int field_count

    # What the last request found up to date: its database, its two etags, and the raft index.
    cdef tuple fresh

    def __init__(self, listener, Shared shared not None):
        self.listener = listener
        self.shared = shared
        self.active_at = shared.now
        self.target = b""
        self.fields = {}

    # ---- bytes in

    def data_received(self, bytes data not None):
        """Called by the event loop with what has arrived."""
        cdef Shared shared = self.shared
        self.active_at = shared.now
        if self.held is None:
            self.held_reads = 0
        else:
            data, self.held = self.held + data, None
        if not wire_is_idle(self):
            self.parse(data)
        elif shared.loop is not None and len(data) <= HELD_BYTES_MAX and (
                shared.waiting or now_us() - shared.left_us < BUSY_GAP_US_MAX):
            round_join(self, data)
        elif wire_take(self, data, False):
            shared.left_us = now_us()
        else:
            self.parse(data)

    def release_held(self):
        """Give the parser what is held back, so that its deadlines and refusals apply."""
        data, self.held = self.held, None
        if data is not None:
            self.parse(data)

    # ---- callbacks of the parser

    def on_message_begin(self):
        self.in_head = True
        self.target = b""
        self.fields = {}
        self.head_size = 0
        self.field_count = 0
        self.head_begun()

    def on_url(self, bytes part not None):
        self.target = self.target + part if self.target else part
        self.head_size += len(part)
        if len(self.target) > TARGET_BYTES_MAX:
            self.refuse_head("REQUEST_LINE_SIZE_BYTES_MAX")

    def on_header(self, bytes name not None, bytes value not None):
        cdef Py_ssize_t size = len(name) + len(value) + 4
        name = name.lower()
        self.head_size += size
        self.field_count += 1
        if size > TARGET_BYTES_MAX:
            self.refuse_head("REQUEST_LINE_SIZE_BYTES_MAX")
        if self.head_size > HEAD_BYTES_MAX:
            self.refuse_head("REQUEST_HEAD_SIZE_BYTES_MAX")
        if self.field_count > FIELDS_MAX:
            self.refuse_head("REQUEST_HEADERS_MAX")
        if name in self.fields and name in SINGLE_FIELDS:
            self.refuse_twice(name)
        self.fields[name] = value.rstrip(b" \t")

    # ---- requests to responses

    def start(self, RequestBase request not None):
        """Call the handler, and respond at once if it has a response at once."""
        wire_start(self, request)

    def on_deferred(self, future):
        cdef RequestBase request = self.current
        cdef Deferred deferred = self.deferred
        self.deferred = None
        if request is None or deferred is None or self.transport is None:
            if not future.cancelled():
                future.exception()  # nobody is left to be told
            return
        if deferred.recover is not None and not future.cancelled() and future.exception() is not None:
            self.follow(request, deferred.recover(future.exception()))
            return
        try:
            response = deferred.render(future.result())
        except (Exception, CancelledError) as error:
            response = self.failure(request, error)
        if type(response) is not Response:
            self.follow(request, response)
            return
        if not wire_compress_in_thread(self, request, response):
            wire_complete(self, request, response)

    def compress_in_thread(self, RequestBase request not None, Response response not None):
        """Return whether a thread has taken the response of the current request. It is then sent later."""
        return wire_compress_in_thread(self, request, response)

    def respond(self, RequestBase request not None, Response response not None):
        """Write one whole response."""
        wire_respond(self, request, response)

    def freshness(self, RequestBase request not None):
        """Header lines that tell the client to ask for the topology or its configuration again."""
        return wire_freshness(self, request)

    def count(self, RequestBase request not None, int status):
        """Count a request that has its response."""
        wire_count(self, request, status)


cdef inline bint wire_is_idle(Wire wire) except -1:
    """Whether the next bytes begin a request that can be started at once."""
    return not (wire.current is not None or wire.in_head or wire.in_body or wire.closing or wire.last_request
                or wire.write_paused or wire.queue)


cdef bint wire_take(Wire wire, bytes data, bint is_in_round) except -1:
    """Start a plain request, or hold its beginning back. False: these bytes are for the parser."""
    cdef PlainReader reader = wire.shared.reader
    cdef RequestBase request = RequestBase.__new__(wire.shared.request_type)
    cdef Target target = wire_target(wire, request) if reader.read_head(data, request) else None
    cdef int arrival
    if target is None:
        return False
    route, request.database_name = target.route, target.database_name
    if not target.is_simple:
        route = route.for_fields(request.fields)
        if route.body is wire.shared.streamed:
            return False
    arrival = reader.read_body(data, request)
    if arrival == INCOMPLETE:
        return wire_hold(wire, data)
    if arrival == NOT_PLAIN or (request.body and len(request.body) > route.body_size_bytes_max):
        return False
    request.listener, request.caller, request.route = wire.listener, wire.caller, route
    if b"content-encoding" in request.fields and not wire.decompress(request):
        return False
    wire.requests += 1
    wire.is_in_round = is_in_round
    try:
        wire_start(wire, request)
    finally:
        wire.is_in_round = False
    return True


cdef Target wire_target(Wire wire, RequestBase request):
    """None: there is no route. The parser's way meets the same error, and responds to it."""
    cdef Target target = wire.shared.target
    if target is not None and target.path is request.path and target.method is request.method:
        return target
    target = Target.__new__(Target)
    try:
        target.route, target.database_name = wire.listener.find(request.method, request.path)
    except Exception:
        return None
    target.method, target.path = request.method, request.path
    target.is_simple = target.route.multipart is None and target.route.body is not wire.shared.streamed
    wire.shared.target = target
    return target


cdef bint wire_hold(Wire wire, bytes data) except -1:
    if max(len(data), wire.shared.reader.length) > HELD_BYTES_MAX or wire.held_reads == HELD_READS_MAX:
        return False
    if wire.shared.draining or wire.listener.gates:  # a gate counts a request from its head on
        return False
    wire.held = data
    wire.held_reads += 1
    return True


cdef int wire_start(Wire wire, RequestBase request) except -1:
    try:
        if wire.listener.gates:
            wire.pass_gate(request)
        if b"known-raft-index" in request.fields:
            reply = wire.listener.wait_for_state(request)
        else:
            reply = request.route.call(request)
    except Exception as error:
        reply = wire.failure(request, error)
    if type(reply) is Response:
        if wire_compress_in_thread(wire, request, <Response>reply):
            duration_us = now_us() - request.began_us
        else:
            duration_us = wire_respond(wire, request, <Response>reply)
        if duration_us >= DISK_WAIT_US_MIN and disk_waits() != wire.shared.disk_waits:
            wire.shared.disk_waits = disk_waits()
            wire.listener.note_disk_wait(request, duration_us / 1000)
    elif type(reply) is Deferred:
        wire.current = request
        wire.deferred = <Deferred>reply
        wire.deferred.future.add_done_callback(wire.on_deferred)
    else:
        wire.follow(request, reply)
    return 0


cdef bint wire_compress_in_thread(Wire wire, RequestBase request, Response response) except -1:
    """Give a large body to a thread if the loop is saturated. The request stays current until its response is sent."""
    cdef Shared shared = wire.shared
    cdef Compression compression
    if len(response.body) < shared.compressed_size_bytes_min or not response.is_encodable:
        return False
    if shared.compressors is None or shared.draining or request.stream is not None:
        return False
    if not (wire.is_in_round or now_us() < shared.saturated_until_us):
        return False
    coding = wire.coding_for(request, response.body)
    compression = compressors_take(shared.compressors, response.body, coding) if coding else None
    if compression is None:
        return False
    compression.wire = wire
    compression.request = request
    compression.response = response
    wire.current = request
    if not wire.is_in_round:           # A round wakes the threads once for several bodies.
        pool_wake(&shared.compressors.pool)
    return True


cdef int wire_send_compressed(Compression compression) except -1:
    cdef Wire wire = compression.wire
    cdef Response response = compression.response
    try:
        if compression.encoding.target_size:
            response = Response(
                response.status,
                compression.target[:compression.encoding.target_size],
                response.fields + wire.coding_fields(compression.coding),
                response.content_type,
                response.close,
            )
            response.is_encodable = False
        wire_complete(wire, compression.request, response)
    except Exception as error:
        wire_fail(wire, error)
    return 0


cdef int wire_complete(Wire wire, RequestBase request, Response response) except -1:
    """Respond to the current request, and go on with what has arrived meanwhile."""
    wire.current = None
    wire_respond(wire, request, response)
    if wire.queue or wire.last_request or wire.in_body or wire.reading_paused:
        wire.advance()
    return 0


cdef int wire_fail(Wire wire, error) except -1:
    """End a connection as the loop does when `data_received` raises."""
    wire.listener.loop.call_exception_handler({"message": "a connection has failed", "exception": error})
    wire.abort()
    return 0


cdef double wire_respond(Wire wire, RequestBase request, Response response) except -1:
    """Returns how long the request has taken, in microseconds."""
    cdef bytes body = response.body
    cdef bytes fields = response.fields
    cdef bytes lines
    cdef bint close = response.close or not request.keep_alive or wire.shared.draining or request.unread
    cdef double duration_us
    if request.claim is not None:
        request.release()
    if wire.transport is None or wire.closing:
        return 0
    lines = wire_freshness(wire, request)
    if lines:
        fields += lines
    if len(body) >= wire.shared.compressed_size_bytes_min and response.is_encodable:
        body, lines = wire.compressed(request, body)
        fields += lines
    if close or (request.stream is not None and not request.stream.ended):
        close, wire.is_in_round = True, False
        fields += b"Connection: close\r\n"
    wire_write(wire, request, response, fields, body)
    wire.active_at = wire.shared.now
    duration_us = wire_count(wire, request, response.status)
    if close:
        wire.close(linger=True)
    return duration_us


cdef int wire_write(Wire wire, RequestBase request, Response response, bytes fields, bytes body) except -1:
    cdef int status = response.status
    cdef bint is_bare = status == 204 or status == 304
    cdef bint is_kept = is_bare or response.content_type is JSON_TYPE
    cdef bytes head = wire.shared.heads.get(status) if is_kept else None
    if head is None:
        head = wire.listener.bare_head(status) if is_bare else wire.listener.head(status, response.content_type)
        if is_kept:
            wire.shared.heads[status] = head
    if is_bare:
        wire_send(wire, message_of(head, -1, fields, b""))
    elif request.method == "HEAD":
        # A handler of HEAD itself does not know how long the body of a GET is.
        wire_send(wire, message_of(head, -1 if request.route.method == "HEAD" else len(body), fields, b""))
    elif len(body) <= JOINED_BYTES_MAX:
        wire_send(wire, message_of(head, len(body), fields, body))
    else:
        wire.transport.writelines((message_of(head, len(body), fields, b""), body))
    return 0


cdef int wire_send(Wire wire, bytes message) except -1:
    if wire.is_in_round:
        wire.unsent = message
        wire.shared.responded.append(wire)
    else:
        wire.transport.write(message)
    return 0


cdef bytes wire_freshness(Wire wire, RequestBase request):
    cdef tuple known = wire.fresh
    cdef bytes lines
    topology = request.fields.get(b"topology-etag")
    configuration = request.fields.get(b"client-configuration-etag")
    if (topology is None and configuration is None) or not request.database_name:
        return b""
    raft_index = wire.listener.server.state.raft_index
    if known is not None and known[0] == request.database_name and known[1] == topology \
            and known[2] == configuration and known[3] == raft_index:
        return b""
    lines = wire.listener.freshness(request)
    if not lines:
        wire.fresh = (request.database_name, topology, configuration, raft_index)
    return lines


cdef double wire_count(Wire wire, RequestBase request, int status) except -1:
    """Returns the duration in microseconds. A document that is not there is a result, not a failure."""
    cdef double duration_ms = (now_us() - request.began_us) / 1000
    cdef tuple bounds = wire.shared.bounds_ms
    cdef Py_ssize_t bucket = 0
    if wire.shared.watcher is not None:
        wire.shared.watcher(request, status)
    operation = request.route.operation
    if not operation:
        return 0
    counters = wire.shared.counters.get(operation)
    if counters is None:
        counters = wire.shared.counters[operation] = wire.listener.server.metrics.requests(operation)
    while bucket < len(bounds) and duration_ms > <double>bounds[bucket]:
        bucket += 1
    if status >= 400 and status != 404:
        counters.failed[bucket] += 1
        counters.failed_sum_ms += duration_ms
    else:
        counters.succeeded[bucket] += 1
        counters.succeeded_sum_ms += duration_ms
    return duration_ms * 1000
