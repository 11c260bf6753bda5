"""The standard library's Zstandard, with an error that names the remedy where Python was built without it."""

try:
    from compression import zstd
except ImportError as error:
    raise ImportError(
        "Pynori needs compression.zstd, and this Python was built without it. "
        "Install libzstd (Debian: libzstd-dev; Homebrew: zstd), and then build Python again."
    ) from error

__all__ = ["zstd"]
