"""The replication of one open database: its links in both directions, its conflicts, and saves that wait for replicas.

The server calls `link_to` with the destinations that the database should send to, and `accept` for each link that
another instance opens. `Replication` starts and ends the links, and holds tombstones for the receivers that still need
them.

A *Member* is an instance that is up to date, a *Rehab* is a former Member that has fallen behind or failed, and a
*Promotable* is a new instance that is still being filled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import LimitExceeded, TimeoutExpired
from pynori.js.scripts import Scripts
from pynori.replication.conflicts import ConflictRules
from pynori.replication.incoming import IncomingLink
from pynori.replication.lineage import Lineage, last_purged
from pynori.replication.outgoing import INTERNAL, Destination, OutgoingLink
from pynori.replication.resolver import Resolver
from pynori.replication.throttle import Throttle
from pynori.runtime.net.channel import Channel
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock


class Replication:
    """Replication of one open database. Belongs to one event loop."""

    def __init__(
        self,
        database: Database,
        scripts: Scripts,
        clock: Clock,
        rules: ConflictRules,
        introduce: Callable[[], Mapping[str, Any]],
        own: Callable[[Mapping[str, Any]], str],
        tls: ClientTls | None = None,
    ) -> None:
        """Set up replication without any links yet.

        `introduce` returns the fields `node`, `url` and `group` of the hello that opens a link. `own` returns the
        vector of the message Own for a sender's hello. PROTOCOL.md describes both.
        """
        self.resolver = Resolver(database, scripts, rules)
        self.lineage = Lineage(database)
        self._database = database
        self._clock = clock
        self._introduce = introduce
        self._own = own
        self._tls = tls
        self._throttle = Throttle()
        self._outgoing: dict[Destination, OutgoingLink] = {}
        self._incoming: dict[str, IncomingLink] = {}  # by id of the instance at the other end
        self._replaced: set[IncomingLink] = set()  # older links, which may still be applying a batch
        self._holders: frozenset[str] = frozenset()
        self._receivers: frozenset[str] = frozenset()
        self._progress: set[asyncio.Event] = set()  # set for the saves that wait when a receiver has accepted more
        self._pause = ""  # why the links of tasks send nothing; "": they send
        self.is_paused: Callable[[Destination], bool] = lambda destination: False  # asked by `link_to`
        self._tasks = Tasks()
        self._closed = False

    async def close(self) -> None:
        self._closed = True
        outgoing, incoming = list(self._outgoing.values()), list(self._incoming.values())
        self._outgoing.clear()
        self._incoming.clear()
        await asyncio.gather(
            *(link.close() for link in outgoing),
            *(link.close("the database is being closed") for link in incoming),
            self.resolver.close(),
        )
        await self._tasks.finish()

    # ---- links

    def link_to(
        self, destinations: Iterable[Destination], rules: ConflictRules, receivers: Collection[str],
        holders: Collection[str],
    ) -> None:  # fmt: skip
        """Send to these destinations from now on, and resolve conflicts by these rules.

        `receivers` has the names under which tombstones are held (`Destination.owner`). It may include receivers that
        have no link from here at present, but will have one again. `holders` has the tags of the other instances that
        had all documents at some time. A save that waits for replicas counts only those.
        """
        if self._closed:
            return
        self._holders = frozenset(holders)
        self._accepted()
        self.resolver.follow(rules)
        wanted = dict.fromkeys(destinations)
        self._keep_deletions_for(frozenset(receivers))
        self._throttle.keep_only({destination.bytes_per_second for destination in wanted})
        for destination in [linked for linked in self._outgoing if linked not in wanted]:
            link = self._outgoing.pop(destination)
            self._tasks.start(f"end of the link to {destination.name}", self._end(link))
        for destination in wanted:
            if destination not in self._outgoing:
                shared = (self._tls, self.lineage, self._throttle)
                link = OutgoingLink(self._database, destination, self._hello, self._clock, self._accepted, *shared)
                self._outgoing[destination] = link
        self._pause_links()

    def pause_tasks(self, reason: str) -> None:
        """Pause the links of external replication tasks for a reason, or resume them if `reason` is empty."""
        if reason != self._pause:
            self._pause = reason
            self._pause_links()

    def _pause_links(self) -> None:
        for destination, link in self._outgoing.items():
            task_pause = "" if destination.is_within_cluster else self._pause
            link.pause("is paused by an operator" if self.is_paused(destination) else task_pause)

    def _keep_deletions_for(self, receivers: frozenset[str]) -> None:
        """Hold all tombstones for new receivers, and release those of former ones, unless a link manages the hold."""
        before = self._receivers
        self._receivers = receivers
        for owner in receivers - before:
            if not self._needs_deletions(owner, frozenset()):
                self._database.tombstones.hold(owner, 0)
        for owner in before - receivers:
            if not self._needs_deletions(owner, receivers):
                self._database.tombstones.release(owner)

    def _needs_deletions(self, owner: str, receivers: frozenset[str]) -> bool:
        """Return whether the hold of `owner` is in use: by one of `receivers`, or by a link."""
        return owner in receivers or any(owner == destination.owner for destination in self._outgoing)

    async def _end(self, link: OutgoingLink) -> None:
        """Close a link, and release its tombstones unless the receiver has a new link or is expected to get one."""
        await link.close()
        if not self._needs_deletions(link.destination.owner, self._receivers):
            self._database.tombstones.release(link.destination.owner)

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Accept a link from another instance, and return its channel. It replaces an older link from that instance.

        Raises: InvalidArgument, LimitExceeded.
        """
        if len(self._incoming) >= limits.REPLICATION_LINKS_MAX:
            raise LimitExceeded(
                f"a database accepts at most {limits.REPLICATION_LINKS_MAX} links (REPLICATION_LINKS_MAX)"
            )
        own = self._own(hello) if hello.get("kind") == INTERNAL else ""
        link = IncomingLink(self._database, hello, self._clock, self.resolver.found, self._ended, own)
        link.on_position = self._received
        older = self._incoming.get(link.source)
        if older is not None:
            self._replaced.add(older)
            self._tasks.start("end of an older link", self._end_replaced(older))
        self._incoming[link.source] = link
        return link.channel

    async def _end_replaced(self, link: IncomingLink) -> None:
        await link.close("the same instance has opened another link")
        self._replaced.discard(link)
        self._ended(link)

    @property
    def _unfinished_links(self) -> Sequence[IncomingLink]:
        """The incoming links that may still store a batch."""
        return [*self._incoming.values(), *self._replaced]

    def _received(self, link: IncomingLink) -> None:
        """An incoming link has opened, or has stored a batch."""

    def _ended(self, link: IncomingLink) -> None:
        if self._incoming.get(link.source) is link:
            del self._incoming[link.source]

    def _hello(self) -> Mapping[str, Any]:
        database = self._database
        return {
            **self._introduce(),
            "source": database.id,
            "source_database": database.name,
            "etag": database.last_etag,
            "purged": last_purged(database),
            "former": self.lineage.former,
            "recovering": self.lineage.is_recovering,
        }

    @property
    def outgoing(self) -> Sequence[OutgoingLink]:
        return list(self._outgoing.values())

    @property
    def incoming(self) -> Sequence[IncomingLink]:
        return list(self._incoming.values())

    # ---- write assurance

    async def wait_for_replicas(
        self,
        etag: int,
        count: int | None,
        wait_ms: float,
        *,
        throw: bool,
        is_unreplaced: Callable[[], bool] = lambda: False,
        origin: str = "",
    ) -> int:
        """Wait until `count` other instances have the writes up to `etag` on disk, and return how many have.

        A `count` of None asks for a majority of the group, this instance included. The group is its Members and Rehabs:
        a Rehab has the older documents, and a group that shrank with each lost Member would always have its majority. A
        Promotable does not count, because it is still getting the documents for the first time.

        `is_unreplaced` tells whether the rows that the caller waits for are all still the newest. An instance that has
        passed `etag` then has those rows, even if it lacks other writes. `origin` is the tag of the instance that has
        made the writes, if that is another one.

        Raises: TimeoutExpired, if `throw`. The documents stay written, and are still sent.
        """
        count_confirmed = partial(self._count_confirmed, etag, is_unreplaced, origin)
        changed = asyncio.Event()
        self._progress.add(changed)
        try:
            async with asyncio.timeout(min(wait_ms, limits.REPLICAS_WAIT_MS_MAX) / 1_000):
                # When the group has fewer instances than are needed, waiting does not help.
                while (confirmed := count_confirmed()) < self._needed(count) <= len(self._holders):
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            confirmed = count_confirmed()
        finally:
            self._progress.discard(changed)
        needed = self._needed(count)
        if confirmed < needed and throw:
            size_note = f", which has {len(self._holders)} other instances" if needed > len(self._holders) else ""
            raise TimeoutExpired(
                f"Could not verify that etag {etag} of database '{self._database.name}'{size_note} was replicated to "
                f"{needed} servers in {wait_ms / 1_000:g} s; it was replicated to {confirmed}. It is stored here"
            )
        return confirmed

    def accepted_etags(self) -> dict[str, int]:
        """By node tag, the position of each other instance of the group."""
        return {link.destination.name: link.accepted for link in self.outgoing if link.destination.is_internal}

    def complete_etags(self) -> dict[str, int]:
        """By node tag, the etag up to which another instance of the group has every write on disk."""
        return {link.destination.name: link.complete for link in self.outgoing if link.destination.is_internal}

    def holders_behind(self, etag: int) -> list[str]:
        """Return the tags of the Members and Rehabs that lack an etag, unless the link to them is paused."""
        links = (link for link in self.outgoing if link.destination.is_internal and not link.is_paused)
        behind = (link.destination.name for link in links if link.complete < etag)
        return [tag for tag in behind if tag in self._holders]

    async def send_up_to(self, tag: str, etag: int, wait_s: float) -> bool:
        """Reconnect to the instance on the node `tag` at once, and return whether it accepts `etag` within `wait_s`."""
        for link in self.outgoing:
            if link.destination.is_internal and link.destination.name == tag:
                link.hurry()
        changed = asyncio.Event()
        self._progress.add(changed)
        try:
            async with asyncio.timeout(wait_s):
                while self.accepted_etags().get(tag, etag) < etag:
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            return False
        finally:
            self._progress.discard(changed)
        return True

    def _needed(self, count: int | None) -> int:
        """Return how many other instances must confirm a write. For None, enough for a majority with this one."""
        return (len(self._holders) + 1) // 2 if count is None else count

    def _count_confirmed(self, etag: int, is_unreplaced: Callable[[], bool], origin: str) -> int:
        """Count the holders that have the writes up to `etag`. `wait_for_replicas` explains the arguments."""
        confirmed = {origin}
        passed: set[str] = set()  # those that are beyond the etag, but in the middle of the stream
        for link in self._outgoing.values():
            if link.destination.is_internal and link.accepted >= etag:
                if link.complete >= etag:
                    confirmed.add(link.destination.name)
                else:
                    passed.add(link.destination.name)
        if passed and is_unreplaced():
            confirmed |= passed
        return len(confirmed & self._holders)

    def _accepted(self) -> None:
        """Wake everything that waits for receivers to accept more."""
        for changed in self._progress:
            changed.set()
