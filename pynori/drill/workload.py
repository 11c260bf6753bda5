"""The types that all workloads of a drill share.

A workload is a kind of client, such as one that writes documents. In each round its clients run while faults strike,
and record what they observe. Afterwards the workload checks those observations against the state of the cluster.
"""

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

from pynori.drill.nodes import Nodes

TIMEOUT_S = 2.0  # of a client's request
PATIENT_TIMEOUT_S = 40.0  # longer than a server works on a request


class Check(NamedTuple):
    claim: str
    checked: int  # the number of things to which the claim was applied
    problems: list[str]


@dataclass(slots=True)
class Observation:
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
    # The rollbacks of this round: the node, the time that its files were set back to, and the time of the rollback.
    forgotten: list[tuple[int, float, float]] = field(default_factory=list)
    has_fault: bool = False  # at present
    awaits_transfers: bool = False  # of some callers, for which those of all workloads rest

    @property
    def timeout_s(self) -> float:
        """The timeout of a request that may wait for locks.

        A server goes on with a request that its client has given up. On a slow machine, impatient clients would thus
        queue batches faster than those can end. So they are impatient only during a fault.
        """
        return TIMEOUT_S if self.has_fault else PATIENT_TIMEOUT_S

    def random_for(self, whose: str) -> Random:
        """Return a generator for one client, whose numbers depend only on the seed, the round and its name."""
        return Random(f"{self.seed}/{self.number}/{whose}")

    def is_forgotten(self, observation: Observation) -> bool:
        """Return whether a write may be lost because its node was rolled back before it could replicate."""
        return any(
            observation.node == node and since <= observation.end and observation.begin <= until
            for node, since, until in self.forgotten
        )


class Workload(ABC):
    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes

    @abstractmethod
    def clients(self, round: Round) -> list[Callable[[], None]]:
        """Begin a round. Each client runs in a thread until `round.stop` is set."""

    @abstractmethod
    def checks(self, round: Round) -> Iterator[Check]:
        """Check the round's observations. This is called when the clients have ended and all nodes are healthy."""

    def wait_for_progress(self, since: float) -> None:  # noqa: B027
        """Return when the running clients have got some work done after a time. Raises: OperationFailed."""

    def commit_counts(self) -> Mapping[str, int]:
        """Return how many of the round's checked transactions each kind of client has made, if there are several."""
        return {}

    def measure_pauses(self, faults: Sequence[str]) -> Iterator[tuple[str, float]]:
        """Inject some of these faults into a healthy cluster, and yield what has paused and for how many seconds."""
        yield from ()

    def close(self) -> None:  # noqa: B027
        """End the processes and connections of the workload."""
