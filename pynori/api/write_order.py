"""Tells which writes must not wait for cancelled ones (`aio_order.py`), because those may be waiting for them."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeVar

T = TypeVar("T")
STILL_RUNS: Final = "nothing was written, because an earlier write that was cancelled still runs"
has_precedence = ContextVar("has_precedence", default=False)  # within such an attempt of a transaction
is_nested = ContextVar("is_nested", default=False)  # within a write that has already waited


def has_waited() -> bool:
    return has_precedence.get() or is_nested.get()


def call_nested(function: Callable[[], T]) -> T:
    was_nested = is_nested.get()
    try:
        is_nested.set(True)
        return function()
    finally:
        is_nested.set(was_nested)
