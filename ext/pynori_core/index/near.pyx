"""The terms of a field that may be within a few edits of a word, found by one walk without the interpreter.

Every edit changes at most one letter of each word. So a term is too far from the word if either has more letters that
the other one lacks than edits are allowed. That rules out nearly all terms. The caller counts the edits of the rest.

A letter is known by its last byte in UTF-8. Letters that share that byte count as equal, which only keeps more terms.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_NOT_FOUND, OK, Output, output_append, output_init, output_release
from pynori_core.trees cimport Cursor, cursor_next

cdef struct NearWord:
    uint32_t letter_counts[256]
    size_t letter_count
    size_t edits_max

cdef struct NearTerm:
    const uint8_t* term                # in a page of the snapshot
    size_t size


def terms_near(IndexSnapshot snapshot not None, uint32_t field, str word not None, size_t edits_max, bytes after,
               uint32_t limit):
    cdef bytes encoded = word.encode(errors="surrogatepass")
    cdef NearWord near
    cdef Interval interval
    cdef Output kept
    cdef View view
    cdef const NearTerm* terms
    cdef size_t count
    cdef int code = OK
    snapshot.field_flags(field)
    if limit == 0 or (after is not None and not 0 < len(after) <= TERM_SIZE_MAX):
        raise ValueError("expected a positive limit, and None or a term to continue after")
    near_word_init(&near, encoded, len(encoded), edits_max)
    near.edits_max += word.count("\ufffd")     # a term that was cut within a letter is decoded with this character
    texts_interval(&interval, after)
    output_init(&kept, 0)
    snapshot.enter(&view)
    try:
        with nogil:
            code = near_walk(&view.trees, field, &interval, &near, limit, &kept)
        terms = <const NearTerm*>kept.data
        count = kept.size // sizeof(NearTerm)
        texts = [term_str(terms[index].term, terms[index].size) for index in range(count)]
        return texts, terms[count - 1].term[:terms[count - 1].size] if count == limit else None
    finally:
        output_release(&kept)
        snapshot.leave(&view, code)


cdef int texts_interval(Interval* interval, bytes after) except -1:
    """Set the interval of the strings, timestamps and durations that follow a term, or of all of them."""
    cdef Interval equal
    interval_field(interval)
    interval.low[0] = TERM_STRING
    if after is not None:
        interval_equal(&equal, after, len(after))
        memcpy(interval.low, equal.high, equal.high_size)
        interval.low_size = equal.high_size
    return 0


cdef inline bint ends_letter(const uint8_t* text, size_t size, size_t index) noexcept nogil:
    return index + 1 == size or text[index + 1] & 0xC0 != 0x80


cdef void near_word_init(NearWord* near, const uint8_t* word, size_t size, size_t edits_max) noexcept nogil:
    cdef size_t index
    memset(near, 0, sizeof(NearWord))
    near.edits_max = edits_max
    for index in range(size):
        if ends_letter(word, size, index):
            near.letter_counts[word[index]] += 1
            near.letter_count += 1


cdef bint may_be_near(NearWord* near, const uint8_t* text, size_t size) noexcept nogil:
    """Return whether a text shares enough letters with the word. The word's counts change, and are restored."""
    cdef uint8_t shared[TERM_ROOM]
    cdef size_t shared_count = 0
    cdef size_t letter_count = 0
    cdef size_t index
    for index in range(size):
        if not ends_letter(text, size, index):
            continue
        letter_count += 1
        if near.letter_counts[text[index]]:
            near.letter_counts[text[index]] -= 1
            shared[shared_count] = text[index]
            shared_count += 1
        elif letter_count - shared_count > near.edits_max:
            break
    for index in range(shared_count):
        near.letter_counts[shared[index]] += 1
    return max(letter_count, near.letter_count) - shared_count <= near.edits_max


cdef int near_walk(IndexTrees* trees, uint32_t field, const Interval* interval, NearWord* near, size_t limit,
                   Output* kept) noexcept nogil:
    """Append a NearTerm for each term that may be near, up to `limit` of them."""
    cdef uint8_t text[TERM_ROOM]
    cdef const uint8_t* kept_key = NULL
    cdef size_t kept_key_size = 0
    cdef NearTerm candidate
    cdef Cursor cursor
    cdef bint is_kept
    cdef int code = walk_seek(trees, &cursor, field, interval)
    while code == OK and walk_inside(&cursor, field, interval) and kept.size < limit * sizeof(NearTerm):
        candidate = NearTerm(cursor.key + 2, cursor.key_size - 10)
        is_kept = kept_key != NULL and at_term(&cursor, kept_key, kept_key_size)   # a term has a key for each block
        if not is_kept and may_be_near(near, text, term_text(candidate.term, candidate.size, text)):
            output_append(kept, &candidate, sizeof(NearTerm))
            kept_key = cursor.key
            kept_key_size = cursor.key_size - 8
        code = trees_step(trees) or cursor_next(&cursor)
    if code != OK and code != E_NOT_FOUND:
        return code
    return OK if kept.failure == OK else out_of_memory(trees)
