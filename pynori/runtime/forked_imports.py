"""Lets the child of a fork import the modules that other threads of its parent were importing.

Those threads do not exist in the child, but Python keeps their locks, so an import there would wait forever. Pynori
imports much of itself on first use, which makes this likely. Python has no public interface to these locks.
"""

from __future__ import annotations

import importlib
import sys
from _thread import get_ident  # `threading` would slow down `import pynori`


def abandon_foreign_imports() -> None:
    """In the child of a fork, forget each import that another thread had begun, as if it had failed."""
    locks = getattr(importlib._bootstrap, "_module_locks", {})
    for name, reference in list(locks.items()):
        lock = reference()
        if lock is None or lock.owner == get_ident():
            continue
        locks.pop(name, None)
        specification = getattr(sys.modules.get(name), "__spec__", None)
        if getattr(specification, "_initializing", False):
            del sys.modules[name]
