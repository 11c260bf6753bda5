"""What a server knows of the host of its strong databases before it has one, and before that is imported."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.runtime.time.clock import Clock
from pynori.security.keys import Key
from pynori.server.strong.groups import GroupTable
from pynori.strong.sequence import Sequences

OPERATION: Final = "strong"


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What a host gets from its server."""

    state: ClusterState
    table: GroupTable
    sequences: Sequences
    settings: Settings
    clock: Clock
    directory: Path | None  # None: the logs are in memory
    key: Key | None
    earlier_groups: set[int]  # in which an earlier process of this node may have voted
