"""Compresses responses, whole or streamed, with the coding that the request's Accept-Encoding prefers.

Compression may run on the event loop, so it uses the fastest level and takes a bounded piece at a time. gzip is made by
ISA-L where that is installed, which takes a tenth of zlib's time for the same size. Whole bodies are left to the
transport, which calls the same libraries, if they export their functions.
"""

from __future__ import annotations

import re
import sys
from collections.abc import AsyncIterator
from functools import cache, lru_cache
from types import ModuleType

from pynori.http.core.body import GZIP, GZIP_WINDOW_BITS, ZSTD
from pynori.http.core.request import Request
from pynori.letters import to_lower
from pynori.limits import ACCEPT_ENCODINGS_CACHED, COMPRESSED_SIZE_BYTES_MAX, KIB
from pynori.runtime.files.zstd import zstd
from pynori.runtime.system.borrowed import find_addresses

LEVEL = 1
_ISAL_MAJOR_VERSION = 2  # The transport declares the structures of this version.
FIXED_CODES_SIZE_BYTES_MAX = 16 * KIB  # below it, making a body's own Huffman codes takes as long as all the rest
# Up to this size, zstd's level 1 has a hash table of 128 KB, which is no longer in the processor's cache when the next
# body comes, and takes matches of 5 bytes. A smaller table and longer matches save a quarter of the time.
ZSTD_SHORT_SIZE_BYTES_MAX = 16 * KIB
ZSTD_SHORT_HASH_BITS = 12
ZSTD_SHORT_MATCH_SIZE_BYTES_MIN = 7
ZSTD_EXPORTS = ("ZSTD_createCCtx", "ZSTD_freeCCtx", "ZSTD_compressCCtx", "ZSTD_CCtx_setParameter", "ZSTD_compress2")
ISAL_EXPORTS = ("isal_deflate_stateless_init", "isal_deflate_stateless")
OFFER = re.compile(rb"([a-z*]+)(?:\s*;\s*q=([01](?:\.[0-9]*)?))?")


def answer_coding(request: Request) -> bytes:
    """The coding for the answer to a request; b"": none."""
    accepted = request.fields.get(b"accept-encoding")
    return accepted_coding(accepted) if accepted and request.server.settings.compress_responses else b""


@lru_cache(ACCEPT_ENCODINGS_CACHED)
def accepted_coding(accept_encoding: bytes) -> bytes:
    """The coding with the highest weight in the field, zstd before gzip; b"" for an answer as it is."""
    offers = (OFFER.fullmatch(offer.strip()) for offer in to_lower(accept_encoding).split(b","))
    weights = {offer[1]: float(offer[2] or 1) for offer in offers if offer}
    weights.setdefault(GZIP, weights.get(b"*", 0))
    weights.setdefault(ZSTD, 0)
    best = ZSTD if weights[ZSTD] >= weights[GZIP] else GZIP
    return best if weights[best] > 0 and weights[best] >= weights.get(b"identity", 0) else b""


@cache
def coding_fields(coding: bytes) -> bytes:
    """The header lines of a compressed answer."""
    return b"Content-Encoding: %b\r\nVary: Accept-Encoding\r\n" % coding


@cache
def _zlib() -> ModuleType:
    try:
        from isal import isal_zlib
    except ImportError:  # it has no wheels for this processor
        import zlib

        return zlib
    return isal_zlib


@cache
def _frame_encoder() -> zstd.ZstdCompressor:
    """Return the shared zstd encoder, which has its own lock.

    It is reused because setting up its memory takes as long as compressing a small body.
    """
    return zstd.ZstdCompressor(LEVEL)


@cache
def _short_frame_encoder() -> zstd.ZstdCompressor:
    """Return the encoder for bodies of up to ZSTD_SHORT_SIZE_BYTES_MAX."""
    options: dict[int, int] = {
        zstd.CompressionParameter.compression_level: LEVEL,
        zstd.CompressionParameter.hash_log: ZSTD_SHORT_HASH_BITS,
        zstd.CompressionParameter.min_match: ZSTD_SHORT_MATCH_SIZE_BYTES_MIN,
    }
    return zstd.ZstdCompressor(options=options)


def compress(body: bytes, coding: bytes) -> bytes:
    if coding == ZSTD:
        encoder = _short_frame_encoder() if len(body) <= ZSTD_SHORT_SIZE_BYTES_MAX else _frame_encoder()
        return encoder.compress(body, zstd.ZstdCompressor.FLUSH_FRAME)
    library = _zlib()
    level = getattr(library, "ISAL_BEST_SPEED", LEVEL) if len(body) <= FIXED_CODES_SIZE_BYTES_MAX else LEVEL
    return bytes(library.compress(body, level, GZIP_WINDOW_BITS))


def zstd_functions() -> tuple[int, ...]:
    """Return the addresses by which the transport compresses with zstd, or nothing."""
    return _exported(sys.modules.get("_zstd"), ZSTD_EXPORTS)


def gzip_functions() -> tuple[int, ...]:
    """Return the addresses by which the transport compresses with gzip, or nothing."""
    module = _zlib()
    if getattr(sys.modules.get("isal"), "ISAL_MAJOR_VERSION", None) != _ISAL_MAJOR_VERSION:
        return ()
    return _exported(module, ISAL_EXPORTS)


def _exported(module: ModuleType | None, names: tuple[str, ...]) -> tuple[int, ...]:
    """Return the addresses of functions in an extension module, or nothing if it does not export them."""
    path = getattr(module, "__file__", None)
    try:
        return find_addresses(path, names) if path else ()
    except ImportError:
        return ()


async def compress_chunks(chunks: AsyncIterator[bytes], coding: bytes) -> AsyncIterator[bytes]:
    """One compressed stream, flushed after each chunk so that the client can read all that it has received."""
    encoder = zstd.ZstdCompressor(LEVEL) if coding == ZSTD else _zlib().compressobj(LEVEL, wbits=GZIP_WINDOW_BITS)
    async for chunk in chunks:
        for offset in range(0, len(chunk), COMPRESSED_SIZE_BYTES_MAX):
            piece = chunk[offset : offset + COMPRESSED_SIZE_BYTES_MAX]
            if isinstance(encoder, zstd.ZstdCompressor):
                yield encoder.compress(piece, zstd.ZstdCompressor.FLUSH_BLOCK)
            else:
                yield encoder.compress(piece) + encoder.flush(_zlib().Z_SYNC_FLUSH)
    if end := encoder.flush():
        yield end
