"""The door to libsodium, which PyNaCl brings. The library is loaded at its first use."""

from __future__ import annotations

import functools
from types import ModuleType

from pynori.runtime.extras import require_extra
from pynori.runtime.rand import SystemRand

NONCE_SIZE_BYTES = 24
SEAL_SIZE_BYTES = NONCE_SIZE_BYTES + 16  # what `seal` adds: the nonce and the tag


@functools.cache
def sodium() -> ModuleType:
    """PyNaCl's bindings. Raises: BadRequest when they are not installed."""
    require_extra("security", "Encryption")
    from nacl import bindings

    return bindings


def seal(key: bytes, plain: bytes, place: bytes) -> bytes:
    """Encrypt with XChaCha20-Poly1305 under a random nonce. The result opens only with the same `place`."""
    nonce = SystemRand().random_bytes(NONCE_SIZE_BYTES)
    return nonce + bytes(sodium().crypto_aead_xchacha20poly1305_ietf_encrypt(plain, place, nonce, key))


def unseal(key: bytes, sealed: bytes, place: bytes) -> bytes | None:
    """What `seal` was given. None: the key or the place is another, or the bytes were changed."""
    decrypt = sodium().crypto_aead_xchacha20poly1305_ietf_decrypt
    from nacl.exceptions import CryptoError

    if len(sealed) < SEAL_SIZE_BYTES:
        return None
    try:
        return bytes(decrypt(sealed[NONCE_SIZE_BYTES:], place, sealed[:NONCE_SIZE_BYTES], key))
    except CryptoError:
        return None
