"""Finds libnghttp2: the one inside the package `ngh2` (the extra `kv`) if that is installed, or else the system's."""

from __future__ import annotations

import functools
import os
import threading
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import find_spec
from pathlib import Path

from pynori_core.rpc import load_library

from pynori.errors import CannotStart
from pynori.runtime.files import filesystem
from pynori.runtime.system.borrowed import explain_unusable, system_library
from pynori.runtime.system.isolation import isolate

SYSTEM_LIBRARY = system_library("nghttp2", 14)
_lock = threading.Lock()


@functools.cache
def require_library() -> None:
    """Load the library, unless it is loaded. Raises: CannotStart, which says how to install it."""
    causes = []
    with _lock:
        for path in (*_bundled(), SYSTEM_LIBRARY):
            try:
                return load_library(os.fsencode(isolate(path, "nghttp2_strerror")))
            except OSError as error:
                causes.append(str(error))
    cause = "; ".join(causes)
    if find_spec("ngh2") is not None:
        raise CannotStart(explain_unusable(["ngh2"], "the key-value service", cause))
    raise CannotStart(
        f"the key-value service and its client need the library libnghttp2 ({cause}). "
        "Run pip install 'pynori[kv]', or install the system's package, such as libnghttp2-14 on Debian."
    )


def _bundled() -> list[str]:
    package = find_spec("ngh2")
    folders = package.submodule_search_locations or [] if package else []
    paths = (Path(folder, f"_core{suffix}") for folder in folders for suffix in EXTENSION_SUFFIXES)
    return [str(path) for path in paths if filesystem.exists(path)]
