"""Refuses schemas while the cluster has a node that would not enforce them."""

from __future__ import annotations

from pynori.cluster.commands.levels import Feature
from pynori.cluster.model.records import enables_schema
from pynori.cluster.state import ClusterState


async def require_schema_support(state: ClusterState, configuration: object) -> None:
    """Raise OperationFailed if a checked configuration enables a schema, and a node is known to be too old."""
    if enables_schema(configuration):
        await state.supports(Feature.SCHEMAS)  # asks the nodes that have not told their level yet
        state.require_upgraded("schema validation", Feature.SCHEMAS)
