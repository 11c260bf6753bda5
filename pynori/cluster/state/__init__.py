"""The cluster's state as the rest of the server sees it: `ClusterState`, with one component for each subject.

Reads are served from this node's copy, which is in memory except for the large tables. To make a change, a component
proposes a command of `commands/` to the Raft log. When the call returns, the change is durable and applied here.
"""

from pynori.cluster.state.cluster_state import ClusterState

__all__ = ["ClusterState"]
