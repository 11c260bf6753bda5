"""Limits the time of the Python code that a prepared query calls."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from pynori_core.plans import NotNative

from pynori.limits import QUERY_LOOP_MS_MAX
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")


def run_within_deadline(compute: Callable[[], T]) -> T:
    """Call a function. In a thread, the query's job limits its time; on the event loop it is declined if it is slow."""
    if jobs.current():
        return compute()
    return jobs.Job().step(compute, QUERY_LOOP_MS_MAX, NotNative)
