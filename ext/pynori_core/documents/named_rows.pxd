"""The bodies of the rows of counters, attachments and contents. pynori/documents/EXTENSIONS.md describes them."""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint64_t

from pynori_core.encoding cimport BlittableValue

cdef enum:
    DIGEST_SIZE = 32                   # BLAKE2b-256
    HASH_TEXT_SIZE = 44                # a digest in base64
    CHUNK_SIZE = 523264                # of all chunks of a content but the last

cdef packed struct CounterHeader:      # then the name as spelt, then shares in the order of their database ids
    uint16_t name_size
    uint8_t is_new                     # this is the counter's first version

cdef packed struct CounterShare:       # what one instance has added
    VectorEntry made                   # the instance, and the etag of its last increment
    int64_t value

cdef struct CounterRow:                # a body taken apart
    const uint8_t* name
    size_t name_size
    const CounterShare* shares
    size_t count                       # 0: there is no counter

cdef packed struct ContentName:
    uint8_t digest[32]
    uint64_t size

cdef packed struct AttachmentHeader:   # then the name as spelt, then the content type
    ContentName content
    uint16_t name_size

# False, and a row without shares, when the body is empty or its sizes do not fit.
cdef bint counter_decode(const uint8_t* body, size_t size, CounterRow* row) noexcept nogil
# NULL when the body is empty or its sizes do not fit.
cdef const AttachmentHeader* attachment_decode(const uint8_t* body, size_t size) noexcept nogil
cdef void hash_format(const uint8_t* digest, char* text) noexcept nogil
# The content that an element of an @attachments names; False: it names none.
cdef bint content_listed(const BlittableValue* attachments, size_t index, ContentName* content) noexcept nogil
