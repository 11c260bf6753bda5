"""Adds, promotes, demotes and removes the nodes of the cluster. Any node can be asked to do that.

A node joins in steps. First a member *invites* it over a separate channel: the node discards its own state, and
responds with a new raft id. Then the cluster adds it as a learner, which receives the log but does not vote. When it
has caught up, the leader makes it a voter, unless it is to be a watcher.

A removal begins with a *roll call* (`roll_call.py`), which checks that a live majority will remain. The node is then
*vacated*, which means that its database instances are handed over, and finally it is taken out of Raft's membership.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Protocol

from pynori import limits
from pynori.cluster.commands import removals
from pynori.cluster.model import keyvalue, topology
from pynori.cluster.model.hand_over import Terms, note_departures
from pynori.cluster.raft.membership import MembershipChange
from pynori.cluster.recovery.claims import Claim
from pynori.cluster.state import ClusterState, identity
from pynori.cluster.state.questions import ask_node, serve_question
from pynori.cluster.state.roll_call import RollCall
from pynori.errors import InvalidArgument, NoLeader, OperationFailed, OutcomeNotKnown, PynoriError
from pynori.letters import to_lower
from pynori.runtime.net.address import is_secure
from pynori.runtime.net.channel import Channel, OtherProtocol
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks

OPERATION = "join"
SEED_OPERATION = "seed"  # see `server/services/seeds.py`
# Takes a node out of the groups of databases: `Removal.vacate` of the server. Its arguments are the
# node's tag, the terms, the nodes that do not respond, and whether this is a dry run.
Vacate = Callable[[str, Terms, frozenset[str], bool], Awaitable[dict[str, str]]]

__all__ = ["OPERATION", "SEED_OPERATION", "Introductions", "Nodes", "ask_node"]


class Introductions(Protocol):
    """How a secured cluster and a new node learn each other's certificates, by their fingerprints."""

    def fingerprints(self) -> list[str]:
        """Return the fingerprints of this cluster's nodes."""

    async def meet_cluster(self, fingerprints: list[str]) -> str:
        """Trust the fingerprints of the cluster that this node joins, and return this node's own."""

    async def meet_node(self, node_id: int, fingerprint: str) -> None:
        """Make the cluster trust a node's fingerprint, from the time that the node is in the topology."""


