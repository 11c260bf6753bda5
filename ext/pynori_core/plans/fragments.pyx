"""Highlighting: cuts the fragments that hold the words of a search out of a text, and puts tags around those words.

A *mark* is a token of the text that the search looks for. A fragment begins at a word shortly before its first mark,
and ends with the last word that fits. Fragments do not overlap. Those with the most different words come first, then
those with the most marks, then the earlier ones.

Texts are valid UTF-8. Lengths count characters, and offsets count bytes.
"""

cimport cython
from cpython.unicode cimport PyUnicode_DecodeUTF8
from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport bsearch, calloc, free, qsort

from pynori_core.base cimport (
    E_CLOSED, E_NO_MEMORY, OK, Output, compare_bytes, output_append, output_clear, output_init, output_release,
)
from pynori_core.documents cimport Text, monotonic_ns, text_of
from pynori_core.text cimport AnalyzeCursor, Token, analyze_begin, analyze_next

cdef extern from "Python.h" nogil:
    bint is_space_character "Py_UNICODE_ISSPACE"(uint32_t character) noexcept

cdef extern from "pynori_wildcard.h":
    bint wildcard "pyn_wildcard"(const uint8_t* pattern, size_t size, const uint8_t* text,
                                 size_t text_size) noexcept nogil

cdef enum:
    MARGIN_LENGTH = 6                  # a word that begins this far before the first mark belongs to the fragment
    COMPARISONS_UNTIMED = 1024         # of tokens with words, between two looks at the clock

cdef struct WantedWord:
    Text text
    size_t number                      # its position in the search, which selects its tags

cdef struct Highlighting:              # all that the engine needs of a Highlighter
    WantedWord* words                  # calloc'd: the plain words in the order of `word_compare`, then the patterns
    size_t plain_count
    size_t word_count
    uint32_t analyzer
    size_t analyzed_length_max
    size_t fragment_length
    size_t fragment_count
    const void* pre_tags               # tuples of bytes, not empty
    const void* post_tags

cdef struct Mark:
    size_t start, end
    size_t number                      # of its WantedWord

cdef struct Fragment:
    size_t start, end
    size_t first_mark, mark_count
    size_t different_count             # of the words among its marks

cdef struct Cutting:                   # the work on one text; its buffers are reused for the next
    Text text
    Output marks                       # Mark structs, ascending
    Output fragments                   # Fragment structs, the best first
    Output tagged                      # one fragment with its tags


@cython.final
cdef class Highlighter:
    """Cuts the fragments of one `highlight()`. It never changes, so any thread may use it."""
    cdef Highlighting highlighting
    cdef object tokenize               # None if the engine has the analyzer
    cdef tuple words, pre_tags, post_tags      # own the bytes that `highlighting` points to

    def __cinit__(self, words not None, analyzer not None, size_t analyzed_length_max, size_t fragment_length,
                  size_t fragment_count, pre_tags not None, post_tags not None):
        cdef Highlighting* highlighting = &self.highlighting
        self.words = encoded_texts(dict.fromkeys(words))
        self.pre_tags = encoded_texts(pre_tags)
        self.post_tags = encoded_texts(post_tags)
        if not self.pre_tags or not self.post_tags:
            raise ValueError("a highlighter needs at least one tag of each kind")
        if isinstance(analyzer, int):
            highlighting.analyzer = analyzer
        else:
            self.tokenize = analyzer
        highlighting.analyzed_length_max = analyzed_length_max
        highlighting.fragment_length = fragment_length
        highlighting.fragment_count = fragment_count
        highlighting.pre_tags = <void*>self.pre_tags
        highlighting.post_tags = <void*>self.post_tags
        words_arrange(highlighting, self.words)

    def __dealloc__(self):
        free(self.highlighting.words)

    def fragments(self, str text not None):
        cdef const Highlighting* highlighting = &self.highlighting
        cdef Cutting cutting
        cdef Text tagged
        cdef size_t rank
        cdef int code = OK
        cdef list fragments = []
        if highlighting.word_count == 0:
            return fragments
        cutting_init(&cutting)
        try:
            cutting.text = text_of(text)
            if self.tokenize is not None:
                marks_take(highlighting, &cutting, self.tokenize(text[:highlighting.analyzed_length_max]))
            else:
                with nogil:
                    code = marks_find(highlighting, &cutting, UINT64_MAX)
            code = code or cutting.marks.failure or fragments_find(highlighting, &cutting)
            for rank in range(min(fragment_count(&cutting), highlighting.fragment_count)):
                tagged = fragment_tag(highlighting, &cutting, rank)
                fragments.append(PyUnicode_DecodeUTF8(<const char*>tagged.data, tagged.size, "surrogatepass"))
            if code != OK or cutting.tagged.failure != OK:
                raise MemoryError()
            return fragments
        finally:
            cutting_release(&cutting)


