"""XChaCha20-Poly1305 of libsodium, and the keys of one encrypted environment.

The engine holds no cipher. `cipher_install` hands it the addresses of libsodium's functions, which it calls without the
GIL. Only derived keys encrypt: one for each environment and purpose. Every nonce is random.
"""

from libc.stdint cimport uint8_t, uint64_t

cdef enum:
    CIPHER_KEY_SIZE = 32

cdef enum KeyPurpose:              # the numbers are part of the format
    KEY_HEADERS = 0
    KEY_PAGES = 1
    KEY_RECORDS = 2
    KEY_SPILL = 3
    KEY_RUNS = 4
    KEY_PURPOSES = 5

cdef struct Cipher:                # in memory of its own: locked where the system allows, in no core dump, wiped
    uint8_t given[32]
    uint8_t keys[5][32]            # by KeyPurpose

cdef void cipher_seal(const Cipher* cipher, int purpose, uint8_t* data, uint64_t size, const void* bound,
                      uint64_t bound_size, Seal* made) noexcept nogil
cdef bint cipher_unseal(const Cipher* cipher, int purpose, uint8_t* data, uint64_t size, const void* bound,
                        uint64_t bound_size, const Seal* given) noexcept nogil

# The bytes for EnvOptions.key of a Python object with the method `engine_secret`; None of None.
cdef bytes cipher_secret(object key)
