"""Reads plain requests, which are nearly all that clients send, without the callbacks of a general parser.

A request is plain if it is HTTP/1.1 in its strictest spelling: a common method, a path, printable ASCII, no field
twice, a Host of this server, one way to end the body, and no field that asks for more than one response. The reader
refuses nothing. Whatever is not plain is left to llhttp and `check_head`, which accept each plain request with the same
result.

The *head* of a request is its request line and its header *fields*. Clients send nearly the same head each time, so
the reader remembers the last one. An identical block of fields reuses the same dict, and otherwise each line that is
unchanged at its position is reused.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.unicode cimport PyUnicode_DecodeASCII

cdef enum:
    TARGET_BYTES_MAX = 8192            # of the request target, and of one field of a plain request
    HEAD_BYTES_MAX = 32768             # of target and fields together
    FIELDS_MAX = 100
    LINES_KEPT = 24                    # of the last head
    LENGTH_DIGITS_MAX = 7
    CHUNK_DIGITS_MAX = 5
    CHUNKED = -1                       # in the place of a length

cdef enum FieldRole:
    ORDINARY, HOST, LENGTH, CODING, CLOSE, UNUSUAL

cdef enum Arrival:
    NOT_PLAIN, INCOMPLETE, COMPLETE

cdef tuple METHODS = ("GET", "POST", "PUT", "HEAD", "DELETE", "PATCH")
cdef frozenset UNUSUAL_FIELDS = frozenset((b"expect", b"upgrade", b"origin", b"proxy-connection"))


@cython.final
@cython.internal
@cython.no_gc
@cython.freelist(8)
cdef class FieldLine:
    cdef bytes text                    # with its line end
    cdef bytes name
    cdef bytes value
    cdef FieldRole role


@cython.final
@cython.internal
cdef class PlainReader:
    """Reads the plain requests of one listener, reusing what it has parsed of the previous head."""

    cdef list lines
    cdef bytes block                   # all field lines of the last plain head, and the empty line; or None
    cdef dict fields                   # of that block; its requests share them, so nobody changes them
    cdef bint keep_alive               # of that block
    cdef str path                      # of the last request
    cdef Py_ssize_t body_offset        # of the last request
    cdef Py_ssize_t length             # of its body, or CHUNKED
    cdef object is_own_host            # says whether the server has the name in a Host field; None: it has any name
    cdef bytes own_host                # the last value for which that has returned True

    def __cinit__(self):
        self.lines = []
        self.path = ""

    cdef bint read_head(self, bytes data, RequestBase request) except -1:
        """Give the request its method, path, query string and fields. False: the head is not plain and complete."""
        cdef const char* text = data
        cdef const char* end = text + min(len(data), <Py_ssize_t>HEAD_BYTES_MAX // 2)
        cdef const char* here = self.read_line(text, end, request)
        if here == NULL:
            return False
        if not (self.block is not None and begins_with(here, end, self.block)) and not self.read_block(here, end):
            return False
        self.body_offset = here + len(self.block) - text
        request.fields = self.fields
        request.keep_alive = self.keep_alive
        return True

    cdef bint read_block(self, const char* text, const char* end) except -1:
        cdef const char* here = text
        cdef dict fields = {}
        cdef Py_ssize_t count = 0
        cdef int roles = 0
        cdef FieldLine line
        self.block = None
        self.length = 0
        while end - here >= 2 and here[0] != c"\r":
            line = self.field_line(count, here, end)
            if line is None or line.role == UNUSUAL or count == FIELDS_MAX:
                return False
            if line.role == HOST and not self.accepts_host(line.value):
                return False
            if line.role == LENGTH or line.role == CODING:
                self.length = int(line.value) if line.role == LENGTH else CHUNKED
            roles |= 1 << line.role
            fields[line.name] = line.value
            here += len(line.text)
            count += 1
        if end - here < 2 or here[1] != c"\n" or len(fields) != count:
            return False
        if not roles & (1 << HOST) or (roles & (1 << LENGTH) and roles & (1 << CODING)):
            return False
        self.block, self.fields, self.keep_alive = text[:here + 2 - text], fields, not roles & (1 << CLOSE)
        return True

    cdef bint accepts_host(self, bytes host) except -1:
        if self.is_own_host is None or host == self.own_host:
            return True
        if not self.is_own_host(host):
            return False
        self.own_host = host
        return True

    cdef const char* read_line(self, const char* text, const char* end, RequestBase request) except? NULL:
        """Parse the request line into `request`. Return the position after it, or NULL if it is not plain."""
        cdef const char* target = first_of(text, end, c" ") + 1
        cdef const char* here = target
        cdef const char* path_end
        while here < end and c" " < here[0] <= c"~" and here[0] != c"#":
            here += 1
        if end - here < 11 or here - target > TARGET_BYTES_MAX or target[0] != c"/":
            return NULL
        if memcmp(here, b" HTTP/1.1\r\n", 11) != 0:
            return NULL
        for method in METHODS:
            if spells(<str>method, text, target - 1 - text):
                request.method = <str>method
                break
        else:
            return NULL
        path_end = first_of(target, here, c"?")
        if not spells(self.path, target, path_end - target):
            self.path = PyUnicode_DecodeASCII(target, path_end - target, NULL)
        request.path = self.path
        request.query_text = PyUnicode_DecodeASCII(path_end + 1, here - path_end - 1, NULL) if path_end < here else ""
        return here + 11

    cdef FieldLine field_line(self, Py_ssize_t position, const char* text, const char* end):
        cdef FieldLine line
        if position < len(self.lines):
            line = <FieldLine>self.lines[position]
            if begins_with(text, end, line.text):
                return line
        line = field_read(text, end)
        if line is not None and position < len(self.lines):
            self.lines[position] = line
        elif line is not None and position < LINES_KEPT:
            self.lines.append(line)
        return line

    cdef int read_body(self, bytes data, RequestBase request) except -1:
        """Give the request its body, if `data` ends with it. Returns an Arrival."""
        cdef Py_ssize_t size = len(data) - self.body_offset
        if self.length == CHUNKED:
            return chunks_read(<const char*>data + self.body_offset, <const char*>data + len(data), request)
        if size != self.length:
            return INCOMPLETE if size < self.length else NOT_PLAIN
        request.body = data[self.body_offset:] if size else b""
        return COMPLETE


cdef inline bint begins_with(const char* text, const char* end, bytes start) except -1:
    return len(start) <= end - text and memcmp(text, <const char*>start, len(start)) == 0


cdef inline bint spells(str wanted, const char* text, Py_ssize_t size) except -1:
    """Return whether the bytes equal `wanted`, which must be ASCII."""
    return len(wanted) == size and memcmp(PyUnicode_AsUTF8AndSize(wanted, NULL), text, size) == 0


cdef FieldLine field_read(const char* text, const char* end):
    """Parse one header line. Return None unless it is plain and complete."""
    cdef const char* name_end = text
    cdef const char* value
    cdef const char* here
    cdef FieldLine line
    cdef Py_ssize_t index
    while name_end < end and (is_letter_or_digit(name_end[0]) or name_end[0] == c"-"):
        name_end += 1
    if name_end == text or end - name_end < 4 or name_end[0] != c":":
        return None
    value = here = name_end + 1 + (name_end[1] == c" ")
    while here < end and c" " <= here[0] <= c"~":
        here += 1
    if end - here < 2 or here[0] != c"\r" or here[1] != c"\n" or here - text + 4 > TARGET_BYTES_MAX:
        return None
    if here > value and (value[0] == c" " or (here - 1)[0] == c" "):
        return None
    line = FieldLine.__new__(FieldLine)
    line.text = text[:here + 2 - text]
    line.value = value[:here - value]
    line.name = PyBytes_FromStringAndSize(NULL, name_end - text)
    for index in range(name_end - text):
        PyBytes_AS_STRING(line.name)[index] = lower_case(text[index])
    line.role = field_role(line.name, line.value)
    return line


cdef FieldRole field_role(bytes name, bytes value) except *:
    cdef char byte
    if name == b"content-length":
        return LENGTH if value.isdigit() and len(value) <= LENGTH_DIGITS_MAX else UNUSUAL
    if name == b"host":
        for byte in value:
            if not is_letter_or_digit(byte) and byte not in b".-_:[]":
                return UNUSUAL
        return HOST if value else UNUSUAL
    if name == b"transfer-encoding":
        return CODING if value == b"chunked" else UNUSUAL
    if name == b"connection":
        return ORDINARY if value.lower() == b"keep-alive" else CLOSE if value.lower() == b"close" else UNUSUAL
    return UNUSUAL if name in UNUSUAL_FIELDS else ORDINARY


cdef inline bint is_letter_or_digit(char byte) noexcept nogil:
    return c"a" <= lower_case(byte) <= c"z" or c"0" <= byte <= c"9"


cdef int chunks_read(const char* here, const char* end, RequestBase request) except -1:
    """Read a chunked body, which is plain only without extensions and trailers. Return an Arrival."""
    cdef list chunks = []
    cdef const char* start
    cdef Py_ssize_t size
    while True:
        start, size = here, 0
        while here < end and here - start < CHUNK_DIGITS_MAX and hex_value(here[0]) >= 0:
            size = 16 * size + hex_value(here[0])
            here += 1
        if here == end:
            return INCOMPLETE
        if here == start or end - here < 2 or memcmp(here, b"\r\n", 2) != 0:
            return NOT_PLAIN
        if end - here < size + 4:
            return INCOMPLETE if size else NOT_PLAIN
        if memcmp(here + 2 + size, b"\r\n", 2) != 0:
            return NOT_PLAIN
        if size == 0:
            request.body = b"".join(chunks)
            return COMPLETE if here + 4 == end else NOT_PLAIN
        chunks.append(here[2:2 + size])
        here += size + 4
