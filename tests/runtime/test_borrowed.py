"""A package that lacks a borrowed C function gives an error with its name and a version that works."""

import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

from pynori.http.core.compression import gzip_functions
from pynori.runtime.system.borrowed import WORKING_VERSIONS, find_addresses

ROOT = Path(__file__).parents[2]
# OTHER is a real shared object that has none of the borrowed functions.
PRELUDE = """
import sys
from pynori_core.cython_runtime import __file__ as OTHER
"""
LZ4 = """
import lz4.block, pynori_core.base
lz4.block._block.__file__ = pynori_core.base.__file__ = OTHER
import pynori
pynori.open("mem://")
"""
QUICKJS = """
import _quickjs, pynori
_quickjs.__spec__.origin = OTHER
with pynori.open("mem://") as db:
    db.put("cities/1", {"name": "Oslo"})
    list(db.query("from Cities as c select { x: c.name.split('').reverse().join() }"))
"""
NGH2 = """
from pynori.rpc import library
library.SYSTEM_LIBRARY = "libmissing.so"
library._bundled = lambda: [OTHER]
library.require_library()
"""
PYNACL = """
import nacl._sodium
nacl._sodium.__file__ = OTHER
from pynori.security.sodium import install_cipher
install_cipher()
"""
CRYPTOGRAPHY = """
from cryptography.hazmat.bindings.openssl.binding import Binding
del Binding.lib.SSL_VERIFY_PEER
import pynori.security.server_contexts
"""
BROKEN_PYNACL = """
sys.modules["nacl._sodium"] = None
from pynori.security.sodium import install_cipher
install_cipher()
"""
BROKEN_CRYPTOGRAPHY = """
sys.modules["cryptography.hazmat.bindings._rust"] = None
from pynori.runtime.system.extras import require_certificate_support
require_certificate_support("TLS")
"""
CASES = {
    "quickjs-ng in a child": (QUICKJS.replace("split('').reverse().join()", "replace(/O/, '')"), "JS_GetVersion"),
    "pynacl broken": (BROKEN_PYNACL, "nacl._sodium"),
    "cryptography broken": (BROKEN_CRYPTOGRAPHY, "_rust"),
    "lz4": (LZ4, "LZ4_compress_default"),
    "quickjs-ng": (QUICKJS, "JS_GetVersion"),
    "ngh2": (NGH2, "function nghttp2_"),
    "pynacl": (PYNACL, "crypto_aead_"),
    "cryptography": (CRYPTOGRAPHY, "SSL_VERIFY_PEER"),
}


@pytest.mark.parametrize("case", CASES)
def test_the_error_names_the_package_and_a_version_that_works(case: str) -> None:
    package = case.partition(" ")[0]
    program, missing = CASES[case]
    process = subprocess.run([sys.executable, "-c", PRELUDE + program], cwd=ROOT, capture_output=True, text=True)
    assert process.returncode == 1
    message = process.stderr.splitlines()[-1]
    assert f"{package} {version(package)} " in message
    assert missing in message
    assert f"{package}=={WORKING_VERSIONS[package]}" in message


def test_a_file_that_cannot_be_loaded_is_named(tmp_path: Path) -> None:
    with pytest.raises(ImportError, match=r"missing\.so"):
        find_addresses(str(tmp_path / "missing.so"), ("malloc",))


def test_the_recommended_versions_are_the_tested_ones() -> None:
    constraints = (ROOT / "ci/constraints.txt").read_text().splitlines()
    for package, working in WORKING_VERSIONS.items():
        assert f"{package}=={working}" in constraints


def test_the_transport_leaves_gzip_to_python_if_the_library_has_other_structures(monkeypatch):
    assert gzip_functions()
    monkeypatch.setattr("isal.ISAL_MAJOR_VERSION", 3)
    assert gzip_functions() == ()
