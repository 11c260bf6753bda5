"""What all workloads of a drill share."""

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pynori.drill.nodes import Nodes
from pynori.runtime.chance import Chance

TIMEOUT_S = 2.0  # of a client's request


class Check(NamedTuple):
    claim: str
    checked: int  # the number of things to which the claim was applied
    problems: list[str]


@dataclass(slots=True)
class Told:
    """What a client knows of a document, from a request to `node` between two times."""

    id: str
    node: int
    begin: float
    end: float
    value: Any


@dataclass(slots=True)
class Round:
    """Clients work on keys and ids of this round while each fault strikes once. Then their histories are checked."""

    seed: int
    number: int
    stop: threading.Event = field(default_factory=threading.Event)
    forgotten: list[tuple[int, float, float]] = field(default_factory=list)  # a node was set back to a time, at a time

    def chance(self, whose: str) -> Chance:
        return Chance(f"{self.seed}/{self.number}/{whose}")

    def is_forgotten(self, told: Told) -> bool:
        """Whether the disk that had a write may have been set back before another one had it."""
        return any(
            told.node == node and since <= told.end and told.begin <= until for node, since, until in self.forgotten
        )


class Workload(ABC):
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes

    @abstractmethod
    def clients(self, round: Round) -> list[Callable[[], None]]:
        """Begin a round. Each client runs in a thread until `round.stop` is set."""

    @abstractmethod
    def checks(self, round: Round) -> Iterator[Check]:
        """When the clients have ended, and all nodes are healthy."""

    def close(self) -> None:  # noqa: B027
        """End the processes and connections of the workload."""
