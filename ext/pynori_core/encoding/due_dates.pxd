"""Properties of @metadata that say when something is due: @expires, @refresh, @archive-at.

Their text is a day, 2026-12-31, or a moment: the day, T or a blank, 23:59, perhaps seconds and their fraction, then Z,
an offset, or nothing.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t

cdef bint due_date_name(const uint8_t* name, size_t size) noexcept nogil
# The first one in the @metadata of a finished BUILDER_DOCUMENT that is another text. False: there is none.
# The empty text, null and other values say that nothing is due.
cdef bint due_date_wrong(const Builder* builder, const uint8_t** text, size_t* size) noexcept nogil
