"""Provides the decompressed bytes of an import's file or pipe, from the beginning, as often as a reader needs them.

A pipe cannot seek, so what has been read from it is kept in a temporary file. The last pass adds nothing to that file.
JSON needs only one full pass, and is therefore not copied here.
"""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import re
import zlib
from collections.abc import Callable
from pathlib import PurePath
from typing import IO, Any

from pynori import limits
from pynori.errors import PynoriError
from pynori.importer.rows import BrokenFile
from pynori.letters import to_lower
from pynori.runtime.files.zstd import zstd
from pynori.security.sealed_temporary import temporary_file

# name -> the first bytes, and what unpacks a stream
_COMPRESSIONS: dict[str, tuple[bytes, Callable[[Any], io.BufferedIOBase]]] = {
    "gzip": (rb"\x1f\x8b", lambda file: gzip.GzipFile(fileobj=file)),
    "zstd": (rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18", lambda file: zstd.ZstdFile(file, options=_zstd_options())),
    "bzip2": (rb"BZh[1-9]1AY&SY", bz2.BZ2File),
    "xz": (rb"\xfd7zXZ\x00", lambda file: io.BufferedReader(PulledStream(_XzStreams(file).read))),
}
_MAGIC_SIZE_BYTES = 10


class PulledStream(io.RawIOBase):
    """A stream over a function that returns some bytes for a wanted size, and b"" at the end."""

    def __init__(self, pull: Callable[[int], bytes]) -> None:
        self._pull = pull
        self._pending = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._pending or memoryview(self._pull(len(buffer)))
        size = min(len(buffer), len(data))
        buffer[:size], self._pending = data[:size], data[size:]
        return size


class Source:
    """A file or a pipe. Only the stream that was opened last may be read. The caller closes the file."""

    def __init__(self, file: IO[bytes], name: str = "", *, encrypted: bool = False) -> None:
        self.name = name
        self.suffix = PurePath(re.sub(r"\.(gz|zstd?|bz2|xz)$", "", to_lower(name))).suffix
        self.is_encrypted = encrypted  # whether temporary files with its content have to be
        is_whole = file.seekable() and file.tell() == 0
        self._pipe = None if is_whole else file
        self._kept = file if is_whole else temporary_file(limits.IMPORT_SEGMENT_SIZE_BYTES, encrypted=encrypted)
        self._is_last_pass = False
        self.size_bytes = file.seek(0, io.SEEK_END) if is_whole else None  # that of a pipe is known at its end
        self.offset = 0  # of the current pass, in packed bytes
        self.compression = ""
        self.compression = _compression_of(self.open().read(_MAGIC_SIZE_BYTES))

    def close(self) -> None:
        if self._pipe is not None:
            self._kept.close()

    def open(self, *, last: bool = False) -> io.BufferedReader:
        """Start a pass over the decompressed bytes. `last` promises that no other follows. Reads raise BrokenFile."""
        assert self._pipe is None or not self._is_last_pass, "a pipe is gone after its last pass"
        self._is_last_pass = last
        self.offset = self._kept.seek(0)
        return _unpacking(io.BufferedReader(PulledStream(self._read)), self.compression)

    def packed(self) -> io.BufferedReader:
        """Start the last pass, over the original bytes without decompression."""
        self.compression = ""
        return self.open(last=True)

    def whole(self) -> IO[bytes]:
        """Return a seekable file with all of the original bytes, for a reader that needs random access."""
        self.offset = self._kept.seek(0, io.SEEK_END)
        while self._read(limits.CHUNK_SIZE_BYTES):
            pass
        return self._kept

    def _read(self, size: int) -> bytes:
        """Return the next original bytes: from the file or the kept part of the pipe, and then from the pipe."""
        data = self._kept.read(size)
        if not data and self._pipe is not None and self.size_bytes is None:
            data = self._pipe.read(size)
            if not data:
                self.size_bytes = self.offset
            elif not self._is_last_pass:
                if self.offset + len(data) > limits.IMPORT_SPOOL_SIZE_BYTES_MAX:
                    raise BrokenFile("the table is larger than IMPORT_SPOOL_SIZE_BYTES_MAX; import it from a file")
                self._kept.write(data)
        self.offset += len(data)
        return data


def peeked(file: IO[bytes], size: int) -> tuple[bytes, io.BufferedReader]:
    """The first bytes of a stream, and a stream that has all of its bytes."""
    rest = io.BufferedReader(PulledStream(file.read), size)
    start = io.BytesIO(rest.read(size))
    whole = PulledStream(lambda wanted: start.read(wanted) or rest.read1(wanted))
    return start.getvalue(), io.BufferedReader(whole, limits.CHUNK_SIZE_BYTES)


def unpacked(file: IO[bytes]) -> io.BufferedReader:
    """Decompress a stream for a single pass, which needs no temporary file. Reads raise BrokenFile."""
    start, stream = peeked(file, _MAGIC_SIZE_BYTES)
    return _unpacking(stream, _compression_of(start))


class _XzStreams:
    """Decompresses xz like `lzma.LZMAFile`, but with a limit on memory, which that class does not offer."""

    def __init__(self, file: io.BufferedReader) -> None:
        self._file = file
        self._stream: lzma.LZMADecompressor | None = None
        self._rest = b""  # of the input, after the end of a stream

    def read(self, size: int) -> bytes:
        while True:
            if self._stream is None:
                if not (data := self._rest or self._file.read1(limits.IMPORT_PIECE_SIZE_BYTES)):
                    return b""
                self._rest = b""
                if not (data := data.lstrip(b"\0")):  # streams may be padded
                    continue
                memory = limits.IMPORT_WINDOW_SIZE_BYTES_MAX + limits.MIB  # the decoder needs a little of its own
                self._stream = lzma.LZMADecompressor(lzma.FORMAT_XZ, memory)
            elif not self._stream.needs_input:
                data = b""
            elif not (data := self._file.read1(limits.IMPORT_PIECE_SIZE_BYTES)):
                raise EOFError("it ends in the middle of a stream")
            decompressed = self._stream.decompress(data, size)
            if self._stream.eof:
                self._rest, self._stream = self._stream.unused_data, None
            if decompressed:
                return decompressed


def _zstd_options() -> dict[int, int]:
    return {zstd.DecompressionParameter.window_log_max: limits.IMPORT_WINDOW_SIZE_BYTES_MAX.bit_length() - 1}


def _compression_of(start: bytes) -> str:
    return next((name for name, (magic, _) in _COMPRESSIONS.items() if re.match(magic, start)), "")


def _unpacking(stream: io.BufferedReader, compression: str) -> io.BufferedReader:
    if not compression:
        return stream
    unpacker = _COMPRESSIONS[compression][1](stream)

    def read(size: int) -> bytes:
        try:
            return unpacker.read1(size)
        except (EOFError, OSError, zlib.error, lzma.LZMAError, zstd.ZstdError) as error:
            if isinstance(error, PynoriError) or (isinstance(error, OSError) and error.errno is not None):
                raise  # the disk or the connection has failed, not the data
            if "memory" in str(error).lower():
                limit = f"IMPORT_WINDOW_SIZE_BYTES_MAX = {limits.IMPORT_WINDOW_SIZE_BYTES_MAX} bytes"
                advice = "Decompress it first, or pipe it in."
                raise BrokenFile(f"the {compression} window of the file exceeds {limit}. {advice}") from None
            raise BrokenFile(f"the {compression} data is damaged or truncated: {error}") from None

    return io.BufferedReader(PulledStream(read))
