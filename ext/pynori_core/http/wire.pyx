"""`Wire`, the base class of an HTTP connection: it takes requests to their handlers, and writes the responses.

A plain request (heads.pyx) that arrives alone on an idle connection is parsed here. Many clients send a head and its
body separately, so the beginning of a small request is *held* back until the rest comes. All other bytes go to the
general parser of the Python subclass (the "Python half"), whose callbacks for the target and the fields are defined
here too.

`wire_start` calls the handler. A `Response` is written at once, a `Deferred` when its future is done, and any other
reply is passed to the subclass's `follow`. Clients send the etags of the topology and the configuration that they
know, and the *freshness* lines of a response tell them when these are out of date.
"""

from asyncio import CancelledError

from pynori_core.base cimport disk_waits

cdef enum:
    HELD_BYTES_MAX = 65536             # of a request whose rest is awaited; no such body has to claim memory
    HELD_READS_MAX = 4                 # each reads the request from its start again
    JOINED_BYTES_MAX = 65536           # a larger body is handed over beside its head instead of copied behind it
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
    cdef bint is_streamed              # The route reads its body as a stream.
    cdef bint reads_parts              # It does so if the body is in parts.


@cython.final
cdef class Shared:
    """What all connections of a listener share."""

    cdef public double now             # seconds of the loop's clock, as of the listener's last tick
    cdef public bint draining          # no connection is kept after its response
    cdef readonly dict heads           # by status, of responses with JSON; the listener clears it when the date changes
    cdef public long state_changes     # grows when the cluster's state changes, and with it perhaps a topology
    cdef public object watcher         # gets each request that has its response, and the status; or None
    cdef type request_type
    cdef object streamed               # the `body` of a route that reads a stream
    cdef tuple bounds_ms               # of the buckets of request counters
    cdef Py_ssize_t compressed_size_bytes_min
    cdef dict counters                 # by operation
    cdef long disk_waits               # of the loop's thread, when they were last looked at
    cdef PlainReader reader
    cdef Target target                 # of the last plain request, or None
    cdef public frozenset transport_codings    # with which the transports of the connections compress by themselves

    def __init__(self, type request_type not None, streamed, tuple bounds_ms not None, compressed_size_bytes_min):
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
        self.transport_codings = frozenset()

    def restrict_hosts(self, is_own_host):
        """Leave a request to the parser unless this function accepts its Host field. Call it before the first one."""
        self.reader.is_own_host = is_own_host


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

    cdef bytes held                    # the beginning of a plain request, or None
    cdef int held_reads

    # The message that the parser is reading.
    cdef public bint in_head           # its head has begun and is not complete
    cdef public bint in_body           # its head is complete, its body is not
    cdef public bytes target
    cdef public dict fields            # lower-case names
    cdef Py_ssize_t head_size          # bytes of target and fields so far
    cdef int field_count

    # What the last request has found up to date, and `state_changes` at that time.
    cdef str fresh_database_name
    cdef bytes fresh_topology_etag
    cdef bytes fresh_configuration_etag
    cdef long fresh_state_changes

    def __init__(self, listener, Shared shared not None):
        self.listener = listener
        self.shared = shared
        self.active_at = shared.now
        self.target = b""
        self.fields = {}

    # ---- bytes in

    def data_received(self, bytes data not None):
        """Called by the event loop with what has arrived."""
        self.active_at = self.shared.now
        if self.held is None:
            self.held_reads = 0
        else:
            data, self.held = self.held + data, None
        if not (wire_is_idle(self) and wire_take(self, data)):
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
        if self.head_size > HEAD_BYTES_MAX:
            self.refuse_head("REQUEST_HEAD_SIZE_BYTES_MAX")
        if self.field_count > FIELDS_MAX:
            self.refuse_head("REQUEST_HEADERS_MAX")
        value = value.rstrip(b" \t")
        if name in self.fields:
            if name in SINGLE_FIELDS:
                self.refuse_twice(name)
            value = join_field_values(name, self.fields[name], value)
        self.fields[name] = value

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
        self.current = None
        wire_respond(self, request, response)
        if self.queue or self.last_request or self.in_body or self.reading_paused:
            self.advance()

    def respond(self, RequestBase request not None, Response response not None):
        """Write one whole response."""
        wire_respond(self, request, response)

    def freshness(self, RequestBase request not None):
        """Header lines that tell the client to ask for the topology or its configuration again."""
        return wire_freshness(self, request)

    def count(self, RequestBase request not None, int status):
        """Count a request that has its response."""
        wire_count(self, request, status)


cdef bytes join_field_values(bytes name, bytes earlier, bytes later):
    """Return the value of a field that has several lines, as one line would give it (RFC 9110, 5.3).

    A line that only repeats the value adds nothing, so a field that is not a list survives being sent twice.
    """
    if not earlier or earlier == later:
        return later
    if not later:
        return earlier
    return earlier + (b"; " if name == b"cookie" else b", ") + later


cdef inline bint wire_is_idle(Wire wire) except -1:
    """Whether the next bytes begin a request that can be started at once."""
    return not (wire.current is not None or wire.in_head or wire.in_body or wire.closing or wire.last_request
                or wire.write_paused or wire.queue)


