"""Serves the `load()` calls of a script in the script engine from a snapshot, without the GIL.

A script in a thread would otherwise wait for the GIL at each load. `ScriptLoads` passes a C callback to
`pynori_core.scripts` in a capsule. That callback returns LOAD_DONE with the JSON (null for a missing document),
LOAD_REFUSED if a limit on size is exceeded, or LOAD_LEFT to leave the load to Python.
"""

cimport cython
from cpython.pycapsule cimport PyCapsule_New
from libc.stdint cimport uint8_t

from pynori_core.base cimport E_NOT_FOUND, E_TOO_LARGE, OK, Output, output_clear, output_init, output_release
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, VECTOR_TEXT_MAX, DocumentSnapshot, Snapshot, identifier_key, snapshot_view,
    snapshot_write,
)
from pynori_core.script_loader cimport LOAD_DONE, LOAD_LEFT, LOAD_REFUSED, LoadOutcome, ScriptLoader

cdef struct SnapshotLoader:
    ScriptLoader base                  # comes first, so that its address is that of the whole
    Snapshot* snapshot                 # NULL outside of the `with` block
    Output json
    size_t document_bytes_max
    size_t load_cost_bytes
    Py_ssize_t left_bytes


@cython.final
cdef class ScriptLoads:
    """A context manager that gives the capsule for `Interpreter.call`, which must not be used after the block.

    The calls within one block may load `total_bytes_max`, each document counting `load_cost_bytes` beside its size.
    """
    cdef SnapshotLoader loader
    cdef DocumentSnapshot documents
    cdef size_t total_bytes_max

    def __cinit__(self, DocumentSnapshot documents not None, size_t document_bytes_max, size_t total_bytes_max,
                  size_t load_cost_bytes):
        self.documents = documents
        self.total_bytes_max = total_bytes_max
        self.loader.base.load = snapshot_load
        self.loader.document_bytes_max = document_bytes_max
        self.loader.load_cost_bytes = load_cost_bytes
        output_init(&self.loader.json, 0)

    def __dealloc__(self):
        output_release(&self.loader.json)

    def __enter__(self):
        if self.loader.snapshot != NULL:
            raise RuntimeError("the loads of a script are in use already")
        capsule = PyCapsule_New(&self.loader.base, "ScriptLoader", NULL)
        self.documents.enter()
        self.loader.snapshot = &self.documents.snapshot
        self.loader.left_bytes = <Py_ssize_t>self.total_bytes_max
        return capsule

    def __exit__(self, *failure):
        if self.loader.snapshot != NULL:
            self.loader.snapshot = NULL
            self.documents.leave()


cdef LoadOutcome snapshot_load(ScriptLoader* base, const char* id, size_t id_size) noexcept nogil:
    cdef SnapshotLoader* loader = <SnapshotLoader*>base
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size
    cdef Snapshot view
    cdef int code
    if loader.snapshot == NULL or not 0 < id_size <= ID_SIZE_MAX:
        return LOAD_LEFT
    if loader.left_bytes < 0:
        return LOAD_REFUSED
    snapshot_view(loader.snapshot, &view)
    output_clear(&loader.json)
    code = snapshot_write(&view, key, identifier_key(<const uint8_t*>id, id_size, key), loader.document_bytes_max,
                          &loader.json, vector_text, &vector_size)
    loader.left_bytes -= loader.json.size + loader.load_cost_bytes
    if code == E_TOO_LARGE or loader.json.size > loader.document_bytes_max:
        return LOAD_REFUSED
    if code == E_NOT_FOUND:
        base.json = "null"
        base.json_size = 4
    elif code == OK:
        base.json = <const char*>loader.json.data
        base.json_size = loader.json.size
    else:
        return LOAD_LEFT
    return LOAD_DONE
