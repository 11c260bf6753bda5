"""`PlainCalls`, the base class of one end of a connection for calls: it sends and serves those without streams.

The subclass in `pynori/runtime/net/calls.py` defines what is called here on self: streams, errors and cancellation.
"""

cdef enum:                             # kinds of frames
    FRAME_CALL = 1
    FRAME_RESULT = 2


cdef class PlainCalls:
    """Belongs to one event loop."""

    cdef public object channel         # whoever opens or accepts the connection sets it
    cdef public str _lost              # why the connection has ended
    cdef public bint _is_dismissed     # new calls of the other end are ignored
    cdef readonly object _last_begun_id    # the id of the last call of the other end that has begun here
    cdef readonly dict _calls          # the futures of this end's calls by id, while they wait for their results
    cdef readonly dict _inputs         # the input streams of those calls
    cdef long long last_id
    cdef Py_ssize_t payload_bytes_max
    cdef frozenset pulls               # the names of the calls that pull an item of a stream
    cdef object serve, new_future, encode, decode

    def __init__(self, serve, new_future, encode, decode, frozenset pulls not None, Py_ssize_t payload_bytes_max):
        self._lost = ""
        self._last_begun_id = 0
        self._calls = {}
        self._inputs = {}
        self.payload_bytes_max = payload_bytes_max
        self.pulls = pulls
        self.serve = serve
        self.new_future = new_future
        self.encode = encode
        self.decode = decode

    def call(self, name, arguments, input=None):
        """Send a call. Its future raises the other end's error, or NoResponse. Cancelling it cancels the call."""
        if self._lost:
            self._refuse_lost()
        self.last_id += 1
        cdef object id = self.last_id
        calls_send(self, FRAME_CALL, (id, name, arguments, input is not None))
        future = self.new_future()
        future.peer = self
        future.id = id
        self._calls[id] = future
        if input is not None:
            self._inputs[id] = input
        return future

    def _send(self, int kind, content):
        calls_send(self, kind, content)

    def receive(self, int kind, payload):
        """Handle a frame of the channel. Raises ValueError if it is malformed."""
        try:
            content = self.decode(payload)
            if kind == FRAME_CALL:
                id, name, arguments, has_input = content
                calls_begin(self, id, name, arguments, has_input)
            elif kind == FRAME_RESULT:
                id, result = content
                calls_end(self, id, result)
            else:
                self._receive_other(kind, *content)
        except TypeError as error:
            raise ValueError(str(error)) from None


cdef int calls_send(PlainCalls calls, int kind, content) except -1:
    payload = calls.encode(content)
    if len(payload) > calls.payload_bytes_max:
        calls._refuse_large()
    calls.channel.send_soon(kind, payload)
    return 0


cdef int calls_begin(PlainCalls calls, id, name, arguments, bint has_input) except -1:
    """Start a call of the other end, and respond at once if its result is a plain tuple."""
    if calls._is_dismissed:
        return 0
    calls._last_begun_id = id
    try:
        if name in calls.pulls:
            result = calls._serve_pull(name, arguments[0])
        else:
            result = calls.serve(name, arguments, calls._input_of(id) if has_input else None)
        if type(result) is tuple:
            calls_send(calls, FRAME_RESULT, (id, result))
        else:
            calls._follow(id, result)
    except Exception as error:
        calls._send_error(id, error)
    return 0


cdef int calls_end(PlainCalls calls, id, result) except -1:
    """Complete a call of this end, unless it was abandoned."""
    future = calls._calls.pop(id, None)
    if future is not None:
        calls._inputs.pop(id, None)
        future.set_result(result)
    return 0
