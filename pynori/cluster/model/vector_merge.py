"""Merges change vectors for the commands of the cluster's state.

A node stops when a command raises an error of the engine, which it takes for a failure of its own disk or memory. But a
merge that has too many entries fails on every node, and again after each restart. So it must only refuse its command.
"""

from __future__ import annotations

from pynori_core import documents

from pynori.errors import with_our_errors


@with_our_errors
def merge_vectors(left: str, right: str) -> str:
    """Return the least change vector that covers both. Raises InvalidArgument if that has too many entries."""
    return documents.merge_vectors(left, right)
