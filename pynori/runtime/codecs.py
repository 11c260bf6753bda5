"""Supplies the engine with LZ4 and Zstandard. Importing this module passes it the addresses of their C functions.

Those of LZ4 come from the extension module of the `lz4` package, and the engine calls them without the GIL. If the
installed build does not export them, the import fails with an error that names the missing function. An engine that was
linked with liblz4, as in the wheels for Linux, uses that library's functions and does not need `lz4`.

Those of Zstandard come from Python's module for it, or else from the system's library. Only compressed documents need
them, so it is not an error here if neither has them.
"""

import contextlib
from importlib.util import find_spec

from pynori_core import base
from pynori_core.base import codec_install
from pynori_core.documents import ZSTD_EXPORTS, zstd_install

from pynori.runtime.system.borrowed import explain_unusable, find_addresses, system_library
from pynori.runtime.system.stacks import enlarge_stacks

# Order of codec_install's arguments.
EXPORTS = ("LZ4_compress_default", "LZ4_decompress_safe", "LZ4_compressBound")


def _find_lz4() -> tuple[int, ...]:
    with contextlib.suppress(ImportError):
        return find_addresses(base.__file__, EXPORTS)
    try:
        from lz4.block import _block  # type: ignore[import-untyped]

        return find_addresses(_block.__file__, EXPORTS)
    except ImportError as error:
        raise ImportError(explain_unusable(["lz4"], "the storage engine", error), name="lz4") from None


def _zstd_extension() -> list[str]:
    """Return the file of Python's extension for Zstandard, if it has one, without the cost of importing it."""
    extension = find_spec("_zstd")
    return [str(extension.origin)] if extension and extension.has_location else []


def _install_zstd() -> None:
    for path in (*_zstd_extension(), system_library("zstd", 1)):
        with contextlib.suppress(ImportError):
            zstd_install(find_addresses(path, ZSTD_EXPORTS))
            return


codec_install(*_find_lz4())
_install_zstd()
enlarge_stacks()  # every user of the engine imports this module before the engine starts a thread
