"""The engine's C libraries work in a process that has other copies of them, however those were loaded."""

import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
COMPRESSION = """
import pynori
with pynori.open("mem://") as db:
    db.set_compression(["Orders"])
    orders = db.collection("Orders")
    orders.put_many({"number": n, "status": "paid" * 20} for n in range(1000))
    assert sorted(order["number"] for order in orders) == list(range(1000))
"""
JOURNAL = """
import pynori
with pynori.open(sys.argv[1]) as db:
    db.put("notes/1", {"text": "again " * 100_000})
with pynori.open(sys.argv[1]) as db:
    assert db.get("notes/1")["text"] == "again " * 100_000
"""
SCRIPT = """
import pynori
with pynori.open("mem://") as db:
    db.put("cities/1", {"name": "Oslo"})
    (city,) = db.query("from Cities as c select { x: c.name.split('').reverse().join('') }")
    assert city["x"] == "olsO"
"""
CALL = """
import asyncio
from pynori.rpc.channel import Channel
from pynori.runtime.net import address, sockets
from tests.rpc.echo import SAME, Echo, KeyValue
async def main():
    where, _ = await sockets.listen(address.Address("http", "127.0.0.1", 0), Echo().connection)
    assert (await Channel(where).call(SAME, KeyValue(b"a"), 60)).key == b"a"
asyncio.run(main())
"""
ENCRYPTION = """
import pynori
with pynori.open(sys.argv[1], key=bytes(range(32))) as db:
    db.put("notes/1", {"text": "secret"})
with pynori.open(sys.argv[1], key=bytes(range(32))) as db:
    assert db.get("notes/1")["text"] == "secret"
"""
RESPONSES = """
import gzip
from pynori.http.core import compression
from pynori.runtime.files.zstd import zstd
assert compression.zstd_functions() and compression.gzip_functions()
body = b"again " * 10_000
assert gzip.decompress(compression.compress(body, b"gzip")) == body
assert zstd.decompress(compression.compress(body, b"zstd")) == body
"""
PRINT_COPIES = """
print(*{line.split()[5] for line in open("/proc/self/maps") if "/memfd:" in line and " r-xp " in line})
"""
# The system's library, a program that uses the engine's copy of it, and how the name of that copy's file begins.
SYSTEM_LIBRARIES = [
    pytest.param("libzstd.so.1", COMPRESSION, "_zstd", id="zstd"),
    pytest.param("liblz4.so.1", JOURNAL, "_block", id="lz4"),
    pytest.param("libnghttp2.so.14", CALL, "_core", id="nghttp2"),
    pytest.param("libsodium.so.23", ENCRYPTION, "_sodium", id="sodium"),
    pytest.param("libisal.so.2", RESPONSES, "isal_zlib", id="isal"),
]


def run(program: str, folder: Path, preload: str = "") -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"LD_PRELOAD": f"{os.environ.get('LD_PRELOAD', '')} {preload}"}
    command = [sys.executable, "-c", f"import ctypes, os, sys\n{program}{PRINT_COPIES}", str(folder / "db")]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)


def private_copies(program: str, folder: Path, preload: str = "") -> str:
    """Run a program that has to succeed, and return the names of the libraries that it has loaded from memory."""
    process = run(program, folder, preload)
    assert process.returncode == 0, process.stderr
    return process.stdout.strip()


def load_globally(library: object) -> str:
    return f"ctypes.CDLL('{library}', ctypes.RTLD_GLOBAL)\n"


def build_impostor(module: str, folder: Path) -> Path:
    """Build a library that has every name of an extension module, and aborts in each of them."""
    listing = subprocess.check_output(["nm", "--dynamic", "--defined-only", find_spec(module).origin], text=True)
    names = [line.split()[2] for line in listing.splitlines()]
    source = "".join(
        f"void {name}(void) {{ __builtin_abort(); }}\n" for name in names if not name.startswith(("_", "PyInit"))
    )
    library = folder / "libimpostor.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, "-xc", "-"], input=source, text=True, check=True)
    return library


@pytest.mark.parametrize(("library", "program", "copy"), SYSTEM_LIBRARIES)
def test_beside_a_library_that_the_host_has_loaded_before(
    library: str, program: str, copy: str, tmp_path: Path
) -> None:
    copies = private_copies(load_globally(library) + program, tmp_path)
    if library != "libzstd.so.1":  # Python may use the system's library itself.
        assert f"/memfd:{copy}" in copies or "/memfd:liblz4" in copies  # The wheels have a liblz4 of their own.


def test_beside_preloaded_libraries_and_another_malloc(tmp_path: Path) -> None:
    """The loader treats the libraries that an executable is linked with in the same way."""
    libraries = [parameters.values[0] for parameters in SYSTEM_LIBRARIES]
    if "LD_PRELOAD" not in os.environ:  # A sanitizer has replaced malloc already.
        libraries.append("libjemalloc.so.2")
    check = f"assert all(name in open('/proc/self/maps').read() for name in {libraries})\n"
    program = check + COMPRESSION + SCRIPT + CALL + ENCRYPTION + RESPONSES
    assert "/memfd:_core" in private_copies(program, tmp_path, " ".join(libraries))


def test_beside_libraries_that_the_host_loads_afterwards(tmp_path: Path) -> None:
    loads = "".join(load_globally(parameters.values[0]) for parameters in SYSTEM_LIBRARIES)
    first_use = """
import pynori, pynori.rpc.library
pynori.open("mem://").close()
pynori.rpc.library.require_library()
"""
    assert private_copies(first_use + loads + COMPRESSION + CALL + JOURNAL, tmp_path) == ""


@pytest.mark.parametrize(
    ("module", "program"),
    [("_quickjs", SCRIPT), ("lz4.block._block", JOURNAL), ("ngh2._core", CALL)],
    ids=["quickjs", "lz4", "nghttp2"],
)
def test_no_call_reaches_the_other_copy(module: str, program: str, tmp_path: Path) -> None:
    assert private_copies(load_globally(build_impostor(module, tmp_path)) + program, tmp_path)


def test_a_daemon_may_close_the_descriptor_of_a_copy(tmp_path: Path) -> None:
    close_descriptors = """
import pynori.runtime.codecs
os.closerange(3, 100)
"""
    program = load_globally("liblz4.so.1") + load_globally("libnghttp2.so.14") + close_descriptors + CALL + JOURNAL
    assert "/memfd:_core" in private_copies(program, tmp_path)


def test_a_process_without_other_copies_uses_the_installed_files(tmp_path: Path) -> None:
    assert private_copies(COMPRESSION + SCRIPT + CALL + ENCRYPTION + RESPONSES, tmp_path) == ""


def test_a_system_that_allows_no_copy_gets_an_error_and_no_crash(tmp_path: Path) -> None:
    without_proc = """
from pynori.runtime.system import host
host.DESCRIPTOR_LINKS = "/missing/self/fd"
"""
    process = run(load_globally("libnghttp2.so.14") + without_proc + CALL, tmp_path)
    assert process.returncode == 1
    assert "CannotStart" in process.stderr and "the other copy of nghttp2_" in process.stderr
