"""Fields by name, for maps that store or create fields: between a program and a feed, it collects the stored JSON too.

It takes values as EntryWriter of pynori/indexes/entries.py does. For a name that it was not told, or a value that is
not plain, it answers E_BUSY, and the document is left to the interpreter.
"""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Output
from pynori_core.expressions cimport Evaluation

cdef struct NamedField:
    const uint8_t* name                # NULL: a free slot
    size_t name_size
    int number                         # in the index; 0: not indexed; negative: its values are declined
    bint stored
    uint64_t entry                     # the last one that has stored it

cdef struct Naming:
    NamedField* slots                  # malloc'd hash table
    Evaluation* evaluation
    Feed* feed
    uint64_t entry                     # counts them
    bint has_values                    # of the current entry, as the following
    uint32_t listing                   # the field of the program whose stored list is open, plus 1; 0: none
    Output stored


@cython.final
cdef class NamedFields:
    cdef Naming naming
    cdef list names                    # keeps their bytes alive
