"""Feed an index natively: documents of a snapshot, in etag order, through a program into a batch.

A FeedProgram evaluates one document at a time and gives its values to a FieldSink (field_value.pxd). FieldPaths
(paths.pxd) is the one for paths; compiled expressions derive their own. A TextAnalyzer cuts the strings of a text field
into tokens. All of it runs without the interpreter.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport ErrorDetail, Output
from pynori_core.documents cimport Item, Snapshot
from pynori_core.encoding cimport BlittableValue, FieldSink, FieldValue
from pynori_core.expressions cimport evaluate
from pynori_core.trees cimport RowScan

cdef enum:
    TEXT_GAP = 100                     # positions between two values of one text field
    FEED_ERRORS_MAX = 500              # documents whose error is kept by one call

cdef struct FeedDocument:
    Snapshot* snapshot                 # to load others from; the feeding thread's own view
    const Item* item
    BlittableValue root

# OK, or a code with `error` filled: the document then has no entry, and feeding goes on. E_NO_MEMORY ends it. E_BUSY
# declines the document: feeding ends before it.
ctypedef int (*EvaluateFunction)(void* state, const FeedDocument* document, const FieldSink* sink,
                                 ErrorDetail* error) noexcept nogil

cdef class FeedProgram:
    cdef EvaluateFunction evaluate     # set by who derives it; NULL: it cannot be fed
    cdef void* state                   # its first argument; used by one feed at a time
    cdef bint declines                 # it may decline documents, so not every text field needs a TextAnalyzer

cdef struct TokenSink:
    void* context
    int (*token)(void* context, const uint8_t* text, size_t size, uint32_t position) noexcept nogil

# Cuts a text into tokens, positions beginning at `first`; returns OK or the code that the sink answered. `next` becomes
# the position behind the last one.
ctypedef int (*AnalyzeFunction)(void* state, const uint8_t* text, size_t size, uint32_t first, const TokenSink* sink,
                                uint32_t* next) noexcept nogil

cdef class TextAnalyzer:
    cdef AnalyzeFunction analyze       # set by who derives it; safe in several threads
    cdef void* state

cdef struct Chosen:                    # documents that are fed in this order, in the place of all behind an etag
    const uint64_t* etags              # NULL: none are chosen
    size_t count

cdef struct Feed:                      # one call
    IndexBatch* batch
    IndexTrees* trees
    Snapshot* snapshot
    EvaluateFunction evaluate
    void* state
    AnalyzeFunction* analyzers         # by field number; NULL where there is none
    void** analyzer_states
    uint32_t* positions                # by field number: where the next value of a text field begins
    uint64_t since
    Chosen chosen
    uint64_t documents_max
    uint64_t bytes_max
    # results
    uint64_t last_etag
    uint64_t documents
    uint64_t failed
    bint more
    bint declined
    Output errors                      # u16 size, id, u16 size, message
    uint32_t errors_kept

# The sink that puts values into the feed's batch: of texts by the field's analyzer, of others as terms.
cdef int feed_emit(void* context, uint32_t field, const FieldValue* value) noexcept nogil
cdef int value_emit(uint32_t field, const BlittableValue* value, const FieldSink* sink) noexcept nogil

# The next row of a scan, or of the chosen ones. `documents`: how many are fed; one that is gone counts as fed.
cdef int feed_next(RowScan* scan, const Chosen* chosen, uint64_t* documents) noexcept nogil
# Of a memoryview of format "Q" that is not empty, or of None. Valid as long as the view is.
cdef Chosen chosen_of(object etags, uint64_t count_max) except *

# Reads the rows of one kind in a set, with etags above `since`, into the batch, without flushing it. Of a kind that is
# not indexed the batch gets the ids, whose entries go.
cdef int feed_items(Feed* feed, uint64_t set_id, uint8_t kind) noexcept nogil
