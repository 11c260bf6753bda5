"""A 256-bit secret key: how it is parsed from bytes or base64, and how further keys are derived from it.

A key never encrypts anything itself. A separate key is derived for each purpose. No message and no `repr` shows a key.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from pathlib import Path

from pynori.errors import InvalidArgument
from pynori.runtime.system.rand import SystemRand
from pynori.security.sodium import install_cipher

KEY_SIZE_BYTES = 32
_FILE_SIZE_BYTES_MAX = 4_096  # what is read of a key's file
KEY_FORM = f"{KEY_SIZE_BYTES} bytes, or their base64 of 44 characters"


class Key:
    """A key. Comparisons take constant time."""

    __slots__ = ("secret",)

    def __init__(self, given: str | bytes, name: str = "the key") -> None:
        """Accept the raw bytes or their base64, or raise InvalidArgument with a message that begins with `name`."""
        if not isinstance(given, str | bytes):
            raise InvalidArgument(f"{name} must be {KEY_FORM}, got {type(given).__name__}")
        self.secret = given if isinstance(given, bytes) and len(given) == KEY_SIZE_BYTES else _decode(given, name)

    @classmethod
    def generate(cls) -> Key:
        return cls(SystemRand().random_bytes(KEY_SIZE_BYTES))

    def text(self) -> str:
        """The key in base64."""
        return base64.b64encode(self.secret).decode("ascii")

    def derive(self, purpose: str) -> bytes:
        """The key for one purpose: BLAKE2b of its name, keyed with this key."""
        return hashlib.blake2b(purpose.encode(), key=self.secret, digest_size=KEY_SIZE_BYTES).digest()

    def engine_secret(self) -> bytes:
        """Install the engine's cipher, and return the derived key for the engine's `key=` argument.

        Raises BadRequest if libsodium is not installed.
        """
        install_cipher()
        return self.derive("pynori storage")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Key) and hmac.compare_digest(self.secret, other.secret)

    def __hash__(self) -> int:
        return hash(self.derive("hash"))

    def __repr__(self) -> str:
        return "Key(...)"


def key_in(path: Path | None) -> Key | None:
    """The key in a file or a pipe. Raises: InvalidArgument."""
    if path is None:
        return None
    try:
        with path.open("rb") as file:
            return Key(file.read(_FILE_SIZE_BYTES_MAX), f"the content of {path}")
    except OSError as error:
        if str(path).endswith("="):
            raise InvalidArgument("expected the name of a key file, got what looks like the key itself") from None
        raise InvalidArgument(f"the key in {path} cannot be read: {error.strerror}") from None


def check_value(key: Key | None) -> str:
    """Return a value that distinguishes keys without revealing them, or "" for no key."""
    return "" if key is None else key.derive("pynori check value").hex()


def _decode(given: str | bytes, name: str) -> bytes:
    try:
        if isinstance(given, bytes):
            given = given.decode("utf-16" if given[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8")
        secret = base64.b64decode(given.lstrip("\ufeff").strip(), validate=True)
    except ValueError:
        raise InvalidArgument(f"{name} must be {KEY_FORM}; it is not base64") from None
    if len(secret) != KEY_SIZE_BYTES:
        raise InvalidArgument(f"{name} must be {KEY_FORM}; read as base64, it has {len(secret)} bytes")
    return secret
