"""Collects the matches of a filter whose script is not simple, so that the script engine tests many in one call.

Each match that meets the native condition becomes a line as `run_many` in prelude.js takes it. Python is called once
for a batch, and returns a line with the value of each call that was plain (pynori/js/many.py). A batch may reach beyond
the end of the page, so a missing value matters only if the page needs that match.
"""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memchr, memcmp

from pynori_core.base cimport E_BUSY, OK, Output, output_append, output_byte, output_clear, output_init, output_release
from pynori_core.documents cimport DocumentSnapshot, Item

cdef enum:
    BATCH_CALLS_MAX = 64               # SCRIPT_SHORT_CALLS_MAX in limits.py
    BATCH_SIZE_BYTES = 57344           # SCRIPT_MANY_SIZE_BYTES; the line that reaches it is the last one

cdef struct Candidate:                 # a match that waits for the script
    Item item                          # set only without an index
    size_t position                    # as `result_write` takes it
    uint64_t rejected_before           # matches since the previous candidate that have failed the native condition

cdef struct ScriptBatch:
    void* caller                       # a BatchCaller. NULL: the filter has no such script, and the rest is not set up
    Output candidates                  # a Candidate for each line
    Output lines
    Output values                      # the lines that the last call has returned
    size_t values_offset               # of the line break before the first of those that is not read yet
    size_t count                       # of the candidates
    uint64_t rejected_after            # matches after the last candidate
    uint64_t decided_count             # candidates of earlier batches


@cython.final
cdef class BatchCaller:
    """The Python side of the batches of one run."""
    cdef object run_lines
    cdef object error                  # what it has raised, for the end of the run


cdef BatchCaller script_batch_open(ScriptBatch* batch, DocumentFilter condition, DocumentSnapshot documents):
    """Set up a ScriptBatch that is all zero. The caller keeps the result alive."""
    cdef BatchCaller caller = BatchCaller.__new__(BatchCaller)
    caller.run_lines = condition.open_batches(documents)
    output_init(&batch.candidates, 0)
    output_init(&batch.lines, 0)
    output_init(&batch.values, 0)
    batch.caller = <void*>caller
    return caller


cdef object batch_caller_take_error(BatchCaller caller):
    error = caller.error
    caller.error = None
    return error


cdef void script_batch_close(ScriptBatch* batch) noexcept nogil:
    if batch.caller != NULL:
        output_release(&batch.candidates)
        output_release(&batch.lines)
        output_release(&batch.values)


cdef void script_batch_begin_line(ScriptBatch* batch) noexcept nogil:
    """Begin the line of a candidate. The caller appends the JSON of its document or group to `lines`."""
    if batch.count:
        output_byte(&batch.lines, c'\n')
    output_byte(&batch.lines, c'[')


cdef int script_batch_end_line(ScriptBatch* batch, const Output* outcomes, const Item* item,
                               size_t position) noexcept nogil:
    """Complete the line with the outcomes of the conditions within the script, and note its candidate."""
    cdef Candidate candidate
    if item != NULL:
        candidate.item = item[0]
    candidate.position = position
    candidate.rejected_before = batch.rejected_after
    output_append(&batch.candidates, &candidate, sizeof(Candidate))
    output_byte(&batch.lines, c',')
    output_append(&batch.lines, outcomes.data, outcomes.size)
    output_byte(&batch.lines, c']')
    batch.rejected_after = 0
    batch.count += 1
    return batch.candidates.failure or batch.lines.failure


cdef bint script_batch_is_full(const ScriptBatch* batch, uint64_t take, uint64_t passed) noexcept nogil:
    """Return whether the batch is at its limit, or fills the page if its candidates pass as often as earlier ones."""
    if batch.count == BATCH_CALLS_MAX or batch.lines.size >= BATCH_SIZE_BYTES:
        return True
    return take != 0 and batch.count * (passed + 1) >= (take - passed) * (batch.decided_count + 1)


cdef int script_batch_run(ScriptBatch* batch) noexcept with gil:
    """Run the script over the lines. Return E_BUSY if Python raises an error, which the caller object keeps."""
    cdef BatchCaller caller = <BatchCaller>batch.caller
    cdef bytes values
    try:
        values = <bytes?>caller.run_lines(batch.lines.data[:batch.lines.size])
    except BaseException as error:
        caller.error = error
        return E_BUSY
    output_clear(&batch.values)
    output_append(&batch.values, <const char*>values, len(values))
    batch.values_offset = 0
    return batch.values.failure


cdef int script_batch_next(ScriptBatch* batch, bint* passes) noexcept nogil:
    """Read whether the next candidate passes. Return E_BUSY if its call was not plain."""
    cdef size_t start = batch.values_offset + 1
    cdef const uint8_t* line_end
    if start >= batch.values.size:
        return E_BUSY
    line_end = <const uint8_t*>memchr(batch.values.data + start, c'\n', batch.values.size - start)
    batch.values_offset = batch.values.size if line_end == NULL else <size_t>(line_end - batch.values.data)
    if batch.values_offset == start:
        return E_BUSY
    passes[0] = batch.values_offset - start == 4 and memcmp(batch.values.data + start, b"true", 4) == 0
    return OK


cdef void script_batch_clear(ScriptBatch* batch) noexcept nogil:
    batch.decided_count += batch.count
    batch.count = 0
    batch.rejected_after = 0
    output_clear(&batch.candidates)
    output_clear(&batch.lines)
