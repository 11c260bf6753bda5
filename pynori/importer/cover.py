"""Encrypts the ids, fingerprints and state that an import into an encrypted database writes to files."""

from __future__ import annotations

import base64
import hashlib

from pynori.security.keys import Key
from pynori.security.sodium import NONCE_SIZE_BYTES, seal, unseal


class Cover:
    """Encrypts values as base64 or, without a key, leaves them unchanged.

    The nonce is a keyed hash of the value. Equal values therefore give equal results, which can still be compared.
    """

    def __init__(self, key: Key | None = None) -> None:
        self._keys = key and (key.derive("import"), key.derive("import nonce"))
        self.is_encrypted = key is not None

    def hide(self, plain: bytes) -> bytes:
        if not self._keys:
            return plain
        nonce = hashlib.blake2b(plain, key=self._keys[1], digest_size=NONCE_SIZE_BYTES).digest()
        return base64.b64encode(seal(self._keys[0], plain, b"", nonce))

    def show(self, hidden: bytes) -> bytes:
        """Decrypt the result of `hide`. Return b"" if it is damaged or was encrypted with another key."""
        if not self._keys:
            return hidden
        try:
            return unseal(self._keys[0], base64.b64decode(hidden), b"") or b""
        except ValueError:
            return b""


NO_COVER = Cover()
