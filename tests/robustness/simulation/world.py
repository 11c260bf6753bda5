"""Simulates a cluster of real servers in one process, in virtual time and on a simulated network and disks.

A run draws a `Plan` from its seed and forms the cluster. Clients then work while faults strike. After that all
faults end, the cluster must recover by itself, and judge.py checks that nothing was lost. Two runs of one seed are
equal event for event, which their `digest` shows.
"""

from __future__ import annotations

import asyncio
import gc
import hashlib
import logging
import random
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest import mock

from pynori import limits
from pynori.documents.database import Database
from pynori.server.databases.removal import Removal
from pynori.server.parts.replication import verify_members
from pynori.server.server import Server
from tests.robustness.simulation import judge
from tests.robustness.simulation.clients import Clients, seen_in
from tests.robustness.simulation.faults import Faults
from tests.robustness.simulation.loop import Stuck, Time
from tests.robustness.simulation.mishaps import Mishaps
from tests.robustness.simulation.network import Network
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.operating import COMMANDS, Operator
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.queries import simulated_queries
from tests.robustness.simulation.storage import simulated_engine
from tests.robustness.simulation.stories import Stories
from tests.robustness.simulation.watch import Broken, Watch

DB = "db"
SETUP_S = 30.0  # within which a cluster without faults must be there
QUIET_S = 90.0  # within which all must be well after the last fault
LOOK_S = 0.25
OPERATED_FROM = 2**40  # the runs of these seeds have an operator


@dataclass
class Result:
    """The outcome of one run. `failure` is empty if the run passed."""

    seed: int
    plan: Plan
    failure: str = ""
    digest: str = ""
    counts: Counter[str] = field(default_factory=Counter)
    healed_s: float = 0.0  # from the last fault until all was well
    virtual_s: float = 0.0
    lines: list[str] = field(default_factory=list)  # of a traced run


