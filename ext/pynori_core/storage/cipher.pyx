"""Encrypts and decrypts buffers in place, and derives the keys of an environment.

The engine is not linked to libsodium. Python passes the addresses of its functions to `cipher_install`. To *seal* a
buffer is to encrypt and authenticate it with XChaCha20-Poly1305, and the `Seal` is the resulting nonce and tag. The
user's key encrypts nothing itself: `cipher_derive` makes one key from it for each environment and `KeyPurpose`.
"""

from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy
from posix.mman cimport mlock

cdef extern from "pynori_memory.h":
    void* memory_take "pyn_memory_take"(size_t size, int populate) noexcept nogil
    void memory_give "pyn_memory_give"(void* memory, size_t size) noexcept nogil

cdef extern from "pynori_window.h":
    void memory_conceal "pyn_memory_conceal"(void* memory, size_t size) noexcept nogil

ctypedef unsigned long long SodiumSize

cdef struct Sodium:                # in the order of cipher_install's addresses
    int (*encrypt)(uint8_t* out, uint8_t* tag, SodiumSize* tag_size, const uint8_t* data, SodiumSize size,
                   const void* bound, SodiumSize bound_size, const uint8_t* unused, const uint8_t* nonce,
                   const uint8_t* key) noexcept nogil
    int (*decrypt)(uint8_t* out, uint8_t* unused, const uint8_t* data, SodiumSize size, const uint8_t* tag,
                   const void* bound, SodiumSize bound_size, const uint8_t* nonce, const uint8_t* key) noexcept nogil
    int (*keyed_hash)(uint8_t* out, size_t out_size, const uint8_t* data, SodiumSize size, const uint8_t* key,
                      size_t key_size) noexcept nogil
    void (*random)(void* out, size_t size) noexcept nogil
    void (*wipe)(void* memory, size_t size) noexcept nogil

cdef Sodium sodium


def cipher_install(size_t encrypt, size_t decrypt, size_t keyed_hash, size_t random, size_t wipe):
    """Take the addresses of crypto_aead_xchacha20poly1305_ietf_encrypt_detached and _decrypt_detached,
    crypto_generichash, randombytes_buf and sodium_memzero. The caller has checked them."""
    cdef size_t[5] addresses = [encrypt, decrypt, keyed_hash, random, wipe]
    memcpy(&sodium, addresses, sizeof(Sodium))


cdef bytes cipher_secret(object key):
    if key is None:
        return None
    cdef bytes secret = key.engine_secret()
    if len(secret) != CIPHER_KEY_SIZE or sodium.wipe == NULL:
        raise ValueError("a key must have 32 bytes, and needs cipher_install")
    return secret


cdef Cipher* cipher_make(const uint8_t* key) noexcept nogil:
    """Copy a key into locked memory, or return NULL if there is none. Call `cipher_derive` before using it."""
    cdef Cipher* cipher = <Cipher*>memory_take(sizeof(Cipher), 0)
    if cipher != NULL:
        memory_conceal(cipher, sizeof(Cipher))
        mlock(cipher, sizeof(Cipher))
        memcpy(cipher.given, key, CIPHER_KEY_SIZE)
    return cipher


cdef void cipher_release(Cipher* cipher) noexcept nogil:
    if cipher != NULL:
        sodium.wipe(cipher, sizeof(Cipher))
        memory_give(cipher, sizeof(Cipher))


cdef void cipher_derive(Cipher* cipher, const uint8_t* id) noexcept nogil:
    cdef uint8_t name[17]
    cdef uint8_t purpose
    memcpy(name, id, 16)
    for purpose in range(KEY_PURPOSES):
        name[16] = purpose
        sodium.keyed_hash(cipher.keys[purpose], CIPHER_KEY_SIZE, name, sizeof(name), cipher.given, CIPHER_KEY_SIZE)


cdef void cipher_seal(const Cipher* cipher, int purpose, uint8_t* data, uint64_t size, const void* bound,
                      uint64_t bound_size, Seal* made) noexcept nogil:
    """`bound` is authenticated with the data, and not encrypted."""
    sodium.random(made.nonce, sizeof(made.nonce))
    sodium.encrypt(data, made.tag, NULL, data, size, bound, bound_size, NULL, made.nonce, cipher.keys[purpose])


cdef bint cipher_unseal(const Cipher* cipher, int purpose, uint8_t* data, uint64_t size, const void* bound,
                        uint64_t bound_size, const Seal* given) noexcept nogil:
    """Decrypt in place. Return False if authentication fails, in which case `data` is unusable."""
    return sodium.decrypt(data, NULL, data, size, given.tag, bound, bound_size, given.nonce, cipher.keys[purpose]) == 0
