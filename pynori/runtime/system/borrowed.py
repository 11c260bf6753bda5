"""Finds the C functions that the engine borrows from other packages, and says what to install if one is missing.

These packages promise no C interface, so any new version may drop a function. Every function of a library is therefore
looked up before the engine calls the first of them.
"""

from __future__ import annotations

import ctypes
import sys

from pynori.runtime.system.isolation import isolate

# The versions that the tests run with, as in ci/constraints.txt.
WORKING_VERSIONS = {
    "cryptography": "51.0.1",
    "lz4": "4.4.5",
    "ngh2": "0.3.0",
    "pynacl": "1.6.2",
    "pyopenssl": "26.5.1",
    "quickjs-ng": "0.18.0.2",
}


def find_addresses(path: str, names: tuple[str, ...]) -> tuple[int, ...]:
    """Return the addresses of one library's functions, given its file or a shared object that is linked with it.

    Raises: ImportError, if the file cannot be loaded or lacks a function.
    """
    try:
        library = ctypes.CDLL(isolate(path, names[0]))
    except OSError as error:
        raise ImportError(str(error)) from None
    addresses = []
    for name in names:
        address = ctypes.cast(getattr(library, name, 0), ctypes.c_void_p).value
        if not address:
            raise ImportError(f"{path} does not export {name}")
        addresses.append(address)
    return tuple(addresses)


def system_library(name: str, abi_version: int) -> str:
    """Return the name by which the system's copy of a library, such as "zstd", is loaded."""
    if sys.platform == "darwin":
        # macOS has none of these libraries, and its loader does not search the folder of Homebrew.
        return f"/opt/homebrew/lib/lib{name}.{abi_version}.dylib"
    return f"lib{name}.so.{abi_version}"


def explain_unusable(packages: list[str], purpose: str, cause: object) -> str:
    """Return the message for packages that cannot serve a purpose, with their versions and versions that work."""
    installed = " with ".join(f"{package} {_installed_version(package)}" for package in packages)
    working = " ".join(f"{package}=={WORKING_VERSIONS[package]}" for package in packages)
    # A build of the right version may hide its functions, and pip would leave that in place.
    return f"{installed} lacks what {purpose} needs ({cause}). Run pip install --force-reinstall {working}"


def _installed_version(package: str) -> str:
    from importlib import metadata  # It is slow to import, and only a failure needs it.

    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return "(not installed)"
