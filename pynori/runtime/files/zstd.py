"""Zstandard: the standard library's module from Python 3.14 on, and its backport before."""

import sys

if sys.version_info >= (3, 14):
    try:
        from compression import zstd
    except ImportError as error:
        raise ImportError(
            "Pynori needs compression.zstd, and this Python was built without it. "
            "Install libzstd (Debian: libzstd-dev; Homebrew: zstd), and then build Python again."
        ) from error
else:
    from backports import zstd

__all__ = ["zstd"]
