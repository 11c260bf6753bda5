"""Manages the subscriptions of an open database: creates and changes them, admits workers, and reports their status.

A subscription's *entry* is its stored definition and position. While it has workers on this node, it also has a *feed*
(`feed.py`). One listener serves all feeds, and wakes only those whose collection has changed. A subscription that
delivers deletions has a *hold* on every instance, which keeps the tombstones that it has not yet delivered. Any other
subscription without workers costs nothing but its entry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

from pynori_core.documents import DocumentSnapshot, key_of

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.documents.stream.follower import Follower
from pynori.documents.time_rules import archived_rule_in
from pynori.errors import (
    AlreadyExists,
    Conflict,
    DatabaseClosed,
    DatabaseDoesNotExist,
    InvalidArgument,
    NoLeader,
    Overloaded,
    PynoriError,
    SubscriptionClosed,
    SubscriptionDoesNotExist,
    Unavailable,
    with_our_errors,
)
from pynori.letters import to_lower
from pynori.parts.expiration import TimeRules
from pynori.parts.part import Part, Record
from pynori.parts.runner import Task, TaskRunner
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.time.clock import wire_ticks
from pynori.subscriptions.batches import STREAM_END, Backlog, Batch, Range, backlog_of, read_batch
from pynori.subscriptions.criteria import criteria_of
from pynori.subscriptions.definitions import (
    CONSUMERS,
    DEFAULTS,
    Entry,
    Position,
    Store,
    changes_consumers,
    checked_options,
    consumers_of,
    imported,
    missing_subscription,
    redefines,
    settings_in,
    shown,
)
from pynori.subscriptions.feed import Feed, Totals, WaitForMembers, Worker
from pynori.subscriptions.messages import Renderer

EVERY_COMMIT = b""  # Used as the collection's key for feeds that any commit may concern.


class Moved(Unavailable):
    """Another node serves the subscription."""

    code = "subscription_moved"

    def __init__(self, tag: str) -> None:
        super().__init__(f"node {tag} serves the subscription" if tag else "no node can serve the subscription now")
        self.tag = tag


class Restarted(SubscriptionClosed):
    """The subscription was updated. The worker may connect again."""

    code = "subscription_restarted"


class _CountedLag(NamedTuple):
    basis: tuple[object, ...]  # all that the count depends on
    backlog: Backlog


class Subscriptions(Part):
    """The subscriptions of one database. Belongs to the database's event loop."""

    def __init__(
        self,
        database: Database,
        tasks: TaskRunner,
        store: Store,
        time_rules: TimeRules | None = None,
        wait_for_members: WaitForMembers | None = None,
    ) -> None:
        self._time_rules = time_rules  # None if it only stores definitions, for an import.
        self._wait_for_members = wait_for_members
        self.database = database
        self.store = store
        self.host = tasks.host
        self._tasks = tasks
        self._feeds: dict[str, Feed] = {}  # by lower-case name, like the next three
        self._totals: dict[str, Totals] = {}
        self._holds: dict[str, _Hold] = {}
        self._lags: dict[str, _CountedLag] = {}
        self._followers: dict[bytes, set[Feed]] = {}  # by the key of the collection
        self._etags: dict[str, int] = {}  # of the collections, when the feeds were last woken
        self._last_etag = 0
        self._worker_count = 0
        self._defaults = DEFAULTS  # of a new subscription, with the database's settings
        self._is_closed = False

    # ---- following the store

    def follow(self, record: Record) -> None:
        rule = archived_rule_in(record.get("Settings") or {}, "subscriptions.archiveddataprocessingbehavior")
        self._defaults = {**DEFAULTS, "ArchivedDataProcessingBehavior": rule} if rule else DEFAULTS
        stored_names = (to_lower(entry["SubscriptionName"]) for entry in self.store.all())
        for name in {*self._feeds, *self._holds, *stored_names}:
            self.changed(name)

    def changed(self, name: str) -> None:
        """React to the creation, change or deletion of the entry with this lower-case name."""
        entry = self.store.get(name)
        if entry is None:
            self._totals.pop(name, None)
        self._lags.pop(name, None)
        if (feed := self._feeds.get(name)) is not None:
            self._review(feed, entry)
        hold = self._holds.get(name)
        if hold is not None and (entry is None or entry["Version"] != hold.version):
            self._holds.pop(name).follower.close()
        if entry is not None and entry["IncludeDeletions"] and name not in self._holds:
            self._holds[name] = _Hold(entry, self.database)
        self._assign()

    def _review(self, feed: Feed, entry: Entry | None) -> None:
        """Give a feed its changed entry, and disconnect workers that may no longer be served or have been dropped."""
        before = feed.entry
        try:
            entry = self._served(before["SubscriptionName"], entry)
            if entry["Version"] != before["Version"]:
                raise Restarted(f"the subscription '{entry['SubscriptionName']}' has been modified")
        except PynoriError as reason:
            self._end(feed, reason)
            return
        feed.entry = entry
        if entry.get("Dropped") != before.get("Dropped"):
            for worker in (*feed.workers, *feed.waiting):
                if entry["Dropped"]["WorkerId"] in ("", worker.id):
                    worker.end(SubscriptionClosed("the worker was dropped by a request"))

    def _assign(self) -> None:
        """Run the upkeep task for as long as there is a feed or a hold."""
        self._tasks.assign(self, [_Upkeep(self)] if self._feeds or self._holds else [])

    def end_all(self, reason: PynoriError) -> None:
        for feed in list(self._feeds.values()):
            self._end(feed, reason)

    def is_busy(self) -> bool:
        return bool(self._feeds)

    async def close(self) -> None:
        self._is_closed = True
        name = self.database.name
        self.end_all(DatabaseDoesNotExist(name) if self.store.is_gone() else DatabaseClosed(f"'{name}' was closed"))
        for hold in self._holds.values():
            hold.follower.close()

    # ---- workers

    @property
    def node_tag(self) -> str:
        return self.database.node_tag

    @property
    def database_name(self) -> str:
        return self.database.name

    def now(self) -> datetime:
        return self.host.clock.now()

    async def catch_up(self) -> None:
        """Catch up with the cluster's state, in case another node has just created a subscription."""
        if self.host.has_majority():
            await self.host.confirm_majority()

    def entry_of(self, name: str) -> Entry | None:
        return self.store.get(name)

    def join(self, name: str) -> Feed:
        """Return the feed for a new worker, which must call `admit` at once and `leave` at the end. Raises:
        PynoriError.
        """
        if self._is_closed:
            raise DatabaseClosed(f"'{self.database.name}' was closed")
        entry = self._served(name, self.store.get(name))
        key = to_lower(name)
        if self._worker_count >= limits.SUBSCRIPTION_WORKERS_MAX:
            raise Overloaded(f"the database has {self._worker_count} subscription workers (SUBSCRIPTION_WORKERS_MAX)")
        if key not in self._feeds:
            collection = _collection_key(entry)
            totals = self._totals.setdefault(key, Totals())
            if not self._feeds:
                self.database.listen(self._committed)
            assert self._time_rules is not None
            feed = Feed(
                entry,
                self.database,
                self.host,
                self.store,
                totals,
                self._feeds.__len__,
                self._wait_for_members,
                self._time_rules,
            )
            self._feeds[key] = feed
            self._followers.setdefault(collection, set()).add(feed)
            self._assign()
        self._worker_count += 1
        return self._feeds[key]

    def has_workers(self, name: str) -> bool:
        return to_lower(name) in self._feeds

    def leave(self, feed: Feed, worker: Worker) -> None:
        self._worker_count -= 1
        feed.leave(worker)
        if not feed.workers and not feed.waiting:
            self._forget(feed)

    def _served(self, name: str, entry: Entry | None) -> Entry:
        """Return the entry if this node may serve its workers now, and otherwise raise the PynoriError that says why
        not.
        """
        if self.store.is_gone():
            raise DatabaseDoesNotExist(self.database.name)
        if entry is None:
            raise missing_subscription("name", name)
        if entry["Disabled"]:
            raise SubscriptionClosed(f"the subscription '{name}' is disabled and cannot be used until enabled")
        if not self.host.has_majority():
            raise NoLeader("this node can reach no majority of its cluster")
        if (tag := self.store.responsible(entry)) != self.database.node_tag:
            raise Moved(tag)
        return entry

    def _end(self, feed: Feed, reason: PynoriError) -> None:
        """Remove a feed, and disconnect its workers with `reason`."""
        self._forget(feed)
        for worker in (*feed.workers, *feed.waiting):
            worker.end(reason)

    def _forget(self, feed: Feed) -> None:
        """Unregister a feed, unless that has been done already."""
        key, collection = to_lower(feed.entry["SubscriptionName"]), _collection_key(feed.entry)
        if self._feeds.get(key) is feed:
            del self._feeds[key]
            self._followers[collection].remove(feed)
            if not self._followers[collection]:
                del self._followers[collection]
            if not self._feeds:
                self.database.unlisten(self._committed)

    def _committed(self) -> None:
        """Wake the feeds whose collections a commit has changed."""
        if self.database.failure is not None or (last_etag := self.database.last_etag) == self._last_etag:
            return
        self._last_etag = last_etag
        changed_keys = [EVERY_COMMIT]
        for name, _, _, etag in self.database.store.collections():
            if self._etags.get(name) != etag:
                self._etags[name] = etag
                changed_keys.append(key_of(name))
        for key in changed_keys:
            for feed in self._followers.get(key, ()):
                feed.wake()

    # ---- administration

    def known(self, name: str = "", id: int = 0) -> Entry:
        """Return an entry by its id if one is given, and otherwise by name. Raises: SubscriptionDoesNotExist."""
        return self.store.known(name, id)

    async def create(self, given: Mapping[str, Any], request: str = "") -> Entry:
        """Create a subscription from RavenDB's SubscriptionCreationOptions, and return its entry. Raises: PynoriError.

        `request` is an id that makes a repeated call apply only once.
        """
        options = checked_options(given)
        entry = {**self._defaults, **await self._settings(options)}
        if not consumers_of(entry):
            entry.pop(CONSUMERS, None)
        await self._check(entry, entry)
        named = {"SubscriptionName": options.get("Name", "").strip() and options["Name"]}
        fields = {"entry": entry | named | {"SubscriptionId": options.get("Id", 0)}}
        created: Entry = await self.store.change("create", fields, request)
        return created

    async def update(
        self, given: Mapping[str, Any], request: str = "", authorize: Callable[[Entry], None] = lambda entry: None
    ) -> tuple[Entry, bool]:
        """Apply RavenDB's SubscriptionUpdateOptions. Return the entry, and whether anything has changed.

        Options that redefine the subscription need a `ChangeVector`, or Conflict is raised. With `OnlyIfRedefined`,
        others change nothing, so that a subscription starts again once although all its workers ask for that.

        `authorize` raises Forbidden unless the caller may change the present entry.
        """
        options = checked_options(given)
        name, id = options.get("Name", ""), options.get("Id", 0)
        if not name and not id:
            raise InvalidArgument("an update of a subscription must have 'Name' or 'Id'")
        await self.host.confirm_majority()
        try:
            entry = self.known(name, id)
        except SubscriptionDoesNotExist:
            if not options.get("CreateNew"):
                raise
            if (existing := self.store.get(name)) is None:
                return await self.create(options, request), True
            entry = existing
        is_redefined = redefines(options, entry)
        if options.get("OnlyIfRedefined") and not is_redefined:
            return entry, False
        settings = await self._settings(options)
        if name.strip() and to_lower(name) != to_lower(entry["SubscriptionName"]):
            settings["SubscriptionName"] = name
        if not changes_consumers(options, entry):
            settings.pop(CONSUMERS, None)
        if all(entry.get(field) == value for field, value in settings.items()):
            return entry, False
        authorize(entry)
        await self._check({**entry, **settings}, settings)
        if is_redefined and not options.get("ChangeVector"):
            raise Conflict(
                f"the position of the subscription '{entry['SubscriptionName']}' belongs to another definition: "
                f"{entry['Query'][:200]}{', with deletions' if entry['IncludeDeletions'] else ''}. Choose to keep the "
                'position or to start again: on_change="keep" or "restart" in Python, --keep-position or --start in '
                "`pynori subscription update`, 'ChangeVector' over HTTP."
            )
        return await self._change(entry, settings, request, is_once=bool(options.get("OnlyIfRedefined"))), True

    async def put_imported(self, state: Mapping[str, Any]) -> None:
        """Create a subscription of a dump, unless it exists with the same query. An existing one is never changed.

        Raises: AlreadyExists if the dump has another query or other consumers; PynoriError.
        """
        options = checked_options(imported(state))
        existing = self.store.get(options.get("Name", ""))
        if existing is None or existing["Query"] != options.get("Query"):
            await self.create(options)
        elif changes_consumers(options, existing):
            raise AlreadyExists(
                f"the subscription '{existing['SubscriptionName']}' exists already, so the consumers in the dump were "
                "left out. Set them with `pynori subscription update`."
            )

    async def set_disabled(self, entry: Entry, is_disabled: bool) -> None:
        await self._change(entry, {"Disabled": is_disabled})

    async def drop(self, entry: Entry, worker_id: str = "") -> None:
        """Disconnect a worker, or all of them, on whichever node they are."""
        await self.store.change("drop", {"name": entry["SubscriptionName"], "worker": worker_id})

    async def delete(self, name: str) -> None:
        await self.store.change("delete", {"name": name})

    async def preview(self, given: Mapping[str, Any], count: int) -> Batch:
        """Return the first batch that a subscription with these options would deliver. Raises: PynoriError."""
        entry = {**self._defaults, **await self._settings(checked_options(given))}
        await self._check(entry, {})
        etag, seen = Position.of(entry, self.database)
        clock, batch = self.host.clock, Batch(left=[Range(etag, STREAM_END, seen)], is_complete=False)
        job, deadline_ms = Job(self.database.id), clock.monotonic_ms() + limits.SUBSCRIPTION_PREVIEW_MS
        while not batch.count and not batch.is_complete and clock.monotonic_ms() < deadline_ms:
            read = partial(read_batch, entry, self.database, clock, batch.left, count, None, True)
            batch = await asyncio.to_thread(job.step, read)
        return batch

    async def _settings(self, options: Mapping[str, Any]) -> dict[str, Any]:
        settings = settings_in(options, self.database)
        if "Seen" in settings:
            settings |= await self.store.starts_of_shards(options["ChangeVector"])
        return settings

    async def _change(self, entry: Entry, changes: dict[str, Any], request: str = "", is_once: bool = False) -> Entry:
        fields = {"name": entry["SubscriptionName"], "changes": changes, "is_once": is_once}
        changed: Entry = await self.store.change("update", fields, request)
        return changed

    async def _check(self, entry: Entry, changes: Entry) -> None:
        """Raise a PynoriError unless an entry is valid. Its mentor is checked only if it is among the `changes`."""
        if not entry.get("Query", "").strip():
            raise InvalidArgument("a subscription must have a 'Query', such as: from Orders")
        if entry["PinToMentorNode"] and not entry["MentorNode"]:
            raise InvalidArgument("'PinToMentorNode' needs a 'MentorNode'")
        if changes.get("MentorNode"):
            self.store.check_mentor(changes["MentorNode"])

        @with_our_errors
        def check_query() -> None:
            query = criteria_of(entry["Query"]).query
            if query.source.revisions and entry["IncludeDeletions"]:
                raise InvalidArgument("'IncludeDeletions' cannot be used with revisions, which include deletions")
            with closing(self.database.snapshot()) as snapshot:
                Renderer(query, self.database, snapshot, self.host.clock.now()).check_scripts()

        await asyncio.to_thread(check_query)

    # ---- what operators see

    @with_our_errors
    def statuses(self, entries: Sequence[Entry]) -> list[dict[str, Any]]:
        """Return the state of each subscription with its lag and workers. They share one budget for counting lags."""
        steps_max = max(1, limits.SUBSCRIPTION_LAG_ITEMS_MAX // max(1, len(entries)))
        with DocumentSnapshot(self.database.store) as snapshot:
            return [self._status(entry, self._lag(entry, snapshot, steps_max)) for entry in entries]

    def _status(self, entry: Entry, lag: Backlog) -> dict[str, Any]:
        key = to_lower(entry["SubscriptionName"])
        feed, hold, totals = self._feeds.get(key), self._holds.get(key), self._totals.get(key) or Totals()
        lag_ticks = wire_ticks(self.host.clock.now()) - lag.first_ticks if lag.first_ticks else 0
        node_tag = self.store.responsible(entry)
        return shown(entry) | {
            "NodeTag": node_tag or None,
            "IsOnThisNode": node_tag == self.database.node_tag,
            "LagDocuments": lag.documents,
            "LagIsExact": lag.is_complete,
            "LagSeconds": round(max(0, lag_ticks) / 10**7, 3),
            "HeldTombstones": hold.tombstones if hold else 0,
            "AcknowledgedDocuments": totals.acknowledged,
            "FailedDocuments": totals.failed,
            "LastFailure": totals.last_failure,
            "Connections": [worker.shown() for worker in feed.workers] if feed else [],
            "CurrentPendingConnections": [worker.shown() for worker in feed.waiting] if feed else [],
        }

    def _lag(self, entry: Entry, snapshot: DocumentSnapshot, steps_max: int) -> Backlog:
        """Count what a subscription has yet to deliver, unless nothing that the last count depends on has changed."""
        key = to_lower(entry["SubscriptionName"])
        feed = self._feeds.get(key)
        position = feed.position if feed else Position.of(entry, self.database)
        source_state = _source_state(entry, snapshot)
        basis = (entry, position, steps_max, source_state)
        counted = self._lags.get(key)
        if counted is None or source_state is None or counted.basis != basis:
            counted = _CountedLag(basis, backlog_of(entry, self.database, snapshot, position, steps_max, steps_max))
            self._lags[key] = counted
        return counted.backlog

    async def advance_holds(self) -> None:
        for name, hold in list(self._holds.items()):
            if (entry := self.store.get(name)) is not None and entry["Version"] == hold.version:
                await hold.advance(entry)


class _Upkeep(Task):
    """Releases tombstones on every instance, and sends the workers elsewhere when the majority is lost."""

    key = title = "subscriptions"
    interval_ms = limits.SUBSCRIPTION_STORE_MS
    is_local = True

    def __init__(self, subscriptions: Subscriptions) -> None:
        self._subscriptions = subscriptions

    async def run(self) -> None:
        await self._subscriptions.advance_holds()

    def pause(self, reason: str) -> None:
        if reason:
            self._subscriptions.end_all(NoLeader(reason))


class _Hold:
    """Keeps the tombstones that a subscription with deletions would need if this instance served it."""

    def __init__(self, entry: Entry, database: Database) -> None:
        self.version = entry["Version"]
        self.tombstones = 0  # as last counted
        self._database = database
        name = f"subscription/{entry['SubscriptionId']}/{self.version}"
        self.follower = Follower(database, name, Position.of(entry, database).etag, in_thread=True)

    async def advance(self, entry: Entry) -> None:
        """Move up to the first version that is not acknowledged, and count the tombstones from there on."""
        database, steps_max = self._database, limits.SUBSCRIPTION_READ_ITEMS_MAX
        stored = Position.of(entry, database)

        def read(snapshot: DocumentSnapshot, etag: int) -> tuple[int | None, int]:
            """Return the count of tombstones (None if nothing pending was met), and the etag to move up to."""
            start = Position(max(etag, stored.etag), stored.seen)
            first = backlog_of(entry, database, snapshot, start, 1, steps_max)
            if not first.documents:
                return None, first.reached
            start = start._replace(etag=first.first_etag - 1)
            return backlog_of(entry, database, snapshot, start, steps_max, steps_max).tombstones, start.etag

        tombstones = None
        async for tombstones in self.follower.backlog(read):
            await self.follower.acknowledge()
            if tombstones is not None:
                break
        self.tombstones = tombstones or 0


def _collection_key(entry: Entry) -> bytes:
    """Return the key of the collection whose commits wake a subscription's feed, or EVERY_COMMIT."""
    criteria = criteria_of(entry["Query"])
    follows_one_collection = criteria.collection and not criteria.query.source.revisions
    return key_of(criteria.collection) if follows_one_collection else EVERY_COMMIT


def _source_state(entry: Entry, snapshot: DocumentSnapshot) -> object | None:
    """Return a value that changes whenever a row comes or goes that a subscription's lag is counted over.

    A new row raises an etag, and a row that goes without a successor lowers a count. Nothing counts the departures from
    a collection, so the result is None for a subscription that delivers them.
    """
    key = _collection_key(entry)
    if key != EVERY_COMMIT and entry["IncludeDeletions"]:
        return None
    if key != EVERY_COMMIT and (counts := snapshot.collection_counts(key)) is not None:
        return counts
    return snapshot.counts(), snapshot.extension_counts(Kind.REVISION)
