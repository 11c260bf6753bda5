"""Native threads that compress response bodies while the event loop is saturated.

Compression takes about half the time of a response with a few dozen kilobytes, and needs no interpreter. The threads
call the libraries that Python's modules for zstd and gzip contain. A body that they cannot take, or fail to compress,
is compressed on the loop as usual.
"""

from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uintptr_t
from libc.stdlib cimport calloc, free

from pynori_core.thread_pool cimport (
    POOL_THREADS_MAX, PoolTask, ThreadPool, pool_add, pool_is_ready, pool_open, pool_release, pool_stop, pool_take_done,
)

cdef enum:
    COMPRESSING_BYTES_MAX = 4194304    # of all bodies that wait for a thread; beyond it, the loop helps
    ZSTD_LEVEL = 1
    ZSTD_SHORT_BYTES_MAX = 16384       # these three as in pynori/http/core/compression.py
    ZSTD_SHORT_HASH_BITS = 12
    ZSTD_SHORT_MATCH_BYTES_MIN = 7
    ISAL_STREAM_BYTES = 262144         # room for ISA-L's `isal_zstream`, which has 82 KB
    ISAL_LEVEL_BYTES = 327680          # more than its ISAL_DEF_LVL1_DEFAULT
    ISAL_GZIP = 1
    FIXED_CODES_BYTES_MAX = 16384      # as in pynori/http/core/compression.py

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

cdef struct Encoders:
    ZstdCreate zstd_create             # NULL: zstd is not available
    ZstdFree zstd_free
    ZstdCompress zstd_compress         # ignores the parameters that were set
    ZstdSetParameter zstd_set_parameter
    ZstdCompressAsSet zstd_compress_as_set
    IsalInit isal_init                 # NULL: gzip is not available
    IsalDeflate isal_deflate
    void* zstd_contexts[POOL_THREADS_MAX]      # each thread creates and uses its own
    IsalStream* isal_streams[POOL_THREADS_MAX]

cdef struct Encoding:                  # all that a thread needs for one body
    Encoders* encoders
    bint is_zstd
    const char* source
    char* target                       # as large as the source; a body that would grow is declined
    size_t source_size
    size_t target_size                 # of the result; 0: there is none


@cython.final
@cython.internal
cdef class Compression:
    """One body on its way through a thread, and what is needed to send it afterwards."""
    cdef PoolTask task
    cdef Encoding encoding
    cdef bytes coding
    cdef bytes source
    cdef bytes target
    cdef object wire
    cdef RequestBase request
    cdef Response response


@cython.final
cdef class Compressors:
    """Belongs to one event loop, which calls `finish` when `descriptor` is readable.

    `zstd` has the addresses of ZSTD_createCCtx, ZSTD_freeCCtx, ZSTD_compressCCtx, ZSTD_CCtx_setParameter and
    ZSTD_compress2, and `gzip` those of isal_deflate_stateless_init and isal_deflate_stateless. Either may be empty.
    The libraries must stay loaded.
    """
    cdef ThreadPool pool
    cdef Encoders encoders
    cdef size_t pending_bytes
    cdef readonly long count           # of the bodies that the threads have compressed

    def __cinit__(self, int thread_count_max, tuple zstd not None, tuple gzip not None):
        if zstd:
            self.encoders.zstd_create = <ZstdCreate><void*><uintptr_t>zstd[0]
            self.encoders.zstd_free = <ZstdFree><void*><uintptr_t>zstd[1]
            self.encoders.zstd_compress = <ZstdCompress><void*><uintptr_t>zstd[2]
            self.encoders.zstd_set_parameter = <ZstdSetParameter><void*><uintptr_t>zstd[3]
            self.encoders.zstd_compress_as_set = <ZstdCompressAsSet><void*><uintptr_t>zstd[4]
        if gzip:
            self.encoders.isal_init = <IsalInit><void*><uintptr_t>gzip[0]
            self.encoders.isal_deflate = <IsalDeflate><void*><uintptr_t>gzip[1]
        pool_open(&self.pool, encode_in_thread, thread_count_max)

    def __dealloc__(self):
        cdef int index
        pool_release(&self.pool)
        for index in range(POOL_THREADS_MAX):
            if self.encoders.zstd_contexts[index] != NULL:
                self.encoders.zstd_free(self.encoders.zstd_contexts[index])
            free(self.encoders.isal_streams[index])

    @property
    def descriptor(self):
        return self.pool.descriptor

    def finish(self):
        """Send the responses whose bodies are ready."""
        cdef PoolTask* task = pool_take_done(&self.pool)
        cdef list compressions = []
        cdef Compression compression
        while task != NULL:
            compression = <Compression>task.owner
            compressions.append(compression)
            Py_DECREF(compression)
            self.pending_bytes -= compression.encoding.source_size
            self.count += compression.encoding.target_size > 0
            task = task.next
        for compression in compressions:
            wire_send_compressed(compression)

    def close(self):
        """End the threads, after the bodies that they have been given."""
        pool_stop(&self.pool)
        self.finish()


