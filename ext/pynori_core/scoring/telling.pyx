"""The inner loops of `moreLikeThis()`: collect the strings of the source document and choose its best words.

A word is *telling* if it is frequent in the source and rare in the index (TF-IDF). Its *spread* is the number of
index entries that have it. pynori/queries/match/more_like_this.py describes the rules.
"""

cimport cython
from cpython.object cimport PyObject
from libc.math cimport log
from libc.stdint cimport int64_t, uint32_t
from libc.stdlib cimport free, qsort, realloc

cdef extern from "Python.h" nogil:
    # It needs the GIL, and is declared without it only because qsort's callback is. It never fails for two strings.
    int compare_strings "PyUnicode_Compare"(PyObject* left, PyObject* right) noexcept

cdef double RARITY_MIN = 0.01          # of a word that has far more entries than the index has documents

cdef struct RatedWord:
    double score
    PyObject* token                    # a string, which `TellingWords.tokens` keeps alive
    uint32_t field


def texts_by_name(dict document not None, fold not None, int depth_max):
    cdef dict texts = {}
    texts_add(texts, document, (), "", fold, depth_max)
    return texts


cdef int texts_add(dict texts, object value, tuple names, str prefix, object fold, int depth_left) except -1:
    """Add every string of a value under some folded names. The items of an array have the array's names.

    prefix: the path of the value followed by a dot, or nothing for the document itself.
    """
    if depth_left < 0:
        return 0
    if isinstance(value, str):
        for name in names:
            (<list>texts.setdefault(name, [])).append(value)
    elif isinstance(value, list):
        for item in <list>value:
            texts_add(texts, item, names, prefix, fold, depth_left - 1)
    elif isinstance(value, dict):
        for key, member in (<dict>value).items():
            if key == "@metadata" or not isinstance(member, (str, list, dict)):
                continue
            member_names = tuple({fold(key), fold(prefix + key)}) if prefix else (fold(key),)
            texts_add(texts, member, member_names, f"{prefix}{key}.", fold, depth_left - 1)
    return 0


def count_tokens(dict frequencies not None, list tokens not None):
    for token in tokens:
        frequencies[token] = <Py_ssize_t>frequencies.get(token, 0) + 1


@cython.final
cdef class TellingWords:
    """Rates words by their frequency in the source and their rarity in the index."""

    cdef RatedWord* words              # malloc'd
    cdef size_t count
    cdef list tokens                   # of the words, in any order
    cdef double document_count
    cdef object spread_min, spread_max     # Python's integers, because options may be of any size

    def __cinit__(self, double document_count, spread_min, spread_max):
        self.tokens = []
        self.document_count = document_count
        self.spread_min = spread_min
        self.spread_max = spread_max

    def __dealloc__(self):
        free(self.words)

    def add(self, uint32_t field, list tokens not None, list spreads not None, dict frequencies not None):
        cdef size_t index, token_count = len(tokens)
        cdef double rarity, frequency
        cdef void* memory = realloc(self.words, (self.count + token_count + 1) * sizeof(RatedWord))
        if memory == NULL:
            raise MemoryError()
        self.words = <RatedWord*>memory
        if len(spreads) != len(tokens):
            raise ValueError("each token must have one number of entries")
        for index in range(token_count):
            token = tokens[index]
            spread = spreads[index]
            if not isinstance(token, str):
                raise TypeError("a token must be a string")
            if not self.spread_min <= spread <= self.spread_max:
                continue
            rarity = max(log(self.document_count / (<int64_t>spread + 1)) + 1, RARITY_MIN)
            frequency = frequencies[token]
            self.tokens.append(token)
            self.words[self.count] = RatedWord(frequency * rarity, <PyObject*>token, field)
            self.count += 1

    def best(self, size_t count_max):
        cdef size_t index
        cdef list best = []
        if self.count:
            qsort(self.words, self.count, sizeof(RatedWord), word_compare)
        for index in range(min(self.count, count_max)):
            best.append((self.words[index].field, <object>self.words[index].token, self.words[index].score))
        return best


cdef int word_compare(const void* left, const void* right) noexcept nogil:
    """Put the higher score first, then the lower token, then the lower field. The caller holds the GIL."""
    cdef const RatedWord* one = <const RatedWord*>left
    cdef const RatedWord* other = <const RatedWord*>right
    if one.score != other.score:
        return -1 if one.score > other.score else 1
    return compare_strings(one.token, other.token) or (one.field > other.field) - (one.field < other.field)
