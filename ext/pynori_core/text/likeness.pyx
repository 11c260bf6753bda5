"""Measures how similar other words are to one given word, from 0 (nothing in common) to 1 (equal).

There are three measures. Levenshtein counts edits. Jaro-Winkler counts letters at or near the same position, and
favours a common prefix. NGram (Kondrak's) counts edits of pairs of letters.

`likeness_begin` prepares the given word. In particular, `places` gets a bit mask for each ASCII letter, of the
positions where the word has it. `likeness_of` then scores a candidate, and uses these masks to reject most candidates
cheaply. It returns -1 if the score is below `least`, if the words are identical, or if they share no *run* of
consecutive letters of the length that `share_a_run` requires.
"""

from libc.stdint cimport int32_t
from libc.string cimport memcmp, memset

cdef enum:
    PLACES_MAX = 64                    # bits of one entry of `places`
    PAIRED_LETTERS = 5                 # words of this length must share two letters in a row, and longer ones three

cdef double WINKLER_THRESHOLD = 0.7    # below it an equal beginning is no bonus
cdef double WINKLER_SCALE = 0.1

LEVENSHTEIN, JARO_WINKLER, NGRAM = MEASURE_LEVENSHTEIN, MEASURE_JARO_WINKLER, MEASURE_NGRAM


cdef bint likeness_begin(Likeness* likeness, const uint8_t* word, size_t size, int measure) noexcept nogil:
    cdef int index
    if not letters_read(word, size, &likeness.word):
        return False
    likeness.measure = measure
    memset(likeness.places, 0, sizeof(likeness.places))
    for index in range(min(likeness.word.count, <int>PLACES_MAX)):
        if likeness.word.codes[index] < ASCII_END:
            likeness.places[likeness.word.codes[index]] |= <uint64_t>1 << index
    return True


cdef double likeness_of(const Likeness* likeness, const uint8_t* text, size_t size, double least) noexcept nogil:
    cdef const Letters* word = &likeness.word
    cdef Letters other
    cdef double found, longer, edited
    if lacks_shared_triple(likeness, text, size):
        return -1
    if likeness.measure == MEASURE_LEVENSHTEIN:
        longer = max(<size_t>word.count, size)
        if 1 - edits_min(likeness, text, size) / longer < least:
            return -1
    if not letters_read(text, size, &other):
        return -1
    longer = max(word.count, other.count)
    if likeness.measure == MEASURE_JARO_WINKLER:
        found = jaro_winkler(word, &other) if word.count <= other.count else jaro_winkler(&other, word)
    else:
        edited = edits_of(likeness, &other)
        found = 1 - edited / longer
        if likeness.measure == MEASURE_NGRAM:
            # An edit of a letter costs at least half a pair.
            found = -1 if 1 - edited / 2 / longer < least else ngram(word, &other)
    if found < least or not share_a_run(word, &other):
        return -1
    return -1 if word.count == other.count and memcmp(word.codes, other.codes, other.count * 4) == 0 else found


cdef int likeness_edits(const Likeness* likeness, const uint8_t* text, size_t size, int edits_max,
                        int* letter_count) noexcept nogil:
    cdef Letters other
    cdef int edit_count
    if edits_min(likeness, text, size) > edits_max or not letters_read(text, size, &other):
        return -1
    letter_count[0] = other.count
    edit_count = edits_of(likeness, &other)
    return edit_count if edit_count <= edits_max else -1


cdef inline bint lacks_shared_triple(const Likeness* likeness, const uint8_t* text, size_t size) noexcept nogil:
    """Return whether `share_a_run` is sure to fail for want of a run of three letters, as it does for most terms.

    This cheap test says nothing about a text that is not ASCII, nor about words that are short or very long.
    """
    cdef uint64_t letter_ends = 0      # the places of the word that have the text's last letter,
    cdef uint64_t pair_ends = 0        # and those at which its last two letters end
    cdef uint64_t triple_ends = 0      # the places at which any three letters of the text have ended
    cdef uint8_t all_bits = 0
    cdef uint64_t places
    cdef size_t index
    if likeness.word.count > PLACES_MAX or max(<size_t>likeness.word.count, size) <= PAIRED_LETTERS:
        return False
    for index in range(size):
        all_bits |= text[index]
        places = likeness.places[text[index] & (ASCII_END - 1)]
        triple_ends |= (pair_ends << 1) & places
        pair_ends = (letter_ends << 1) & places
        letter_ends = places
    return triple_ends == 0 and all_bits < ASCII_END


cdef inline int edits_min(const Likeness* likeness, const uint8_t* text, size_t size) noexcept nogil:
    """Return a cheap lower bound of the edits: every letter of the longer word needs one, unless both words have it.

    The bound is 0 for a text that is not ASCII, and for long words.
    """
    cdef uint64_t shared_places = 0    # of the word
    cdef int shared_count = 0          # letters of the text
    cdef uint8_t all_bits = 0
    cdef uint64_t places
    cdef size_t index
    if likeness.word.count > PLACES_MAX or size > LIKE_LETTERS_MAX:
        return 0
    for index in range(size):
        all_bits |= text[index]
        places = likeness.places[text[index] & (ASCII_END - 1)]
        # The letter takes the lowest of its places that is still free.
        places &= ~shared_places
        shared_places |= places & (~places + 1)
        shared_count += places != 0
    if all_bits >= ASCII_END:
        return 0
    return max(likeness.word.count, <int>size) - shared_count


