"""Frames: items of one database on their way to another instance of it, as bytes.

A frame is a FrameHeader and items behind each other, each a FrameItem, its change vector's entries, the name of its
collection, the id, a name, and the body (a deletion has none). Integers are little endian. A document travels without
the lists of its extensions. Its name is its content version (tables.pxd), if it has one.
A segment without a body and with ITEM_INTERIM is a *boundary*: a segment of that name follows in a later frame.
A frame holds whole user transactions of the sender in etag order. It says nothing of who sends it or where it lies in
his stream: that belongs to the message around it.

Whoever takes a frame in trusts nothing of it: `frame_read` checks every size, text, vector and document.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from pynori_core.base cimport ErrorDetail, Output

cdef enum:
    FRAME_VERSION = 1                  # documents and deletions with ITEM_FLAGS_PLAIN
    FRAME_VERSION_EXTENDED = 2         # also extensions and other flags
    FRAME_VERSION_CONTENT = 3          # also content versions and boundaries
    FRAME_ITEMS_MAX = 1310720          # the largest user transaction, and what conflicts at each hop may add to it
    FRAME_BYTES_MAX = 402653184        # 384 MB: thrice the documents of the largest user transaction
    OUTGOING_ROWS_MAX = 65536          # looked at by one call, when it skips most of them

cdef packed struct FrameHeader:        # 16 bytes
    uint8_t magic[3]                   # "PIF"
    uint8_t version                    # FRAME_VERSION
    uint32_t items
    uint64_t size                      # bytes of the whole frame

cdef packed struct FrameItem:          # 32 bytes
    uint32_t size                      # bytes of the whole item
    uint8_t kind                       # ItemKind: a document, a tombstone or an extension
    uint8_t reserved                   # 0
    uint16_t id_size
    uint32_t flags                     # ItemFlag
    uint16_t vector_count
    uint16_t collection_size
    uint32_t body_size
    uint32_t name_size
    uint64_t last_modified             # ticks

# Replace `frame` by one with all items after the etag `since`, as the transaction of `tables` sees them, which may be a
# flushed write transaction. E_TOO_LARGE: one frame cannot hold them.
cdef int frame_of_changes(const DocumentTables* tables, uint64_t since, Output* frame) noexcept nogil
# The header of a frame, checked; OK, or E_INVALID, E_VERSION with the place in `error`.
cdef int frame_open(const uint8_t* frame, size_t size, uint32_t* items, ErrorDetail* error) noexcept nogil
# The item at `position`, checked, which moves behind it. Its pointers point into the frame; the body
# begins with the name.
cdef int frame_read(const uint8_t* frame, size_t size, size_t* position, VersionParts* parts,
                    ErrorDetail* error) noexcept nogil
