"""What a seed is made of: the cluster, its databases, which acts of clients and which kinds of faults there are.

Each run arms a part of the faults and of the rarer acts only: many at once hide one another.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import Any

FAULTS = (
    "partition", "one-way", "kill", "power", "blackout", "stop", "pause", "drift", "jump", "slow disk", "break", "hang",
    "delay", "old copy", "wrong clock",
)  # fmt: skip
DISK_FAULTS = ("hanging sync", "full disk")  # in the runs of an operator
MISHAPS = ("hanging disk", "clone", "clone behind a firewall", "emptied node", "reboot without one node")
# These commands of the operator come with a fault.
WITH_FAULTS = (
    "remove beside a dead node",
    "remove a silent instance",
    "remove a cut-off instance",
    "remove a cut-off node",
)
UNION = """
const seen = new Set();
for (const doc of docs) for (const n of doc.n) seen.add(n);
if (docs.length === 0) return resolveToTombstone;
return { n: [...seen].sort((a, b) => a - b), '@metadata': { '@collection': 'Docs' } };
"""


@dataclass(frozen=True)
class Plan:
    """One run."""

    machines: int
    nodes: int  # of the cluster at its begin; the other machines are spare
    nodes_min: int
    factor: int  # instances of the database that is always there
    rule: str  # for conflicts: "none", "script", "latest"
    is_dynamic: bool  # its group may move by itself
    armed: tuple[str, ...]
    weights: dict[str, float]  # of acts
    active_s: float
    acts_per_s: float
    faults_per_s: float
    purge_ms: int  # between two purges of tombstones
    log_kept: int  # entries of the Raft log that are kept; who lacks more gets the whole state
    is_operated: bool = False  # see `operating.py`
    may_force: bool = False
    mishap: str = ""  # see `mishaps.py`
    shard_count: int = 0  # at the beginning of a run of `sharded_world.py`; 0: it has yet to be converted
    imbalance: str = ""  # what the balancer finds there: "nodes" (all shards on the same ones) or "size"
    isolates: bool = False  # the first node that loses a shard to another is cut off for long
    is_strong: bool = False  # at the beginning of a run of `strong_world.py`
    awaited_event: str = ""  # In a strong world, the work and its faults go on for a while until this is counted.

    @classmethod
    def draw(cls, chance: random.Random) -> Plan:
        machines = chance.choice((3, 3, 4, 5))
        nodes = machines if machines == 3 else chance.choice((3, machines))
        weights: dict[str, float] = {"write": 8, "read value": 2, "write value": 3, "transact": 2}
        for name, weight in (("delete", 1.0), ("create", 0.3), ("drop", 0.2), ("add instance", 0.3),
                             ("delete instance", 0.25), ("add node", 0.4), ("remove node", 0.15),
                             ("carry", 5.0), ("short life", 4.0), ("race", 5.0), ("lease", 4.0), ("pay", 3.0),
                             ("save", 3.0)):  # fmt: skip
            if chance.random() < 0.4:
                weights[name] = weight
        armed = tuple(kind for kind in FAULTS if chance.random() < 0.35)
        if "wrong clock" in armed:
            weights["lease"] = 4.0
        if "stop" in armed:
            weights["save"] = 3.0
        if "old copy" in armed:
            armed += ("old copy",) * (1 + len(armed) // 3)  # it takes two strikes
            weights["short life"] = 4.0
            for name in ("delete instance", "remove node"):  # the last instance of a database must not be set back
                weights.pop(name, None)
        return cls(
            machines, nodes, min(nodes, 3), chance.choice((2, 3, 3)), chance.choice(("none", "script", "latest")),
            chance.random() < 0.5, armed, weights,
            chance.choice((6.0, 12.0, 20.0)), chance.choice((3.0, 8.0, 16.0)), chance.choice((0.3, 0.6, 1.2)),
            chance.choice((300_000, 3_000)), chance.choice((8_192, 8_192, 60)),
        )  # fmt: skip

    @classmethod
    def draw_operated(cls, chance: random.Random, commands: dict[str, float]) -> Plan:
        """Draw a run in which clients write, and an operator gives some of these commands, which have weights."""
        may_force = chance.random() < 0.3
        chosen = {name: weight for name, weight in commands.items() if chance.random() < 0.6}
        if may_force:
            chosen.pop("promote instance", None)  # two overrides together may name everything
        mishap = chance.choice(MISHAPS) if chance.random() < 0.4 else ""
        if mishap:  # what it checks is promised only while nothing else fails
            chosen = {name: weight for name, weight in chosen.items() if name not in WITH_FAULTS}
        share = chance.choice((0.03, 0.08)) / max(1.0, sum(chosen.values()))
        weights = {"write": 0.6, "short life": 0.3, "write value": 0.05, "transact": 0.05}
        weights |= {name: share * weight for name, weight in chosen.items()}
        armed = tuple(kind for kind in FAULTS if kind not in ("old copy", "wrong clock") and chance.random() < 0.2)
        armed += tuple(kind for kind in DISK_FAULTS if chance.random() < 0.4)
        return cls(
            machines=chance.choice((3, 3, 4)),
            nodes=3,
            nodes_min=1,
            factor=chance.choice((2, 3)),
            rule=chance.choice(("none", "script")),
            is_dynamic=chance.random() < 0.3,
            armed=() if mishap else armed,
            weights=weights,
            active_s=chance.choice((6.0, 12.0)),
            acts_per_s=chance.choice((20.0, 50.0)),
            faults_per_s=chance.choice((0.2, 0.6)),
            purge_ms=300_000,
            log_kept=8_192,
            is_operated=True,
            may_force=may_force,
            mishap=mishap,
        )

    @classmethod
    def draw_sharded(cls, chance: random.Random) -> Plan:
        """Draw a run in which clients make transfers between shards, and an operator reshards."""
        machines = chance.choice((3, 3, 4))
        armed = (chance.choice(("kill", "power", "partition")),)
        armed += tuple(kind for kind in FAULTS if kind not in ("old copy", "wrong clock") and chance.random() < 0.2)
        has_faults = chance.random() < 0.8
        imbalance = chance.choice(("", "", "nodes", "size"))
        weights = {"patch transfer": 4.0, "put transfer": 3.0, "cluster transfer": 1.0}
        weights["reshard"] = 0.15 if imbalance else 0.7  # the balancer waits for a database that is at rest
        return cls(
            machines=machines,
            nodes=machines,
            nodes_min=machines,
            factor=1,
            rule="none",
            is_dynamic=False,
            armed=armed if has_faults else (),
            weights=weights,
            active_s=chance.choice((6.0, 10.0)),
            acts_per_s=chance.choice((4.0, 10.0)),
            faults_per_s=chance.choice((0.1, 0.4)),
            purge_ms=chance.choice((300_000, 3_000)),
            log_kept=chance.choice((8_192, 8_192, 60)),
            shard_count=chance.choice((2, 3, 4)) if imbalance else chance.choice((0, 0, 2, 3)),
            imbalance=imbalance,
            isolates=has_faults and chance.random() < 0.3,
        )

    @classmethod
    def draw_strong(cls, chance: random.Random, commands: dict[str, float]) -> Plan:
        """Draw a run on a strong database. Beside its faults it may have an operator, conversions or lost files."""
        theme = chance.choice(("faults", "faults", "old copy", "emptied node", "operator", "conversions"))
        weights = {"audit": 3.0, "put transfer": 3.0, "patch transfer": 2.0, "claim": 2.0, "register": 2.0, "note": 2.0}
        weights |= {"query": 1.0, "sum": 1.0}
        if chance.random() < 0.5:
            weights["cluster transfer"] = 2.0
        armed = (chance.choice(("kill", "power", "partition", "pause")),)
        armed += tuple(kind for kind in FAULTS + DISK_FAULTS if kind != "old copy" and chance.random() < 0.2)
        if theme == "old copy":
            armed += ("old copy",) * (1 + len(armed) // 2)
        elif theme == "operator":
            weights |= {name: weight / 40 for name, weight in commands.items() if chance.random() < 0.6}
        elif theme == "conversions":
            weights["convert"] = 0.3
            del weights["register"]  # A database with a unique rule cannot become multi-master.
        machines = chance.choice((3, 3, 4, 5))
        return cls(
            machines=machines,
            nodes=machines,
            nodes_min=1,
            factor=chance.choice((2, 3, 3, machines)),
            rule="latest",
            is_dynamic=chance.random() < 0.3,
            armed=armed,
            weights=weights,
            active_s=chance.choice((8.0, 16.0)),
            acts_per_s=chance.choice((8.0, 20.0)),
            faults_per_s=chance.choice((0.2, 0.5, 1.0)),
            purge_ms=chance.choice((300_000, 3_000)),
            log_kept=chance.choice((8_192, 8_192, 60)),
            is_operated=theme in ("operator", "emptied node"),
            mishap=theme if theme == "emptied node" else "",
            is_strong=theme != "conversions" or chance.random() < 0.5,
        )

    def record(self, name: str) -> dict[str, Any]:
        """What a client gives as the record of a new database."""
        solver: dict[str, Any] = {"ResolveByCollection": {}, "ResolveToLatest": self.rule == "latest"}
        if self.rule == "script":
            solver["ResolveByCollection"]["Docs"] = {"Script": UNION}
        return {
            "DatabaseName": name, "ConflictSolverConfig": solver, "Settings": {"Replication.Consistency": "Eventual"},
            "Revisions": {"Default": {}} if "carry" in self.weights else None,
            "Expiration": {"DeleteFrequencyInSec": 1} if "lease" in self.weights else None,
            "Topology": {"DynamicNodesDistribution": self.is_dynamic},
        }  # fmt: skip
