"""Budgets the file descriptors of the process, so that databases and indexes leave a share of them to connections.

Connections do not count against the databases' share, because they get only what is left. See
`runtime/net/connection_budget.py`.
"""

from __future__ import annotations

from pynori import limits
from pynori.errors import Overloaded
from pynori.runtime.net.connection_budget import count_connections
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.system import resources


def needed_by(environments: int, is_encrypted: bool) -> int:
    """Return how many files `environments` databases and indexes keep open."""
    return environments * (limits.FILES_PER_ENCRYPTED_ENVIRONMENT if is_encrypted else limits.FILES_PER_ENVIRONMENT)


def leave_free(percent: int, file_count: int = 0) -> bool:
    """Return whether `percent` of the limit would be free or held by connections after opening `file_count` files."""
    return _leaves_percent(percent, resources.open_files() - count_connections() + file_count)


def has_room(file_count: int) -> bool:
    """Return whether so many more files can be opened now, without taking those that are kept for connections."""
    are_free = resources.open_files() + file_count < resources.open_files_max()
    return are_free and leave_free(limits.FILES_RESERVED_PERCENT, file_count)


def _leaves_percent(percent: int, used_count: int) -> bool:
    return used_count * 100 <= resources.open_files_max() * (100 - percent)


def check_room(what: str, file_count: int) -> None:
    """Raise Overloaded if opening `file_count` more files would use up those reserved for connections."""
    if not has_room(file_count):
        raise Overloaded(f"{what} needs {file_count} open files: {shortage()}")


def problems() -> list[Problem]:
    if _leaves_percent(limits.FILES_WARN_PERCENT, resources.open_files()):
        return []
    return [Problem("open-files", f"the process is running out of open files: {shortage()}")]


def shortage() -> str:
    """How many files are in use, and how to get more."""
    return (
        f"{resources.open_files()} of {resources.open_files_max()} are in use, and {limits.FILES_RESERVED_PERCENT} % "
        "are reserved for connections. Raise the limit (ulimit -n, LimitNOFILE)."
    )
