"""What a handler can return, and the functions that turn it into bytes.

A `Response` is complete. A `Deferred` stands for a response that will be made from the result of a future.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.string cimport memcpy
from libc.stdint cimport uint8_t

from pynori_core.base cimport Output, output_append, output_decimal

cdef bytes JSON_TYPE = b"application/json; charset=utf-8"
JSON = JSON_TYPE


@cython.final
@cython.no_gc
@cython.freelist(8)
cdef class Response:
    """Status, body and further header fields (each a whole line with its line end)."""

    cdef public int status
    cdef public bytes body
    cdef public bytes fields
    cdef public bytes content_type
    cdef public bint close             # close the connection after this response, and say so
    cdef public bint is_encodable      # the body may be compressed; not where a range counts its bytes

    def __cinit__(self):
        self.is_encodable = True

    def __init__(self, int status=200, bytes body not None=b"", bytes fields not None=b"",
                 bytes content_type not None=JSON_TYPE, bint close=False):
        self.status = status
        self.body = body
        self.fields = fields
        self.content_type = content_type
        self.close = close


@cython.final
cdef class Deferred:
    """A reply that `render` makes of the future's result. A failed future becomes the error's response.

    recover: a coroutine function that gets the error of a failed future instead, and gives the response.
    """

    cdef public object future
    cdef public object render
    cdef public object recover

    def __init__(self, future, render, recover=None):
        self.future = future
        self.render = render
        self.recover = recover


cpdef bytes etag_field(str etag):
    """The ETag line: always in double quotes. Change vectors and hashes are ASCII without quotes."""
    cdef Py_ssize_t size
    cdef const char* text = PyUnicode_AsUTF8AndSize(etag, &size)
    cdef bytes line = PyBytes_FromStringAndSize(NULL, size + 10)
    append(append(append(PyBytes_AS_STRING(line), b'ETag: "', 7), text, size), b'"\r\n', 3)
    return line


def tagged_response(RequestBase request not None, bytes body not None, str etag not None):
    """A 200 with this body and etag, or a 304 if the client has it."""
    cdef Response response = Response.__new__(Response)
    cdef bint is_cached = b"if-none-match" in request.fields and request.has_cached(etag)
    response.status = 304 if is_cached else 200
    response.body = b"" if is_cached else body
    response.fields = etag_field(etag)
    response.content_type = JSON_TYPE
    return response


cdef bytes message_of(bytes head, Py_ssize_t length, bytes fields, bytes body):
    """Join the parts of a message, with `length` as its Content-Length, or without that field if it is negative."""
    cdef uint8_t room[48]
    cdef Output line = Output(&room[0], 0, sizeof(room), sizeof(room), 0, False)  # it fits, so it never grows
    cdef bytes message
    cdef char* here
    if length >= 0:
        output_append(&line, b"Content-Length: ", 16)
        output_decimal(&line, length)
        output_append(&line, b"\r\n", 2)
    message = PyBytes_FromStringAndSize(NULL, len(head) + line.size + len(fields) + 2 + len(body))
    here = append(append(PyBytes_AS_STRING(message), head, len(head)), <const char*>room, line.size)
    append(append(append(here, fields, len(fields)), b"\r\n", 2), body, len(body))
    return message


cdef inline char* append(char* here, const char* text, Py_ssize_t size) noexcept nogil:
    memcpy(here, text, size)
    return here + size


def result_member(Response response not None, bint is_first):
    """Return a response as the JSON of one result of a multi-get, or None if it has fields other than an ETag."""
    cdef bytes fields = response.fields
    cdef const char* lines = fields
    cdef Py_ssize_t etag_size = len(fields) - 10
    cdef bint has_body = response.body and response.status != 304 and response.content_type == JSON_TYPE
    cdef bytes body = response.body if has_body else b"null"
    cdef char status[3]
    cdef bytes member
    cdef char* here
    if fields and (etag_size < 0 or memcmp(lines, b'ETag: "', 7)
                   or first_of(lines, lines + len(fields), c"\n") != lines + len(fields) - 1):
        return None
    status[:] = [c"0" + response.status // 100, c"0" + response.status // 10 % 10, c"0" + response.status % 10]
    member = PyBytes_FromStringAndSize(NULL, 42 - is_first + len(body) + (etag_size + 13 if fields else 0))
    here = append(PyBytes_AS_STRING(member), <const char*>b',{"Result":' + is_first, 11 - is_first)
    here = append(append(append(here, body, len(body)), b',"StatusCode":', 14), status, 3)
    here = append(here, b',"Headers":{', 12)
    if fields:
        here = append(append(append(here, b'"ETag":"\\"', 10), lines + 7, etag_size), b'\\""', 3)
    append(here, b"}}", 2)
    return member
