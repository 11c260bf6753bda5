"""Finds the boundaries between the elements of a JSON array that arrives in pieces, without parsing them.

A small state machine tracks only strings, escapes and bracket depth, and keeps its state from piece to piece. That is
enough to tell where an element ends, so the caller can give complete elements to the parser. Elements must be objects.
"""

cimport cython

from libc.stdint cimport uint8_t

from pynori_core.base import JsonError


@cython.final
cdef class ArrayFramer:
    """The state of the scan of one array. Pass every piece to `scan`, in order."""

    def __cinit__(self):
        self.state = FRAMING_START
        self.depth = 0
        self.count = 0

    @property
    def begun(self) :
        """The opening bracket has been seen."""
        return self.state != FRAMING_START

    @property
    def ended(self) :
        """The closing bracket has been seen."""
        return self.state == FRAMING_END

    @property
    def between(self) :
        """No element is open."""
        return self.state != FRAMING_ELEMENT and self.state != FRAMING_STRING and self.state != FRAMING_ESCAPE

    def scan(self, bytes data not None) :
        """Scan the next piece. Return the offset just after the last element that ends in it, or 0 if none does.

        Separators (whitespace, commas and the opening bracket) count as part of the element that follows them. Nothing
        after the closing bracket is read.
        Raises JsonError if the array contains anything but objects. The error's offset is relative to this piece.
        """
        cdef const uint8_t* text = <const uint8_t*>data
        cdef Py_ssize_t size = len(data)
        cdef Py_ssize_t cut = 0
        cdef Py_ssize_t failed
        with nogil:
            failed = scan_piece(self, text, size, &cut)
        if failed >= 0:
            raise JsonError("expected an array of objects", failed)
        return cut


cdef Py_ssize_t scan_piece(ArrayFramer framer, const uint8_t* text, Py_ssize_t size, Py_ssize_t* cut) noexcept nogil:
    """Run the state machine over a piece and set `cut`. Return the offset of an unexpected byte, or -1."""
    cdef FramingState state = framer.state
    cdef Py_ssize_t depth = framer.depth
    cdef Py_ssize_t count = framer.count
    cdef Py_ssize_t position = 0
    cdef Py_ssize_t failed = -1
    cdef uint8_t byte
    cdef uint32_t high = 0
    while position < size and state != FRAMING_END:
        if state == FRAMING_STRING:
            position += scan_plain(text + position, text + size - 1, &high)
        byte = text[position]
        if state == FRAMING_STRING:
            if byte == c'"':
                state = FRAMING_ELEMENT
            elif byte == c'\\':
                state = FRAMING_ESCAPE
        elif state == FRAMING_ELEMENT:
            if byte == c'"':
                state = FRAMING_STRING
            elif byte == c'{' or byte == c'[':
                depth += 1
            elif byte == c'}' or byte == c']':
                depth -= 1
                if depth == 0:
                    state = FRAMING_BETWEEN
                    count += 1
                    cut[0] = position + 1
        elif state == FRAMING_ESCAPE:
            state = FRAMING_STRING
        elif byte == c' ' or byte == c'\n' or byte == c'\r' or byte == c'\t':
            pass
        elif state == FRAMING_BETWEEN and byte == c'{':
            state = FRAMING_ELEMENT
            depth = 1
        elif state == FRAMING_BETWEEN and byte == c']':
            state = FRAMING_END
        elif state == FRAMING_START and byte == c'[':
            state = FRAMING_BETWEEN
        elif state != FRAMING_BETWEEN or byte != c',':
            failed = position
            break
        position += 1
    framer.state = state
    framer.depth = depth
    framer.count = count
    return failed
