"""Locates large objects in a JSON text, by the names of the properties that hold them.

This serves a reader that keeps those values as text anyway, and so need not decode them. The search only validates
each object and measures it. It ends at the first invalid one, or after LARGE_OBJECTS_MAX.
"""

cdef enum:
    LARGE_OBJECTS_MAX = 64


def large_objects(bytes text not None, tuple names not None, size_t size_bytes_min):
    """Start and end of the valid objects of at least that size which are values of properties with these names."""
    cdef bytes listed = b"".join([b'"%b"' % name for name in names])
    cdef Span whole = Span(text, len(text))
    cdef Span wanted = Span(listed, len(listed))
    cdef Span found[LARGE_OBJECTS_MAX]
    cdef CommandReader reader
    cdef int count
    builders_borrow(&reader.builders)
    reader.here, reader.end = whole.data, whole.data + whole.size
    with nogil:
        count = objects_find(&reader, wanted, size_bytes_min, found)
    builders_return(&reader.builders)
    return [(found[index].data - whole.data, found[index].data - whole.data + found[index].size)
            for index in range(count)]


cdef int objects_find(CommandReader* reader, Span names, size_t size_bytes_min, Span* found) noexcept nogil:
    cdef const uint8_t* start
    cdef size_t size = 0
    cdef int count = 0
    while count < LARGE_OBJECTS_MAX:
        start = <const uint8_t*>memchr(reader.here, c'"', reader.end - reader.here)
        if start == NULL:
            break
        reader.here = start + 1
        while reader.here < reader.end and reader.here[0] != c'"':
            reader.here += 2 if reader.here[0] == c'\\' else 1
        if reader.here >= reader.end:
            break
        reader.here += 1
        if is_listed(names, Span(start, reader.here - start)) and passes(reader, c':') and next_byte(reader) == c'{':
            if json_parse(reader.builders.other, reader.here, reader.end - reader.here, JSON_PREFIX, &size, NULL) != OK:
                break
            if size >= size_bytes_min:
                found[count] = Span(reader.here, size)
                count += 1
            reader.here += size
    return count


cdef bint is_listed(Span names, Span name) noexcept nogil:
    """Return whether `name` occurs in the concatenated `names`. All of them include their quotes."""
    cdef size_t offset = 0
    while name.size > 2 and offset + name.size <= names.size:
        if memcmp(names.data + offset, name.data, name.size) == 0:
            return True
        offset += 1
    return False
