"""`RequestBase`: the attributes of a request, with access to its query string and its If-None-Match field.

The query string is parsed when it is first needed, and its keys are lowered. A missing or invalid value is reported
through the `refuse_*` methods of the Python subclass, which raise.
"""

from cpython.mem cimport PyMem_Free, PyMem_Malloc
from cpython.unicode cimport PyUnicode_AsUTF8AndSize, PyUnicode_DecodeUTF8
from libc.stdint cimport INT64_MAX
from libc.string cimport memchr, memcmp
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

cdef enum:
    NUMBER_CHARACTERS_MAX = 20         # of a 64-bit integer with its sign

cdef frozenset TRUE_WORDS = frozenset(("true", "1", "yes"))
cdef frozenset FALSE_WORDS = frozenset(("false", "0", "no", ""))


cdef class RequestBase:
    """The base of `pynori.http.core.request.Request`, which defines what is called here on self."""

    cdef public object listener
    cdef public object caller
    cdef public str method
    cdef public str path               # as sent, still percent-encoded
    cdef public str query_text
    cdef public dict fields            # by lower-case name
    cdef public object route
    cdef public str database_name      # decoded; "" where the route names none
    cdef public object body
    cdef public double began_us
    cdef public object values          # of a long body that a thread has read
    cdef public object stream          # the body of a route with Body.STREAM
    cdef public object claim           # of a large body
    cdef public object audit_line
    cdef public bint keep_alive
    cdef public bint accepts_chunks    # A client of HTTP/1.0 does not.
    cdef public bint unread            # a part of it will never be read
    cdef dict parsed_query

    def __cinit__(self):
        self.began_us = now_us()
        self.keep_alive = True
        self.accepts_chunks = True

    def __init__(self, listener, caller, str method not None, str path not None, str query_text not None,
                 dict fields not None, route, str database_name not None, body):
        self.listener = listener
        self.caller = caller
        self.method = method
        self.path = path
        self.query_text = query_text
        self.fields = fields
        self.route = route
        self.database_name = database_name
        self.body = body

    @property
    def query(self):
        """The keys of the query string in lower case, each with its values in order."""
        return request_query(self)

    def text(self, key, default=""):
        """The first value of a query key; `key` in lower case."""
        values = request_query(self).get(key)
        return values[0] if values else default

    def texts(self, key):
        """All values of a query key."""
        return request_query(self).get(key) or []

    def required(self, key):
        """The first value of a query key that must be there and not empty."""
        cdef str value = request_text(self, key)
        if not value:
            self.refuse_missing(key)
        return value

    def number(self, key, default, minimum=0, maximum=INT64_MAX):
        """A query key as an integer within bounds; missing or empty gives the default."""
        cdef str text = request_text(self, key).strip()
        if not text:
            return default
        value = integer_of(text)
        if value is None:
            self.refuse_value(key, f"must be a number, got '{text[:40]}'")
        if not minimum <= value <= maximum:
            self.refuse_value(key, f"must be between {minimum} and {maximum}, got {value}")
        return value

    def flag(self, key, default=False):
        """A query key as a boolean in any of the spellings that clients use; a key without a value is true."""
        cdef str word
        if key not in request_query(self):
            return default
        word = request_text(self, key).strip().lower()
        if word in TRUE_WORDS:
            return True
        if word not in FALSE_WORDS:
            self.refuse_value(key, f"must be true or false, got '{word[:40]}'")
        return word == "" and f"{key}=" not in self.query_text.lower()

    def has_cached(self, str etag not None):
        """Whether `If-None-Match` asks for a 304 in place of a response with this etag."""
        cdef bytes given = self.fields.get(b"if-none-match")
        cdef const char* text
        cdef const char* wanted
        cdef Py_ssize_t size, wanted_size
        if given is None:
            return False
        text, size = given, len(given)
        if size < 4 or text[0] != c'"' or memchr(text + 1, c'"', size - 1) != text + size - 1:
            return self.lists_etag(etag)
        wanted = PyUnicode_AsUTF8AndSize(etag, &wanted_size)
        return wanted_size == size - 2 and memcmp(text + 1, wanted, wanted_size) == 0


