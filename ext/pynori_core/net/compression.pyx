"""Compresses the bodies of responses with zstd or gzip, without the GIL.

The build links neither library. Python's modules for zstd and gzip (ISA-L) contain them already, so the caller
passes the addresses of their functions, which `codecs_set` stores. Each poller has its own `Compressor`, whose
contexts are reused from one call to the next.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uintptr_t
from libc.stdlib cimport calloc, free

cdef enum:
    ZSTD_LEVEL = 1
    ZSTD_SHORT_BYTES_MAX = 16384       # these four as in pynori/http/core/compression.py
    ZSTD_SHORT_HASH_BITS = 12
    ZSTD_SHORT_MATCH_BYTES_MIN = 7
    FIXED_CODES_BYTES_MAX = 16384
    ISAL_STREAM_BYTES = 262144         # room for ISA-L's `isal_zstream`, which has 82 KB
    ISAL_LEVEL_BYTES = 327680          # more than its ISAL_DEF_LVL1_DEFAULT
    ISAL_GZIP = 1
    COMPRESSED_BYTES_MAX = 1 << 30     # of a source; ISA-L counts in 32 bits

cdef enum Coding:
    CODING_NONE, CODING_GZIP, CODING_ZSTD

cdef enum ZstdParameter:               # the values of ZSTD_cParameter
    PARAMETER_LEVEL = 100
    PARAMETER_HASH_BITS = 102
    PARAMETER_MATCH_BYTES_MIN = 105

cdef struct IsalStream:                # the public fields at the start of `isal_zstream`
    const char* next_in
    uint32_t avail_in
    uint32_t total_in
    char* next_out
    uint32_t avail_out
    uint32_t total_out
    void* hufftables
    uint32_t level
    uint32_t level_buf_size
    uint8_t* level_buf
    uint16_t end_of_stream
    uint16_t flush
    uint16_t gzip_flag
    uint16_t hist_bits

ctypedef void* (*ZstdCreate)() noexcept nogil
ctypedef size_t (*ZstdFree)(void* context) noexcept nogil
ctypedef size_t (*ZstdCompress)(void* context, char* target, size_t capacity, const char* source, size_t size,
                                int level) noexcept nogil
ctypedef size_t (*ZstdSetParameter)(void* context, int parameter, int value) noexcept nogil
ctypedef size_t (*ZstdCompressAsSet)(void* context, char* target, size_t capacity, const char* source,
                                     size_t size) noexcept nogil
ctypedef void (*IsalInit)(IsalStream* stream) noexcept nogil
ctypedef int (*IsalDeflate)(IsalStream* stream) noexcept nogil

cdef struct Codecs:
    ZstdCreate zstd_create             # NULL: zstd is not available
    ZstdFree zstd_free
    ZstdCompress zstd_compress         # ignores the parameters that were set
    ZstdSetParameter zstd_set_parameter
    ZstdCompressAsSet zstd_compress_as_set
    IsalInit isal_init                 # NULL: gzip is not available
    IsalDeflate isal_deflate

cdef struct Compressor:                # of one poller
    const Codecs* codecs
    void* zstd_context                 # These two are made when they are first needed.
    IsalStream* isal_stream


cdef int codecs_set(Codecs* codecs, tuple zstd, tuple gzip) except -1:
    if zstd:
        create, release, compress_at_level, set_parameter, compress_as_set = zstd
        codecs.zstd_create = <ZstdCreate><void*><uintptr_t>create
        codecs.zstd_free = <ZstdFree><void*><uintptr_t>release
        codecs.zstd_compress = <ZstdCompress><void*><uintptr_t>compress_at_level
        codecs.zstd_set_parameter = <ZstdSetParameter><void*><uintptr_t>set_parameter
        codecs.zstd_compress_as_set = <ZstdCompressAsSet><void*><uintptr_t>compress_as_set
    if gzip:
        init, deflate = gzip
        codecs.isal_init = <IsalInit><void*><uintptr_t>init
        codecs.isal_deflate = <IsalDeflate><void*><uintptr_t>deflate
    return 0


cdef void compressor_release(Compressor* compressor) noexcept nogil:
    if compressor.zstd_context != NULL:
        compressor.codecs.zstd_free(compressor.zstd_context)
        compressor.zstd_context = NULL
    free(compressor.isal_stream)
    compressor.isal_stream = NULL


cdef inline size_t compressed_size_max(size_t size) noexcept nogil:
    """Return more than either library needs for bytes that it cannot compress, and so stores as they are."""
    return size + size // 64 + 256


cdef size_t compress(Compressor* compressor, Coding coding, Span source, char* target) noexcept nogil:
    """Compress into `compressed_size_max` bytes. Return the size of the result, or 0 if memory was short."""
    if coding == CODING_ZSTD:
        return compress_zstd(compressor, source, target)
    return compress_gzip(compressor, source, target)


cdef void* create_zstd_context(const Codecs* codecs) noexcept nogil:
    """Return a context tuned for short sources, or NULL. A parameter that zstd refuses only costs speed."""
    cdef void* context = codecs.zstd_create()
    if context != NULL:
        codecs.zstd_set_parameter(context, PARAMETER_LEVEL, ZSTD_LEVEL)
        codecs.zstd_set_parameter(context, PARAMETER_HASH_BITS, ZSTD_SHORT_HASH_BITS)
        codecs.zstd_set_parameter(context, PARAMETER_MATCH_BYTES_MIN, ZSTD_SHORT_MATCH_BYTES_MIN)
    return context


cdef size_t compress_zstd(Compressor* compressor, Span source, char* target) noexcept nogil:
    cdef const Codecs* codecs = compressor.codecs
    cdef size_t capacity = compressed_size_max(source.size)
    cdef size_t size
    if compressor.zstd_context == NULL:
        compressor.zstd_context = create_zstd_context(codecs)
    if compressor.zstd_context == NULL:
        return 0
    if source.size <= ZSTD_SHORT_BYTES_MAX:
        size = codecs.zstd_compress_as_set(compressor.zstd_context, target, capacity, source.data, source.size)
    else:
        size = codecs.zstd_compress(compressor.zstd_context, target, capacity, source.data, source.size, ZSTD_LEVEL)
    return size if size <= capacity else 0     # The library's error codes are the largest values of size_t.


cdef size_t compress_gzip(Compressor* compressor, Span source, char* target) noexcept nogil:
    cdef IsalStream* stream
    if compressor.isal_stream == NULL:
        compressor.isal_stream = <IsalStream*>calloc(1, ISAL_STREAM_BYTES + ISAL_LEVEL_BYTES)
    stream = compressor.isal_stream
    if stream == NULL:
        return 0
    compressor.codecs.isal_init(stream)
    stream.next_in = source.data
    stream.avail_in = <uint32_t>source.size
    stream.next_out = target
    stream.avail_out = <uint32_t>compressed_size_max(source.size)
    stream.level = 0 if source.size <= FIXED_CODES_BYTES_MAX else 1
    stream.level_buf = <uint8_t*>stream + <size_t>ISAL_STREAM_BYTES
    stream.level_buf_size = ISAL_LEVEL_BYTES
    stream.end_of_stream = True
    stream.gzip_flag = ISAL_GZIP
    return stream.total_out if compressor.codecs.isal_deflate(stream) == 0 else 0