class Nodes:
    """Changes the cluster's nodes, and responds when this node is invited into a cluster."""

    def __init__(
        self,
        state: ClusterState,
        claim: Claim,
        admit: Callable[[str], Awaitable[None]],
        vacate: Vacate,
        introductions: Introductions | None,
    ) -> None:
        """`admit` gets a new node's address, and raises to refuse it. Only a secured node has `introductions`."""
        self._state = state
        self._claim = claim
        self.admit = admit
        self.vacate = vacate
        self.introductions = introductions
        self._tasks = Tasks()
        self._changed = asyncio.Event()
        state.listen_to_nodes(self._changed.set)

    def start(self) -> None:
        self._tasks.start("promotion of nodes", self._promote_who_has_caught_up())

    def announced(self) -> None:
        """Start to keep this node's address in the topology equal to `state.url`, at which it now listens."""
        self._tasks.start("address of this node", self._tell_when_moved())

    async def stop(self) -> None:
        await self._tasks.cancel()

    # ------------------------------------------------------------ asked of this node

    async def add(self, url: str, tag: str | None = None, is_watcher: bool = False) -> str:
        """Take the node at `url` into the cluster; returns its tag.

        Raises: InvalidArgument, OperationFailed when it cannot join, ChannelClosed when it cannot be reached, NoLeader.
        """
        state = self._state
        self._claim.refuse_other_nodes()
        doubt = state.recovery.doubt
        if doubt.suspects_files and doubt.needs_operator:  # The new node would confirm whatever this one tells it.
            raise OperationFailed(doubt.refusal())
        await state.found()
        current = state.topology
        topology_id = state.topology_id
        topology.check_room(current)
        url = url.rstrip("/")
        if is_secure(url) != (state.tls is not None):
            kind, scheme = ("is secured", "https") if state.tls else ("has no certificates", "http")
            raise InvalidArgument(f"this cluster {kind}, so a node's address must begin with {scheme}: {url}")
        if url in topology.urls(current).values():
            raise InvalidArgument(f"a node with the address {url} is already in the cluster")
        tag = topology.tag_for(current, url) if tag is None else topology.check_tag(tag)
        if tag in topology.nodes(current):
            raise InvalidArgument(f"node '{tag}' is already in the cluster")
        await state.driver.read_barrier()  # without a majority, the other node must not be told that it has joined
        if self._node(state.node_tag)["url"] != state.url:
            await self._tell_address()
        try:
            await ask_node(url, identity.OPERATION, {}, state.tls)
        except OtherProtocol as error:
            raise OperationFailed(f"the node cannot join: {error.message}") from None

        def check() -> None:
            if state.topology_id != topology_id:
                raise OperationFailed("this node was removed from its cluster meanwhile. Use one of the members.")

        check()
        await self.admit(url)
        check()
        node_id = await self._invite(url, tag)
        role = topology.WATCHER if is_watcher else topology.PROMOTABLE
        await self._change(
            topology.addition(tag, node_id, url, role),
            lambda: topology.nodes(state.topology).get(tag, {}).get("id") == node_id,
            check,
        )
        log.info("cluster", f"node {tag} at {url} has joined as {to_lower(role)}")
        return tag

    async def remove(
        self,
        tag: str,
        drain: bool = True,
        *,
        force: bool = False,
        is_lost: bool = False,
        on_loss: Callable[[str], None] = lambda loss: None,
    ) -> int:
        """Remove a node from the cluster and from all database groups. It becomes passive, and keeps its files.

        With `drain`, a node of the key-value service first has its shards moved away, and the cluster's leader removes
        it afterwards. The result is the number of shards that it still holds after SHARD_DRAIN_WAIT_MS, or 0 if it was
        removed.

        `Terms` explains `force` and `is_lost`. `on_loss` is called with a description of any data that was given up.

        Raises: OperationFailed if the live majority would be lost, or without `force` a write or a database.
        """
        state = self._state
        await state.driver.read_barrier()
        node = self._node(tag)
        if drain and node["id"] in keyvalue.members(state.tables["cluster"]):
            await self.preview_removal(tag, force=force, is_lost=is_lost)
            await state.driver.propose("shards.leave", {"id": node["id"], "leaving": True})
            return await self.wait_for_removal(tag)
        terms = Terms(force=force, is_lost=is_lost)
        call = await self._roll_call(tag)
        # Make a dry run first, so that a request that is refused, perhaps again and again, adds no entry to the log.
        await self.vacate(tag, terms, call.silent, True)
        await call.prove_majority(tag)
        databases_before = self._databases_on(tag)
        try:
            losses = await self.vacate(tag, terms, call.silent, False)
            await self._leave(tag, node["id"], topology.Guard(call.live, sorted(losses) if force else []))
        except PynoriError as error:
            if not state.was_removed and (vacated := databases_before - self._databases_on(tag)):
                note_departures(error, [tag], vacated)
            raise
        log.info("cluster", f"node {tag} was removed")
        for name, loss in losses.items():
            log.warn("cluster", f"the removal of node {tag} has given up {loss}", db=name)
            on_loss(loss)
        return 0

    async def _leave(self, tag: str, node_id: int, guard: topology.Guard) -> None:
        """Take a node that has handed over its instances out of the membership."""
        state = self._state
        # An earlier removal, from another cluster, says nothing about this one.
        removes_itself = node_id == state.driver.node_id and not state.was_removed

        def check() -> None:
            removals.check_majority(state.topology, tag, guard.live)
            removals.check_vacated(state.tables["records"].values(), tag, guard.given_up)

        def is_removed() -> bool:
            state.refuse_after_removal(unless_tag=tag)
            # This node may be told of its own removal before it has applied it.
            return not topology.tag_of(state.topology, node_id) or (removes_itself and state.was_removed)

        await self._change(topology.removal(tag, node_id, guard), is_removed, check)

    async def preview_removal(self, tag: str, *, force: bool = False, is_lost: bool = False) -> dict[str, str]:
        """Return what `remove` would give up now, by database. Raises OperationFailed if it would refuse."""
        self._node(tag)
        roll_call = await self._roll_call(tag)
        losses = await self.vacate(tag, Terms(force=force, is_lost=is_lost), roll_call.silent, True)
        self._state.refuse_after_removal(unless_tag=tag)
        return losses

    def _databases_on(self, tag: str) -> set[str]:
        records = self._state.records
        return {name for name in records.names() if tag in records.instances(name)}

    async def keep(self, tag: str) -> None:
        """Stop draining a node."""
        if (node_id := self._node(tag)["id"]) in keyvalue.members(self._state.tables["cluster"]):
            await self._state.driver.propose("shards.leave", {"id": node_id, "leaving": False})

    async def wait_for_removal(self, tag: str) -> int:
        """Wait for the removal of a node that is being drained. The result is that of `remove`."""
        table, loop = self._state.tables["cluster"], asyncio.get_running_loop()
        node_id = topology.nodes(self._state.topology).get(tag, {}).get("id", 0)
        deadline = loop.time() + limits.SHARD_DRAIN_WAIT_MS / 1_000
        while node := keyvalue.members(table).get(node_id):
            if not node["leaving"]:
                raise OperationFailed(f"the removal of node '{tag}' was cancelled")
            if loop.time() > deadline:
                if not (shard_count := keyvalue.held_by(table, node_id)):
                    await self.preview_removal(tag)  # raises what keeps the leader from removing it
                return max(1, shard_count)
            await asyncio.sleep(limits.SHARD_REPORT_MS / 1_000)
        self._state.refuse_after_removal(unless_tag=tag)
        return 0

    async def set_role(self, tag: str, role: str) -> None:
        """Promote a watcher (`Promotable`: it votes when it has caught up) or demote a member to a watcher."""
        node = self._node(tag)
        if node["role"] == role or (role == topology.PROMOTABLE and node["role"] == topology.MEMBER):
            return
        guard = None
        if role == topology.WATCHER:
            roll_call = await self._roll_call(tag)
            await roll_call.prove_majority(tag)
            guard = topology.Guard(roll_call.live)
        final_roles = (topology.PROMOTABLE, topology.MEMBER) if role == topology.PROMOTABLE else (role,)
        change = topology.role_change(tag, node, role, guard)

        def check() -> None:
            topology.check_role_change(self._state.topology, change)
            if guard is not None:
                removals.check_majority(self._state.topology, tag, guard.live)

        await self._change(
            change,
            lambda: topology.nodes(self._state.topology).get(tag, {}).get("role") in final_roles,
            check,
        )

    async def preview_demotion(self, tag: str) -> None:
        """Raise OperationFailed if the node could not become a watcher now."""
        self._node(tag)
        await self._roll_call(tag)

    async def _roll_call(self, leaving: str) -> RollCall:
        """Ask all nodes. Raises OperationFailed unless those that can vote are a majority without `leaving`."""
        call = await RollCall.take(self._state)
        self._state.refuse_after_removal(unless_tag=leaving)
        call.check_majority(leaving)
        return call

    def _node(self, tag: str) -> topology.Node:
        node = topology.nodes(self._state.topology).get(tag)
        if node is None:
            raise InvalidArgument(f"there is no node '{tag}' in the cluster")
        return node

    async def _tell_when_moved(self) -> None:
        """Correct this node's address in the topology whenever it differs. A late entry of the log may set it back."""
        state = self._state
        node_id = state.driver.node_id
        changed = asyncio.Event()
        state.listen_to_nodes(changed.set)
        while len(topology.nodes(state.topology)) > 1 and (tag := topology.tag_of(state.topology, node_id)):
            changed.clear()
            registered = topology.urls(state.topology)[tag]
            if registered == state.url:
                await changed.wait()
                continue
            try:
                await state.driver.read_barrier()  # the command replaces the whole entry, with its role
                if state.driver.node_id == node_id and topology.tag_of(state.topology, node_id):
                    await self._tell_address()
                    log.info("cluster", f"this node is reached at {state.url} now; it was at {registered}")
            except PynoriError:
                await asyncio.sleep(limits.MEMBERSHIP_RETRY_MS / 1_000)

    async def _tell_address(self) -> None:
        """Store this node's address in the topology. That was not necessary while the node was alone."""
        state = self._state
        node = {**state.topology["nodes"][state.node_tag], "url": state.url}
        await state.driver.propose("cluster.node", {"tag": state.node_tag, "node": node})

    async def _invite(self, url: str, tag: str) -> int:
        """Ask a node to join; returns its raft id."""
        hello: dict[str, Any] = {"topology": self._state.topology_id, "tag": tag, "from": self._state.node_tag}
        if self.introductions is not None:
            hello["certificates"] = self.introductions.fingerprints()
        response = await ask_node(url, OPERATION, hello, self._state.tls)
        if "id" not in response:
            raise OperationFailed(f"the node at {url} cannot join: {response.get('error')}")
        if self.introductions is not None:
            await self.introductions.meet_node(int(response["id"]), str(response.get("certificate")))
        return int(response["id"])

    async def _change(
        self, change: MembershipChange, done: Callable[[], bool], check: Callable[[], None] = lambda: None
    ) -> None:
        """Propose a membership change again and again, until `done` says that the topology shows it.

        The repetition is needed because Raft drops a change while another is in progress. `check` raises if the cluster
        would refuse the change as things are now. If this node is removed meanwhile, it starts again as a cluster of
        its own, and must not propose the change there, so OperationFailed is raised.
        """
        driver, was_removed = self._state.driver, self._state.was_removed
        loop = asyncio.get_running_loop()
        deadline = loop.time() + driver.operation_s
        next_try = 0.0
        while not done():
            now = loop.time()
            if self._state.driver is not driver:
                raise OperationFailed(
                    "this node has left the cluster; it is not known whether the change will be applied"
                )
            if now > deadline:
                raise OutcomeNotKnown("the cluster did not agree on the change; it is not known whether it will")
            is_leaving = self._state.was_removed and not was_removed  # its driver is closed, and not replaced yet
            if now >= next_try and not is_leaving:
                self._state.refuse_after_removal()
                check()
                try:
                    driver.propose_change(change)
                except NoLeader:
                    if driver.is_cut_off:  # else an election is under way
                        raise
                next_try = now + limits.MEMBERSHIP_RETRY_MS / 1_000
            await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)

    # ------------------------------------------------------------ of the leader

    async def _promote_who_has_caught_up(self) -> None:
        state = self._state
        while True:
            waiting = list(topology.urls(state.topology, topology.PROMOTABLE))
            if state.driver.is_leader and waiting:
                self._promote_one(waiting)
                await asyncio.sleep(limits.MEMBERSHIP_RETRY_MS / 1_000)
                continue
            self._changed.clear()
            await self._changed.wait()

    def _promote_one(self, waiting: list[str]) -> None:
        """Propose to make the first of these nodes that has caught up a voter. Raft allows one change at a time."""
        state = self._state
        for tag in waiting:
            node = topology.nodes(state.topology)[tag]
            behind = state.driver.behind(node["id"])
            if behind is None or behind > limits.PROMOTION_ENTRIES_MAX:
                continue
            try:
                state.driver.propose_change(topology.role_change(tag, node, topology.MEMBER))
            except PynoriError as error:
                log.warn("cluster", f"node {tag} cannot be promoted now: {error}")
            return

    # ------------------------------------------------------------ asked by another cluster

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Return the channel on which another cluster invites this node."""
        return serve_question(partial(self._join, hello), self._tasks, "joining a cluster", error_field="error")

    def obstacle_to_joining(self, topology_id: str) -> str:
        """Return why this node cannot join the cluster with an id, or "" if it can."""
        return self._state.obstacle_to_joining() or self._claim.obstacle_to_joining(topology_id)

    async def _join(self, hello: dict[str, Any]) -> dict[str, Any]:
        tag = topology.check_tag(str(hello.get("tag")))
        topology_id = str(hello.get("topology"))
        if obstacle := self.obstacle_to_joining(topology_id):
            raise OperationFailed(obstacle)
        response: dict[str, Any] = {"id": await self._state.begin_anew(topology_id, tag)}
        if self.introductions is not None:
            fingerprints = [str(fingerprint) for fingerprint in hello.get("certificates", ())]
            response["certificate"] = await self.introductions.meet_cluster(fingerprints)
        log.info("cluster", f"this node joins the cluster of node {hello.get('from')} as node {tag}")
        return response
