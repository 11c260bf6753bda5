"""Copes with modules that other threads are importing. Pynori imports much on first use, which makes that likely."""

from __future__ import annotations

import importlib
import sys
from _thread import get_ident  # `threading` would slow down `import pynori`
from typing import Any


def loaded(module: str, name: str) -> Any:
    """Return an attribute of a module without importing it, or None if it is not imported or not yet defined."""
    return getattr(sys.modules.get(module), name, None)


def abandon_foreign_imports() -> None:
    """In the child of a fork, forget each import that another thread had begun, as if it had failed.

    Python keeps the locks of those imports, so the child would wait for them forever. They have no public interface.
    """
    locks = getattr(importlib._bootstrap, "_module_locks", {})
    for name, reference in list(locks.items()):
        lock = reference()
        if lock is None or lock.owner == get_ident():
            continue
        locks.pop(name, None)
        specification = getattr(sys.modules.get(name), "__spec__", None)
        if getattr(specification, "_initializing", False):
            _forget(name)


def _forget(module: str) -> None:
    """Remove a module from `sys.modules`, so that it can be imported again.

    Its Python submodules are removed too, or the new package would lack them as attributes. Compiled submodules stay,
    because they cannot be initialized twice.
    """
    del sys.modules[module]
    for name, submodule in list(sys.modules.items()):
        if name.startswith(f"{module}.") and str(getattr(submodule, "__file__", "")).endswith(".py"):
            del sys.modules[name]
