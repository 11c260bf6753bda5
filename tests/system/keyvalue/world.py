"""Simulates the key-value service on real servers in virtual time, and checks that it is linearizable.

Clients work while faults strike. Then all faults end, the cluster must recover, and the clients' history is checked.

The nodes form their cluster by seeds. Faults are those of `tests/robustness/simulation`; beside them nodes join and
leave, shards are transferred, and snapshots taken, which count as reads. A seed is a history: two runs of it have the
same `digest`.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import random
import shutil
import tempfile
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from pynori.backup.destinations import Folder
from pynori.drill.key_calls import Caller
from pynori.drill.key_clients import Clients, Reply, Request
from pynori.drill.service_clients import ServiceClients
from pynori.errors import PynoriError
from pynori.rpc import methods
from pynori.rpc.messages import ListRequest, ScanRequest, ShardInfo, ShardReplica
from pynori.rpc.schema import Method
from tests.robustness.simulation import world
from tests.robustness.simulation.faults import RATES, Faults
from tests.robustness.simulation.loop import NodeLoop, Stuck, Time
from tests.robustness.simulation.network import Network
from tests.robustness.simulation.plan import FAULTS
from tests.robustness.simulation.watch import Broken, Watch
from tests.system.keyvalue.simulated_calls import serve
from tests.system.keyvalue.simulated_node import KeyValueNode, simulated_shards


@dataclass(frozen=True)
class Plan:
    """The parameters of one run, which `draw` chooses at random. `armed` lists the kinds of faults that may strike."""

    machines: int
    nodes: int  # how many machines are in the cluster at first; the others are spares
    shards: int
    factor: int = 3
    armed: tuple[str, ...] = ()
    acts: tuple[str, ...] = ()  # the kinds of administrative operations
    active_s: float = 0.0
    faults_per_s: float = 1.0

    @classmethod
    def draw(cls, chance: random.Random) -> Plan:
        machines = chance.choice((3, 4, 4, 5))
        armed = tuple(kind for kind in (*FAULTS, "sleep", "sleep") if chance.random() < 0.3) or ("pause", "partition")
        acts = tuple(act for act in ("resize", "transfer", "snapshot") if chance.random() < 0.6)
        if "old copy" in armed:
            # One strike makes the copy and another restores it, so this kind must be drawn more often.
            armed += ("old copy",) * (1 + len(armed) // 3)
        factor = 3 if "old copy" in armed else chance.choice((1, 2, 3, 3, 3, 5))
        nodes, shards = chance.choice((3, machines)), chance.choice((1, 4, 16, 64))
        return cls(
            machines, nodes, shards, factor, armed, acts, chance.choice((8.0, 16.0)), chance.choice((0.4, 0.8, 1.5))
        )


class _Faults(Faults):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._kinds["sleep"] = self._sleep

    def _sleep(self, node: KeyValueNode) -> None:
        """Pause and isolate a node, so that others may take over its shards.

        It gets reads before it hears from them.
        """
        free, resume = self._split({node.name}), self._pause(node)

        def wake() -> None:
            if resume is not None:
                resume()
            self._world.read_all(node)
            self._mend_later(free, (0.5,))

        self._mend_later(wake, (3.0,))


class World(world.World):
    """One run. It takes the passing of time and its checks from the simulation of databases."""

    def __init__(self, seed: int, directory: Path, plan: Plan | None = None, is_traced: bool = False) -> None:
        self._chance = chance = random.Random(seed)
        self.plan = plan = plan or Plan.draw(chance)
        self.time = Time(world._child(chance))
        self.result = world.Result(seed, plan)
        self._is_traced, self._hash, self._directory = is_traced, hashlib.blake2b(digest_size=16), directory
        self.network = Network(self.time, world._child(chance), lambda text: self.note("", text))
        self.watch = Watch(lambda: self.time.now)
        # by node: (number of starts, Raft id), and the last epoch of its view
        self._epochs: dict[str, tuple[int, int]] = {}
        self.is_quiet = False
        self.nodes = [
            KeyValueNode(
                f"n{number}", directory, self.time, self.network, world._child(chance), self.note, self._look,
                total_shards=plan.shards, replication_factor=plan.factor, zone=chance.choice((None, "a", "b")),
                seed_nodes=("n0:8080", "n1:8080", "n2:8080") if number < plan.nodes else None,
            )
            for number in range(plan.machines)
        ]  # fmt: skip
        self.loop = NodeLoop(self.time, "clients", 1.0, lambda loop: None)
        self.users = Clients(self._send, lambda: self.time.now, world._child(chance), 6)
        self.service = ServiceClients(self.users, Caller(self._call, lambda: self.time.now, world._child(chance)))
        self.clients = SimpleNamespace(work=SimpleNamespace(forgotten=[]))  # where `Faults` notes old copies
        self.faults = _Faults(self, world._child(chance))
        self.cluster = ""
        self._leaves_until = 0.0

    def members(self) -> list[KeyValueNode]:
        """Return the running nodes of the cluster. A spare node is a cluster by itself, which no client knows."""
        return [node for node in self.nodes if node.is_up and node.server.state.topology_id == self.cluster]

    def _look(self, node: KeyValueNode) -> None:
        """Check the shared invariants, and that the epoch of a node's view never falls while it runs."""
        self.watch.look(node)
        if node.serves:
            seen = (node.starts, node.server.state.driver.node_id), node.server.kv.table.epoch
            if (before := self._epochs.get(node.name, seen))[0] == seen[0] and before[1] > seen[1]:
                self.watch.tell(f"the epoch of {node.name} has fallen from {before[1]} to {seen[1]}")
            self._epochs[node.name] = seen

    # ---- clients and operators

    async def _send(self, request: Request, node: KeyValueNode | None = None, stale: bool = False) -> Reply | None:
        """Send a request with simulated delays, and return the reply, or None if none comes in time.

        A request to a given `node` has a long timeout. Otherwise a random member gets it, with a short timeout, and
        the reply is sometimes lost.
        """
        timeout_s = 10.0 if node else self._chance.choice((0.1, 0.5, 2.0))
        if not (node.is_started if node else self.members()):
            return None
        node, replied = node or self._chance.choice(self.members()), self.loop.create_future()
        loop, delay = node.loop, self.network.delay

        def arrive() -> None:
            if node.is_up and node.server.state.topology_id == self.cluster:
                node.take(request, 1_000 * timeout_s, reply, stale)

        def reply(given: Reply | None) -> None:
            self.note(node.name, f"{request} gets {given}")
            if timeout_s > 2 or self._chance.random() > 0.05:  # else the response is lost
                self.time.after(delay(), lambda: self.loop.arrive(lambda: replied.done() or replied.set_result(given)))

        self.time.after(delay(), lambda: loop.arrive(arrive))
        await asyncio.wait([replied], timeout=timeout_s)
        return replied.result() if replied.done() else None

    async def _call(
        self, method: Method[Any, Any], request: Any, timeout_s: float, take: Callable[[Any], object]
    ) -> str:
        """Make a call at a random member, as a `Transport` does. Its responses keep their order, and may be cut off."""
        if not self.members():
            return "unavailable"
        node = self._chance.choice(self.members())
        loop = node.loop
        ended = self.loop.create_future()
        on_the_way: deque[Any] = deque()  # responses, and at last the code that ends the call
        is_cut = False

        def receive() -> None:
            message = on_the_way.popleft()
            if ended.done():
                return
            if isinstance(message, str):
                ended.set_result(message)
            else:
                take(message)

        def send(message: Any) -> None:
            nonlocal is_cut
            self.note(node.name, f"{request} gets {message!r}")
            is_cut = is_cut or self._chance.random() < 0.02
            if not is_cut:
                on_the_way.append(message)
                self.time.after(self.network.delay(), lambda: self.loop.arrive(receive))

        async def respond() -> None:
            try:
                await serve(node.server.kv, method, request, timeout_s, send)
                send("")
            except (PynoriError, TimeoutError) as error:
                send(getattr(error, "code", "timeout"))

        def arrive() -> None:
            if node in self.members():
                loop.create_task(respond())

        self.time.after(self.network.delay(), lambda: loop.arrive(arrive))
        await asyncio.wait([ended], timeout=timeout_s)
        ended.cancel()
        return "timeout" if ended.cancelled() else ended.result()

    def start(self, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        with self.loop.running():
            return self.loop.create_task(coroutine)

    def read_all(self, node: KeyValueNode) -> None:
        for key in self.users.keys:
            self.start(self.users.perform(Request("get", key), partial(self._send, node=node)))

    def _operate(self) -> None:
        if members := [node for node in self.members() if node.serves]:
            act, node = self._chance.choice(self.plan.acts), self._chance.choice(members)
            node.run(act, self._try(act, node))

    async def _try(self, act: str, node: KeyValueNode) -> None:
        """Run the method `_resize`, `_transfer` or `_snapshot` on a node, ignoring a refusal."""
        self.note(node.name, f"is asked to {act}")
        with contextlib.suppress(PynoriError):
            if node.serves and await getattr(self, f"_{act}")(node.server) is not False:
                self.users.counts[act] += act != "snapshot"

    async def _resize(self, server: Any) -> bool:
        """Add a spare node or remove a node, and return whether that was done.

        Three nodes always stay, since with fewer an old copy may take a write with it.
        """
        await server.state.driver.read_barrier()
        if self.is_quiet:
            return False
        nodes = list(server.kv.table.nodes.values())
        if (
            len(nodes) > 3
            and not any(candidate["leaving"] for candidate in nodes)
            and self.time.now > self._leaves_until
        ):
            self._leaves_until = self.time.now + 6  # by then the proposal is applied, or given up
            await server.nodes.remove(self._chance.choice(nodes)["tag"])
            return True
        spare = [candidate for candidate in self.nodes if candidate.is_up and candidate not in self.members()]
        return bool(spare) and bool(await server.nodes.add(self._chance.choice(spare).url))

    async def _transfer(self, server: Any) -> None:
        shard = self._chance.choice(server.kv.view().shards)
        nodes = [target.id for target in server.kv.view().nodes]
        chosen = self._chance.sample(nodes, min(len(nodes), self._chance.choice((1, self.plan.factor))))
        await server.kv.transfer_shard(
            ShardInfo(shard.id, [ShardReplica(target, target == chosen[0]) for target in chosen])
        )

    async def _snapshot(self, server: Any) -> None:
        begin, folder = self.time.now, Path(tempfile.mkdtemp(dir=self._directory))
        snapshot = await server.kv.snapshots.take(Folder(folder), None, None)
        self.service.note_snapshot(begin, Path(snapshot.address))

    # ---- the run

    def run(self) -> world.Result:
        result = self.result
        try:
            self.set_up()
            self._work()
            self._quieten()
        except (Broken, Stuck) as error:
            result.failure = f"{type(error).__name__}: {error}"
        finally:
            self.close()
        if violations := self._violations():
            result.failure = "; ".join(filter(None, [f"not linearizable: {violations[0]}", result.failure]))
        result.digest, result.virtual_s = self._hash.hexdigest(), self.time.now
        result.counts = self.users.counts + Counter({f"fault: {kind}": n for kind, n in self.faults.counts.items()})
        result.counts += self.service.caller.counts
        return result

    def _violations(self) -> list[str]:
        clock_rate_max = max(RATES) if self.faults.counts["drift"] else 1.0
        return [problem for check in self.service.checks(clock_rate_max) for problem in check.problems]

    def close(self) -> None:
        for node in self.nodes:
            node.close()
        self.loop.end()

    def set_up(self) -> None:
        for node in self.nodes:
            node.start()
        first = self.nodes[: self.plan.nodes]

        def is_formed() -> bool:
            return all(node.serves and len(node.server.kv.table.nodes) == len(first) for node in first)

        self._until("the cluster is formed", is_formed, 4 * world.SETUP_S)
        self.cluster = first[0].server.state.topology_id

    def _work(self) -> None:
        self.note("", f"work begins: {self.plan}")
        end = self.time.now + self.plan.active_s
        self._working = [self.start(self.users.work(0.08)) for _ in range(5)]
        self._working += map(self.start, self.service.coroutines(0.15))
        # Unlike the clients' reads, these are never held up behind a write.
        self._again(2.0, end, lambda: self.read_all(self._chance.choice(self.nodes)))
        self._again(self.plan.faults_per_s, end, self.faults.strike)
        if self.plan.acts:
            self._again(0.7, end, self._operate)
        self._go_on(end)

    def _quieten(self) -> None:
        """End all faults and wait for recovery.

        Then every member must serve every key, and its own replica must agree.
        """
        self.note("", "quiet")
        self.is_quiet = True
        self.service.stop()
        self.faults.mend_all()
        for node in self.nodes:
            node.storage.slow_factor = 1.0
            node.want_up()
        self.network.wake()
        began = self.time.now
        self._finish("the clients are done", self._working)
        self._go_on(max(self.time.now, self._leaves_until))  # a node whose removal is pending still looks well
        self._until("all is well", lambda: not any(self._not_well()), 2 * world.QUIET_S, lambda: list(self._not_well()))
        self.result.healed_s = self.time.now - began
        reads = [(node, Request("get", key)) for node in self.members() for key in self.users.keys]
        tasks = [self.start(self.users.perform(request, partial(self._send, node=node))) for node, request in reads]
        last = self._finish("the last reads", tasks)
        self._go_on(self.time.now + 5)
        self._check_the_end()
        stale = self._finish(
            "the stale reads", [self.start(self._send(request, node, True)) for node, request in reads]
        )
        has_unanswered = bool(self.users.counts["without response"])
        for (node, request), read, local in zip(reads, last, stale, strict=True):
            if read is None or (read != local and not has_unanswered):
                raise Broken(f"in quiet {node.name} has {read} for {request.key!r}, and its own replica {local}")

    def _check_the_end(self) -> None:
        """Check that the watchers have caught up, and that every lock and lease has expired."""
        [check] = self._finish("the watchers catch up", [self.start(self.service.catch_up())])
        if check.problems:
            raise Broken(check.problems[0])
        request = ListRequest(self.service.namespace.namespace, ScanRequest())
        [listing] = self._finish("the last list", [self.start(self.service.caller.insist(methods.LIST, request))])
        if lasting := [entry for entry in listing.responses[0].entries if entry.ttl_ms]:
            raise Broken(f"in quiet {lasting} have not expired")

    def _finish(self, what: str, tasks: list[asyncio.Task[Any]]) -> list[Any]:
        self._until(what, lambda: all(task.done() for task in tasks), world.QUIET_S)
        return [task.result() for task in tasks]

    def _not_well(self) -> Iterator[str]:
        """Yield the reasons why the cluster has not recovered yet."""
        members = self.members()
        if down := [node.name for node in self.nodes if not node.is_up or (node in members and not node.serves)]:
            yield f"{down} do not serve"
            return
        view = members[0].server.kv.view()
        if [(entry.id, entry.role) for entry in sorted(view.nodes, key=lambda entry: entry.id)] != [
            (member.name, "follower") for member in members
        ]:
            yield f"the view has {view.nodes}"
        for node in members:
            kv, statuses = node.server.kv, node.host.status()
            with node.loop.running():  # a node without a leader looks at its clock
                is_ready = kv.is_ready()
            if kv.view() != view or kv.table.misplaced() or not is_ready:
                yield f"{node.name} has epoch {kv.table.epoch} of {view.epoch}, and {kv.table.misplaced()} to move"
            for status in statuses:
                entry = kv.table.started.get(status.shard, {"replicas": ()})
                is_placed = set(status.voters) == set(entry["replicas"]) and kv.hosting().node_id in status.voters
                if not is_placed or status.learners or status.is_in_doubt or not status.has_quorum:
                    yield f"{node.name} has {status}, and the table {entry}"
                elif status.is_leader and entry["leader"] != status.leader and status.term >= entry["term"]:
                    yield f"the view does not know that {node.name} leads shard {status.shard}"


@contextlib.contextmanager
def made(seed: int, plan: Plan | None = None, is_traced: bool = False) -> Iterator[World]:
    """Yield a world that has not started yet. Unexpected errors that its nodes log fail the run."""
    directory = Path(tempfile.mkdtemp(prefix="pynori-shards-", dir="/dev/shm" if Path("/dev/shm").is_dir() else None))
    logger = logging.getLogger("pynori")
    level = logger.level
    with simulated_shards(random.Random(-seed)):
        simulation = World(seed, directory, plan, is_traced)
        logger.addHandler(lines := world._Lines(simulation))
        logger.setLevel(logging.INFO if is_traced else logging.ERROR)
        try:
            yield simulation
        finally:
            logger.removeHandler(lines)
            logger.setLevel(level)
            shutil.rmtree(directory, ignore_errors=True)


def run(seed: int, plan: Plan | None = None, is_traced: bool = False) -> world.Result:
    """The history of a seed."""
    with made(seed, plan, is_traced) as simulation:
        return simulation.run()
