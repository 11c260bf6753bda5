"""Clients of the simulated cluster: what they ask of nodes, through the operations that the HTTP handlers call.

Every write has a number, and a document holds the numbers of all writes that it has seen: a client reads it, adds its
own number, and writes it back under the change vector that it has read. So the judge sees when a version replaces
another one without having seen it, whatever its vector claims.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from pynori.documents.database import Database
from pynori.drill.exchange_history import NEVER, Operation
from pynori.errors import DocumentConflict, PynoriError, RequestTimeout, StorageFailed, Unavailable
from tests.core.carrying import any_command, batch_with, increment

if TYPE_CHECKING:
    from tests.robustness.simulation.loop import NodeLoop
    from tests.robustness.simulation.node import Node
    from tests.robustness.simulation.world import World

# Clients share so few document ids and compare-exchange keys that their writes often collide.
IDS = 5
KEYS = 2
REPLICAS_WAIT_MS = 3_000
# The id of the document whose extensions, such as counters and attachments, the clients change.
CARRIER = "carrier"
TRANSACTED = "tx"  # the compare-exchange key that transactions change together with a document


@dataclass(slots=True)
class Write:
    """A write of a document that was acknowledged."""

    number: int
    database: str  # its name, with the id of its group
    id: str
    instance: str  # the id of the database instance that accepted the write
    node: str
    at: float
    is_replicated: bool = False  # another instance had it as well, before the client was told
    until: float = 0.0  # if set, the write was stored at an unknown time between `at` and this one


@dataclass
class Work:
    """What clients have done and been told."""

    history: list[Operation] = field(default_factory=list)  # of compare-exchange values
    writes: list[Write] = field(default_factory=list)
    attempted: set[int] = field(default_factory=set)
    resolved_away: set[int] = field(default_factory=set)  # numbers that a conflict resolution discarded
    deleted: set[int] = field(default_factory=set)  # numbers in documents that a client read and then deleted
    transacted: dict[str, set[int]] = field(default_factory=dict)  # acknowledged, by database
    carried: list[Write] = field(default_factory=list)  # acknowledged changes of what CARRIER carries
    deletions: list[tuple[Write, str]] = field(
        default_factory=list
    )  # acknowledged, with the vector that each has ended
    # (node, time of the old copy to which it was set back, time at which that happened)
    forgotten: list[tuple[str, float, float]] = field(default_factory=list)
    deleted_instances: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)
    numbers: Any = field(default_factory=lambda: itertools.count(1))

    def is_forgotten(self, write: Write) -> bool:
        """Return whether the write's node may have been set back to an old copy before the write was replicated."""
        return not write.is_replicated and any(
            node == write.node and begin <= max(write.at, write.until) and write.at <= end
            for node, begin, end in self.forgotten
        )


def seen_in(body: bytes | None) -> set[int]:
    """The numbers that a document holds."""
    return set() if body is None else set(json.loads(body or b"{}").get("n", ()))


def body_of(numbers: set[int]) -> bytes:
    return json.dumps({"n": sorted(numbers), "@metadata": {"@collection": "Docs"}}).encode()


def numbers_of(database: Database, id: str) -> set[int]:
    """The numbers of all versions of a document."""
    try:
        document = database.get(id)
    except DocumentConflict:
        return set().union(*(seen_in(version.json) for version in database.conflicts(id)))
    return seen_in(None if document is None else document.json)


