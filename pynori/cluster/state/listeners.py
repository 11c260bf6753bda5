"""Functions that are called when something has happened: all of them, in the order in which they came."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, ParamSpec

from pynori.runtime import log

P = ParamSpec("P")


class Listeners(Generic[P]):
    """Those who want to know of one thing. A listener that fails writes a log line; the others are called all the same.

    Listeners stay as long as what they listen to.
    """

    __slots__ = ("_listeners",)

    def __init__(self) -> None:
        self._listeners: list[Callable[P, None]] = []

    def add(self, listener: Callable[P, None]) -> None:
        self._listeners.append(listener)

    def call(self, *args: P.args, **kwargs: P.kwargs) -> None:
        for listener in tuple(self._listeners):
            try:
                listener(*args, **kwargs)
            except Exception as error:
                log.error("cluster", f"a listener failed: {error}", error=error)
