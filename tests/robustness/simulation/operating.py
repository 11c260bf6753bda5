"""An operator who sends random administrative requests: at once, twice, to any node, and without waiting for them.

No acknowledged write may be lost by that, unless `--force` named its node. A removal may also say that a silent node's
writes stay in its files; the operator then adds that node again in the end, and the writes must be back.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pynori.cluster.model import topology
from pynori.cluster.model.hand_over import Delete, Survey, Terms
from pynori.errors import OperationFailed
from pynori.letters import to_lower
from pynori.server.databases.earlier_folders import MERGE
from pynori.server.databases.removal import Removal
from tests.robustness.simulation.clients import Write, body_of, numbers_of
from tests.robustness.simulation.stories import Exchange, Response

if TYPE_CHECKING:
    from tests.robustness.simulation.node import Node
    from tests.robustness.simulation.world import World

RESPONSE_S = 45.0
BUSY_WRITES_MAX = 40
BUSY_PAUSE_S = 0.01  # the longest pause between two writes to a busy node
LAST_WRITE_SHARE = 0.3  # the share of instance deletions that meet a write at the worst time
FIRST_DOCUMENT = "first"  # every instance has it before the first command, so no override can name it
# Each command has a weight, which says how often it is chosen.
COMMANDS = {
    "remove instance": 5.0, "remove instances at once": 2.0, "add instance again": 6.0, "repair": 2.0,
    "repair everywhere": 1.0, "promote instance": 1.0, "pause": 1.5, "resume": 1.5, "drain": 0.7, "undrain": 1.0,
    "spread": 1.0, "remove from cluster": 1.5, "add to cluster": 2.0, "demote": 0.5, "remove beside a dead node": 0.7,
    "remove a paused instance": 4.0, "remove a busy instance": 3.0, "remove a busy node": 1.5,
    "remove a silent instance": 2.0, "remove a cut-off instance": 3.0, "remove a cut-off node": 1.5,
}  # fmt: skip


async def _create_file(path: Path) -> None:
    with suppress(FileNotFoundError):  # The node has removed the folder meanwhile.
        path.touch()


class Operator:
    """The operator of one run. The commands concern the database that is always there."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self.forced: set[str] = set()  # names of the nodes whose writes `--force` has given up
        self.emptied: dict[int, Node] = {}  # nodes that have lost their files, by their earlier raft ids
        self.is_away = False  # it gives no command
        self._unconfirmed: set[str] = set()  # names of the nodes whose files were said to keep their unsent writes
        self._world = world
        self._chance = chance
        self._membership_requests = 0  # that have begun
        self._membership_changed_until = 0.0  # an earlier request may change the membership until then
        self.is_tidying = False
        acts: dict[str, Callable[[Node, str], Awaitable[Any]]] = {
            "remove instance": lambda node, db: self._remove_instance(node, self._any_tag()),
            "remove instances at once": lambda node, db: self._at_every_node(self._remove_own_instance),
            "remove a paused instance": lambda node, db: self._remove_paused_instance(node),
            "remove a busy instance": lambda node, db: self._remove_busy_instance(node),
            "remove a busy node": lambda node, db: self._remove_busy_node(node),
            "remove a silent instance": lambda node, db: self._remove_silent_instance(node),
            "remove a cut-off instance": lambda node, db: self._while_cut_off(node, self._remove_busy_instance(node)),
            "remove a cut-off node": lambda node, db: self._while_cut_off(node, self._remove_busy_node(node)),
            "add instance again": lambda node, db: self._of_database(node, "PUT", "node", node=self._any_tag()),
            "repair": lambda node, db: self._repair(node),
            "repair everywhere": lambda node, db: self._at_every_node(self._repair),
            "promote instance": lambda node, db: self._of_database(node, "POST", "promote", node=self._any_tag()),
            "pause": lambda node, db: self._pause(node, f"node={self._any_tag()}"),
            "resume": lambda node, db: self._pause(node, "value=false"),
            "drain": lambda node, db: self._send(node, "POST", f"/admin/cluster/drain?nodeTag={self._any_tag()}"),
            "undrain": lambda node, db: self._undrain(node, self._any_tag()),
            "spread": lambda node, db: self._send(node, "POST", f"/admin/cluster/spread?without={self._any_tag()}"),
            "remove from cluster": lambda node, db: self._change_nodes(node, "DELETE", "node", self._any_tag()),
            "demote": lambda node, db: self._change_nodes(node, "POST", "demote", self._any_tag()),
            "add to cluster": lambda node, db: self._add_node(node, self._chance.choice(self._world.nodes)),
            "remove beside a dead node": lambda node, db: self._remove_beside_a_dead_node(node),
        }
        world.clients.outside_acts |= {name: partial(self._unless_away, act) for name, act in acts.items()}

    async def _unless_away(self, act: Callable[[Node, str], Awaitable[Any]], node: Node, db: str) -> None:
        if not self.is_away:
            await act(node, db)

    async def prepare(self, node: Node) -> None:
        """Store the document that must outlast everything."""
        opened = node.find(self._world.db)
        assert opened is not None
        await opened.database.put(FIRST_DOCUMENT, body_of({0}))
        await opened.replication.wait_for_replicas(
            opened.database.last_etag, self._world.plan.factor - 1, 9e3, throw=True
        )

    # ---- requests

    async def _send(self, node: Node, method: str, path: str, body: Any = None) -> Response | None:
        """Send a request; now and then twice at once, or without waiting for the response."""
        if not self._world.is_quiet and self._chance.random() < 0.15:
            return (await asyncio.gather(*(self._send_once(node, method, path, body) for _ in range(2))))[0]
        return await self._send_once(node, method, path, body)

    async def _send_once(self, node: Node, method: str, path: str, body: Any) -> Response | None:
        world, data = self._world, b"" if body is None else json.dumps(body).encode()
        is_impatient = not world.is_quiet and self._chance.random() < 0.15
        world.note("operator", f"{method} {path} {data.decode()} at {node.name}")
        head = f"{method} {path} HTTP/1.1\r\nHost: {node.name}:8080\r\nContent-Length: {len(data)}\r\n\r\n"
        transport, response = None, None
        try:
            async with asyncio.timeout(self._chance.choice((0.005, 0.03, 0.3)) if is_impatient else RESPONSE_S):
                transport, exchange = await world.stories.loop.create_connection(Exchange, node.name, 8080)
                assert isinstance(exchange, Exchange)
                transport.write(head.encode() + data)
                response = await exchange.ended
        except TimeoutError, ConnectionError:
            pass
        finally:
            if transport is not None:
                transport.abort()
        if response is not None:
            world.note("operator", f"{method} {path}: {response.status} {response.body[:200].decode()}")
            world.clients.work.counts["operator done" if response.status < 300 else "operator refused"] += 1
        return response

    def _leader(self) -> Node | None:
        members = (node for node in self._world.nodes if node.is_member)
        return next((node for node in members if node.server and node.server.state.driver.is_leader), None)

    def _any_tag(self) -> str:
        return self._chance.choice([node.tag for node in self._world.nodes if node.is_member] + ["A", "B", "C"])

    def _forces(self) -> bool:
        """Decide at random whether a command uses `--force`, if the plan allows that."""
        return self._world.plan.may_force and self._chance.random() < 0.5

    async def _of_database(self, asked: Node, method: str, route: str, **query: str) -> None:
        """Send a request to one of the routes below /admin/databases/ for the run's main database."""
        words = "".join(f"&{name}={value}" for name, value in query.items())
        await self._send(asked, method, f"/admin/databases/{route}?name={self._world.db}{words}")

    async def _at_every_node(self, command: Callable[[Node], Awaitable[None]]) -> None:
        await asyncio.gather(*(command(node) for node in self._world.nodes if node.is_member))

    # ---- commands

    async def _remove_instance(self, node: Node, tag: str) -> None:
        body = {"DatabaseNames": [self._world.db], "FromNodes": [tag], "KeepDatabase": True, "Force": self._forces()}
        await self._send(node, "DELETE", "/admin/databases", body | {"HardDelete": self._chance.random() < 0.8})

    async def _remove_own_instance(self, node: Node) -> None:
        await self._remove_instance(node, node.tag)

    async def _remove_paused_instance(self, node: Node) -> None:
        """Pause an instance's replication, give clients a second to write to it, and then remove it."""
        tag = node.tag
        await self._pause(node, f"node={tag}")
        await asyncio.sleep(1)
        await self._remove_instance(node, tag)
        await self._pause(node, f"node={tag}&value=false")

    async def _while_busy(self, node: Node, command: Awaitable[Any]) -> None:
        """Give a command while a client writes to a node every few milliseconds."""
        given = asyncio.ensure_future(command)
        for _ in range(BUSY_WRITES_MAX):
            await asyncio.wait([given], timeout=self._chance.random() * BUSY_PAUSE_S)
            if given.done() or not node.is_member:
                break
            self._world.clients.start(node, "insert", self._world.db)
        await given

    async def _remove_busy_instance(self, node: Node) -> None:
        await self._while_busy(node, self._remove_own_instance(node))

    async def _remove_busy_node(self, node: Node) -> None:
        asked = self._chance.choice(self._world.nodes)
        await self._while_busy(node, self._change_nodes(asked, "DELETE", "node", node.tag))

    async def _remove_silent_instance(self, node: Node) -> None:
        """A node takes a write and dies before it has reported that. It hears of its removal before it can send."""
        world, tag = self._world, node.tag
        others = [other for other in world.nodes if other is not node and other.is_member]
        if not others or node.find(world.db) is None:
            return
        self._write_without_sending(node)
        await asyncio.sleep(0.05)
        if node.is_started:
            node.crash(False)
        await self._remove_instance(self._chance.choice(others), tag)
        node.want_up()

    async def _while_cut_off(self, node: Node, command: Awaitable[Any]) -> None:
        """Give a command while a node responds to the others, but cannot send them its writes."""
        self._world.faults.block_replication(node)
        await command

    def _write_without_sending(self, node: Node) -> None:
        if node.is_member and not self._world.is_quiet:
            self._world.faults.block_replication(node)
            self._world.clients.start(node, "insert", self._world.db)

    async def _repair(self, node: Node) -> None:
        await self._of_database(node, "POST", "repair", force=str(self._forces()).lower())

    async def _pause(self, node: Node, query: str) -> None:
        await self._send(node, "POST", f"/databases/{self._world.db}/admin/replication/pause?{query}")

    async def _undrain(self, node: Node, tag: str) -> None:
        await self._send(node, "POST", f"/admin/cluster/drain?nodeTag={tag}&value=false")

    async def _add_node(self, node: Node, guest: Node) -> None:
        if not guest.is_member and node.is_member:
            self._begin_membership_request()
            await self._send(node, "PUT", f"/admin/cluster/node?url={guest.url}")

    def _begin_membership_request(self) -> None:
        self._membership_requests += 1
        self._membership_changed_until = self._world.time.now + RESPONSE_S

    async def _change_nodes(self, node: Node, method: str, route: str, tag: str) -> Response | None:
        self._begin_membership_request()
        return await self._send(node, method, f"/admin/cluster/{route}?nodeTag={tag}")

    async def _remove_beside_a_dead_node(self, node: Node) -> None:
        """Of three members one is dead, and a live one is removed by mistake. That must be refused."""
        world = self._world
        if node.server is None or world.time.now < self._membership_changed_until:
            return
        voters = topology.urls(node.server.state.topology, topology.MEMBER)
        others = [other for other in world.nodes if other is not node and other.is_up and other.tag in voters]
        if len(voters) != 3 or len(others) != 2 or len(topology.nodes(node.server.state.topology)) != 3:
            return
        dead, mistaken = others[0], others[1].tag
        dead.crash(False)
        starts, requests = dead.starts, self._membership_requests + 1
        response = await self._change_nodes(node, "DELETE", "node", mistaken)
        is_undisturbed = dead.starts == starts and self._membership_requests == requests
        if response is not None and response.status < 300 and is_undisturbed:
            world.watch.tell(f"node {mistaken} was removed while {dead.name} was dead, which leaves no majority")
        dead.want_up()

    # ---- what the commands have named

    def noting_losses(self) -> Any:
        """Return `Removal._delete`, with a note of the node whose writes it is about to give up.

        A client may also write to that node now, after the last report that the removal has seen.
        """
        plain = Removal._delete

        async def delete(removal: Removal, survey: Survey, tag: str, terms: Terms, step: Delete) -> None:
            url = topology.urls(removal._state.topology).get(tag)
            for node in self._world.nodes:
                if node.url != url:
                    continue
                if step.loss:
                    (self.forced if terms.force else self._unconfirmed).add(node.name)
                if self._world.plan.is_operated and self._chance.random() < LAST_WRITE_SHARE:
                    self._world.time.after(0.0, partial(self._write_without_sending, node))
            await plain(removal, survey, tag, terms, step)

        return delete

    def may_have_lost(self, write: Write, instance_ids: set[str]) -> bool:
        """Return whether `--force` named the node that took a write, or one to which that may have handed it."""
        return write.node in self.forced or (bool(self.forced) and write.instance not in instance_ids)

    # ---- the end

    def _left_to_do(self) -> Iterator[tuple[str, Callable[[], Awaitable[Any]]]]:
        """Yield what the operator must still undo after the faults, each as a description and the command that does
        it.
        """
        world, asked = self._world, self._leader()
        if asked is None or asked.server is None or not asked.server.state.records.has(world.db):
            return
        known, group = asked.server.state.topology, asked.server.state.records.topology(world.db)
        if group.paused:
            yield "replication is paused", lambda: self._pause(asked, "value=false")
        for node_id, node in self.emptied.items():
            if tag := topology.tag_of(known, node_id):
                path = f"/admin/cluster/node/replace?nodeTag={tag}&url={node.url}"
                yield f"{node.name} is not replaced", partial(self._send, asked, "POST", path, None)
        for tag in topology.nodes(known):
            if tag in topology.drained(known) or group.is_drained(tag):
                yield f"{tag} is drained", lambda tag=tag: self._undrain(asked, tag)
        for node in world.nodes:
            if (request := self._missing_merge_request(node)) is not None:
                yield f"{node.name} waits for a choice", partial(_create_file, request)
            if node.name not in self._unconfirmed:
                continue
            if not node.is_member:
                yield f"{node.name} is not added again", lambda node=node: self._add_node(asked, node)
            elif node.tag not in group.instances:
                add = lambda tag=node.tag: self._of_database(asked, "PUT", "node", node=tag)  # noqa: E731
                yield f"{node.name} keeps unsent writes", add

    def _missing_merge_request(self, node: Node) -> Path | None:
        """Return the file that has a node merge a folder for which it refuses, or would refuse, an instance."""
        name = self._world.db
        if node.server is None or not node.is_member or not node.server.state.records.has(name):
            return None
        state, databases = node.server.state, node.server.databases
        is_refused = state.files.is_unmade(name) and isinstance(databases.look_up(to_lower(name))[1], OperationFailed)
        is_wanted_back = node.name in self._unconfirmed and not state.records.is_here(name)
        folder = databases.files.path(name)
        if folder is None or not folder.exists() or (folder / MERGE).exists():
            return None
        return folder / MERGE if is_refused or is_wanted_back else None

    def undone(self) -> list[str]:
        """Return what the operator has yet to undo."""
        return [what for what, _ in self._left_to_do()]

    def tidy_up(self) -> None:
        """Undo one thing that keeps the cluster from being in order."""
        if not self.is_tidying and (task := next(self._left_to_do(), None)) is not None:
            self.is_tidying = True
            with self._world.stories.loop.running():
                self._tidying = self._world.stories.loop.create_task(self._tidy(task[1]), name="operator")

    async def _tidy(self, command: Callable[[], Awaitable[Any]]) -> None:
        await command()
        self.is_tidying = False

    def problems(self) -> Iterator[str]:
        """Yield a message if the first document is gone, which no sequence of commands may cause."""
        opened = [database for node in self._world.nodes if (database := node.find(self._world.db)) is not None]
        if not opened or any(numbers_of(instance.database, FIRST_DOCUMENT) != {0} for instance in opened):
            yield f"the last complete copy is gone: {len(opened)} instances are left, not all with its first document"
