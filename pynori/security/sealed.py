"""Encrypted and authenticated ("sealed") streams over binary files, by libsodium's secretstream.

    stream := MAGIC version(1 byte) header(24 bytes) message*

The first message is empty, and tells a wrong key from later damage. Each further message holds CHUNK_SIZE_BYTES. The
last one holds fewer and is marked as final. So the reader notices changed, exchanged, missing and added bytes.

The cipher is XChaCha20-Poly1305.
"""

from __future__ import annotations

import io
from types import TracebackType
from typing import IO, Any

from pynori.errors import Corrupt, WrongKey
from pynori.security.keys import Key
from pynori.security.sodium import sodium

MAGIC = b"PYNORI-SEALED\n\0"
VERSION = 1
CHUNK_SIZE_BYTES = 65_536
_START = MAGIC + bytes([VERSION])
_HEADER_SIZE_BYTES = 24
_ADDED_SIZE_BYTES = 17  # to each message
_PURPOSE = "pynori stream"


def is_sealed(start: bytes) -> bool:
    """Whether a file that begins with these bytes, at least as many as MAGIC has, is an encrypted stream."""
    return start.startswith(MAGIC)


class SealedWriter(io.RawIOBase):
    """Encrypts into `file`, which stays open.

    Only `finish`, or the end of a `with` block without an error, completes the stream. Any other stream reads as cut.
    """

    def __init__(self, file: IO[bytes], key: Key) -> None:
        self._file = file
        self._waiting = bytearray()
        self._state = sodium().crypto_secretstream_xchacha20poly1305_state()
        file.write(_START + sodium().crypto_secretstream_xchacha20poly1305_init_push(self._state, key.derive(_PURPOSE)))
        self._push(b"")

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        if self.closed:
            raise ValueError("the encrypted stream is closed")
        self._waiting += data
        while len(self._waiting) >= CHUNK_SIZE_BYTES:
            self._push(bytes(self._waiting[:CHUNK_SIZE_BYTES]))
            del self._waiting[:CHUNK_SIZE_BYTES]
        return memoryview(data).nbytes

    def finish(self) -> None:
        self._push(bytes(self._waiting), sodium().crypto_secretstream_xchacha20poly1305_TAG_FINAL)
        self.close()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            self.finish()
        self.close()

    def _push(self, plain: bytes, tag: int = 0) -> None:
        self._file.write(sodium().crypto_secretstream_xchacha20poly1305_push(self._state, plain, _START, tag))


def read_sealed(file: IO[bytes], key: Key, name: str) -> io.BufferedReader:
    """The plain bytes of the stream in `file`, which stays open. `name` begins the messages.

    Raises: WrongKey, Corrupt. Reads raise Corrupt, and give only bytes that are authentic. The stream is known to be
    whole when a read has reached its end.
    """
    return io.BufferedReader(_SealedReader(file, key, name), CHUNK_SIZE_BYTES)


class _SealedReader(io.RawIOBase):
    def __init__(self, file: IO[bytes], key: Key, name: str) -> None:
        self._file, self._name = file, name
        self._offset = 0  # in the file
        self._plain = io.BytesIO()
        self._ended = False
        start, header, first_message = (
            self._take(size) for size in (len(_START), _HEADER_SIZE_BYTES, _ADDED_SIZE_BYTES)
        )
        if not is_sealed(start):
            raise Corrupt(f"{name} is not a file that Pynori has encrypted")
        if len(first_message) < _ADDED_SIZE_BYTES:
            raise Corrupt(f"{name} is truncated at byte {self._offset}")
        if start != _START:
            raise Corrupt(f"{name} is encrypted in format {start[-1]}; this version of Pynori reads format {VERSION}")
        self._state = sodium().crypto_secretstream_xchacha20poly1305_state()
        sodium().crypto_secretstream_xchacha20poly1305_init_pull(self._state, header, key.derive(_PURPOSE))
        if self._pull(first_message) is None:
            raise WrongKey(f"{name} is encrypted with another key")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        count = self._plain.readinto(buffer)
        if count or self._ended or not memoryview(buffer).nbytes:
            return count
        offset = self._offset
        plain = self._pull(self._take(CHUNK_SIZE_BYTES + _ADDED_SIZE_BYTES))
        if plain is None:
            raise Corrupt(f"{self._name} is damaged or truncated after byte {offset}")
        self._plain = io.BytesIO(plain)
        return self._plain.readinto(buffer)

    def _pull(self, message: bytes) -> bytes | None:
        """Decrypt the next message, and note whether it is the last. Return None if it is not authentic."""
        from nacl.exceptions import CryptoError

        try:
            plain, tag = sodium().crypto_secretstream_xchacha20poly1305_pull(self._state, message, _START)
        except CryptoError:
            return None
        self._ended = tag == sodium().crypto_secretstream_xchacha20poly1305_TAG_FINAL
        return bytes(plain)

    def _take(self, size_bytes: int) -> bytes:
        """Read `size_bytes` bytes, or fewer at the end of the file."""
        data = b""
        while len(data) < size_bytes and (piece := self._file.read(size_bytes - len(data))):
            data += piece
        self._offset += len(data)
        return data
