"""Limits the time of the Python code that a prepared query calls.

A prepared query usually runs on the event loop, where slow code would delay all other requests. There the code gets
`QUERY_LOOP_MS_MAX`. Its next `jobs.check()` after that raises `NotNative`, which sends the request to the general path.
"""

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
