"""Zstandard through function pointers, so that documents are compressed and expanded without the GIL.

The engine is not linked to the library. `pynori.runtime.codecs` finds the functions in Python's module for Zstandard.
All of them belong to the library's stable interface.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uintptr_t

cdef struct ZstdDictionaryParameters:  # ZDICT_params_t
    int level
    unsigned notification_level
    unsigned id

cdef struct Zstd:                      # in the order of ZSTD_EXPORTS; all NULL if the library was not found
    void* (*create_compressor)() noexcept nogil
    size_t (*free_compressor)(void* compressor) noexcept nogil
    void* (*create_expander)() noexcept nogil
    size_t (*free_expander)(void* expander) noexcept nogil
    void* (*create_for_writing)(const void* dictionary, size_t size, int level) noexcept nogil
    size_t (*free_for_writing)(void* dictionary) noexcept nogil
    void* (*create_for_reading)(const void* dictionary, size_t size) noexcept nogil
    size_t (*free_for_reading)(void* dictionary) noexcept nogil
    size_t (*compress)(void* compressor, void* target, size_t capacity, const void* source, size_t size,
                       int level) noexcept nogil
    size_t (*compress_with)(void* compressor, void* target, size_t capacity, const void* source, size_t size,
                            const void* dictionary) noexcept nogil
    size_t (*expand_with)(void* expander, void* target, size_t capacity, const void* source, size_t size,
                          const void* dictionary) noexcept nogil
    unsigned (*frame_dictionary)(const void* frame, size_t size) noexcept nogil
    size_t (*make_dictionary)(void* target, size_t capacity, const void* content, size_t content_size,
                              const void* samples, const size_t* sample_sizes, unsigned sample_count,
                              ZstdDictionaryParameters parameters) noexcept nogil

ZSTD_EXPORTS = (
    "ZSTD_createCCtx", "ZSTD_freeCCtx", "ZSTD_createDCtx", "ZSTD_freeDCtx", "ZSTD_createCDict", "ZSTD_freeCDict",
    "ZSTD_createDDict", "ZSTD_freeDDict", "ZSTD_compressCCtx", "ZSTD_compress_usingCDict",
    "ZSTD_decompress_usingDDict", "ZSTD_getDictID_fromFrame", "ZDICT_finalizeDictionary",
)

# A function that returns a size reports an error as one that exceeds any capacity.
cdef Zstd zstd


def zstd_install(tuple addresses not None):
    """Take the addresses of ZSTD_EXPORTS, before any database is opened."""
    cdef Py_ssize_t index
    if len(addresses) != len(ZSTD_EXPORTS) or not all(addresses):
        raise ValueError("each function of ZSTD_EXPORTS needs an address")
    for index in range(len(addresses)):
        (<uintptr_t*>&zstd)[index] = addresses[index]


def zstd_installed() -> bool:
    """Return whether this process can write and read compressed documents."""
    return zstd.make_dictionary != NULL
