"""Vector arithmetic: packing vectors for storage, their similarity, and the sketches that bound it.

A vector is stored with 32 bits, 8 bits or 1 bit for each number. The *likeness* of two vectors is their cosine, or
for vectors of bits the share of equal bits. The *question* is the vector that a query searches for.

A *sketch* is a vector that was scaled to length 1 and rounded to 8 bits a number, its *codes*. Its *loss* is the
length of the rounding error. The dot product of a question and a sketch, plus the loss, is never below the true
cosine. So a search can rule most vectors out without reading them. The codes of a vector of bits are the bits
themselves.

pynori/vectors/FORMAT.md describes the bytes.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING
from libc.math cimport fabs, lrint, sqrt
from libc.stdint cimport int8_t, int16_t, int32_t, uint8_t, uint32_t
from libc.string cimport memcpy, memset

cdef extern from * nogil:
    """
    /* The inner loop has a fixed length, so compilers turn it into vector instructions at -O2. */
    static inline __attribute__((always_inline)) int32_t pyn_dot_any(const int16_t *a, const int8_t *b, size_t size) {
        int32_t sum = 0;
        for (size_t at = 0; at < size; at += 16)
            for (size_t lane = 0; lane < 16; lane++) sum += a[at + lane] * b[at + lane];
        return sum;
    }
    static inline __attribute__((always_inline)) int32_t pyn_differ_any(const void *a, const void *b, size_t size) {
        int32_t sum = 0;
        for (size_t at = 0; at < size; at += 8) {
            uint64_t one, other;
            memcpy(&one, (const char *)a + at, 8);
            memcpy(&other, (const char *)b + at, 8);
            sum += __builtin_popcountll(one ^ other);
        }
        return sum;
    }
    #if defined(__x86_64__)
    #include <immintrin.h>
    __attribute__((target("avx2"))) static int32_t pyn_dot_avx2(const int16_t *a, const int8_t *b, size_t size) {
        __m256i sums = _mm256_setzero_si256();
        for (size_t at = 0; at < size; at += 16) {
            __m256i wide = _mm256_cvtepi8_epi16(_mm_loadu_si128((const __m128i *)(b + at)));
            sums = _mm256_add_epi32(sums, _mm256_madd_epi16(wide, _mm256_loadu_si256((const __m256i *)(a + at))));
        }
        __m128i half = _mm_add_epi32(_mm256_castsi256_si128(sums), _mm256_extracti128_si256(sums, 1));
        half = _mm_add_epi32(half, _mm_shuffle_epi32(half, 0x4E));
        return _mm_cvtsi128_si32(_mm_add_epi32(half, _mm_shuffle_epi32(half, 0xB1)));
    }
    __attribute__((target("popcnt"))) static int32_t pyn_differ_popcnt(const void *a, const void *b, size_t size) {
        return pyn_differ_any(a, b, size);
    }
    #define pyn_dot(a, b, n) (__builtin_cpu_supports("avx2") ? pyn_dot_avx2(a, b, n) : pyn_dot_any(a, b, n))
    #define pyn_differ(a, b, n) \\
        (__builtin_cpu_supports("popcnt") ? pyn_differ_popcnt(a, b, n) : pyn_differ_any(a, b, n))
    #else
    #define pyn_dot pyn_dot_any
    #define pyn_differ pyn_differ_any
    #endif
    """
    # Both take a size that is a multiple of CODES_STEP.
    int32_t dot "pyn_dot"(const int16_t* one, const int8_t* other, size_t size) noexcept
    int32_t bits_that_differ "pyn_differ"(const void* one, const void* other, size_t size) noexcept
    int bits_of "__builtin_popcount"(unsigned int word) noexcept

cdef enum:
    DIMENSIONS_MAX = 16384             # the product of a question and a sketch fits into 32 bits
    CODES_STEP = 16                    # bytes; the codes of a sketch are filled up with zeros to a multiple
    CODE_MAX = 127
    QUESTION_CODE_MAX = 32767

cdef packed struct Sketch:             # its codes follow
    uint64_t entry
    uint32_t serial                    # of the record that it was made from
    uint32_t position                  # of its vector in that record
    float scale                        # of the codes
    float loss


@cython.final
cdef class VectorSpace:
    """Vectors of one length and one type of number."""
    cdef Layout layout
    cdef readonly size_t vector_size, sketch_size

    def __cinit__(self, int bits, size_t dimensions):
        if bits not in (1, 8, 32) or not 1 <= dimensions <= DIMENSIONS_MAX:
            raise ValueError("there is no such space of vectors")
        self.vector_size = (dimensions * bits + 7) // 8
        cdef size_t size = ((self.vector_size if bits == 1 else dimensions) + CODES_STEP - 1) // CODES_STEP * CODES_STEP
        self.sketch_size = sizeof(Sketch) + size
        self.layout = Layout(bits, self.vector_size * 8 // bits, self.vector_size, size, self.sketch_size)

    def pack(self, bytes floats not None):
        cdef bytearray vector = bytearray(self.vector_size)
        cdef size_t index, count = len(floats) // 4
        if (count * self.layout.bits + 7) // 8 != self.vector_size:
            raise ValueError("the vector has the wrong number of dimensions")
        for index in range(count):
            if not isfinite(number_at(32, floats, index)):
                raise ValueError("the numbers of a vector must be finite, and fit into 32 bits")
        if self.layout.bits == 32:
            return floats
        codes_write(self.layout.bits, 32, floats, count, vector)
        return bytes(vector)

    def sketch(self, bytes vector not None, uint64_t entry, uint32_t serial, uint32_t position):
        cdef bytearray made = bytearray(self.sketch_size)
        cdef Sketch* sketch = <Sketch*>PyByteArray_AS_STRING(made)
        sketch_write(&self.layout, self.layout.bits, vector_of(&self.layout, vector), sketch)
        sketch.entry, sketch.serial, sketch.position = entry, serial, position
        return bytes(made)

    def assign(self, bytes sketches not None, bytes centres not None):
        cdef size_t index, count = len(sketches) // self.sketch_size, lists = len(centres) // self.sketch_size
        cdef const uint8_t* first = sketches
        cdef const uint8_t* middles = centres
        cdef bytearray labels = bytearray(count * sizeof(uint32_t))
        cdef uint32_t* out = <uint32_t*>PyByteArray_AS_STRING(labels)
        with nogil:
            for index in range(count):
                out[index] = nearest_centre(&self.layout, first + index * self.sketch_size, middles, lists)
        return memoryview(labels).cast("I")

    def centre(self, bytes sketches not None):
        cdef bytearray sums = bytearray(self.layout.dimensions * sizeof(float)), made = bytearray(self.sketch_size)
        cdef float* total = <float*>PyByteArray_AS_STRING(sums)
        cdef const Sketch* sketch
        cdef int bits = min(self.layout.bits, 8)
        cdef size_t index, at
        for index in range(len(sketches) // self.sketch_size):
            sketch = <const Sketch*>(PyBytes_AS_STRING(sketches) + index * self.sketch_size)
            for at in range(self.layout.dimensions):
                total[at] += sketch.scale * number_at(bits, <const uint8_t*>(sketch + 1), at)
        sketch_write(&self.layout, 32, sums, <Sketch*>PyByteArray_AS_STRING(made))
        return bytes(made)


cdef const uint8_t* vector_of(const Layout* layout, bytes vector) except NULL:
    if <size_t>len(vector) != layout.vector_size:
        raise ValueError("the vector has the wrong number of dimensions")
    return vector


cdef inline float number_at(int bits, const uint8_t* vector, size_t index) noexcept nogil:
    cdef float number = 0
    if bits == 8:
        return <int8_t>vector[index]
    if bits == 1:
        return 1 if vector[index >> 3] & (128 >> (index & 7)) else -1
    memcpy(&number, vector + 4 * index, 4)
    return number


cdef double length_of(int bits, const uint8_t* vector, size_t count) noexcept nogil:
    cdef double number, squares = 0
    cdef size_t index
    for index in range(count):
        number = number_at(bits, vector, index)
        squares += number * number
    return sqrt(squares)


cdef double codes_write(int out_bits, int bits, const uint8_t* vector, size_t count, uint8_t* out) noexcept nogil:
    """Round numbers to their signs or to 8 bits, into zeroed memory. Returns what a code of 1 stands for."""
    cdef double unit = 0
    cdef size_t index
    if out_bits == 1:
        for index in range(count):
            out[index >> 3] |= (number_at(bits, vector, index) >= 0) << (7 - (index & 7))
        return 1
    for index in range(count):
        unit = max(unit, fabs(number_at(bits, vector, index)))
    unit /= <double>CODE_MAX
    for index in range(count if unit else 0):
        out[index] = <uint8_t>lrint(number_at(bits, vector, index) / unit)
    return unit


cdef void sketch_write(const Layout* layout, int bits, const uint8_t* vector, Sketch* sketch) noexcept nogil:
    cdef int8_t* codes = <int8_t*>(sketch + 1)
    cdef double unit = codes_write(layout.bits, bits, vector, layout.dimensions, <uint8_t*>codes)
    cdef double length, lost, squares = 0
    cdef size_t index
    if layout.bits == 1 or unit == 0:  # zeros are like zeros, which their codes cannot tell
        sketch.scale, sketch.loss = unit, 1 - unit
        return
    for index in range(layout.dimensions):
        lost = number_at(bits, vector, index) - codes[index] * unit
        squares += lost * lost
    length = length_of(bits, vector, layout.dimensions)
    sketch.scale, sketch.loss = unit / length, sqrt(squares) / length


cdef void question_write(const Layout* layout, int bits, const uint8_t* vector, int16_t* question) noexcept nogil:
    """A vector as `estimate` takes it, into zeroed memory: its bits, or its direction at 16 bits a number."""
    cdef double length
    cdef size_t index
    if layout.bits == 1:
        memcpy(question, vector, layout.vector_size)
        return
    length = length_of(bits, vector, layout.dimensions)
    for index in range(layout.dimensions if length else 0):
        question[index] = <int16_t>lrint(number_at(bits, vector, index) * (<double>QUESTION_CODE_MAX / length))


cdef inline double estimate(const Layout* layout, const int16_t* question, const Sketch* sketch) noexcept nogil:
    if layout.bits == 1:
        return 1 - <double>bits_that_differ(question, sketch + 1, layout.codes_size) / layout.dimensions
    return dot(question, <const int8_t*>(sketch + 1), layout.codes_size) / <double>QUESTION_CODE_MAX * sketch.scale


cdef uint32_t nearest_centre(const Layout* layout, const uint8_t* sketch, const uint8_t* centres,
                             size_t count) noexcept nogil:
    cdef int16_t question[DIMENSIONS_MAX]
    cdef double likeness, highest = -2
    cdef size_t index, nearest = 0
    memset(question, 0, layout.codes_size * sizeof(int16_t))
    question_write(layout, 8, sketch + sizeof(Sketch), question)
    for index in range(count):
        likeness = estimate(layout, question, <const Sketch*>(centres + index * layout.sketch_size))
        if likeness > highest:
            highest, nearest = likeness, index
    return <uint32_t>nearest


cdef float likeness_of(const Layout* layout, const uint8_t* one, const uint8_t* other) noexcept nogil:
    """The cosine; of bits, the share of those that are equal."""
    cdef double a, b, product = 0, squares = 0, other_squares = 0
    cdef size_t index, different = 0
    if layout.bits == 1:
        for index in range(layout.vector_size):
            different += bits_of(one[index] ^ other[index])
        return 1 - <double>different / layout.dimensions
    for index in range(layout.dimensions):
        a, b = number_at(layout.bits, one, index), number_at(layout.bits, other, index)
        product += a * b
        squares += a * a
        other_squares += b * b
    if squares == 0 or other_squares == 0:
        return squares == other_squares
    return product / sqrt(squares * other_squares)
