"""Refuses schemas while the cluster has a node that would not enforce them."""

from __future__ import annotations

from typing import Any

from pynori.cluster.commands.levels import LEVEL
from pynori.cluster.state import ClusterState
from pynori.parts.schemas import VALIDATORS


async def require_schema_support(state: ClusterState, configuration: dict[str, Any] | None) -> None:
    """Raise OperationFailed if a checked configuration enables a schema, and a node is known to be too old."""
    if not configuration or configuration["Disabled"]:
        return
    if any(not definition["Disabled"] for definition in configuration[VALIDATORS].values()):
        await state.supports(LEVEL)  # asks the nodes that have not told their level yet
        state.require_upgraded("schema validation", LEVEL)
