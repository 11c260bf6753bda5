"""Asks the receivers of an instance how many of its writes they have, before the instance is served.

The *receivers* are the other instances of its group or, if there are none, the targets of its replication tasks. A
receiver that has a later etag of the instance's id than the instance itself proves that the files are an old copy.
The instances of a strong database are not receivers of each other, since old files are a valid prefix of its commits.

Who is asked, and for how long, depends on the `FileAge`, which is what this node could tell about the files by itself.
See the table in `cluster/recovery/DESIGN.md`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.model.records import Record, group_id, instances
from pynori.cluster.model.strong import is_strong, sequence_of
from pynori.cluster.recovery.file_age import FileAge
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import ConsistencyChanged, PynoriError
from pynori.letters import to_lower
from pynori.replication import forks
from pynori.replication.lineage import counts_of, tell_position
from pynori.replication.outgoing import INTERNAL, Destination, ask_position
from pynori.runtime.net.channel import Channel, ChannelClosed
from pynori.server.tasks import external_replication


class OutdatedRecord(Exception):
    """The instance must stay closed until this node has a later record of its database."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of asking the receivers. They are named as in a message to an operator."""

    ahead: list[str]  # those that have later writes of the instance than its files
    missing: list[str]  # those that have not responded, and whose response was needed


class Receivers:
    """Asks for all instances of one node. Belongs to one event loop."""

    def __init__(self, state: ClusterState, check_running: Callable[[], None]) -> None:
        """`check_running` raises when the server stops, which ends a wait."""
        self._state = state
        self._check_running = check_running
        self._asking: dict[str, Database] = {}  # by group id, the instances that are asking now
        self._skipped_until: dict[str, float] = {}  # by tag, nodes whose last question has timed out

    def of_record(self, record: Record) -> list[Destination]:
        """Return the receivers of this node's instance of a database."""
        urls = self._state.node_urls("")
        other_tags = [tag for tag in instances(record) if tag != self._state.node_tag]
        if other_tags and not is_strong(record):
            return [Destination(tag, record["DatabaseName"], (urls.get(tag, ""),)) for tag in other_tags]
        tasks = external_replication.replication_tasks(record)
        return [external_replication.destination_of(record, task) for task in tasks if not task.is_disabled]

    def tell_position(self, hello: dict[str, Any]) -> Channel | None:
        """Answer another node's question on behalf of an instance that is itself still asking, or return None.

        Without this, two instances that start together would wait for each other.
        Raises ConsistencyChanged if that node is about to serve a strong database as an eventually consistent one.
        """
        record_index = hello.get("record")
        if hello.get("kind") == INTERNAL and isinstance(record_index, int):
            sequence = sequence_of(self._state.tables["records"].get(to_lower(hello["database"]), {}))
            if sequence is not None and sequence.epoch > record_index:
                raise ConsistencyChanged("the database has become strong since the record that the sender has")
        database = self._asking.get(str(hello.get("group")))
        if database is None or not hello.get("asks"):
            return None
        return tell_position(database, hello)

    async def check_mode(self, database: Database, record: Record) -> None:
        """Raise OutdatedRecord if this node's state may be old, and a node knows that the database has become strong.

        Only the nodes without an instance are asked here, because `compare` asks the others.
        """
        if is_strong(record) or not self._state.recovery.may_be_old:
            return
        urls = self._state.node_urls("")
        others = (Destination(tag, database.name, (url,)) for tag, url in urls.items() if tag not in instances(record))
        age = FileAge.OLD if self._state.driver.guard.cause is Cause.OLD_FILES else FileAge.CURRENT
        await self._ask_once(database, record, [node for node in others if self._is_worth_asking(node, age)])

    async def compare(self, database: Database, record: Record, age: FileAge) -> Comparison:
        """Ask the receivers of an instance whose files have this age, until enough is known or the wait is over."""
        group = group_id(record)
        self._asking[group] = database
        try:
            return await self._ask_until_known(database, record, age)
        finally:
            del self._asking[group]

    async def _ask_until_known(self, database: Database, record: Record, age: FileAge) -> Comparison:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _wait_ms(age) / 1_000
        silent = [receiver for receiver in self.of_record(record) if self._is_worth_asking(receiver, age)]
        while True:
            asked = silent
            ahead, silent = await self._ask_once(database, record, asked)
            if age is FileAge.UNWITNESSED and len(silent) < len(asked):
                return Comparison(ahead, missing=[])  # One witness is enough.
            if age is FileAge.REBOOTED and self._are_excused(silent):
                await forks.note_trust(database, (receiver.name for receiver in silent))
                return Comparison(ahead, missing=[])  # They are checked when they return.
            if ahead or not silent or loop.time() >= deadline:
                return Comparison(ahead, missing=[_describe(receiver) for receiver in silent])
            await asyncio.sleep(limits.REPLICATION_NEWS_MS / 1_000)
            self._check_running()

    def _is_worth_asking(self, receiver: Destination, age: FileAge) -> bool:
        """Return whether to ask a receiver. The better the files look, the less a start is delayed."""
        if age is FileAge.OLD:
            return True
        if not receiver.is_internal:
            return False
        if age is FileAge.CURRENT:
            # Otherwise each database of this node would wait for the same dead node.
            return self._skipped_until.get(receiver.name, 0) <= asyncio.get_running_loop().time()
        return True

    def _are_excused(self, silent: list[Destination]) -> bool:
        """Return whether the node trusts its files after a reboot, and these receivers are on nodes that are down."""
        if not self._state.recovery.trusts_rebooted_files or not self._state.away():
            return False
        return {receiver.name for receiver in silent} <= set(self._state.away())

    async def _ask_once(
        self, database: Database, record: Record, receivers: list[Destination]
    ) -> tuple[list[str], list[Destination]]:
        """Ask receivers together. Return the names of those that are ahead, and those that have not responded."""
        etags = await asyncio.gather(*(self._ask_etag(database, record, receiver) for receiver in receivers))
        ahead: list[str] = []
        silent: list[Destination] = []
        for receiver, etag in zip(receivers, etags, strict=True):
            if etag is None:
                silent.append(receiver)
            elif etag > database.last_etag and not _is_owed_a_link(database, receiver):
                ahead.append(_describe(receiver))
        return ahead, silent

    async def _ask_etag(self, database: Database, record: Record, receiver: Destination) -> int | None:
        """Return the last etag of the instance's id that a receiver has, or None if it does not respond."""
        hello = {
            "node": self._state.node_tag,
            "group": group_id(record),
            "source": database.id,
            "record": record["Etag"],
        }
        try:
            async with asyncio.timeout(limits.POSITION_ASK_MS / 1_000):
                start = await ask_position(database, receiver, hello, self._state.tls)
                return max(start.position, counts_of(start.vector).get(database.id, 0))
        except TimeoutError:
            self._skipped_until[receiver.name] = asyncio.get_running_loop().time() + limits.CHANNEL_SILENCE_MS / 1_000
            return None
        except (PynoriError, EngineError) as error:
            if isinstance(error, ChannelClosed) and error.refusal_code == ConsistencyChanged.code:
                raise OutdatedRecord(f"node {receiver.name} says that it has become strong") from error
            return None


def _wait_ms(age: FileAge) -> int:
    """Return how long silent receivers are asked again.

    After a reboot and in a new container the other nodes are probably starting too. Without a wait, each restart of a
    whole cluster would add ids to the change vectors.
    """
    return limits.REBOOT_PEERS_WAIT_MS if age in (FileAge.REBOOTED, FileAge.UNWITNESSED) else 0


def _is_owed_a_link(database: Database, receiver: Destination) -> bool:
    """Return whether a receiver has been missing since a power cut. Only its link can tell where a fork begins."""
    return receiver.is_internal and bool(forks.trusted_etags(database, [database.id], receiver.name))


def _describe(receiver: Destination) -> str:
    return f"node {receiver.name}" if receiver.is_internal else f"the target of '{receiver.name}'"
