"""What an embedded database needs in a process that gevent has patched. Its threads are greenlets there."""

from __future__ import annotations

import os
import queue
import sys
from functools import cache

from pynori.api.connected import leave_folders
from pynori.errors import InvalidArgument
from pynori.runtime.scheduling import green

_WAITING_MODULES = ("threading", "socket", "select", "queue")


def prepare_process() -> None:
    """Make ready to open a database."""
    if all(map(green.is_patched, _WAITING_MODULES)):
        _register_fork_hook()


def refuse_partial_patch() -> None:
    """Raise InvalidArgument if the patches would keep the thread of an event loop from working."""
    if not green.is_patched() and not queue.SimpleQueue.__module__.startswith("gevent"):
        return  # The queues of older versions of gevent work between real threads.
    if unpatched := [module for module in _WAITING_MODULES if not green.is_patched(module)]:
        raise InvalidArgument(
            f"gevent has patched some modules but not {', '.join(unpatched)}, so the threads of an embedded database "
            "would wait forever. Call monkey.patch_all() with its defaults, or use a server."
        )


@cache
def _register_fork_hook() -> None:
    """Register late, so that the hook runs before those of `logging` and of thread pools have taken their locks."""
    os.register_at_fork(before=_leave_folders_to_workers)


def _leave_folders_to_workers() -> None:
    """Stop holding folders in gunicorn's master. It waits without running greenlets, so it would serve no worker."""
    frame = sys._getframe().f_back
    while frame is not None and frame.f_globals.get("__name__") == "gevent.os":
        frame = frame.f_back
    if frame is not None and frame.f_globals.get("__name__") == "gunicorn.arbiter":
        leave_folders()
