"""Writes the documents of a scan as JSON, without a Python object for any of them.

A *scan* is an open walk over the documents of a snapshot. Each call of `write_scan` continues it, and returns the
next piece of the response. Only one thread may use a scan at a time.
"""

from pynori_core.base cimport E_NOT_FOUND, atomic_store64, compare_swap64
from pynori_core.documents cimport (
    FORM_FULL, SnapshotScan, Walk, item_write, snapshot_exception, store_keep_output, store_take_output, walk_next,
)

cdef enum:
    SHORT_SCAN_COUNT = 64          # so few documents are written with the GIL


def write_scan(SnapshotScan scan not None, size_t size_max, bytes before not None, bytes behind not None):
    """The JSON of the next documents, each between two texts, up to the one that reaches `size_max`; b"" at the end."""
    cdef Output* output = NULL
    cdef Span front = Span(before, len(before))
    cdef Span back = Span(behind, len(behind))
    cdef int code
    if scan.ended:
        return b""
    scan.owner.enter()
    if scan.gives_items or not compare_swap64(&scan.busy, 0, 1):
        scan.owner.leave()
        raise ValueError("this scan returns no documents, or another thread is using it")
    try:
        output = store_take_output(scan.owner.store)
        if scan.walk.left <= SHORT_SCAN_COUNT and not scan.walk.is_prefix:
            code = walk_write(&scan.walk, size_max, front, back, output)
        else:
            with nogil:
                code = walk_write(&scan.walk, size_max, front, back, output)
        if code == E_NOT_FOUND:
            scan.close()
        elif code != OK:
            raise snapshot_exception(&scan.view, code)
        return output_bytes(output)
    finally:
        if output != NULL:
            store_keep_output(scan.owner.store, output)
        atomic_store64(&scan.busy, 0)
        scan.owner.leave()


cdef int walk_write(Walk* walk, size_t size_max, Span before, Span behind, Output* output) noexcept nogil:
    cdef int code = OK
    while code == OK and output.size < size_max:
        code = walk_next(walk)
        if code == OK:
            output_append(output, before.data, before.size)
            code = item_write(&walk.snapshot.tables, &walk.item, FORM_FULL, output, NULL, NULL)
            output_append(output, behind.data, behind.size)
    return code
