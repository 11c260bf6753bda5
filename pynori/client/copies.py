"""How many copies Pynori's clients give a database that they create."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori import limits


def default_copy_count(cluster: Mapping[str, Any]) -> int:
    """Return the number for a response of `/cluster/topology`.

    A node that has just joined counts already, so the result does not depend on whether it has been promoted yet.
    """
    nodes = cluster["Topology"]
    return max(1, min(len(nodes["Members"]) + len(nodes["Promotables"]), limits.NEW_DATABASE_COPIES))