class World:
    """One run, with its nodes, network, clients and faults."""

    def __init__(self, seed: int, directory: Path, plan: Plan | None = None, is_traced: bool = False) -> None:
        chance = random.Random(seed)
        self.plan = plan or (Plan.draw_operated(chance, COMMANDS) if seed >= OPERATED_FROM else Plan.draw(chance))
        self.db = DB
        self.time = Time(_child(chance))
        self.result = Result(seed, self.plan)
        self._is_traced = is_traced
        self._hash = hashlib.blake2b(digest_size=16)
        self._directory = directory
        self._chance = _child(chance)
        self.network = Network(self.time, _child(chance), lambda text: self.note("", text))
        self.watch = Watch(lambda: self.time.now)
        self.nodes = [self.machine(name, _child(chance), self.watch.look) for name in "abcdefg"[: self.plan.machines]]
        self.clients = Clients(self, _child(chance), self.plan.weights)
        self.faults = Faults(self, _child(chance))
        self.stories = Stories(self, _child(chance))
        self.operator = Operator(self, _child(chance))
        self.mishaps = Mishaps(self, _child(chance))
        self.is_quiet = False

    def machine(self, name: str, chance: random.Random, observe: Callable[[Node], None]) -> Node:
        """Return a new machine, on which no server runs yet."""
        return Node(
            name,
            self._directory,
            self.time,
            self.network,
            chance,
            self.note,
            observe,
            # A rebooted node would wait for a voter that never returns, and nobody here runs `resume-voting`.
            trusts_power_cuts="old copy" not in self.plan.armed and bool(self.plan.mishap or self.plan.is_operated),
            watches_space="full disk" in self.plan.armed,
        )

    def is_calm(self, node: Node) -> bool:
        """Whether a node and the way to it are as quick as usual."""
        return not node.is_paused and node.storage.slow_factor == 1.0 and self.network.late_s < 0.1

    def note(self, who: str, text: str) -> None:
        """Add an event to the history."""
        line = f"{self.time.now:10.4f} {who:7} {text}"
        self._hash.update(line.encode())
        if self._is_traced:
            self.result.lines.append(line)

    # ---- the run

    def run(self) -> Result:
        result = self.result
        try:
            self._set_up()
            self._work()
            self._quieten()
            self._verify()
            problems = self._problems()
            if problems:
                raise Broken("; ".join(problems[:5]))
        except (Broken, Stuck) as error:
            result.failure = f"{type(error).__name__}: {error}"
        except Exception as error:
            result.failure = f"{type(error).__name__}: {error}"
            if self._is_traced:
                raise
        finally:
            for node in filter(None, (*self.nodes, self.mishaps.clone)):
                node.close()
            self.stories.loop.end()
        result.digest = self._hash.hexdigest()
        result.virtual_s = self.time.now
        result.counts = self._count_events()
        return result

    def _count_events(self) -> Counter[str]:
        faults = Counter({f"fault: {kind}": count for kind, count in self.faults.counts.items()})
        return self.clients.work.counts + faults

    def _problems(self) -> list[str]:
        return judge.problems(self)

    def _set_up(self) -> None:
        for node in self.nodes:
            node.start()
        self._until("the nodes are up", lambda: all(node.is_up for node in self.nodes), SETUP_S)
        task = self.nodes[0].run("set up", self._join_and_create())
        self._until("the cluster is made", task.done, SETUP_S)
        task.result()

    async def _join_and_create(self) -> None:
        first = self.nodes[0].server
        assert first is not None
        for node in self.nodes[1 : self.plan.nodes]:
            await first.nodes.add(node.url)
        await self._create(first)

    async def _create(self, server: Server) -> None:
        await server.databases.create(self.plan.record(DB), self.plan.factor)
        if self.plan.is_operated:
            await self.operator.prepare(self.nodes[0])

    def _work(self) -> None:
        self.note("", f"work begins: {self.plan}")
        end = self.time.now + self.plan.active_s
        self._again(self.plan.acts_per_s, end, self.clients.act)
        self._again(self.plan.faults_per_s, end, self.faults.strike)
        self.mishaps.begin()
        self._go_on(end)

    def _again(self, per_s: float, end: float, act: Callable[[], None]) -> None:
        """Call `act` at random intervals, on average `per_s` times a second, until the virtual time `end`."""

        def happen() -> None:
            if self.time.now < end:
                act()
                self.time.after(self._chance.expovariate(per_s), happen)

        self.time.after(self._chance.expovariate(per_s), happen)

    def _quieten(self) -> None:
        """End all faults.

        The cluster must then recover by itself, accept new writes, and be in order again after them.
        """
        self._until("the mishap is over", lambda: not self.mishaps.is_under_way, QUIET_S)
        self._end_faults()
        self._again(0.5, float("inf"), self._invite_again)
        if self.plan.is_operated:
            self._again(2.0, float("inf"), self.operator.tidy_up)
            if "hang" in self.plan.armed:  # the only instance may be on a node whose channel has yet to time out
                self._go_on(self.time.now + 1.5 * limits.CHANNEL_SILENCE_MS / 1_000)
        began = self.time.now
        self._until("all is well", lambda: not judge.not_well(self), QUIET_S, lambda: judge.not_well(self))
        self.result.healed_s = self.time.now - began
        self.note("", f"all is well after {self.result.healed_s:.2f} s")
        has_one_instance = sum(node.find(DB) is not None for node in self.nodes) == 1
        if has_one_instance and "hang" in self.plan.armed:  # Its channel to the leader may have yet to time out.
            self._go_on(self.time.now + 1.5 * limits.CHANNEL_SILENCE_MS / 1_000)
        tasks = [
            (f"{name} at {node.name}", self.clients.start(node, name, DB))
            for node in self.nodes
            if node.find(DB) is not None
            for name in ("write value", "transact", "write")
        ]
        before = self.clients.work.counts.copy()
        self._until("the last work is done", lambda: all(task.done() for _, task in tasks), QUIET_S)
        refused = [name for name in ("write value", "write") if self.clients.work.counts[name] == before[name]]
        if tasks and refused:
            raise Broken(f"in quiet no node can do this: {refused}")
        self._until("all is well again", lambda: not judge.not_well(self), QUIET_S, lambda: judge.not_well(self))

    def _end_faults(self) -> None:
        self.note("", "quiet")
        self.is_quiet = True
        self.faults.mend_all()
        for node in self.nodes:
            node.storage.slow_factor = 1.0
            node.want_up()
        self.network.wake()

    def _verify(self) -> None:
        """The members are equal by now, and the comparison that operators use must say so."""
        node = next(node for node in self.nodes if node.is_member)
        server = node.server
        assert server is not None
        if not server.state.records.has(DB):  # clients at two nodes have each deleted one of its instances
            return
        task = node.run(
            "verify",
            verify_members(server.state, DB, lambda: server.databases.find(DB).replication.side(), False, None),
        )
        self._until("the members are compared", task.done, QUIET_S)
        report, _ = task.result()
        if report.differences:
            raise Broken(f"the comparison finds {report.differences[:2]}")

    def _invite_again(self) -> None:
        guests = [node for node in self.nodes if node.waits]
        members = [node for node in self.nodes if node.is_member]
        if guests and members:
            self.clients.invite_again(members[0], guests[0])

    def _go_on(self, until: float) -> None:
        """Advance virtual time to `until`, checking the invariants on the way."""
        while self.time.now < until:
            self.time.run(min(until, self.time.now + LOOK_S))
            self._check()

    def _until(
        self, what: str, done: Callable[[], bool], within_s: float, why: Callable[[], Sequence[str]] = lambda: ()
    ) -> None:
        """Advance virtual time until `done()` holds, or raise Broken with the reasons from `why()` after `within_s`."""
        end = self.time.now + within_s
        while not done():
            if self.time.now >= end:
                raise Broken(f"not within {within_s:g} s: {what}; {'; '.join(why()[:6])}")
            self.time.run(self.time.now + LOOK_S)
            self._check()

    def _check(self) -> None:
        """Raise Broken if an invariant was violated or a node has failed."""
        failures = list(self.watch.broken)
        for node in self.nodes:
            failures += node.failures
            if node.is_started:
                failures += node.loop.failures
                node.check_start()
        if failures:
            raise Broken("; ".join(failures[:4]))


