"""Compressed bodies of rows: the dictionaries that they need, and the memory into which they are expanded.

An expanded body is in a buffer that belongs to the reading thread and to the address of its Item. It stays valid until
that Item is read into again or ends, provided that the thread reads into fewer than BODY_BUFFERS other Items meanwhile.
So a loop over any number of rows reuses one buffer, and cannot disturb an Item that its caller holds.

The header, id and name of an Item always point into the row. Code that needs a body for longer either moves it with
`item_keep`, or stores a copy of the Item and calls `item_expand` when it comes to use it.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Arena, ErrorDetail
from pynori_core.storage cimport Txn
from pynori_core.trees cimport Value

cdef enum:
    BODY_BUFFERS = 32                  # of one thread; far more than the Items of any chain of calls

# As `item_decode_head`, with the body. All readers get their rows through this.
cdef int item_decode(Txn* txn, uint64_t etag, const Value* row, Item* item) noexcept nogil
# Make `item.body` readable if it is compressed. A failure is described in txn.error.
cdef int item_expand(Txn* txn, Item* item) noexcept nogil
# The same without a transaction. `dictionary` is the one that `item_dictionary` names, or NULL if that is 0.
cdef int item_expand_with(const Value* dictionary, Item* item, ErrorDetail* error) noexcept nogil
# Let the body of an Item that was just read last as long as the arena and the row. False: no memory.
cdef bint item_keep(Item* item, Arena* arena) noexcept nogil
# The id of the dictionary that a row needs, or 0.
cdef uint32_t item_dictionary(const Item* item) noexcept nogil
# The id of a stored dictionary, or 0 if it is damaged.
cdef uint32_t dictionary_id(const Value* dictionary) noexcept nogil
# Read one of the two copies of a dictionary. False: it is missing or damaged. That does not fail the transaction.
cdef bint dictionary_read(const Txn* txn, bint of_collections, uint32_t id, Value* dictionary) noexcept nogil
# Whether a key of the tree "database" or "collections" is about dictionaries, which never leave their files.
cdef bint is_dictionary_key(const uint8_t* key, size_t key_size) noexcept nogil