cdef tuple encoded_texts(texts):
    return tuple([text.encode("utf-8", "surrogatepass") for text in texts])


cdef void cutting_init(Cutting* cutting) noexcept nogil:
    output_init(&cutting.marks, 0)
    output_init(&cutting.fragments, 0)
    output_init(&cutting.tagged, 0)


cdef void cutting_release(Cutting* cutting) noexcept nogil:
    output_release(&cutting.marks)
    output_release(&cutting.fragments)
    output_release(&cutting.tagged)


# ---- characters

cdef inline bint is_continuation(uint8_t byte) noexcept nogil:
    return byte & 0xC0 == 0x80


cdef inline size_t offset_after(Text text, size_t offset, size_t length) noexcept nogil:
    """Return the offset that lies `length` characters later, or the end of the text."""
    while length and offset < text.size:
        offset += 1
        while offset < text.size and is_continuation(text.data[offset]):
            offset += 1
        length -= 1
    return offset


cdef inline size_t offset_before(Text text, size_t offset, size_t length) noexcept nogil:
    """Return the offset that lies `length` characters earlier, or 0."""
    while length and offset:
        offset -= 1
        while offset and is_continuation(text.data[offset]):
            offset -= 1
        length -= 1
    return offset


cdef inline bint is_space_at(Text text, size_t offset) noexcept nogil:
    """Return what `str.isspace` says of the character at an offset. No space has more than three bytes."""
    cdef const uint8_t* here = text.data + offset
    if here[0] < 0x80:
        return is_space_character(here[0])
    if here[0] < 0xE0 and offset + 2 <= text.size:
        return is_space_character((here[0] & 0x1F) << 6 | here[1] & 0x3F)
    if here[0] < 0xF0 and offset + 3 <= text.size:
        return is_space_character((here[0] & 0x0F) << 12 | (here[1] & 0x3F) << 6 | here[2] & 0x3F)
    return False


# ---- marks

cdef int words_arrange(Highlighting* highlighting, tuple words) except -1:
    """Fill `highlighting.words`. A word with `*` or `?` is a pattern."""
    cdef list patterns = []
    cdef bytes word
    cdef size_t number
    highlighting.words = <WantedWord*>calloc(len(words) + 1, sizeof(WantedWord))
    if highlighting.words == NULL:
        raise MemoryError()
    for number, word in enumerate(words):
        if b"*" in word or b"?" in word:
            patterns.append(number)
        else:
            highlighting.words[highlighting.plain_count] = WantedWord(text_at(<void*>words, number), number)
            highlighting.plain_count += 1
    qsort(highlighting.words, highlighting.plain_count, sizeof(WantedWord), word_compare)
    highlighting.word_count = highlighting.plain_count
    for number in patterns:
        highlighting.words[highlighting.word_count] = WantedWord(text_at(<void*>words, number), number)
        highlighting.word_count += 1
    return 0


cdef int word_compare(const void* left, const void* right) noexcept nogil:
    """Order words by their size first, which tells most of them apart."""
    cdef Text one = (<const WantedWord*>left).text
    cdef Text other = (<const WantedWord*>right).text
    if one.size != other.size:
        return -1 if one.size < other.size else 1
    return compare_bytes(one.data, one.size, other.data, other.size)