def _child(chance: random.Random) -> random.Random:
    """Return an independent random generator, so that the draws of one component do not shift those of another."""
    return random.Random(chance.randrange(2**60))


class _Lines(logging.Handler):
    """Passes the errors that nodes log to the watch, and adds all log lines to the trace of a traced run."""

    def __init__(self, world: World) -> None:
        super().__init__(logging.INFO if world._is_traced else logging.ERROR)
        self._world = world

    def emit(self, record: logging.LogRecord) -> None:
        if getattr(asyncio._get_running_loop(), "is_dead", False):
            return  # the tasks of a killed process are being cancelled
        text = f"{record.levelname.lower()} {getattr(record, 'source', '')}: {record.getMessage()}"
        if record.levelno >= logging.ERROR:
            error = getattr(record, "fields", {}).get("error") or (record.exc_info and record.exc_info[1])
            self._world.watch.heard(text, error)
        if self._world._is_traced:
            self._world.result.lines.append(f"{self._world.time.now:10.4f}         {text}")


@contextmanager
def _without_collections() -> Iterator[None]:
    """Finalizers of leases and calls send messages, and the time of a collection depends on the whole process."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def run(seed: int, plan: Plan | None = None, is_traced: bool = False, kind: type[World] = World) -> Result:
    """The history of a seed."""
    directory = Path(tempfile.mkdtemp(prefix="pynori-nodes-", dir="/dev/shm" if Path("/dev/shm").is_dir() else None))
    logger = logging.getLogger("pynori")
    level = logger.level
    with _without_collections(), simulated_engine(), simulated_queries():
        world = kind(seed, directory, plan, is_traced)
        lines = _Lines(world)
        logger.addHandler(lines)
        logger.setLevel(logging.INFO if is_traced else logging.ERROR)
        try:
            with (
                mock.patch.object(limits, "TOMBSTONE_PURGE_INTERVAL_MS", world.plan.purge_ms),
                mock.patch.object(limits, "RAFT_LOG_ENTRIES_KEPT", world.plan.log_kept),
                mock.patch.object(limits, "RAFT_REPEAT_WINDOW", world.plan.log_kept),
                mock.patch.object(limits, "DISK_RESERVE_BYTES", 4_096),
                mock.patch.object(Database, "resolve", _told_resolve(world)),
                mock.patch.object(Removal, "_delete", world.operator.noting_losses()),
            ):
                return world.run()
        finally:
            logger.removeHandler(lines)
            logger.setLevel(level)
            shutil.rmtree(directory, ignore_errors=True)


def _told_resolve(world: World) -> Any:
    """Return a replacement for `Database.resolve` that records which writes the resolution discards."""
    plain = Database.resolve

    def resolve(self: Database, id: str, body: bytes | None, versions: Sequence[str]) -> Any:
        there = [version for version in self.conflicts(id) if version.change_vector in versions]
        lost = set().union(*(seen_in(version.json) for version in there)) - seen_in(body)
        world.clients.work.resolved_away |= lost
        world.note("", f"{id} of {self.options.node_tag}: {list(versions)} end as {sorted(seen_in(body))}")
        return plain(self, id, body, versions)

    return resolve
