"""Configures the replication of an open database from its record and the cluster's topology.

The record determines to which instances this one sends, and by which rules it resolves conflicts. The instance accepts
links from the other instances of its group, and from external senders. A *hello* is the first message of a link, in
which the sender describes itself. A *holder* is an instance that is a Member or a Rehab of the group.

Much of this module deals with an instance that was *set back*, which means started from an old copy of its files. Such
an instance takes a new id, and is *recovering* until `completeness.py` finds that it has caught up. Two checks can
delay an incoming link:

- `_check_forks`: the sender has forgotten writes that are stored here, so they first get new versions.
- `_check_deletions`: the sender has purged tombstones that never arrived here, so the two instances are first compared.

`replication/PROTOCOL.md`, "Old copies", has the rules.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from typing import Any

from pynori_core.writer import STRONG_POSITION

from pynori.cluster.model import topology
from pynori.cluster.model.database_topology import ALL_NODES, Topology
from pynori.cluster.model.records import Record, group_id
from pynori.cluster.model.sharding import REPLACED, State, state_of
from pynori.cluster.model.strong import Stage, conversion_of, is_strong
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.state import ClusterState
from pynori.cluster.state.replica import PASSIVE_TAG
from pynori.documents.database import Database
from pynori.errors import Forbidden, InvalidArgument, OperationFailed, PynoriError, Unavailable
from pynori.etl.definitions import UNENCRYPTED
from pynori.letters import to_lower
from pynori.parts.part import Part
from pynori.parts.runner import TaskRunner
from pynori.replication.conflicts import ConflictRules
from pynori.replication.forks import forks_of, publish_again
from pynori.replication.incoming import IncomingLink
from pynori.replication.lineage import Recovery, last_purged, start_position, tell_position
from pynori.replication.missed_deletions import apply_missed_deletions
from pynori.replication.outgoing import INTERNAL, Destination, owner_of
from pynori.replication.purges import PurgeLimit
from pynori.replication.replication import Replication
from pynori.replication.sides import LocalSide, Side, Standing, remote_side, serve_side
from pynori.replication.verify import Report, verify
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock
from pynori.server.parts.cluster_transactions import ClusterTransactions
from pynori.server.parts.completeness import Completeness
from pynori.server.parts.sharding.feeds import feeds, move_rate
from pynori.server.tasks import external_replication
from pynori.server.tasks.responsible import responsible_node
from pynori.strong.member import EPOCH_POSITION

NOT_IN_GROUP = "the sender is not an instance of the database, as far as the receiver knows"
_FENCED = "the consistency of the database is being converted"


class DatabaseReplication(Replication, Part):
    """Replication of an open database, as its record and the cluster's topology say."""

    def __init__(
        self, database: Database, record: Record, state: ClusterState, transactions: ClusterTransactions,
        tasks: TaskRunner, clock: Clock,
    ) -> None:  # fmt: skip
        super().__init__(
            database, database.scripts, clock, ConflictRules(), self._introduce, self._own_for, state.tls
        )  # fmt: skip
        self._state = state
        self._group = group_id(record)
        self._runner = tasks
        self._transactions = transactions
        self._is_replaced = False
        self._is_strong = is_strong(record)  # Its instances then have no links to each other.
        self._is_fenced = False
        # By the id of a sender: the etag of its last purged tombstone when it was compared.
        self._deletions_from: dict[str, int] = {}
        self._comparing: set[str] = set()  # The ids of the senders whose forks or deletions are being examined.
        self._saved_forks: set[str] = set()  # ids whose forgotten writes were published again from here
        self._comparisons = Tasks()
        if database.directory is not None:
            self.lineage.on_publish = HighWater(database.directory, self._group).note
        self._members: frozenset[str] = frozenset()  # tags
        self._purge_limit = PurgeLimit(database)
        database.tombstones.settle = self._settle_tombstones
        self._topology = Topology.of_record(record)
        self.completeness = Completeness(database, self.lineage, state, self._introduce_again, self._joins_late())

    def _joins_late(self) -> bool:
        """Return whether this instance is new, and its group may have documents that only replication can bring."""
        name = self._database.name
        if not self._state.records.has(name) or len(self._topology.instances) == 1 or self._is_strong:
            return False
        is_empty = not self._database.last_etag and not self._transactions.last_applied
        if not self._topology.is_founder(self._state.node_tag):
            return is_empty or self._state.files.is_unmade(name)  # It may have a folder with unsent writes.
        return is_empty and self._transactions.first_command > 1

    async def _settle_tombstones(self) -> int:
        """Return the etag up to which neither a cluster-wide transaction nor another Member needs the tombstones."""
        etag = await self._transactions.settle_tombstones()
        if not etag:
            return 0
        internal = (link for link in self.outgoing if link.destination.is_internal)
        return await self._purge_limit.find(etag, [link for link in internal if link.destination.name in self._members])

    async def close(self) -> None:
        self._closed = True
        await self._comparisons.cancel()
        await self.completeness.close()
        await super().close()

    def _introduce(self) -> Mapping[str, Any]:
        """Return the fields with which this instance identifies itself in a hello."""
        identity = {"node": self._state.node_tag, "url": self._state.url, "group": self._group}
        return identity | self.completeness.hello_fields()

    def _introduce_again(self) -> None:
        for link in self.outgoing:
            if link.destination.is_internal:
                link.reconnect("this instance opens the link again, because its hello is out of date")

    def _is_shut_out(self, hello: Mapping[str, Any]) -> bool:
        """Return whether a sender has left the group. No tombstone is kept for it, so it must send nothing more."""
        if hello.get("kind") != INTERNAL:
            return False
        node = str(hello.get("node"))
        if self._is_strong or node not in self._topology.instances:
            return True
        return self._state.files.has_earlier_instance(self._database.name, node)

    def _follow_topology(self) -> None:
        """End the links of senders that are shut out. After the last one, tell `completeness` the topology."""
        links = [link for link in self._unfinished_links if self._is_shut_out(link.hello)]
        for link in links:
            self._tasks.start("end of a link from a former instance", link.close(NOT_IN_GROUP))
        if not links:
            self.completeness.follow(self._topology)

    def _ended(self, link: IncomingLink) -> None:
        super()._ended(link)
        if not self._closed and self._is_shut_out(link.hello):
            self._follow_topology()

    def follow(self, record: Record) -> None:
        """Open and close links, and change the rules that resolve conflicts."""
        node = self._state.node_tag
        urls = self._state.node_urls("")
        group = Topology.of_record(record)
        self._is_strong = is_strong(record)
        siblings = [] if self._is_strong else [tag for tag in group.instances if tag != node]
        destinations = [
            Destination(tag, record["DatabaseName"], (urls[tag],), bytes_per_second=move_rate(record, tag))
            for tag in group.destinations(node)
            if urls.get(tag) and tag in siblings
        ]
        receivers = [owner_of(tag) for tag in siblings]
        for task in external_replication.replication_tasks(record):
            if responsible_node(record, task.id) == node:
                receivers.append(external_replication.destination_of(record, task).owner)
        self._runner.assign(self, external_replication.feeds(self, record))
        destinations += [
            running.destination for running in self._runner.tasks() if isinstance(running, external_replication.Feed)
        ]
        if (shard_map := self._state.sharded.maps.get(to_lower(record["DatabaseName"]))) is not None:
            destinations += feeds(shard_map, record["DatabaseName"], node, self._state.node_urls(self._state.url))
        self._follow_retirement(state_of(record) is State.RETIRED)
        self._follow_fence(conversion_of(record).stage is Stage.FENCED)
        self._members = frozenset(group.members)
        holders = {*group.members, *group.rehabs}
        if receivers:
            self.lineage.on_publish(self.lineage.published)
        paused_nodes = set(group.paused)
        self.is_paused = lambda to: (
            bool(paused_nodes & {ALL_NODES, node}) or (to.is_internal and to.name in paused_nodes)
        )
        self.link_to(destinations, ConflictRules.of_record(record), receivers, holders.intersection(siblings))
        self._topology = group
        self._follow_topology()

    def _follow_retirement(self, is_replaced: bool) -> None:
        """A shard that others have replaced takes documents only from its own instances."""
        self._is_replaced = is_replaced
        for link in self.incoming:
            if is_replaced and link.hello.get("kind") != INTERNAL:
                self._tasks.start("end of a link to a retired shard", link.close(REPLACED))

    def _follow_fence(self, is_fenced: bool) -> None:
        """Let external senders wait while the instances come to rest for a conversion."""
        self._is_fenced = is_fenced
        for link in self.incoming:
            if is_fenced and link.hello.get("kind") != INTERNAL:
                self._tasks.start("end of a link to a fenced database", link.close(_FENCED))

    def is_busy(self) -> bool:
        return bool(self.incoming or self.outgoing)

    def problems(self) -> list[Problem]:
        problems = super().problems()
        if self.lineage.is_set_back:
            text = "a receiver has changes of this instance that it lacks: its files were rolled back to an old copy"
            problems.append(Problem("old-copy", text, "It is about to get a new id."))
        elif self.lineage.recovery is not Recovery.NOT_NEEDED:
            text = f"this instance may have been rolled back to an old copy, and has the new id {self._database.id}"
            if self.lineage.is_recovering and self.completeness.waits_only_for_absent_nodes:
                awaited = self.completeness.awaited
                advice = (
                    f"It has caught up with the members that are up. Node {', '.join(awaited)} may have later changes: "
                    "start, remove or replace it."
                )
                problems.append(Problem("old-copy", text, advice, severity=Severity.HINT))
            elif self.lineage.is_recovering:
                advice = "It lacks recent changes until another member has fed it. Make sure that one can reach it."
                problems.append(Problem("old-copy", text, advice))
            else:
                verify_command = format_group_command("verify", self._database.name)
                advice = f"It has caught up. To compare the members, run: {verify_command}"
                problems.append(Problem("old-copy", text, advice, severity=Severity.HINT))
        return problems

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Check a sender's hello, and open the channel for its link.

        Raises Forbidden for a sender that does not belong here, and Unavailable for one that should try again later.
        """
        if hello.get("kind") == INTERNAL:
            self._check_group(hello)
        elif self._is_replaced:
            raise Unavailable(REPLACED)
        elif self._is_fenced and not hello.get("asks"):
            raise Unavailable(_FENCED)
        elif "successor" in hello:
            self._check_group({**hello, "group": hello["successor"]})
        elif "shard" in hello:
            self._check_group({**hello, "group": hello["shard"]})
        if hello.get("asks"):
            return tell_position(self._database, hello)
        if hello.get("needs_encryption") and self._database.options.key is None:
            raise Forbidden(
                f"the sender is encrypted, but database '{self._database.name}' is not. Choose an encrypted target, or "
                f"let an operator set '{UNENCRYPTED}' in the task."
            )
        if hello.get("kind") == INTERNAL:
            self._check_node(hello)
            if self._is_shut_out(hello):
                raise Unavailable(NOT_IN_GROUP)
            self._check_forks(hello)
            self._check_deletions(hello)
        return super().accept(hello)

    def _check_group(self, hello: Mapping[str, Any]) -> None:
        """Raise Forbidden if the caller means another database that has the same name."""
        if hello.get("group") != self._group:
            name, node = self._database.name, hello.get("node")
            raise Forbidden(f"database '{name}' of node {node} is not the same as the database of that name here")

    def _check_node(self, hello: Mapping[str, Any]) -> None:
        """Raise Forbidden if the sender has been removed from the cluster, perhaps unknowingly, or is a node's copy."""
        cluster = self._state.topology
        node = str(hello.get("node"))
        url = hello.get("url")
        # Its tag may be another node's by now. A node that has just started does not know its address yet.
        # One that has heard of its removal is passive, and may dial once more before its databases are closed.
        is_removed = node == PASSIVE_TAG or any(removed["tag"] == node for removed in topology.removed(cluster))
        if is_removed and topology.urls(cluster).get(node) != url:
            raise Forbidden(f"node {node} was removed from the cluster, or has not told its address yet")
        node_id = topology.nodes(cluster).get(node, {}).get("id", 0)
        if (original := self._state.driver.transport.calls_from(node_id)) not in (None, url):
            raise Forbidden(f"node {node} is connected from {original}, so this sender is taken for a copy of it")

    # ------------------------------------------------------------ being fed again

    def _own_for(self, hello: Mapping[str, Any]) -> str:
        """Return the vector of the *Own* message for a sender.

        It names the cluster-wide transactions whose documents the sender need not send. "" asks for all of them.
        """
        if self.lineage.is_recovering:
            return ""  # the cluster may have forgotten transactions that this instance had applied, and has lost
        if hello.get("former") and self.completeness.is_complete:
            return self._transactions.own_from(1)  # the sender may apply some again whose documents are deleted by now
        return self._transactions.own

    def _received(self, link: IncomingLink) -> None:
        """Note whether the sender of a batch has now sent all that a new or recovering instance needs."""
        if link.hello.get("kind") == INTERNAL and self._incoming.get(link.source) is link:
            self.completeness.note_position(link)

    def _check_forks(self, hello: Mapping[str, Any]) -> None:
        """Raise Unavailable until the writes that the sender has forgotten have been given new versions here.

        The first refusal starts that work in the background.
        """
        forks = {id: etag for id, etag in forks_of(self._database, hello).items() if id not in self._saved_forks}
        if not forks:
            return
        source = str(hello.get("source"))
        name = self._database.name
        if source not in self._comparing and not self._closed:
            self._comparing.add(source)
            self._comparisons.start(f"forks of {name}", self._save_forks(source, str(hello.get("node")), forks))
        raise Unavailable(f"database '{name}' is saving writes that the sender has forgotten")

    async def _save_forks(self, source: str, tag: str, forks: Mapping[str, int]) -> None:
        database = self._database
        try:
            for id, etag in forks.items():
                count = await publish_again(database, id, etag, database.replicated_position(id))
                self._saved_forks.add(id)
                text = f"node {tag} was rolled back to an old copy: {count} items that it forgot are sent again"
                log.warn("replication", text, db=database.name)
        except PynoriError as error:
            log.warn("replication", f"what node {tag} forgot cannot be sent again: {error.message}", db=database.name)
        finally:
            self._comparing.discard(source)

    def _check_deletions(self, hello: dict[str, Any]) -> None:
        """Raise Unavailable while this instance may have missed deletions for which the sender has no tombstones.

        The first refusal starts a comparison with the sender, which applies those deletions. A sender that joined the
        group later never had the tombstones, so an instance that was set back compares itself with every sender.
        """
        source = str(hello.get("source"))
        purged = hello.get("purged")  # the etag of the last tombstone that the sender has purged
        if not isinstance(purged, int) or not self._database.last_etag or self._closed:
            return
        position = start_position(self._database, hello)
        if source in self._deletions_from:
            if max(position, self._deletions_from[source]) >= purged:
                return
        elif position >= purged and (position or not self.lineage.is_recovering):
            return
        if source not in self._comparing:
            self._comparing.add(source)
            self._comparisons.start(
                f"deletions of {self._database.name}", self._catch_up(source, str(hello.get("node")))
            )
        raise Unavailable(f"database '{self._database.name}' is looking for deletions that it has missed")

    async def _catch_up(self, source: str, tag: str) -> None:
        """Compare this instance with the one on node `tag`, and apply the deletions that were missed here."""
        name = self._database.name
        try:
            async with _side_at(self._state, tag, name, self._group) as remote:
                standing = await remote.standing()
                if standing.first_command > 1:
                    # Cluster-wide transactions that are applied afterwards would bring deleted documents back.
                    await self._state.wait_for_index(standing.raft_index)
                    await self._transactions.catch_up()
                count = await apply_missed_deletions(self.side(), remote, standing, tag, self.lineage.ids, self._group)
            self._deletions_from[standing.id] = standing.purged_etag
            if count:
                log.warn("replication", f"deleted {count} items that node {tag} had deleted earlier", db=name)
        except PynoriError as error:
            log.warn("replication", f"deletions cannot be compared with node {tag}: {error.message}", db=name)
        finally:
            self._comparing.discard(source)

    # ------------------------------------------------------------ comparisons

    def side(self, has_output: bool = False) -> LocalSide:
        """Return this instance as one side of a comparison between instances."""
        return LocalSide(self._database, self._standing, self.resolver.found, has_output or self._is_strong)

    def accept_comparison(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node compares this instance. Raises Forbidden for another group."""
        self._check_group(hello)
        channel, serve = serve_side(self.side())
        self._comparisons.start(f"comparison of {self._database.name}", serve())
        return channel

    def _standing(self) -> Standing:
        database = self._database
        return Standing(
            database.id,
            database.change_vector,
            last_purged(database),
            self._transactions.first_command,
            self._state.raft_index,
            self.completeness.is_complete,
            (database.position(EPOCH_POSITION), database.position(STRONG_POSITION)) if self._is_strong else None,
        )


def _side_at(state: ClusterState, tag: str, name: str, group: str) -> AbstractAsyncContextManager[Side]:
    if not (url := state.node_urls("").get(tag)):
        raise InvalidArgument(f"there is no node '{tag}' in the cluster")
    return remote_side(url, name, group, state.tls)


async def verify_members(
    state: ClusterState, name: str, local: Callable[[], Side], repairs: bool, missing: str | None
) -> tuple[Report, dict[str, str]]:
    """Compare the members and drained instances of a database that can be reached, using `verify`.

    Returns the report, and for each other instance, by node tag, the reason why it was left out. `local` returns the
    instance on this node.
    """
    record = state.records.shared(name)
    if repairs and is_strong(record):
        raise OperationFailed(
            f"database '{name}' is strong, so its members cannot be repaired item by item. To replace the files of a "
            f"member that differs, run: {format_group_command('repair', name, 'NODE')}"
        )
    sides: dict[str, Side] = {}
    unreached: dict[str, str] = {}
    group = Topology.of_record(record)
    async with AsyncExitStack() as stack:
        for tag in sorted(group.instances):
            if tag not in group.members and not group.is_drained(tag):
                unreached[tag] = f"it is a {to_lower(str(group.role(tag)))}, and not a member yet"
                continue
            try:
                if tag == state.node_tag:
                    sides[tag] = local()
                else:
                    sides[tag] = await stack.enter_async_context(_side_at(state, tag, name, group_id(record)))
            except PynoriError as error:
                unreached[tag] = error.message
        return await verify(sides, repairs, missing), unreached