cdef bint wire_take(Wire wire, bytes data) except -1:
    """Start a plain request, or hold its beginning back. False: these bytes are for the parser."""
    cdef PlainReader reader = wire.shared.reader
    cdef RequestBase request = RequestBase.__new__(wire.shared.request_type)
    cdef Target target = wire_target(wire, request) if reader.read_head(data, request) else None
    cdef int arrival
    if target is None:
        return False
    route, request.database_name = target.route, target.database_name
    if target.is_streamed or (target.reads_parts and may_be_in_parts(request)):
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
    wire_start(wire, request)
    return True


cdef inline bint may_be_in_parts(RequestBase request) except -1:
    cdef bytes content_type = request.fields.get(b"content-type", b"")
    return len(content_type) > 0 and lower_case(PyBytes_AS_STRING(content_type)[0]) == c"m"


cdef Target wire_target(Wire wire, RequestBase request):
    """Find the request's route, or return None, so that the general path meets the same error and responds to it."""
    cdef Target target = wire.shared.target
    if target is not None and target.path is request.path and target.method is request.method:
        return target
    target = Target.__new__(Target)
    try:
        target.route, target.database_name = wire.listener.find(request.method, request.path)
    except Exception:
        return None
    target.method, target.path = request.method, request.path
    target.is_streamed = target.route.body is wire.shared.streamed
    target.reads_parts = target.route.multipart is not None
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


cdef double wire_respond(Wire wire, RequestBase request, Response response) except -1:
    """Write a response, and count the request. Return how long the request has taken, in microseconds."""
    cdef bytes fields = response.fields
    cdef bytes coding = b""
    cdef bytes lines
    cdef bint close = response.close or not request.keep_alive or wire.shared.draining or request.unread
    cdef double duration_us
    if request.claim is not None:
        request.release()
    if wire.transport is None or wire.closing:
        return 0
    if request.fields.get(b"pynori-end-mark") == b"always":
        response = wire.mark_whole(response)
        fields = response.fields
    lines = wire_freshness(wire, request)
    if lines:
        fields += lines
    if len(response.body) >= wire.shared.compressed_size_bytes_min and response.is_encodable:
        coding = wire.coding_for(request, response.body)
        if coding:
            fields += wire.coding_fields(coding)
    if close or (request.stream is not None and not request.stream.ended):
        close = True
        fields += b"Connection: close\r\n"
    wire_write(wire, request, response, fields, coding)
    wire.active_at = wire.shared.now
    duration_us = wire_count(wire, request, response.status)
    if close:
        wire.close(linger=True)
    return duration_us


cdef int wire_write(Wire wire, RequestBase request, Response response, bytes fields, bytes coding) except -1:
    """Write a response whose `fields` lack only its length. An empty `coding` leaves the body as it is."""
    cdef bytes body = response.body
    cdef int status = response.status
    cdef bint is_bare = status == 204 or status == 304
    cdef bint is_kept = is_bare or response.content_type is JSON_TYPE
    cdef bytes head = wire.shared.heads.get(status) if is_kept else None
    if head is None:
        head = wire.listener.bare_head(status) if is_bare else wire.listener.head(status, response.content_type)
        if is_kept:
            wire.shared.heads[status] = head
    if coding and not is_bare:
        if coding in wire.shared.transport_codings and request.method != "HEAD":
            wire.transport.write_compressed(head + b"Content-Length: ", b"\r\n" + fields + b"\r\n", body, coding)
            return 0
        body = wire.compress(body, coding)
    if is_bare:
        wire.transport.write(message_of(head, -1, fields, b""))
    elif request.method == "HEAD":
        # A handler of HEAD itself does not know how long the body of a GET is.
        wire.transport.write(message_of(head, -1 if request.route.method == "HEAD" else len(body), fields, b""))
    elif len(body) <= JOINED_BYTES_MAX:
        wire.transport.write(message_of(head, len(body), fields, body))
    else:
        wire.transport.writelines((message_of(head, len(body), fields, b""), body))
    return 0


cdef bytes wire_freshness(Wire wire, RequestBase request):
    cdef bytes topology_etag = request.fields.get(b"topology-etag")
    cdef bytes configuration_etag = request.fields.get(b"client-configuration-etag")
    cdef bytes lines
    if (topology_etag is None and configuration_etag is None) or not request.database_name:
        return b""
    if (wire.fresh_state_changes == wire.shared.state_changes and wire.fresh_database_name == request.database_name
            and wire.fresh_topology_etag == topology_etag and wire.fresh_configuration_etag == configuration_etag):
        return b""
    lines = wire.listener.freshness(request)
    if not lines:
        wire.fresh_database_name = request.database_name
        wire.fresh_topology_etag = topology_etag
        wire.fresh_configuration_etag = configuration_etag
        wire.fresh_state_changes = wire.shared.state_changes
    return lines


cdef double wire_count(Wire wire, RequestBase request, int status) except -1:
    """Add a request to the metrics, where a 404 counts as a success. Return its duration in microseconds."""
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
