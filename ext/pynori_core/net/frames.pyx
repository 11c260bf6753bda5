"""`Frames`, the base class of a channel between two nodes: it cuts bytes into frames, and joins frames for sending.

`pynori/runtime/net/channel.py` has the format, and the subclass that defines what is called here on self.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy

cdef enum:
    FRAME_SIZE_BYTES = 4               # of the field with the size of the rest
    FRAME_HEAD_BYTES = 6               # with the kind and the flags
    FRAME_KEEP_ALIVE = 0
    FRAME_COMPRESSED = 1
    FRAME_JOINED_BYTES_MAX = 65536     # a larger payload is handed to the transport without a copy


cdef class Frames:
    """Belongs to one event loop."""

    cdef public object _receive        # gets the kind and the payload of each frame
    cdef readonly object _loop
    cdef public object _transport      # None unless it is connected
    cdef public double _heard_at       # by the time of the loop
    cdef public double _sent_at
    cdef Py_ssize_t payload_bytes_max
    cdef bytearray incomplete          # the beginning of a frame
    cdef list unsent                   # the frames of `send_soon`
    cdef bint is_receiving             # `data_received` will send those when it ends

    def __init__(self, receive, loop, Py_ssize_t payload_bytes_max):
        self._receive = receive
        self._loop = loop
        self._heard_at = self._sent_at = loop.time()
        self.payload_bytes_max = payload_bytes_max
        self.incomplete = bytearray()
        self.unsent = []

    def send_soon(self, uint8_t kind, bytes payload not None):
        """Send a frame with the others of this turn of the event loop, in one system call.

        Frames of `send` may overtake it, so a channel uses only one of the two.
        """
        if len(payload) >= FRAME_JOINED_BYTES_MAX:
            self._flush()
            self.send_packed(kind, 0, payload)
            return
        if not self.unsent and not self.is_receiving:
            self._loop.call_soon(self._flush)
        self.unsent.append(frame_of(kind, payload))

    def _flush(self):
        if not self.unsent:
            return
        data = b"".join(self.unsent)
        self.unsent = []
        if self._transport is not None and not self._transport.is_closing():
            self._sent_at = self._loop.time()
            self._transport.write(data)

    def data_received(self, data):
        self._heard_at = self._loop.time()
        self.is_receiving = True
        try:
            self.incomplete += data
            frames_take(self)
        finally:
            self.is_receiving = False
            self._flush()


cdef bytes frame_of(uint8_t kind, bytes payload):
    cdef uint32_t size = <uint32_t>len(payload) + FRAME_HEAD_BYTES - FRAME_SIZE_BYTES
    cdef bytes frame = PyBytes_FromStringAndSize(NULL, FRAME_HEAD_BYTES + len(payload))
    cdef char* head = PyBytes_AS_STRING(frame)
    memcpy(head, &size, FRAME_SIZE_BYTES)
    head[FRAME_SIZE_BYTES] = <char>kind
    head[FRAME_SIZE_BYTES + 1] = 0
    memcpy(head + FRAME_HEAD_BYTES, PyBytes_AS_STRING(payload), len(payload))
    return frame


cdef int frames_take(Frames frames) except -1:
    """Pass each complete frame to the receiver. A bad frame closes the channel."""
    cdef Py_ssize_t offset = 0
    cdef Py_ssize_t payload_size
    cdef const char* head
    cdef uint32_t size
    cdef uint8_t kind, flags
    while len(frames.incomplete) - offset >= FRAME_HEAD_BYTES:
        head = <const char*>frames.incomplete + offset
        memcpy(&size, head, FRAME_SIZE_BYTES)
        payload_size = <Py_ssize_t>size + FRAME_SIZE_BYTES - FRAME_HEAD_BYTES
        if not 0 <= payload_size <= frames.payload_bytes_max:
            frames.close(f"a frame of {size} bytes")
            return 0
        if len(frames.incomplete) - offset < FRAME_HEAD_BYTES + payload_size:
            break
        offset += FRAME_HEAD_BYTES + payload_size
        kind = <uint8_t>head[FRAME_SIZE_BYTES]
        flags = <uint8_t>head[FRAME_SIZE_BYTES + 1]
        if kind == FRAME_KEEP_ALIVE:
            continue
        payload = PyBytes_FromStringAndSize(head + FRAME_HEAD_BYTES, payload_size)
        try:
            frames._receive(kind, frames._unpack(payload) if flags & FRAME_COMPRESSED else payload)
        except frames._frame_errors as error:
            frames.close(f"a frame of kind {kind} that cannot be processed: {error}")
            return 0
    del frames.incomplete[:offset]
    return 0
