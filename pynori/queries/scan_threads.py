"""Decides how many threads a step of a native scan gets."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from pynori.limits import REPORT_THREADS_MAX
from pynori.runtime.system.resources import processors

SINGLE_THREAD_DOCUMENTS_MAX: Final = 4_096

# One scan of the process at a time has further threads, so that several do not crowd out other requests.
_further_threads = threading.Lock()


def run_step[T](step: Callable[[int], T], document_count: int) -> T:
    """Call a step of a scan over so many documents with its number of threads."""
    if document_count <= SINGLE_THREAD_DOCUMENTS_MAX or _further_threads.locked():
        return step(1)
    with _further_threads:
        return step(min(processors(), REPORT_THREADS_MAX))
