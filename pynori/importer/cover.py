"""Hides what an import into an encrypted database keeps in files: ids, fingerprints and its state."""

from __future__ import annotations

import base64
import hashlib

from pynori.security.keys import Key
from pynori.security.sodium import NONCE_SIZE_BYTES, seal, unseal


class Cover:
    """Without a key it changes nothing. With one, equal bytes give equal lines of base64, so they can be compared."""

    def __init__(self, key: Key | None = None) -> None:
        self._keys = key and (key.derive("import"), key.derive("import nonce"))
        self.is_encrypted = key is not None

    def hide(self, plain: bytes) -> bytes:
        if not self._keys:
            return plain
        nonce = hashlib.blake2b(plain, key=self._keys[1], digest_size=NONCE_SIZE_BYTES).digest()
        return base64.b64encode(seal(self._keys[0], plain, b"", nonce))

    def show(self, hidden: bytes) -> bytes:
        """b"": it is damaged, or has another key."""
        if not self._keys:
            return hidden
        try:
            return unseal(self._keys[0], base64.b64decode(hidden), b"") or b""
        except ValueError:
            return b""


NO_COVER = Cover()
