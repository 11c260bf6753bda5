"""Lets a thread run steps that a server awaits. In an embedded database, they block instead."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any


def result_of[T](steps: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends."""
    try:
        steps.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the steps of an embedded database block instead of suspending")