class Clients:
    """All simulated clients.

    An act is one operation, chosen by weight, that runs on a node and dies with its process.
    """

    def __init__(self, world: World, chance: random.Random, weights: dict[str, float]) -> None:
        self.work = Work()
        self._world = world
        self._tasks: list[tuple[NodeLoop, asyncio.Task[None]]] = []
        self._chance = chance
        self._known: dict[tuple[str, str], int] = {}  # the last seen index of each (group, key)
        self._short_lived: list[str] = []
        self.acts: dict[str, Callable[[Node, str], Awaitable[None]]] = {
            "write": self.write, "delete": self.delete, "read value": self.read_value, "write value": self.write_value,
            "transact": self.transact, "create": self.create, "drop": self.drop, "add instance": self.add_instance,
            "delete instance": self.delete_instance, "add node": self.add_node, "remove node": self.remove_node,
            "carry": self.carry, "short life": self.short_life, "insert": self.insert,
        }  # fmt: skip
        self.outside: NodeLoop  # the loop of clients that outlive the node to which they send requests
        self.outside_acts: dict[str, Callable[[Node, str], Awaitable[None]]] = {}
        self._names, self._weights = list(weights), list(weights.values())

    def act(self) -> None:
        """Let a client do something at some node."""
        node = self._chance.choice(self._world.nodes)
        if not node.is_member:
            return
        assert node.server is not None
        (name,) = self._chance.choices(self._names, self._weights)
        databases = node.server.databases.names()
        db = self._chance.choice(databases) if databases and self._chance.random() < 0.3 else self._world.db
        self.start(node, name, db)

    def start(self, node: Node, name: str, db: str) -> asyncio.Task[None]:
        """Start the act with this name, on the outside loop if it is an outside act and otherwise on the node's
        loop.
        """
        if name not in self.outside_acts:
            return self.run(node, name, db, lambda: self.acts[name](node, db))
        with self.outside.running():
            act = self._perform(node, name, db, lambda: self.outside_acts[name](node, db))
            task = self.outside.create_task(act, name=f"client: {name}")
        self._tasks.append((self.outside, task))
        return task

    @property
    def pending(self) -> list[str]:
        """The acts without an answer whose nodes still run."""
        for loop, task in self._tasks:
            if loop is self.outside and task.done():
                task.result()
        self._tasks = [(loop, task) for loop, task in self._tasks if not loop.is_dead and not task.done()]
        return [f"{task.get_name()} at {loop.name}" for loop, task in self._tasks]

    def run(self, node: Node, name: str, db: str, act: Callable[[], Awaitable[None]]) -> asyncio.Task[None]:
        task = node.run(f"client: {name}", self._perform(node, name, db, act))
        self._tasks.append((node.loop, task))
        return task

    def invite_again(self, node: Node, guest: Node) -> None:
        """Add a node again whose first invitation came to nothing."""
        self.run(node, "invite", guest.name, lambda: self._invite(node, guest))

    async def _perform(self, node: Node, name: str, db: str, act: Callable[[], Awaitable[None]]) -> None:
        try:
            await act()
            self.work.counts[name] += 1
            self._world.note(node.name, f"client: {name} {db}")
        except PynoriError as error:
            self.work.counts[f"{name} refused"] += 1
            self._world.note(node.name, f"client: {name} {db} refused: {error.message[:160]}")

    # ---- documents

    async def write(self, node: Node, db: str) -> None:
        """Add a new number to a random document, resolving its conflict first if it has one.

        Sometimes wait for a replica.
        """
        assert node.server is not None
        opened = node.server.databases.find(db)
        database, id = opened.database, f"docs/{self._chance.randrange(IDS)}"
        number = next(self.work.numbers)
        group = f"{db}/{opened.record['Topology']['DatabaseTopologyIdBase64']}"
        self.work.attempted.add(number)
        try:
            document = database.get(id)
        except DocumentConflict:
            # The resolution adds no number of its own, so that all who resolve the same versions get the same result.
            versions = database.conflicts(id)
            seen = set().union(*(seen_in(version.json) for version in versions))
            await database.resolve(id, body_of(seen), [version.change_vector for version in versions])
            document = database.get(id)
        seen = {number} | seen_in(None if document is None else document.json)
        result = await database.put(id, body_of(seen), "" if document is None else document.change_vector)
        write = Write(number, group, id, database.id, node.name, self._world.time.now)
        self.work.writes.append(write)
        self._world.note(node.name, f"write {number} of {id} in {db} as {result.change_vector}")
        if self._chance.random() < 0.2:
            confirmed = await opened.replication.wait_for_replicas(
                database.last_etag, None, REPLICAS_WAIT_MS, throw=True
            )
            write.is_replicated = confirmed > 0
            self._check_replicated(node, db, write)

    def _check_replicated(self, node: Node, db: str, write: Write) -> None:
        """Check that another instance has a write that was confirmed as replicated, if all the others are open."""
        others = [other for other in self._world.nodes if other is not node]
        instances = [opened for other in others if (opened := other.find(db)) is not None]
        gone = self.work.deleted | self.work.resolved_away
        if write.number in gone or len(instances) < len(others) or not write.is_replicated or self.work.forgotten:
            return
        if not any(write.number in numbers_of(opened.database, write.id) for opened in instances):
            self._world.watch.tell(f"{write} is told to be replicated, and no other instance has it")

    async def insert(self, node: Node, db: str) -> None:
        """Store a document that no other write touches."""
        assert node.server is not None
        database, group = node.server.databases.find(db).database, self._group(node, db)
        number = next(self.work.numbers)
        id = f"inserted/{number}"
        await database.put(id, body_of({number}))
        self.work.writes.append(Write(number, group, id, database.id, node.name, self._world.time.now))

    async def delete(self, node: Node, db: str) -> None:
        await self._delete(node, db, f"docs/{self._chance.randrange(IDS)}")

    async def short_life(self, node: Node, db: str) -> None:
        """Make a document with a counter under an id that is never used again, or delete one of them."""
        assert node.server is not None
        database, group = node.server.databases.find(db).database, self._group(node, db)
        if self._short_lived and self._chance.random() < 0.5:
            await self._delete(node, db, self._chance.choice(self._short_lived))
            return
        number = next(self.work.numbers)
        id = f"short/{number}"
        self._short_lived.append(id)
        if self._chance.random() < 0.3:
            opened, state = node.server.databases.find(db), node.server.state
            documents = [{"id": id, "document": body_of({number}).decode(), "guard": 0}]
            await opened.transactions.run(state.transactions.propose(db, [], documents, guarded=True))
        else:
            batch = database.batch()
            batch.put(id, body_of({number}))
            increment(id, "made").add(batch)
            await database.submit(batch)
        self.work.writes.append(Write(number, group, id, database.id, node.name, self._world.time.now))

    async def _delete(self, node: Node, db: str, id: str) -> None:
        assert node.server is not None
        database, group = node.server.databases.find(db).database, self._group(node, db)
        document = database.get(id)
        if document is not None:
            self.work.deleted |= seen_in(document.json)
            deleted = await database.delete(id, document.change_vector)
            write = Write(0, group, id, database.id, node.name, self._world.time.now)
            self.work.deletions.append((write, document.change_vector))
            self._world.note(node.name, f"deleted {id} in {db} as {deleted.change_vector}")

    async def carry(self, node: Node, db: str) -> None:
        """Change a random extension of the document CARRIER, and increment its counter "acts" in the same
        transaction.
        """
        assert node.server is not None
        database, group = node.server.databases.find(db).database, self._group(node, db)
        if database.head(CARRIER) is None:
            await database.put(CARRIER, body_of(set()))
        self.work.counts["carry tried"] += 1
        await database.submit(batch_with(any_command(self._chance, CARRIER), increment(CARRIER, "acts")))
        self.work.carried.append(Write(0, group, CARRIER, database.id, node.name, self._world.time.now))

    # ---- compare exchange

    def _key(self) -> str:
        return f"k{self._chance.randrange(KEYS)}"

    async def read_value(self, node: Node, db: str) -> None:
        """Read a compare-exchange value, and add the read to the history that is checked for linearizability."""
        assert node.server is not None
        group = self._group(node, db)
        key, begin, state = self._key(), self._world.time.now, node.server.state
        await state.driver.read_barrier()
        stored = state.compare_exchange.get(db, key)
        index = 0 if stored is None else stored.index
        self._known[group, key] = index
        value = None if stored is None else stored.value.decode()
        self._note_value(node, Operation(0, "read", f"{group}/{key}", begin, self._world.time.now, value, index=index))

    async def write_value(self, node: Node, db: str) -> None:
        """Write a compare-exchange value.

        If the outcome is unknown, the write stays in the history without an end time.
        """
        assert node.server is not None
        group = self._group(node, db)
        key, begin = self._key(), self._world.time.now
        expected = self._known.get((group, key), 0)
        value = json.dumps({"Object": next(self.work.numbers)})
        operation = Operation(0, "write", f"{group}/{key}", begin, NEVER, value, expected)
        self.work.history.append(operation)
        try:
            outcome = await node.server.state.compare_exchange.put(db, key, expected, value.encode())
        except RequestTimeout, StorageFailed:
            self._known.pop((group, key), None)
            raise
        except Unavailable:
            self.work.history.remove(operation)  # This refusal guarantees that the write never takes effect.
            raise
        self.work.history.remove(operation)
        self._known[group, key] = outcome.index
        self._note_value(
            node,
            Operation(0, "write", f"{group}/{key}", begin, self._world.time.now, value, expected, outcome.index,
                      outcome.successful),
        )  # fmt: skip

    def _note_value(self, node: Node, operation: Operation) -> None:
        self.work.history.append(operation)
        self._world.note(node.name, f"{operation.kind} of {operation.key}: {operation.value} at {operation.index}")

    def _group(self, node: Node, db: str) -> str:
        """Return the database's name with the id of its group, which tells it from a deleted database of the same
        name.
        """
        assert node.server is not None
        return f"{db}/{node.server.state.records.group_id(db)}"

    async def transact(self, node: Node, db: str) -> None:
        """Add a number to a compare-exchange value and to a document in one cluster-wide transaction."""
        assert node.server is not None
        opened, state = node.server.databases.find(db), node.server.state
        await state.driver.read_barrier()
        stored = state.compare_exchange.get(db, TRANSACTED)
        numbers = set() if stored is None else seen_in(stored.value)
        number = next(self.work.numbers)
        group = f"{db}/{state.records.group_id(db)}"  # of the state that was asked: its node may have stopped since
        numbers.add(number)
        body = body_of(numbers).decode()
        changes = [{"key": TRANSACTED, "index": 0 if stored is None else stored.index, "value": body}]
        documents = [{"id": "tx/1", "document": body, "guard": 0}]
        await opened.transactions.run(state.transactions.propose(db, changes, documents, guarded=False))
        self.work.transacted.setdefault(group, set()).add(number)
        self._world.note(node.name, f"transacted {number} in {db}")

    # ---- databases and nodes

    async def create(self, node: Node, db: str) -> None:
        assert node.server is not None
        factor = self._chance.choice((2, 3) if "old copy" in self._world.plan.armed else (1, 2, 2, 3))
        await node.server.databases.create(self._world.plan.record(f"extra{self._chance.randrange(3)}"), factor)

    async def drop(self, node: Node, db: str) -> None:
        assert node.server is not None
        if db != self._world.db:
            await node.server.databases.delete([db], hard=True)

    async def add_instance(self, node: Node, db: str) -> None:
        assert node.server is not None
        await node.server.databases.add_instance(db, None, None)

    async def delete_instance(self, node: Node, db: str) -> None:
        assert node.server is not None
        members = node.server.state.records.instances(db)
        if len(members) > 1:
            self.work.deleted_instances[db] += 1
            await node.server.databases.delete([db], hard=True, nodes=[self._chance.choice(members)])

    async def add_node(self, node: Node, db: str) -> None:
        assert node.server is not None
        spare = [
            candidate for candidate in self._world.nodes if candidate.server is not None and not candidate.is_member
        ]
        if spare:
            await node.server.nodes.add(self._chance.choice(spare).url, is_watcher=self._chance.random() < 0.2)

    async def _invite(self, node: Node, guest: Node) -> None:
        assert node.server is not None
        await node.server.nodes.add(guest.url)

    async def remove_node(self, node: Node, db: str) -> None:
        assert node.server is not None
        tags = list(node.server.state.topology["nodes"])
        if len(tags) > self._world.plan.nodes_min:
            tag = self._chance.choice(tags)
            for name in node.server.databases.names():
                self.work.deleted_instances[name] += 1
            await node.server.nodes.remove(tag)
