"""The fast path of a list within a namespace: its page is written once, as the entries of a gRPC response."""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint64_t

from pynori_core.base cimport Output, load64, output_append, output_init, output_release

from pynori_core.base import CorruptError

cdef enum:
    # A field's number and wire type, for `ScanResponse.entries` and the messages in it. See norikv.proto.
    ENTRY_TAG = 0x0A
    KEY_TAG = 0x0A
    VALUE_TAG = 0x12
    VERSION_TAG = 0x1A
    TTL_TAG = 0x20
    TERM_TAG = 0x08
    INDEX_TAG = 0x10

    NUMBER_FIELD_SIZE_MAX = 11      # a tag and a varint
    LISTED_ENTRY_SIZE = 48          # what an entry counts towards the size of a page beside its key and value
    READ_SIZE_MAX = 67108864        # of the records that a page reads, also of those whose values it leaves out
    SKIPPED_MAX = 10000             # expired keys that a page passes over; with more, it waits until they are deleted


def encode_entries(rows, size_t key_at, size_t count_max, size_t size_max, bint keys_only, bint is_stale, outcome_of):
    """Return the encoded entries of a scan's rows, and whether more follow.

    `key_at` is where the key begins in the name of a row. `outcome_of` gets each record that may expire or was
    restored, and returns the outcome of reading it. If that is None, or if too many keys have expired, the result
    is None, and the query must be repeated after a further entry. A stale read cannot wait for one.
    """
    cdef Output entries
    cdef bytes name, record
    cdef const uint8_t* head
    cdef size_t count = 0, size = 0, read_size = 0, skipped = 0, key_size, value_size
    output_init(&entries, 0)
    try:
        for name, record, _ in rows:
            if len(record) < VALUE_HEAD_SIZE or <size_t>len(name) < key_at:
                raise CorruptError("a key of a namespace has a record that is too short")
            head = bytes_of(record)
            read_size += len(record)
            value_size = 0 if keys_only else len(record) - VALUE_HEAD_SIZE
            if not load64(head + 8) or load64(head + 16):
                record = outcome_of(record)
                if record is None:
                    return None
                if bytes_of(record)[0]:  # it has expired
                    skipped += 1
                    if skipped > SKIPPED_MAX or read_size > READ_SIZE_MAX:
                        if not is_stale:
                            return None
                        if count:
                            return take_entries(&entries), True
                    continue
                head = bytes_of(record) + 1
            key_size = len(name) - key_at
            size += key_size + value_size + LISTED_ENTRY_SIZE
            if count and (count == count_max or size > size_max or read_size > READ_SIZE_MAX):
                return take_entries(&entries), True
            write_entry(&entries, bytes_of(name) + key_at, key_size, head, value_size)
            count += 1
        return take_entries(&entries), False
    finally:
        output_release(&entries)


cdef bytes take_entries(Output* entries):
    if entries.failure:
        raise MemoryError()
    return PyBytes_FromStringAndSize(<char*>entries.data, entries.size)


cdef void write_entry(
    Output* entries, const uint8_t* key, size_t key_size, const uint8_t* head, size_t value_size
) noexcept:
    """`head` has the term, the index and the time to live, which the value follows."""
    cdef uint8_t entry_head[NUMBER_FIELD_SIZE_MAX]
    cdef uint8_t key_head[NUMBER_FIELD_SIZE_MAX]
    cdef uint8_t value_head[NUMBER_FIELD_SIZE_MAX]
    cdef uint8_t tail[2 + 3 * NUMBER_FIELD_SIZE_MAX]
    cdef size_t key_head_size = write_number(key_head, KEY_TAG, key_size)
    cdef size_t value_head_size = write_number(value_head, VALUE_TAG, value_size)
    cdef size_t tail_size = 2
    tail_size += write_number(tail + tail_size, TERM_TAG, load64(head))
    tail_size += write_number(tail + tail_size, INDEX_TAG, load64(head + 8))
    tail[0] = VERSION_TAG
    tail[1] = tail_size - 2
    tail_size += write_number(tail + tail_size, TTL_TAG, load64(head + 16))
    cdef size_t entry_size = key_head_size + key_size + value_head_size + value_size + tail_size
    output_append(entries, entry_head, write_number(entry_head, ENTRY_TAG, entry_size))
    output_append(entries, key_head, key_head_size)
    output_append(entries, key, key_size)
    output_append(entries, value_head, value_head_size)
    output_append(entries, head + VALUE_HEAD_SIZE, value_size)
    output_append(entries, tail, tail_size)


cdef size_t write_number(uint8_t* at, uint8_t tag, uint64_t number) noexcept:
    """Write a tag and a varint, and return their size. A field of the number or size 0 is left out."""
    cdef size_t size = 1
    if not number:
        return 0
    at[0] = tag
    while number > 127:
        at[size] = 128 | (number & 127)
        number >>= 7
        size += 1
    at[size] = number
    return size + 1
