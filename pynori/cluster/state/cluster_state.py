"""This node's copy of the cluster's state: creates its components, opens and closes them, and joins other clusters.

`ClusterState` connects the Raft driver, the gossip, and one component for each subject, such as `records` and
`certificates`. It tells listeners of each applied change.

A new node is *passive*: it belongs to no cluster. It either founds one with itself as node A, or is invited into
another. A node that is removed from its cluster becomes passive again, and founds one only when an operator says so.
Joining, being removed and recovering from a failed write each replace the driver with a new one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from pynori_core.base import CorruptError, EngineError

from pynori import limits
from pynori.cluster.commands import certificates, tokens
from pynori.cluster.commands.nodes import RUNS
from pynori.cluster.commands.supervisor import SETTINGS
from pynori.cluster.consensus.driver import Driver
from pynori.cluster.consensus.store import SMALL_TABLES, Changed, Loaded, Store
from pynori.cluster.membership.gossip import Gossip
from pynori.cluster.model import keyvalue, timeline, topology
from pynori.cluster.raft.types import Membership
from pynori.cluster.recovery.state_recovery import StateRecovery
from pynori.cluster.state.certificates import Certificates
from pynori.cluster.state.client_configuration import ClientConfiguration
from pynori.cluster.state.compare_exchange import CompareExchange
from pynori.cluster.state.database_records import DatabaseRecords
from pynori.cluster.state.decisions import Decisions
from pynori.cluster.state.definitions import Definitions
from pynori.cluster.state.held_names import HeldNames
from pynori.cluster.state.identities import Identities
from pynori.cluster.state.identity import identify
from pynori.cluster.state.instance_files import InstanceFiles
from pynori.cluster.state.naming import Naming
from pynori.cluster.state.questions import ask_while_connected
from pynori.cluster.state.removal_notices import RemovalNotices
from pynori.cluster.state.replica import FIRST_TAG, Replica
from pynori.cluster.state.shapes import Shapes
from pynori.cluster.state.sharding import ShardedDatabases
from pynori.cluster.state.tokens import Tokens
from pynori.cluster.state.transactions import ClusterWideTransactions
from pynori.errors import Corrupt, OperationFailed, OutcomeNotKnown
from pynori.runtime.net.channel import Channel
from pynori.runtime.net.sockets import ClientTls, only_nodes
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand, guid
from pynori.runtime.time.clock import Clock
from pynori.security.keys import Key
from pynori.upgrade.cluster import levels
from pynori.upgrade.cluster.unlogged_state import adopt_unlogged_state


class Listeners[**P]:
    """The callbacks for one kind of event. If one fails, the error is logged and the others are still called.

    Listeners stay as long as what they listen to.
    """

    __slots__ = ("_listeners",)

    def __init__(self) -> None:
        self._listeners: list[Callable[P, None]] = []

    def add(self, listener: Callable[P, None]) -> None:
        self._listeners.append(listener)

    def call(self, *args: P.args, **kwargs: P.kwargs) -> None:
        for listener in tuple(self._listeners):
            try:
                listener(*args, **kwargs)
            except Exception as error:
                log.error("cluster", f"a listener failed: {error}", error=error)


class ClusterState(Replica):
    """The state of the cluster on this node. Open with `open`; belongs to one event loop."""

    def __init__(
        self,
        store: Store,
        loaded: Loaded,
        directory: Path | None,
        clock: Clock,
        rand: Rand,
        election_ms: int,
        probe_ms: int,
        operation_ms: int,
        trusts_power_cuts: bool,
    ) -> None:
        assert loaded.node is not None
        driver = Driver(store, loaded, loaded.node["id"], rand, election_ms, operation_ms)
        super().__init__(store, driver, loaded.node, loaded.tables, clock.monotonic_ms())
        self.tls: ClientTls | None = None  # what a secured node dials with
        self.gossip = Gossip(clock, rand, probe_ms)
        self._receive_report: Callable[[bytes], None] = lambda payload: None

        self.records = DatabaseRecords(self, rand)
        self.sharded = ShardedDatabases(self)
        self.files = InstanceFiles(self)
        self.held_names = HeldNames(self)
        self.definitions = Definitions(self)
        self.client_configuration = ClientConfiguration(self, self.records)
        self.certificates = Certificates(self)
        self.tokens = Tokens(self)
        self.identities = Identities(self)
        self.compare_exchange = CompareExchange(self, clock)
        self.transactions = ClusterWideTransactions(self, clock)
        self.decisions = Decisions(self)
        self.shapes = Shapes(self, self.records, self.gossip, clock)
        self.naming = Naming(self.tables["cluster"])

        self._change_listeners: Listeners[[Changed]] = Listeners()
        self._change_listeners.add(self.sharded.changed)
        self._change_listeners.add(self.naming.changed)
        self._change_listeners.add(self.compare_exchange.changed)
        self._node_listeners: Listeners[[]] = Listeners()
        self._clock = clock
        self._rand = rand
        self._election_ms = election_ms
        self._operation_ms = operation_ms
        self._tasks = Tasks()
        self.recovery = StateRecovery(self, directory, self._tasks, rand, trusts_power_cuts)
        self.disk_hangs = False  # whether the disk that holds this state hangs
        self.has_lost_files = False  # whether this state's files were lost while they were open
        self.was_removed = False  # it was removed from its cluster since its start, and has joined no other
        self.not_handed_over: list[str] = []  # the databases that it still served at its removal
        self.before_leaving: Callable[[], None] = lambda: None  # runs in a thread before a removal drops the state
        self._removed_tag = ""  # the tag that this node had before it was removed
        self._is_moving = False  # the driver is being replaced: the node joins, leaves or recovers

    @classmethod
    async def open(
        cls,
        directory: Path | None,
        clock: Clock,
        rand: Rand,
        election_ms: int = limits.RAFT_ELECTION_MS,
        probe_ms: int = limits.SWIM_PERIOD_MS,
        key: Key | None = None,
        operation_ms: int = limits.PROPOSAL_WAIT_MS,
        trusts_power_cuts: bool = False,
    ) -> ClusterState:
        """Open the state in `directory`, and create it if it is missing. With None, the state is kept in memory."""
        try:
            store = await asyncio.get_running_loop().run_in_executor(None, Store.open, directory, key)
            return await cls.over(store, clock, rand, election_ms, probe_ms, directory, operation_ms, trusts_power_cuts)
        except CorruptError as error:
            advice = 'See "Replace a lost node" in the manual (docs/disasters.md).'
            raise Corrupt(f"the cluster's state in {directory} is damaged: {error}. {advice}") from error

    @classmethod
    async def over(
        cls,
        store: Store,
        clock: Clock,
        rand: Rand,
        election_ms: int = limits.RAFT_ELECTION_MS,
        probe_ms: int = limits.SWIM_PERIOD_MS,
        directory: Path | None = None,
        operation_ms: int = limits.PROPOSAL_WAIT_MS,
        trusts_power_cuts: bool = False,
    ) -> ClusterState:
        """Start from an open store whose folder is `directory`. The returned state owns the store, and closes it."""
        loaded = await asyncio.get_running_loop().run_in_executor(None, _load, store, rand)
        state = cls(store, loaded, directory, clock, rand, election_ms, probe_ms, operation_ms, trusts_power_cuts)
        await state.recovery.start()
        state._take_part()
        if state.driver.membership.members() == {state.driver.node_id}:
            await state.records.purge()
        return state

    async def close(self) -> None:
        await self.recovery.close()
        await self._tasks.finish()
        self.gossip.end()
        await self.driver.close()

    async def recover(self) -> None:
        """Start again from what the disk holds after a failed write, as a restart would. Raises: EngineError."""
        if self._is_moving:
            return
        self._is_moving = True
        try:
            await self.driver.leave()
            loop = asyncio.get_running_loop()
            await loop.run_in_executor(None, self.store.reopen)
            old_keys = self._continue_from(await loop.run_in_executor(None, self.store.load, SMALL_TABLES))
        finally:
            self._is_moving = False
        self.driver.transport.open_all()
        self._published(old_keys | {(name, key) for name, table in self.tables.items() for key in table})

    # ------------------------------------------------------------ listeners

    def listen(self, listener: Callable[[Changed], None]) -> None:
        """Have `listener` called after each change, with the tables and keys of `Applied.noted`."""
        self._change_listeners.add(listener)

    def register_report_receiver(self, receive: Callable[[bytes], None]) -> None:
        """Set the function that gets other nodes' reports. If it rejects one by raising, the sender's channel ends."""
        self._receive_report = receive

    def listen_to_nodes(self, listener: Callable[[], None]) -> None:
        """Have `listener` called when the nodes, their roles or addresses, or the leader have changed."""
        self._node_listeners.add(listener)

    def _published(self, changed: Changed) -> None:
        """React to applied changes, above all those of the topology, and tell the listeners."""
        self.recovery.note_positions()
        for table, key in changed:
            if table == "records":
                self.recovery.conversions.note_record(key)
            elif (table, key) in (topology.KEY, ("cluster", timeline.KEY)):
                self.recovery.only_voter.review()
        if topology.KEY in changed:
            self._name_peers()
            self.driver.transport.tell_removed(lambda node_id: topology.is_removed(self.topology, node_id))
            if topology.is_removed(self.topology, self.driver.node_id):
                self._removed()
            self._node_listeners.call()
        self._change_listeners.call(changed)
        if any(table in ("records", "cluster") for table, _ in changed):
            self.recovery.review_only_copies()

    def _leader_changed(self) -> None:
        self.leader_since_ms = self._clock.monotonic_ms()
        self._node_listeners.call()

    # ------------------------------------------------------------ the other nodes

    def _take_part(self) -> None:
        """Connect the callbacks of a new driver, and start it and the gossip."""
        driver = self.driver
        driver.on_publish = self._published
        driver.on_promise = self.recovery.note_positions
        driver.on_leader = self._leader_changed
        driver.on_guard_change = self.recovery.record_guard_change
        driver.guard.on_silence_end = self.recovery.incarnations.renew
        driver.transport.on_removed = self._handle_removal_notice
        driver.transport.check_ages = self.recovery.check_hello
        driver.transport.on_missed_milestone = self.recovery.only_voter.hear_milestone
        driver.transport.on_change = self.recovery.absences.note_channel
        driver.transport.on_caller_lost = lambda node_id: self.recovery.absences.note_channel(node_id, is_open=False)
        driver.transport.on_move = self._node_listeners.call
        self._notices = RemovalNotices(max(limits.LEADERLESS_WAIT_MS, 6 * self._election_ms) / 1_000)
        self.recovery.peers.use_node_id(driver.node_id)
        self._notices.known_rivals = self.recovery.peers.notes.rivals
        driver.transport.on_report = lambda payload: self._receive_report(payload)
        driver.transport.tls = self.tls
        driver.transport.introduce(self._hello)
        self.gossip.begin(driver.node_id, driver.transport)
        self._name_peers()
        self.recovery.only_voter.review()
        driver.start()

    def secure_with(self, tls: ClientTls) -> None:
        """Reach other nodes only by TLS. Call it before `announced`."""
        self.tls = self.driver.transport.tls = tls

    def _hello(self) -> dict[str, Any]:
        """Return the hello with which this node opens a channel to another. PROTOCOL.md describes its fields."""
        topology_id = self.topology_id or self._node["topology_id"]
        node_id = self.driver.node_id
        return {
            "topology": topology_id,
            "node": self.node_tag,
            "id": node_id,
            "url": self.url,
            "log": self.driver.position,
            "voters": self._voters(),
            "absent": self.recovery.absences.marks(),
            "held": self.recovery.copy_hold.is_active,
            **self.recovery.only_voter.hello_fields(),
            **self.recovery.incarnations.hello_fields(),
        }

    @property
    def can_vote(self) -> bool:
        """Whether this node knows of nothing that keeps it from storing entries and voting."""
        driver = self.driver
        return driver.failure is None and not (driver.is_forked or driver.guard.is_active or self.disk_hangs)

    def _voters(self) -> list[int]:
        return sorted(node["id"] for node in topology.nodes(self.topology).values() if node["role"] != topology.WATCHER)

    def _name_peers(self) -> None:
        """Pass the current list of other nodes to the transport, the recovery guard and the gossip."""
        nodes = topology.nodes(self.topology)
        others = {tag: node for tag, node in nodes.items() if node["id"] != self.driver.node_id and node["url"]}
        self.driver.transport.set_peers({node["id"]: node["url"] for node in others.values()})
        if topology.KEY[1] in self.tables["cluster"]:
            self.driver.guard.hear_voters(self.driver.node_id, set(self._voters()))
        self.gossip.set_nodes({node["id"]: tag for tag, node in others.items()})
        self.gossip.clock_watch.set_nodes(others.keys(), len(self.driver.membership.voters))

    def announced(self, url: str) -> None:
        """Record the address at which this node now listens, and start to connect to the others."""
        self.url = url
        self.driver.transport.open_all()
        self.gossip.start_probing()

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Return the channel for Raft that another node opens. Raises Forbidden if it is of another cluster."""
        channel = self.driver.transport.accept(hello, topology.is_removed(self.topology, hello.get("id")))
        self.recovery.hear_hello(hello)
        return channel

    def accept_state(self, hello: dict[str, Any]) -> Channel:
        """Return the channel on which another node sends a snapshot. Raises: Forbidden, Unavailable."""
        return self.driver.accept_state(hello)

    # ------------------------------------------------------------ to another cluster

    async def begin_anew(self, topology_id: str, tag: str) -> int:
        """Accept an invitation: discard this node's state, wait for the other cluster's leader, and return the raft id.

        A node that is already waiting and hears no leader may be invited again. The earlier invitation may have failed,
        or the node may have been removed before it knew the others, in which case nobody tells it. If it has never
        heard a leader, it keeps its id for the same cluster, since the first invitation may still succeed.

        Raises: OperationFailed if this node cannot join (see `obstacle_to_joining`).
        """
        old_driver = self.driver
        if obstacle := self.obstacle_to_joining():
            raise OperationFailed(obstacle)
        if self._is_moving or old_driver.is_busy:
            raise OperationFailed("this node is being reconfigured. Try again.")
        is_waiting = not old_driver.membership.members()
        is_repeated_invitation = is_waiting and old_driver.term == 0 and self._node["topology_id"] == topology_id
        node_id = old_driver.node_id if is_repeated_invitation else _new_id(self._rand)
        node = {**self._node, "tag": tag, "topology_id": topology_id, "id": node_id}
        await self._become(node, Membership(), index=0)
        self.was_removed = False
        return int(node["id"])

    async def found_on_purpose(self) -> None:
        """Found a cluster as `found` does, but also on a node that `has_left`. Only an operator may ask for this."""
        if self.is_passive:
            await self._found()
            self.was_removed = False

    def obstacle_to_joining(self) -> str:
        """Return why this node cannot join another cluster, or "" if it can."""
        members = self.driver.membership.members()
        if (members or self.driver.hears_leader) and members != {self.driver.node_id}:
            return "this node already belongs to a cluster of several nodes, or is joining one"
        if self.tables["records"]:
            return f"a node must have no databases to join a cluster, and this one has {len(self.tables['records'])}"
        keys = {key for key in self.tables["cluster"] if not key.startswith((certificates.PREFIX, tokens.PREFIX))}
        if keyvalue.LAYOUT in keys:
            return "a node must not have used the key-value service to join a cluster"
        if keys - {
            "identity",
            "topology",
            RUNS,
            certificates.KEY,
            tokens.USED_KEY,
            levels.KEY,
            SETTINGS,
            keyvalue.NODES,
        }:
            return "a node must have no server-wide settings to join a cluster"
        return ""

    def _handle_removal_notice(self, sender: int) -> None:
        """Handle a peer's claim that this node was removed. `removal_notices.py` decides whether to believe it."""
        driver = self.driver
        if not self._notices.has_any and not self.has_run_on:
            self._notices.came_before_leader = True
            self._tasks.start("question about a removal", self._leave_unless_a_peer_has_run_on(sender))
        live_leader = driver.leader_id if driver.is_leader or driver.hears_leader else 0
        reached = {driver.node_id, *filter(self.is_connected, driver.membership.voters)}
        now = asyncio.get_running_loop().time()
        if self._notices.believes(sender, live_leader, driver.membership.voters, reached, now):
            self._removed()
        self.recovery.peers.set_rivals(self._notices.known_rivals)

    @property
    def has_run_on(self) -> bool:
        """Whether this node has had a leader before anybody told it of its removal. See `removal_notices.py`."""
        has_rival = any(topology.tag_of(self.topology, rival) for rival in self._notices.known_rivals)
        return has_rival or (self.driver.leaders.has_any and not self._notices.came_before_leader)

    async def _leave_unless_a_peer_has_run_on(self, sender: int) -> None:
        """Turn passive after a notice that came before any leader, unless a peer reports `has_run_on`."""
        driver, nodes = self.driver, topology.nodes(self.topology).values()
        peers = {node["id"]: node["url"] for node in nodes if node["id"] not in (driver.node_id, sender)}

        def is_away(node_id: int) -> bool:
            return not self.is_connected(node_id)

        questions = (
            ask_while_connected(partial(identify, url, only_nodes(self.tls)), partial(is_away, node_id))
            for node_id, url in peers.items()
        )
        identities = await asyncio.gather(*questions)
        if self.driver is driver and not any(peer and peer.id in peers and peer.has_run_on for peer in identities):
            await self._turn_passive()

    def rivals(self) -> list[str]:
        """Return the tags of the nodes that have re-formed this cluster, although it has a leader."""
        rivals = self._notices.rivals(asyncio.get_running_loop().time())
        return list(filter(None, (topology.tag_of(self.topology, node_id) for node_id in rivals)))

    def _removed(self) -> None:
        self._tasks.start("turning passive", self._turn_passive())

    async def _turn_passive(self) -> None:
        """Drop the cluster's state after this node's removal, keeping a copy of it. The databases' files stay."""
        if self._is_moving or self.is_passive:
            return
        log.warn("cluster", f"this node was removed from its cluster, where it was {self.node_tag}: it is passive now")
        self.was_removed = True
        self._removed_tag = self.node_tag
        self.not_handed_over = [name for name in self.records.names() if self._takes_writes(name)]
        node_id = _new_id(self._rand)
        node = {**self._node, "tag": FIRST_TAG, "topology_id": guid(self._rand), "id": node_id, "was_member": True}
        await self._become(node, Membership(frozenset((node_id,))), index=1, keeps_copy=True)

    def refuse_after_removal(self, unless_tag: str = "") -> None:
        """Raise OutcomeNotKnown if this node was removed, since its empty tables then say nothing about the cluster.

        Administrative requests call this after they have waited. A request to remove a node passes its tag as
        `unless_tag`, and gets no error if that was this node.
        """
        if self.was_removed and self.is_passive and unless_tag != self._removed_tag:
            raise OutcomeNotKnown("this node was removed from its cluster meanwhile. Ask one of the members.")

    def _takes_writes(self, name: str) -> bool:
        group = self.records.topology(name)
        return self.node_tag in group.instances and not group.is_retired(self.node_tag)

    async def _become(self, node: dict[str, Any], membership: Membership, index: int, keeps_copy: bool = False) -> None:
        """Discard the cluster's state, and start again with a new node identity and membership."""
        self._is_moving = True
        try:
            await self.driver.leave()
            loop = asyncio.get_running_loop()
            if keeps_copy:
                await loop.run_in_executor(None, self._prepare_to_leave)
            await loop.run_in_executor(None, self.store.begin, node, membership, index)
            before = self._continue_from(await loop.run_in_executor(None, self.store.load, SMALL_TABLES))
            self._change_listeners.call(before)  # at once, so that nobody looks up old keys in the empty tables
            self.recovery.review_only_copies()
            await self.recovery.mark_folder()
        finally:
            self._is_moving = False

    def _prepare_to_leave(self) -> None:
        """Record what a removed node must still know when it has dropped the cluster's state. This blocks."""
        self.before_leaving()
        try:
            self.store.keep_copy()
        except (EngineError, OSError) as error:
            log.warn("cluster", f"the last state of the cluster cannot be kept: {error}")

    def _continue_from(self, loaded: Loaded) -> Changed:
        """Replace the tables with the loaded ones, and start a new driver. Return the tables' previous keys."""
        assert loaded.node is not None
        earlier_keys = {(name, key) for name, table in self.tables.items() for key in table}
        for name, table in self.tables.items():
            table.clear()
            table.update(loaded.tables[name])
        loaded.tables = self.tables
        self._node = loaded.node
        earlier = self.driver
        self.driver = Driver(self.store, loaded, self._node["id"], self._rand, self._election_ms, self._operation_ms)
        if earlier.node_id == self.driver.node_id:
            self.driver.guard.take_over(earlier.guard)
        else:
            self.recovery.only_voter.forget_cluster()
        self._take_part()
        return earlier_keys


def _load(store: Store, rand: Rand) -> Loaded:
    """Load the stored state, first creating the identity of a new node. This blocks."""
    loaded = store.load(SMALL_TABLES)
    if loaded.node is not None:
        return loaded
    node_id = _new_id(rand)
    node = {"server_id": guid(rand), "topology_id": guid(rand), "tag": FIRST_TAG, "id": node_id}
    membership = Membership(frozenset((node_id,)))
    if not adopt_unlogged_state(store, loaded, node, membership):
        store.begin(node, membership, 1)
    return store.load(SMALL_TABLES)


def _new_id(rand: Rand) -> int:
    """Return a random raft id of 56 bits, which is never 0."""
    return int.from_bytes(rand.random_bytes(7), "big") | 1
