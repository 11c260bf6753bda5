"""The hash of keys is the published one, and libnghttp2 is found, or its absence is explained."""

import random
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pynori_core
import pytest
import xxhash
from pynori_core.rpc import shard_of, xxh64

VECTORS = [
    (b"", 0xEF46DB3751D8E999, 332, 40),
    (b"a", 0xD24EC4F1A98C6E5B, 894, 17),
    (b"pynori", 0x8436B806A9492097, 305, 61),
    (b"users/1", 0xFE68F7213BCF5749, 857, 250),
    (b"Users/1", 0x1ADDB5F3D730DF27, 918, 227),
    (b"lock:invoice:42", 0xC90338DD2833B2E4, 71, 71),
    ("grüße/日本".encode(), 0x3B2EBB6474E6F057, 680, 85),
    (b"\x00\xff", 0xE0D97D9A03131D7D, 545, 75),
    (b"k" * 1024, 0xCD523BEE5129BB14, 901, 213),
]
ONE_CALL = """
import asyncio, sys
from pynori.rpc import library
{}
from pynori.rpc.channel import Channel
from pynori.runtime.net import address, sockets
from tests.rpc.echo import SAME, Echo, KeyValue
async def main():
    where, _ = await sockets.listen(address.Address("http", "127.0.0.1", 0), Echo().connection)
    assert (await Channel(where).call(SAME, KeyValue(b"a"), 60)).key == b"a"
asyncio.run(main())
print(open("/proc/self/maps").read())
"""
SAME_INTERFACE = """
#include <nghttp2/nghttp2.h>
#include "pynori_nghttp2.h"
#define SAME(ours, theirs, field) _Static_assert(offsetof(ours, field) == offsetof(theirs, field), #field);
SAME(pyn_h2_frame, nghttp2_frame_hd, stream_id) SAME(pyn_h2_frame, nghttp2_frame_hd, type)
SAME(pyn_h2_frame, nghttp2_frame_hd, flags) SAME(pyn_h2_field, nghttp2_nv, value)
SAME(pyn_h2_field, nghttp2_nv, namelen) SAME(pyn_h2_field, nghttp2_nv, valuelen) SAME(pyn_h2_field, nghttp2_nv, flags)
SAME(pyn_h2_setting, nghttp2_settings_entry, value) SAME(pyn_h2_provider, nghttp2_data_provider, read_callback)
_Static_assert(sizeof(pyn_h2_field) == sizeof(nghttp2_nv), "field");
"""


def test_the_published_vectors() -> None:
    assert [(key, xxh64(key), shard_of(key, 1024), shard_of(key, 256)) for key, *_ in VECTORS] == VECTORS
    shards = [shard_of(b"key-%d" % number, 1024) for number in range(1000)]
    assert (shards[:5], len(set(shards)), sum(shards)) == ([12, 936, 823, 479, 722], 651, 522_072)


def test_xxh64_equals_the_reference_at_every_length() -> None:
    data = random.Random(1).randbytes(200)
    assert [xxh64(data[:size]) for size in range(200)] == [xxhash.xxh64_intdigest(data[:size]) for size in range(200)]


def test_a_million_keys_are_within_15_percent_of_even() -> None:
    counts = Counter(shard_of(b"key-%d" % number, 1024) for number in range(1_000_000)).values()
    assert (len(counts), min(counts), max(counts)) == (1024, 852, 1076)


def run(preparation: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", ONE_CALL.format(preparation)]
    return subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, timeout=120)


@pytest.mark.parametrize(
    ("preparation", "loaded"),
    [("library.SYSTEM_LIBRARY = 'libmissing.so'", "ngh2/_core"), ("sys.modules['ngh2'] = None", "libnghttp2.so")],
)
def test_either_library_serves_a_call_without_the_engine(preparation: str, loaded: str) -> None:
    done = run(preparation)
    assert loaded in done.stdout, done.stderr
    assert "pynori_core/base." not in done.stdout and "pynori_core/storage." not in done.stdout


def test_a_missing_library_is_explained() -> None:
    done = run("library.SYSTEM_LIBRARY = 'libmissing.so'; sys.modules['ngh2'] = None")
    assert "CannotStart" in done.stderr and "libmissing.so" in done.stderr and "pynori[kv]" in done.stderr


def test_the_declarations_equal_those_of_the_library() -> None:
    """The offsets of its structs, and its constants."""
    if not Path("/usr/include/nghttp2/nghttp2.h").exists():
        pytest.skip("the headers of libnghttp2 are not installed")
    folder = Path(__file__).parents[2] / "ext" / pynori_core.__name__ / "include"
    lines = (folder / "pynori_nghttp2.h").read_text().splitlines()
    names = [
        line.split()[0].removeprefix("PYN_H2_") for line in lines if line.startswith("    PYN_H2_") and "=" in line
    ]
    assert len(names) > 10
    source = SAME_INTERFACE + "".join(f'_Static_assert((int)PYN_H2_{n} == (int)NGHTTP2_{n}, "{n}");\n' for n in names)
    subprocess.run(["cc", "-fsyntax-only", f"-I{folder}", "-xc", "-"], input=source, text=True, check=True)