cdef Compression compressors_take(Compressors compressors, bytes body, bytes coding):
    """Queue a body until the next `pool_wake`. Return None if it has to be compressed on the loop."""
    cdef Encoders* encoders = &compressors.encoders
    cdef bint is_zstd = coding == b"zstd"
    cdef bint is_available = encoders.zstd_create != NULL if is_zstd else encoders.isal_init != NULL
    cdef Compression compression
    if not is_available or compressors.pending_bytes + <size_t>len(body) > COMPRESSING_BYTES_MAX:
        return None
    if not pool_is_ready(&compressors.pool):
        return None
    compression = Compression.__new__(Compression)
    compression.coding = coding
    compression.source = body
    compression.target = PyBytes_FromStringAndSize(NULL, len(body))
    compression.encoding = Encoding(encoders, is_zstd, body, PyBytes_AS_STRING(compression.target), len(body), 0)
    compression.task.data = &compression.encoding
    compression.task.owner = <void*>compression
    Py_INCREF(compression)
    compressors.pending_bytes += len(body)
    pool_add(&compressors.pool, &compression.task)
    return compression


cdef void encode_in_thread(void* data, int thread_index) noexcept nogil:
    cdef Encoding* encoding = <Encoding*>data
    if encoding.is_zstd:
        encode_zstd(encoding, &encoding.encoders.zstd_contexts[thread_index])
    else:
        encode_gzip(encoding, &encoding.encoders.isal_streams[thread_index])


cdef void* create_zstd_context(const Encoders* encoders) noexcept nogil:
    """Return a context with the parameters for short bodies, or NULL. One that is refused only costs time."""
    cdef void* context = encoders.zstd_create()
    if context != NULL:
        encoders.zstd_set_parameter(context, PARAMETER_LEVEL, ZSTD_LEVEL)
        encoders.zstd_set_parameter(context, PARAMETER_HASH_BITS, ZSTD_SHORT_HASH_BITS)
        encoders.zstd_set_parameter(context, PARAMETER_MATCH_BYTES_MIN, ZSTD_SHORT_MATCH_BYTES_MIN)
    return context


cdef void encode_zstd(Encoding* encoding, void** context) noexcept nogil:
    cdef size_t size
    if context[0] == NULL:
        context[0] = create_zstd_context(encoding.encoders)
    if context[0] == NULL:
        return
    if encoding.source_size <= ZSTD_SHORT_BYTES_MAX:
        size = encoding.encoders.zstd_compress_as_set(context[0], encoding.target, encoding.source_size,
                                                      encoding.source, encoding.source_size)
    else:
        size = encoding.encoders.zstd_compress(context[0], encoding.target, encoding.source_size, encoding.source,
                                               encoding.source_size, ZSTD_LEVEL)
    if size <= encoding.source_size:   # The library's error codes are the largest values of size_t.
        encoding.target_size = size


cdef void encode_gzip(Encoding* encoding, IsalStream** kept_stream) noexcept nogil:
    cdef IsalStream* stream
    if kept_stream[0] == NULL:
        kept_stream[0] = <IsalStream*>calloc(1, ISAL_STREAM_BYTES + ISAL_LEVEL_BYTES)
    stream = kept_stream[0]
    if stream == NULL:
        return
    encoding.encoders.isal_init(stream)
    stream.next_in = encoding.source
    stream.avail_in = <uint32_t>encoding.source_size
    stream.next_out = encoding.target
    stream.avail_out = <uint32_t>encoding.source_size
    stream.level = 0 if encoding.source_size <= FIXED_CODES_BYTES_MAX else 1
    stream.level_buf = <uint8_t*>stream + <size_t>ISAL_STREAM_BYTES
    stream.level_buf_size = ISAL_LEVEL_BYTES
    stream.end_of_stream = True
    stream.gzip_flag = ISAL_GZIP
    if encoding.encoders.isal_deflate(stream) == 0:
        encoding.target_size = stream.total_out