cdef const WantedWord* word_find(const Highlighting* highlighting, Text token) noexcept nogil:
    """Return the plain word that equals a token, or else the first pattern that matches it, or NULL."""
    cdef WantedWord sought = WantedWord(token, 0)
    cdef const WantedWord* word = <const WantedWord*>bsearch(
        &sought, highlighting.words, highlighting.plain_count, sizeof(WantedWord), word_compare)
    cdef size_t index
    if word != NULL:
        return word
    for index in range(highlighting.plain_count, highlighting.word_count):
        word = &highlighting.words[index]
        if wildcard(word.text.data, word.text.size, token.data, token.size):
            return word
    return NULL


cdef int marks_find(const Highlighting* highlighting, Cutting* cutting, uint64_t deadline_ns) noexcept nogil:
    """Mark the wanted tokens that the engine's analyzer finds. Return E_CLOSED after the deadline."""
    cdef size_t analyzed_size = cutting.text.size
    cdef size_t comparisons = 0
    cdef const WantedWord* word
    cdef AnalyzeCursor cursor
    cdef Token token
    cdef Mark mark
    if analyzed_size > highlighting.analyzed_length_max:
        analyzed_size = offset_after(cutting.text, 0, highlighting.analyzed_length_max)
    output_clear(&cutting.marks)
    analyze_begin(&cursor, cutting.text.data, analyzed_size, highlighting.analyzer)
    while analyze_next(&cursor, &token):
        word = word_find(highlighting, Text(token.text, token.size))
        if word != NULL:
            mark = Mark(token.start, token.end, word.number)
            output_append(&cutting.marks, &mark, sizeof(Mark))
        comparisons += 1 + highlighting.word_count - highlighting.plain_count
        if comparisons >= COMPARISONS_UNTIMED:
            if monotonic_ns() > deadline_ns:
                return E_CLOSED
            comparisons = 0
    return cutting.marks.failure


cdef int marks_take(const Highlighting* highlighting, Cutting* cutting, tokens) except -1:
    """Mark the wanted tokens of an analyzer in Python. Of tokens that overlap, such as synonyms, the first counts."""
    cdef Mark mark = Mark(0, 0, 0)
    cdef size_t marked_length = 0      # the characters up to `mark.end`
    cdef size_t start, end
    cdef const WantedWord* word
    cdef bytes token_text
    for token in tokens:
        start = token.start
        end = token.end
        if start < marked_length or end < start:
            continue
        token_text = token.text.encode("utf-8", "surrogatepass")
        word = word_find(highlighting, Text(token_text, len(token_text)))
        if word == NULL:
            continue
        mark.start = offset_after(cutting.text, mark.end, start - marked_length)
        mark.end = offset_after(cutting.text, mark.start, end - start)
        mark.number = word.number
        marked_length = end
        output_append(&cutting.marks, &mark, sizeof(Mark))
    return 0


# ---- fragments

cdef inline size_t fragment_count(const Cutting* cutting) noexcept nogil:
    return cutting.fragments.size // sizeof(Fragment)


