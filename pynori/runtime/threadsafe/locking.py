"""The two ways to protect mutable state that several threads can reach: a lock, or one owning thread.

ARCHITECTURE.md describes the threads, and which of the two each kind of state uses.
"""

from __future__ import annotations

import os
import threading
import weakref


class Locked:
    """The base of a container that has a lock, and that the child of a fork can go on using.

    The lock is reentrant, because a finalizer or a signal handler may use the container while its thread holds the
    lock. In the child of a fork the thread that held the lock is gone, so the child gets a new lock.
    """

    def __init__(self) -> None:
        self._lock = threading.RLock()
        with _containers_lock:
            _containers.add(self)

    def _reset_after_fork(self) -> None:
        self._lock = threading.RLock()


_containers: weakref.WeakSet[Locked] = weakref.WeakSet()
_containers_lock = threading.RLock()


def _reset_containers() -> None:
    global _containers_lock
    _containers_lock = threading.RLock()
    for container in list(_containers):
        container._reset_after_fork()


os.register_at_fork(after_in_child=_reset_containers)


class WrongThread(RuntimeError):
    """A thread has used state that belongs to another one. This is a bug in Pynori."""


class OwningThread:
    """The thread that created some state without a lock, and that alone may change it."""

    __slots__ = ("_get_ident", "_ident", "_name", "_state_name")

    def __init__(self, state_name: str) -> None:
        self._state_name = state_name
        self._get_ident = threading.get_ident  # gevent may replace it with one that gives other numbers.
        self._ident = self._get_ident()
        self._name = threading.current_thread().name

    def check(self) -> None:
        """Raise WrongThread unless the calling thread is the owner."""
        if self._get_ident() != self._ident:
            caller = threading.current_thread().name
            raise WrongThread(f"only the thread {self._name} may change {self._state_name}, but {caller} tried to")