cdef inline bint letters_read(const uint8_t* text, size_t size, Letters* letters) noexcept nogil:
    cdef size_t here = 0
    cdef size_t width = 0
    cdef int count = 0
    while here < size:
        if count == LIKE_LETTERS_MAX:
            return False
        letters.codes[count] = decode(text, size, here, &width)
        count += 1
        here += width
    letters.count = count
    return count > 0


cdef bint share_a_run(const Letters* one, const Letters* other) noexcept nogil:
    """Return whether the words have a common substring of the required length.

    That is 1 if the longer word has up to 4 letters, 2 if it has 5, else 3 (both words then need 5 letters)."""
    cdef int longer = max(one.count, other.count)
    cdef int size = 3 if longer > PAIRED_LETTERS else 2 if longer == PAIRED_LETTERS else 1
    cdef int start, place
    if size == 3 and min(one.count, other.count) < 5:
        return False
    for start in range(one.count - size + 1):
        for place in range(other.count - size + 1):
            if one.codes[start] == other.codes[place] and memcmp(&one.codes[start], &other.codes[place], size * 4) == 0:
                return True
    return False


cdef int edits_of(const Likeness* likeness, const Letters* other) noexcept nogil:
    """Levenshtein's distance by Myers' method: a column of the table is two words of bits, for steps up and down."""
    cdef int32_t row[LIKE_LETTERS_MAX + 1]
    cdef int count = likeness.word.count
    cdef int distance = count
    cdef uint64_t rises = ~<uint64_t>0
    cdef uint64_t falls = 0
    cdef uint64_t equal, level, up, down
    cdef int index
    if count > PLACES_MAX:
        return edits_between(likeness.word.codes, count, other.codes, other.count, LIKE_LETTERS_MAX, row)
    for index in range(other.count):
        equal = places_of(likeness, other.codes[index])
        level = (((equal & rises) + rises) ^ rises) | equal | falls
        up = falls | ~(level | rises)
        down = rises & level
        distance += <int>((up >> (count - 1)) & 1) - <int>((down >> (count - 1)) & 1)
        up = (up << 1) | 1
        rises = (down << 1) | ~(level | up)
        falls = up & level
    return distance


cdef inline uint64_t places_of(const Likeness* likeness, uint32_t code) noexcept nogil:
    cdef uint64_t places = 0
    cdef int index
    if code < ASCII_END:
        return likeness.places[code]
    for index in range(likeness.word.count):
        places |= <uint64_t>(likeness.word.codes[index] == code) << index
    return places


cdef double jaro_winkler(const Letters* shorter, const Letters* longer) noexcept nogil:
    """Return the Jaro-Winkler similarity. Letters match if they are less than half the longer word apart."""
    cdef uint8_t used[LIKE_LETTERS_MAX]
    cdef uint32_t matched[LIKE_LETTERS_MAX]
    cdef int reach = max(longer.count // 2 - 1, 0)
    cdef int matches = 0
    cdef int swapped = 0
    cdef int index, place
    cdef double jaro
    memset(used, 0, longer.count)
    for index in range(shorter.count):
        for place in range(max(index - reach, 0), min(index + reach + 1, longer.count)):
            if longer.codes[place] == shorter.codes[index] and not used[place]:
                used[place] = True
                matched[matches] = shorter.codes[index]
                matches += 1
                break
    if matches == 0:
        return 0
    index = 0
    for place in range(longer.count):
        if used[place]:
            swapped += matched[index] != longer.codes[place]
            index += 1
    jaro = <double>matches / shorter.count + <double>matches / longer.count
    jaro = (jaro + <double>(matches - swapped // 2) / matches) / 3
    if jaro < WINKLER_THRESHOLD:
        return jaro
    index = 0
    while index < shorter.count and shorter.codes[index] == longer.codes[index]:
        index += 1
    return jaro + min(WINKLER_SCALE, 1.0 / longer.count) * index * (1 - jaro)


cdef double ngram(const Letters* one, const Letters* other) noexcept nogil:
    """Each letter forms a pair with the one before it. Costs count in halves, one for each letter that differs."""
    cdef int row[LIKE_LETTERS_MAX + 1]
    cdef double longer = max(one.count, other.count)
    cdef int index, column, diagonal, cost
    if one.count == 1 or other.count == 1:
        return <int>(one.codes[0] == other.codes[0]) / longer
    for column in range(other.count + 1):
        row[column] = 2 * column
    for index in range(one.count):
        diagonal = row[0]
        row[0] = 2 * (index + 1)
        for column in range(other.count):
            cost = one.codes[index] != other.codes[column]
            if index and column:
                cost += one.codes[index - 1] != other.codes[column - 1]
            else:
                cost += 1 if index or column else cost     # two first letters count whole
            cost = min(diagonal + cost, min(row[column], row[column + 1]) + 2)
            diagonal = row[column + 1]
            row[column + 1] = cost
    return 1 - row[other.count] / 2.0 / longer