cdef int fragments_find(const Highlighting* highlighting, Cutting* cutting) noexcept nogil:
    """Divide all marks into fragments, and sort these."""
    cdef const Mark* marks = <const Mark*>cutting.marks.data
    cdef size_t mark_count = cutting.marks.size // sizeof(Mark)
    cdef size_t next_mark = 0
    cdef size_t previous_end = 0
    cdef size_t furthest
    cdef size_t* last_marks            # for each word, 1 + the index of its last mark so far
    cdef Fragment fragment
    output_clear(&cutting.fragments)
    if mark_count == 0:
        return OK
    last_marks = <size_t*>calloc(highlighting.word_count, sizeof(size_t))
    if last_marks == NULL:
        return E_NO_MEMORY
    while next_mark < mark_count:
        fragment.start = fragment_start(cutting.text, previous_end, marks[next_mark].start)
        furthest = max(offset_after(cutting.text, fragment.start, highlighting.fragment_length), marks[next_mark].end)
        fragment.end = fragment_end(cutting.text, fragment.start, furthest)
        if fragment.end < marks[next_mark].end and fragment.end <= previous_end:
            fragment.end = furthest    # a token with spaces in it would otherwise never fit
        fragment.first_mark = next_mark
        fragment.different_count = 0
        while next_mark < mark_count and marks[next_mark].end <= fragment.end:
            if last_marks[marks[next_mark].number] <= fragment.first_mark:
                fragment.different_count += 1
            last_marks[marks[next_mark].number] = next_mark + 1
            next_mark += 1
        fragment.mark_count = next_mark - fragment.first_mark
        output_append(&cutting.fragments, &fragment, sizeof(Fragment))
        previous_end = fragment.end
    free(last_marks)
    if cutting.fragments.failure == OK:
        qsort(cutting.fragments.data, fragment_count(cutting), sizeof(Fragment), fragment_compare)
    return cutting.fragments.failure


cdef size_t fragment_start(Text text, size_t previous_end, size_t mark_start) noexcept nogil:
    """Return the start of the first word within the margin before a mark, or else the start of the mark."""
    cdef size_t offset = max(previous_end, offset_before(text, mark_start, MARGIN_LENGTH))
    if offset == 0:
        return 0
    while offset < mark_start:
        if is_space_at(text, offset_before(text, offset, 1)) and not is_space_at(text, offset):
            return offset
        offset = offset_after(text, offset, 1)
    return mark_start


cdef size_t fragment_end(Text text, size_t start, size_t furthest) noexcept nogil:
    """Return the end of the last word that fits, or `furthest` if one long word fills the fragment."""
    cdef size_t offset = furthest
    if furthest >= text.size:
        return text.size
    while offset > start and not is_space_at(text, offset):
        offset = offset_before(text, offset, 1)
    return offset if offset > offset_after(text, start, MARGIN_LENGTH + 1) else furthest


cdef int fragment_compare(const void* left, const void* right) noexcept nogil:
    cdef const Fragment* one = <const Fragment*>left
    cdef const Fragment* other = <const Fragment*>right
    if one.different_count != other.different_count:
        return -1 if one.different_count > other.different_count else 1
    if one.mark_count != other.mark_count:
        return -1 if one.mark_count > other.mark_count else 1
    return <int>(one.end > other.end) - <int>(one.end < other.end)


cdef Text fragment_tag(const Highlighting* highlighting, Cutting* cutting, size_t rank) noexcept nogil:
    """Return a fragment with its tags and without outer spaces. It lies in `cutting.tagged` until the next call."""
    cdef const Fragment* fragment = <const Fragment*>cutting.fragments.data + rank
    cdef const Mark* mark
    cdef const uint8_t* text = cutting.text.data
    cdef Output* tagged = &cutting.tagged
    cdef size_t offset = fragment.start
    cdef size_t index
    tagged.size = 0                    # a failure stays noted
    for index in range(fragment.first_mark, fragment.first_mark + fragment.mark_count):
        mark = <const Mark*>cutting.marks.data + index
        output_append(tagged, text + offset, mark.start - offset)
        append_text(tagged, text_at(highlighting.pre_tags, mark.number % tuple_size(highlighting.pre_tags)))
        output_append(tagged, text + mark.start, mark.end - mark.start)
        append_text(tagged, text_at(highlighting.post_tags, mark.number % tuple_size(highlighting.post_tags)))
        offset = mark.end
    output_append(tagged, text + offset, fragment.end - offset)
    return without_outer_spaces(Text(tagged.data, tagged.size))


cdef Text without_outer_spaces(Text text) noexcept nogil:
    cdef size_t start = 0
    cdef size_t end = text.size
    while start < end and is_space_at(text, start):
        start = offset_after(text, start, 1)
    while end > start and is_space_at(text, offset_before(text, end, 1)):
        end = offset_before(text, end, 1)
    return Text(text.data + start, end - start)
