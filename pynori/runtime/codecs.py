"""LZ4 for the engine. The import of this module hands it the functions that the extension module of `lz4` exports.

The engine calls them without the GIL. A build of `lz4` that does not export the functions is refused by name.
An engine that was linked with liblz4, as in the wheels for musl, takes its functions and needs no `lz4`.
"""

import ctypes

from pynori_core import base
from pynori_core.base import codec_install

from pynori.runtime.system.stacks import enlarge_stacks

# Order of codec_install's arguments.
EXPORTS = ("LZ4_compress_default", "LZ4_decompress_safe", "LZ4_compressBound")


class MissingCodec(ImportError):
    """The installed build of `lz4` does not export what the engine calls."""


def find_addresses(path: str, names: tuple[str, ...] = EXPORTS) -> tuple[int, ...]:
    """The addresses of functions in the shared object at `path`.

    Raises: MissingCodec, with the file and the missing name.
    """
    library = ctypes.CDLL(path)
    addresses = []
    for name in names:
        try:
            function = getattr(library, name)
        except AttributeError:
            raise MissingCodec(f"{path} does not export {name}; install the lz4 wheel from PyPI", name="lz4") from None
        address = ctypes.cast(function, ctypes.c_void_p).value
        assert address
        addresses.append(address)
    return tuple(addresses)


def _addresses() -> tuple[int, ...]:
    try:
        return find_addresses(base.__file__)  # a look-up also reaches the libraries that a file is linked with
    except MissingCodec:
        pass
    from lz4.block import _block  # type: ignore[import-untyped]

    return find_addresses(_block.__file__)


codec_install(*_addresses())
enlarge_stacks()  # every user of the engine imports this module before the engine starts a thread
