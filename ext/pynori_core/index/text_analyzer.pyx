"""Adapts the built-in analyzers of text/analyze.pyx to the TextAnalyzer interface that an index uses.

An analyzer splits a string into tokens. A built-in one is fully described by an integer that holds its tokenizer and
flags. The same object serves both native feeds and documents that Python indexes.
"""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uintptr_t

from pynori_core.base cimport OK
from pynori_core.text cimport ANALYZER_MAX, TOKENIZE_MASK, AnalyzeCursor, Token, analyze_begin, analyze_next


cdef int analyze(void* state, const uint8_t* text, size_t size, uint32_t first, const TokenSink* sink,
                 uint32_t* next_position) noexcept nogil:
    """Pass each token of a string to the sink. Positions begin at `first`, after those of earlier values."""
    cdef AnalyzeCursor cursor
    cdef Token token
    cdef int code
    analyze_begin(&cursor, text, size, <uint32_t><uintptr_t>state)
    while analyze_next(&cursor, &token):
        code = sink.token(sink.context, token.text, token.size, first + token.position)
        if code != OK:
            return code
    next_position[0] = first + cursor.position
    return OK


@cython.final
cdef class NativeAnalyzer(TextAnalyzer):
    """One of the engine's analyzers."""

    cdef readonly uint32_t analyzer

    def __cinit__(self, uint32_t analyzer):
        if analyzer > ANALYZER_MAX or analyzer & TOKENIZE_MASK == TOKENIZE_MASK:
            raise ValueError(f"{analyzer} is not an analyzer")
        self.analyzer = analyzer
        # The number is the analyzer's entire state, so it is stored in the pointer itself.
        self.state = <void*><uintptr_t>analyzer
        self.analyze = analyze
