"""Client operations that span several nodes, called stories, and the checks of their results at the end of a run.

Each story works on a document of its own. There are four kinds:

race     one member edits or deletes a document while another gives it its first counter, attachment or time series
lease    a document with an expiration that is far away, or that another member moves far away
pay      an increment over HTTP with a request id, repeated as Pynori's client does when the response is lost
save     a write over HTTP that waits for replicas, and that an official client would repeat if it got no response
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from pynori.documents.counters import counters_of
from pynori.documents.database import Database
from pynori.errors import PynoriError, Unavailable
from tests.core.carrying import append, attach, increment
from tests.robustness.simulation.clients import Write, body_of, numbers_of
from tests.robustness.simulation.loop import NodeLoop
from tests.robustness.simulation.node import BEGIN, Node

if TYPE_CHECKING:
    from tests.robustness.simulation.world import World

FAR_S = 200 * 86_400.0  # an expiration that ordinary clock jumps do not reach, but a clock that is a year off does
RESPONSE_S = 8.0
TRIES = 4


@dataclass
class Response:
    status: int
    fields: dict[str, str]
    body: bytes


class Exchange(asyncio.Protocol):
    """One request on a connection of its own. `ended` gets the response, or None."""

    def __init__(self) -> None:
        self.ended: asyncio.Future[Response | None] = asyncio.get_running_loop().create_future()
        self._data = b""

    def data_received(self, data: bytes) -> None:
        self._data += data
        head, is_whole, body = self._data.partition(b"\r\n\r\n")
        first, *lines = head.decode("latin-1").split("\r\n")
        fields = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
        if is_whole and len(body) >= int(fields.get("content-length", 0)) and not self.ended.done():
            self.ended.set_result(Response(int(first.split()[1]), fields, body))

    def connection_lost(self, failure: Exception | None) -> None:
        if not self.ended.done():
            self.ended.set_result(None)


class Stories:
    """The stories of one run. Their documents are in the main database, which is never deleted."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self.loop = NodeLoop(world.time, "client", 1.0, lambda loop: None)  # of the clients that use HTTP
        self.loop.network = world.network
        self._world = world
        self._chance = chance
        self._work = world.clients.work
        # (id, node that created it) of documents that wait for their story's second step
        self._fresh: dict[str, list[tuple[str, Node]]] = {"race": [], "lease": []}
        self._edited: list[tuple[Write, set[int]]] = []  # with the numbers that the document must hold
        self._leased: list[Write] = []
        self._payments: dict[str, Write | None] = {}  # None: the client has not learnt that it is stored
        # saves that got no response from a node that was asked to stop, and met no other fault
        self._unanswered: list[str] = []
        world.clients.acts |= {"race": self.race, "lease": self.lease}
        world.clients.outside_acts |= {"pay": self.pay, "save": self.save}
        world.clients.outside = self.loop

    # ---- on the nodes

    def _database(self, node: Node) -> Database:
        if node.server is None:
            raise Unavailable("the server is stopping")
        return node.server.databases.find(self._world.db).database

    def _told(self, node: Node, database: Database, id: str) -> Write:
        """Return the record of a write that this node has just acknowledged."""
        return Write(0, "", id, database.id, node.name, self._world.time.now)

    def _take_fresh(self, kind: str, node: Node) -> tuple[str, Node] | None:
        """Remove and return a waiting (id, creator) whose document has been replicated to this node, if there is
        one.
        """
        database, fresh = self._database(node), self._fresh[kind]
        taken = next((entry for entry in fresh if entry[1] is not node and database.head(entry[0])), None)
        if taken is not None:
            fresh.remove(taken)
        return taken

    async def race(self, node: Node, db: str) -> None:
        """Create a document, or give one from another node an extension while that node edits or deletes it."""
        database, number = self._database(node), next(self._work.numbers)
        if (waiting := self._take_fresh("race", node)) is None:
            await database.put(f"race/{number}", body_of({0}))
            self._fresh["race"].append((f"race/{number}", node))
            return
        id, maker = waiting
        if maker.is_up:
            self._world.clients.run(maker, "edit", db, lambda: self._edit(maker, id, number))
        await database.extend(self._chance.choice((increment(id, "n"), attach(id, "n", b"n"), append(id, "n", 1))))

    async def _edit(self, node: Node, id: str, number: int) -> None:
        database, numbers = self._database(node), self._chance.choice(({number}, {number}, set()))
        if database.head(id) is not None:
            await (database.put(id, body_of(numbers)) if numbers else database.delete(id))
            self._edited.append((self._told(node, database, id), numbers))

    async def lease(self, node: Node, db: str) -> None:
        """Create a document that expires, or move the expiration of one from another node far into the future."""
        database, number = self._database(node), next(self._work.numbers)
        waiting = self._take_fresh("lease", node)
        id = f"lease/{number}" if waiting is None else waiting[0]
        lasts_s = FAR_S if waiting or self._chance.random() < 0.3 else self._chance.choice((0.5, 1.5, 3.0))
        expires = f"{BEGIN + timedelta(seconds=self._world.time.now + lasts_s):%Y-%m-%dT%H:%M:%S.%f}0Z"
        body = json.dumps({"n": [number], "@metadata": {"@collection": "Leases", "@expires": expires}}).encode()
        head = database.head(id)
        await database.put(id, body, "" if head is None else head.change_vector)
        if lasts_s == FAR_S:
            self._leased.append(self._told(node, database, id))
        else:
            self._fresh["lease"].append((id, node))

    # ---- over HTTP

    async def _ask(
        self, node: Node, method: str, path: str, body: Any = None, is_reset: bool = False
    ) -> Response | None:
        """Send a request, and return its response or None.

        With `is_reset`, reset the connection before or after the commit.
        """
        data = b"" if body is None else json.dumps(body).encode()
        head = f"{method} /databases/{self._world.db}{path} HTTP/1.1\r\nHost: {node.name}:8080\r\n"
        transport = None
        try:
            async with asyncio.timeout(RESPONSE_S):
                transport, exchange = await self.loop.create_connection(Exchange, node.name, 8080)
                assert isinstance(exchange, Exchange)
                transport.write(f"{head}Content-Length: {len(data)}\r\n\r\n".encode() + data)
                if not is_reset:
                    return await exchange.ended
                await asyncio.wait([exchange.ended], timeout=self._chance.choice((0.000_5, 0.002, 1.0)))
                self._world.faults.counts["reset"] += 1
        except TimeoutError, ConnectionError:
            pass
        finally:
            if transport is not None:
                transport.abort()
        return None

    async def pay(self, node: Node, db: str) -> None:
        """Increment a counter with a request id, and retry.

        A new id is taken only if the old one is reported as not stored.
        """
        id = f"pay/{next(self._work.numbers)}"
        operation = {"Type": "Increment", "CounterName": "paid", "Delta": 1}
        count = {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [operation]}}
        batch = {"Commands": [{"Type": "PUT", "Id": id, "Document": {}}, count]}
        self._payments[id] = None
        request_id, told = "", None
        for _ in range(TRIES):
            if not request_id:
                if (stats := await self._ask(node, "GET", "/stats")) is None or stats.status != 200:
                    return
                request_id = f"{stats.fields['pynori-request-ticket']}{next(self._work.numbers):032x}"
                told = Write(0, "", id, json.loads(stats.body)["DatabaseId"], node.name, self._world.time.now)
            is_reset = self._chance.random() < 0.4
            response = await self._ask(node, "POST", f"/bulk_docs?requestId={request_id}", batch, is_reset)
            if response is not None and response.status == 201:
                assert told is not None
                told.until = self._world.time.now
                self._payments[id] = told
                return
            node = self._chance.choice(self._world.nodes)
            response = await self._ask(node, "POST", f"/bulk_docs/outcome?requestId={request_id}&here=true")
            if response is not None and response.status == 200 and b"NotStored" in response.body:
                request_id = ""

    async def save(self, node: Node, db: str) -> None:
        """Store a document and wait for replicas.

        Record it if a clean stop of the node has left it without a response.
        """
        id, faults = f"save/{next(self._work.numbers)}", self._world.faults.counts
        batch = {"Commands": [{"Type": "PUT", "Id": id, "Document": {}}]}
        path = "/bulk_docs?waitForReplicasTimeout=00:00:05&numberOfReplicasToWaitFor=2"

        def other_faults() -> tuple[int, ...]:
            return node.crashes, *(faults[kind] for kind in ("break", "hang", "pause", "slow disk", "delay"))

        before, stops, is_calm = other_faults(), node.stops, self._world.is_calm(node)
        response = await self._ask(node, "POST", path, batch)
        if response is None and is_calm and node.stops > stops and other_faults() == before:
            self._unanswered.append(id)

    # ---- the end

    def problems(self, database: Database, ids: set[str]) -> Iterator[str]:
        """Yield a message for each story with a wrong result.

        `database` is any of the instances, which are equal by now. `ids` are their current and former ids.
        """

        def holds(write: Write) -> bool:
            return write.instance in ids and not self._work.is_forgotten(write)

        for write, numbers in self._edited:
            if holds(write) and (database.conflicts(write.id) or numbers_of(database, write.id) != numbers):
                yield f"{write} has left {sorted(numbers)}; there is {sorted(numbers_of(database, write.id))}"
        for write in self._leased:
            if holds(write) and (database.conflicts(write.id) or database.head(write.id) is None):
                yield f"{write} has expired before its time"
        with closing(database.snapshot()) as snapshot:
            for id, told in self._payments.items():
                paid = sum(counter.value for counter in counters_of(snapshot, id))
                if paid > 1 or (not paid and told is not None and holds(told)):
                    yield f"{id} was paid {paid} times"
        yield from (
            f"{id} is stored, but its stopping node has not said so" for id in self._unanswered if _has(database, id)
        )


def _has(database: Database, id: str) -> bool:
    try:
        return database.head(id) is not None
    except PynoriError:
        return True
