"""LZ4 through function addresses: round trips, exact sizes, refusals by name."""

import contextlib
import ctypes
import itertools
import random
import re
import subprocess
import sys
from pathlib import Path

import lz4.block
import pytest
from pynori_core import cython_runtime
from pynori_core.base import CorruptError, EngineError, codec_install, compress, decompress
from pynori_core.storage import Env

from pynori.runtime import codecs
from tests.core.page_model import PLAIN


def test_round_trip_and_the_wheel_reads_what_we_write() -> None:
    """Blocks are plain LZ4: the wheel's own Python face decompresses them and the other way round."""
    rand = random.Random(3)
    for size in [0, 1, 2, 100, 4096, 70_000]:
        source = bytes(rand.choice(b"abcdef") for _ in range(size))
        block = compress(source)
        assert decompress(block, size) == source
        if size:
            assert lz4.block.decompress(block, uncompressed_size=size) == source
            assert decompress(lz4.block.compress(source, store_size=False), size) == source


def test_length_must_be_exact() -> None:
    """A block that holds more or fewer bytes than announced is corrupt."""
    block = compress(b"x" * 1000)
    for size in (0, 1, 999, 1001, 100_000):
        with pytest.raises(CorruptError):
            decompress(block, size)


def test_damaged_blocks_are_refused_or_give_the_announced_size() -> None:
    """Any bytes may be handed in: the answer is corrupt, or exactly as many bytes as asked for."""
    rand = random.Random(11)
    block = bytearray(compress(bytes(range(256)) * 8))
    for _ in range(500):
        damaged = bytearray(block[: rand.randrange(1, len(block) + 1)])
        damaged[rand.randrange(len(damaged))] = rand.randrange(256)
        with contextlib.suppress(CorruptError):
            assert len(decompress(damaged, 2048)) == 2048
    with pytest.raises(CorruptError):
        decompress(b"", 0)


def test_build_without_the_functions_is_refused_by_name(tmp_path: Path) -> None:
    """A shared object that does not export LZ4 is named together with the missing function."""
    with pytest.raises(ImportError, match=r"cython_runtime.*does not export LZ4_compress_default"):
        codecs.find_addresses(cython_runtime.__file__, codecs.EXPORTS)
    with pytest.raises(ValueError, match="non-zero"):
        codec_install(0, 1, 1)


def test_engine_without_codec_says_so() -> None:
    """Before anything is installed the engine answers with a text that names the module to import."""
    script = (
        "from pynori_core.base import codec_installed, compress, decompress\n"
        "assert not codec_installed()\n"
        "for call in (lambda: compress(b'abc'), lambda: decompress(b'abc', 3)):\n"
        "    try:\n"
        "        call()\n"
        "    except Exception as error:\n"
        "        print(type(error).__name__, error)\n"
    )
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    lines = done.stdout.splitlines()
    assert len(lines) == 2
    assert all(line.startswith("InvalidArgument no LZ4 codec is installed") for line in lines)


def test_only_the_codec_imports_lz4() -> None:
    """The wheels for musl do not install it."""
    sources = (Path(__file__).parents[2] / "pynori").rglob("*.py")
    assert [path.name for path in sources if re.search(r"(from|import) lz4", path.read_text())] == ["codecs.py"]


def test_a_record_whose_last_piece_cannot_be_compressed_is_not_written(tmp_path: Path) -> None:
    """The codec fails from its second call on, when the plain form of the first piece is gone."""
    real = codecs._find_lz4()
    signature = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_int, ctypes.c_int)
    calls = itertools.count()
    failing = signature(lambda *arguments: 0 if next(calls) else signature(real[0])(*arguments))
    with contextlib.suppress(EngineError), Env.create(tmp_path / "env") as env:
        with env.write() as txn:
            txn.tree(b"t", create=True).put(b"before", b"kept")
            pages = [txn.allocate(type=PLAIN) for _ in range(1_300)]
        codec_install(ctypes.cast(failing, ctypes.c_void_p).value, *real[1:])
        try:
            with pytest.raises(EngineError, match="cannot be compressed"), env.write() as txn:
                for page in pages:
                    txn.patch(page, 64, b"x" * 8_000)
        finally:
            codec_install(*real)
    assert next(calls) > 1
    with Env.open(tmp_path / "env") as env, env.read() as txn:
        assert txn.tree(b"t").get(b"before") == b"kept" and not any(any(txn.page(page)[64:]) for page in pages)
