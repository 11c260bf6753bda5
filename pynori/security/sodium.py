"""Access to libsodium through PyNaCl, which is loaded at its first use.

`install_cipher` gives the storage engine the addresses of libsodium's functions. `seal` and `unseal` encrypt and
decrypt small values in Python.
"""

from __future__ import annotations

import ctypes
import functools
from importlib import import_module
from types import ModuleType

from pynori_core.storage import cipher_install

from pynori.errors import BadRequest
from pynori.runtime.system.borrowed import explain_unusable, find_addresses
from pynori.runtime.system.extras import require_extra
from pynori.runtime.system.rand import SystemRand

NONCE_SIZE_BYTES = 24
SEAL_SIZE_BYTES = NONCE_SIZE_BYTES + 16  # what `seal` adds: the nonce and the tag
_AEAD = "crypto_aead_xchacha20poly1305_ietf"
# In the order of cipher_install's arguments.
_EXPORTS = (
    f"{_AEAD}_encrypt_detached", f"{_AEAD}_decrypt_detached", "crypto_generichash", "randombytes_buf", "sodium_memzero",
)  # fmt: skip

# The test vector of draft-irtf-cfrg-xchacha, A.3.1.
_VECTOR_PLAIN = (
    b"Ladies and Gentlemen of the class of '99: If I could offer you only one tip for the future, sunscreen would be "
    b"it."
)
_VECTOR_BOUND = bytes.fromhex("50515253c0c1c2c3c4c5c6c7")
_VECTOR_NONCE_AND_KEY = bytes(range(0x40, 0x58)), bytes(range(0x80, 0xA0))
_VECTOR_START = bytes.fromhex("bd6d179d3e83d43b9576579493c0e939")
_VECTOR_TAG = bytes.fromhex("c0875924c1c7987947deafd8780acf49")


@functools.cache
def sodium() -> ModuleType:
    """PyNaCl's bindings. Raises: BadRequest when they are not installed."""
    require_extra("security", "Encryption")
    try:
        from nacl import bindings
    except ImportError as error:
        raise BadRequest(explain_unusable(["pynacl"], "encryption", error)) from None
    return bindings


@functools.cache
def install_cipher() -> None:
    """Hand the engine the functions that PyNaCl's extension exports, after a test with a published vector.

    Raises: BadRequest when PyNaCl is missing, or its build is of no use.
    """
    sodium()
    try:
        path = str(import_module("nacl._sodium").__file__)
        *addresses, initialize = find_addresses(path, (*_EXPORTS, "sodium_init"))
    except ImportError as error:
        raise BadRequest(explain_unusable(["pynacl"], "encryption", error)) from None
    ctypes.CFUNCTYPE(ctypes.c_int)(initialize)()  # PyNaCl has not done this for a private copy (`isolation.py`).
    if not _gives_the_vector(*addresses[:2]):
        raise BadRequest(explain_unusable(["pynacl"], "encryption", "a working XChaCha20-Poly1305"))
    cipher_install(*addresses)


def _gives_the_vector(encrypt_address: int, decrypt_address: int) -> bool:
    """Return whether the library reproduces the published test vector, working in place as the engine does."""
    encrypt = ctypes.CFUNCTYPE(ctypes.c_int)(encrypt_address)
    decrypt = ctypes.CFUNCTYPE(ctypes.c_int)(decrypt_address)
    data, tag = ctypes.create_string_buffer(_VECTOR_PLAIN), ctypes.create_string_buffer(len(_VECTOR_TAG))
    size = ctypes.c_ulonglong(len(_VECTOR_PLAIN))
    additional_data = (_VECTOR_BOUND, ctypes.c_ulonglong(len(_VECTOR_BOUND)))
    encrypt(data, tag, None, data, size, *additional_data, None, *_VECTOR_NONCE_AND_KEY)
    if not data.raw.startswith(_VECTOR_START) or tag.raw != _VECTOR_TAG:
        return False
    decrypt_arguments = (data, None, data, size, tag, *additional_data, *_VECTOR_NONCE_AND_KEY)
    # The second call gets the plain bytes, which are not authentic.
    return bool(decrypt(*decrypt_arguments) == 0 and data.value == _VECTOR_PLAIN and decrypt(*decrypt_arguments) != 0)


def seal(key: bytes, plain: bytes, place: bytes, nonce: bytes = b"") -> bytes:
    """Encrypt with XChaCha20-Poly1305, under a random nonce unless one is given.

    `place` is the additional authenticated data: `unseal` succeeds only with the same value.
    """
    nonce = nonce or SystemRand().random_bytes(NONCE_SIZE_BYTES)
    return nonce + bytes(sodium().crypto_aead_xchacha20poly1305_ietf_encrypt(plain, place, nonce, key))


def unseal(key: bytes, sealed: bytes, place: bytes) -> bytes | None:
    """Decrypt the result of `seal`. Return None if the key or `place` differs, or if the bytes were changed."""
    decrypt = sodium().crypto_aead_xchacha20poly1305_ietf_decrypt
    from nacl.exceptions import CryptoError

    if len(sealed) < SEAL_SIZE_BYTES:
        return None
    try:
        return bytes(decrypt(sealed[NONCE_SIZE_BYTES:], place, sealed[:NONCE_SIZE_BYTES], key))
    except CryptoError:
        return None