cpdef double now_us() noexcept nogil:
    """Microseconds of the monotonic clock."""
    cdef timespec moment
    clock_gettime(CLOCK_MONOTONIC, &moment)
    return moment.tv_sec * 1e6 + moment.tv_nsec / 1e3


cdef dict request_query(RequestBase request):
    if request.parsed_query is None:
        try:
            request.parsed_query = query_read(request.query_text)
        except UnicodeDecodeError as error:
            request.refuse_escapes(error.object)
    return request.parsed_query


cdef str request_text(RequestBase request, key):
    """Return the first value of a query key, or "" if it has none."""
    cdef list values = request_query(request).get(key)
    return values[0] if values else ""


cdef object integer_of(str text):
    """Return the integer that a string spells in ASCII digits, or None."""
    if len(text) > NUMBER_CHARACTERS_MAX or not text.isascii() or "_" in text:
        return None
    try:
        return int(text)
    except ValueError:
        return None


cdef dict query_read(str query_text):
    """Parse a query string into lists of values by key. Any syntax is accepted; only invalid UTF-8 raises."""
    cdef dict query = {}
    cdef Py_ssize_t size
    cdef const char* here = PyUnicode_AsUTF8AndSize(query_text, &size)
    cdef const char* end = here + size
    cdef const char* pair_end
    cdef const char* key_end
    cdef char* room = <char*>PyMem_Malloc(size + 1)
    if room == NULL:
        raise MemoryError
    try:
        while here < end:
            pair_end = first_of(here, end, c"&")
            key_end = first_of(here, pair_end, c"=")
            value = PyUnicode_DecodeUTF8(room, unescaped(key_end + 1, pair_end, room), NULL)
            key = key_text(room, unescaped(here, key_end, room, False))
            if key:
                values = query.get(key)
                if values is None:
                    query[key] = [value]
                else:
                    (<list>values).append(value)
            here = pair_end + 1
    finally:
        PyMem_Free(room)
    return query


cdef inline const char* first_of(const char* here, const char* end, char wanted) noexcept nogil:
    """Return the first occurrence of a byte, or `end` if there is none."""
    cdef const char* found = <const char*>memchr(here, wanted, end - here)
    return end if found == NULL else found


cdef Py_ssize_t unescaped(const char* here, const char* end, char* target, bint plus_is_space=True) noexcept nogil:
    """Decode percent escapes into `target`, and give the size. A malformed escape stays as it is."""
    cdef Py_ssize_t size = 0
    while here < end:
        if here[0] == c"%" and end - here > 2 and hex_value(here[1]) >= 0 and hex_value(here[2]) >= 0:
            target[size] = <char>(16 * hex_value(here[1]) + hex_value(here[2]))
            here += 3
        else:
            target[size] = c" " if here[0] == c"+" and plus_is_space else here[0]
            here += 1
        size += 1
    return size


cdef inline int hex_value(char digit) noexcept nogil:
    if c"0" <= digit <= c"9":
        return digit - c"0"
    return (digit | 0x20) - c"a" + 10 if c"a" <= (digit | 0x20) <= c"f" else -1


cdef str key_text(char* text, Py_ssize_t size):
    """Decode a query key in lower case, without the `?`, `+` and spaces that some clients put around it."""
    cdef Py_ssize_t index
    while size and text[0] in b"? +":
        text += 1
        size -= 1
    while size and text[size - 1] in b"? +":
        size -= 1
    for index in range(size):
        if text[index] & 0x80:
            return PyUnicode_DecodeUTF8(text, size, NULL).lower()
        text[index] = lower_case(text[index])
    return PyUnicode_DecodeUTF8(text, size, NULL)


cdef inline char lower_case(char letter) noexcept nogil:
    return letter | 0x20 if c"A" <= letter <= c"Z" else letter
