"""Sort keys and scores that can be compared with those of another index, such as that of another shard.

`sort_keys` encodes each entry's sort value as bytes that compare as `collate` compares the terms, so results of several
indexes can be merged by comparing bytes. `weighted_scores` computes BM25 scores from token weights and an average
length that the caller supplies, instead of from the statistics of this index alone.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport OK
from pynori_core.trees cimport Cursor, cursor_init

cdef enum:
    KEY_NO_VALUE_LOW = 0               # the first byte of a sort key
    KEY_VALUE = 1
    KEY_NO_VALUE_HIGH = 2
    KEY_RUNS_END = 0                   # the first byte of a run, with BY_DIGITS
    KEY_DIGITS = 1
    KEY_LETTERS = 2
    KEY_BYTES_PER_BYTE_MAX = 8         # a run of one digit takes 7


def sort_keys(IndexSnapshot snapshot not None, ids not None, key not None, bint is_last):
    """Return a byte string for each entry. The strings of any index compare in the order of the sort key."""
    cdef uint8_t room[KEY_BYTES_PER_BYTE_MAX * TERM_ROOM]
    cdef const uint64_t* data = NULL
    cdef const uint8_t* term = NULL
    cdef uint32_t term_size = 0
    cdef size_t count = 0
    cdef size_t index, size
    cdef list keys = []
    cdef SortKey own
    cdef Sorted entry
    cdef Cursor cursor
    cdef View view
    cdef int code = OK
    sort_keys_read(snapshot, [key], &own)
    ids_of(ids, &data, &count)
    entry.terms = &term
    entry.sizes = &term_size
    entry.keys = &own
    entry.key_count = 1
    snapshot.enter(&view)
    try:
        cursor_init(&cursor, &view.trees.entries)
        for index in range(count):
            entry.id = data[index]
            code = entry_keys(&view.trees, &cursor, &entry, not is_last)
            if code == OK and term_size > TERM_ROOM:
                code = trees_corrupt(&view.trees, b"X3 violated: the record of an entry is broken", entry.id)
            if code != OK:
                break
            size = key_write(&own, term, term_size, room)
            keys.append((<char*>room)[:size])
    except BaseException:
        snapshot.exit()
        raise
    snapshot.leave(&view, code)
    return keys


cdef size_t key_write(const SortKey* key, const uint8_t* term, size_t size, uint8_t* out) noexcept nogil:
    """Write bytes that compare as `collate` compares the terms, and return their number."""
    cdef uint8_t text_room[TERM_ROOM]
    cdef size_t written = 1
    cdef size_t index
    if term == NULL:
        out[0] = KEY_NO_VALUE_HIGH if key.collation & NULLS_HIGH else KEY_NO_VALUE_LOW
    else:
        out[0] = KEY_VALUE
        if key.collation & (BY_TEXT | BY_DIGITS | BY_ID | UNACCENTED):
            term = collated_text(key.collation, term, &size, text_room)
        written += key_runs(term, size, out + 1) if key.collation & BY_DIGITS else key_text(term, size, out + 1)
    if key.descending:
        for index in range(written):
            out[index] ^= 0xFF
    return written


cdef size_t key_text(const uint8_t* text, size_t size, uint8_t* out) noexcept nogil:
    """Write a text so that it sorts before any longer text that begins with it: 00 becomes 00 01, and 00 00 ends it."""
    cdef size_t written = 0
    cdef size_t index
    for index in range(size):
        out[written] = text[index]
        written += 1
        if text[index] == 0:
            out[written] = 1
            written += 1
    out[written] = 0
    out[written + 1] = 0
    return written + 2


cdef size_t key_runs(const uint8_t* text, size_t size, uint8_t* out) noexcept nogil:
    """Write a text run by run. A number has the count of its significant digits, these digits, and its spelling."""
    cdef size_t written = 0
    cdef size_t run_size, zero_count, index
    while size:
        run_size = run_size_of(text, size)
        out[written] = KEY_DIGITS if is_digit(text[0]) else KEY_LETTERS
        written += 1
        if is_digit(text[0]):
            zero_count = 0
            while zero_count < run_size and text[zero_count] == c'0':
                zero_count += 1
            out[written] = <uint8_t>((run_size - zero_count) >> 8)
            out[written + 1] = <uint8_t>(run_size - zero_count)
            written += 2
            for index in range(zero_count, run_size):
                out[written] = text[index]
                written += 1
        written += key_text(text, run_size, out + written)
        text += run_size
        size -= run_size
    out[written] = KEY_RUNS_END
    return written + 1


def weighted_scores(IndexSnapshot snapshot not None, uint32_t field, tokens not None, ids not None, double average):
    """As `IndexSnapshot.scores`, for tokens whose boosts include their inverse document frequencies."""
    cdef TokenList query = TokenList(snapshot, field, [(token, boost, 0) for token, boost in tokens], TOKENS_MAX)
    cdef Matches sorted_ids = ids if isinstance(ids, Matches) else Matches.of(ids)
    cdef double[::1] scores
    cdef double* target
    cdef Ranking ranking
    cdef View view
    cdef size_t index
    cdef int code
    if sorted_ids.count == 0:
        return memoryview(b"").cast("d")
    memory = bytearray(sorted_ids.count * 8)
    scores = memoryview(memory).cast("d")
    target = &scores[0]
    snapshot.enter(&view)
    with nogil:
        code = ranking_open(&ranking, &view.trees, field, query.tokens, query.count, 0, 0)
        if code == OK:
            ranking.average = average
            for index in range(ranking.token_count):
                ranking.tokens[index].weight = query.tokens[index].boost * (K1 + 1)
            ranking_add_scores(&ranking, sorted_ids.ids, sorted_ids.count, target)
        code = ranking_close(&ranking, code)
    snapshot.leave(&view, code)
    if sorted_ids is ids:
        return memoryview(memory).cast("d").toreadonly()
    return in_given_order(sorted_ids, scores, ids)
