"""Finds attachments, and reads the chunks of their contents, without decoding the other fields of their rows.

Both are stored as *extensions*: rows that are found by a kind, an owner and a name. An attachment's owner is its
document, and its row holds the digest of its content. A chunk's owner is that digest. A row with an empty body
records a deletion.
"""

from libc.stdint cimport uint8_t
from libc.string cimport memchr

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, OK, copied_bytes
from pynori_core.documents cimport (
    DIGEST_SIZE, FORM_NONE, ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_ATTACHMENT, ITEM_CONTENT, VECTOR_TEXT_MAX,
    AttachmentHeader, DocumentSnapshot, Item, Snapshot, Text, attachment_decode, extension_find, identifier_key,
    item_write, snapshot_exception, snapshot_view, text_of,
)


def read_attachment(DocumentSnapshot documents not None, str id not None, str name not None):
    """Return an attachment's name as spelt, content type, digest, size and change vector, or None."""
    cdef Text name_text = text_of(name)
    cdef uint8_t name_key[ID_KEY_SIZE_MAX]
    cdef Span row_name
    cdef Snapshot view
    cdef Item item
    if not 0 < name_text.size <= ID_SIZE_MAX:          # Names have the same limit as ids.
        return None
    row_name = Span(&name_key[0], identifier_key(name_text.data, name_text.size, name_key))
    documents.enter()
    try:
        snapshot_view(&documents.snapshot, &view)
        if not live_extension_find(&view, ITEM_ATTACHMENT, text_of(id), row_name, &item):
            return None
        return attachment_unpack(&view, &item)
    finally:
        documents.leave()


def read_content_chunk(DocumentSnapshot documents not None, str digest_hex not None, bytes row_name not None):
    """Return the bytes of one chunk of a content, or None if it is missing."""
    cdef Snapshot view
    cdef Item item
    documents.enter()
    try:
        snapshot_view(&documents.snapshot, &view)
        if not live_extension_find(&view, ITEM_CONTENT, text_of(digest_hex), Span(row_name, len(row_name)), &item):
            return None
        return copied_bytes(item.body, item.body_size)
    finally:
        documents.leave()


cdef bint live_extension_find(Snapshot* snapshot, uint8_t kind, Text id, Span name, Item* item) except -1:
    """Find the row of an extension. Return False if there is none, or if it is a deletion."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t key_size
    cdef int code
    if id.size > ID_SIZE_MAX or memchr(id.data, 0, id.size) != NULL:
        return False
    key_size = identifier_key(id.data, id.size, key)
    code = extension_find(&snapshot.tables, kind, key, key_size, name.data, name.size, item)
    if code != OK and code != E_NOT_FOUND:
        raise snapshot_exception(snapshot, code)
    return code == OK and item.body_size != 0


cdef tuple attachment_unpack(Snapshot* snapshot, const Item* item):
    """Return the values of `read_attachment` for a live row."""
    cdef const AttachmentHeader* header = attachment_decode(item.body, item.body_size)
    cdef const char* texts = <const char*>item.body + sizeof(AttachmentHeader)
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size = 0
    if header == NULL:
        raise snapshot_exception(snapshot, E_CORRUPT)
    item_write(&snapshot.tables, item, FORM_NONE, NULL, vector_text, &vector_size)
    return (
        texts[:header.name_size].decode(),
        texts[header.name_size:item.body_size - sizeof(AttachmentHeader)].decode(),
        (<const char*>header.content.digest)[:DIGEST_SIZE],
        header.content.size,
        vector_text[:vector_size].decode("ascii"),
    )
