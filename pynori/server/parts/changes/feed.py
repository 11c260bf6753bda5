"""Keeps track of which clients watch what in one database, and sends them messages about changes.

A *watcher* is the connection of one client. It watches *topics*. A topic is a pair of a subject and a lower-case name,
such as ("collection", "orders"). A subject that takes no name, such as "docs", has the name "". A watcher gets each
change once, however many of its topics match. Documents and indexes are followed only while somebody watches them, so a
database without watchers does no work here.

RavenDB's clients send their first watch command in the background, while the program is already writing. If that
command arrives soon after the connection was opened, the watcher therefore also gets the changes made in between.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Set
from typing import Any, NamedTuple, Protocol

import msgspec

from pynori import limits
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import REPLACED, State, state_of
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database, StreamItem
from pynori.documents.stream.readers import Departure
from pynori.errors import InvalidArgument, LimitExceeded, Overloaded
from pynori.indexes.indexes import Indexes
from pynori.parts.part import Part
from pynori.server.base.operations import Operation
from pynori.server.parts.changes.documents import WATCHED_KINDS, Changes, DocumentChanges, WatchedKind
from pynori.server.parts.changes.indexes import IndexChanges
from pynori.text.filters import lower

Topic = tuple[str, str]

# The subjects for counters and time series: those that take no name, and those that take one.
PLAIN_OF_KINDS = {kind.everything for kind in WATCHED_KINDS.values()}
NAMED_OF_KINDS = {
    name for kind in WATCHED_KINDS.values() for name in (kind.by_name, kind.by_document, kind.by_document_and_name)
}
NAME_SEPARATOR = "\n"  # between the id of a document and a name; no id has it
NAMED_SUBJECTS = ("doc", "prefix", "collection", "index", "operation", *NAMED_OF_KINDS)
PLAIN_SUBJECTS = ("docs", "indexes", "operations", "topology-change", "aggressive-caching", *PLAIN_OF_KINDS)
DOCUMENT_CHANGES = {"DOCUMENT": "Put", "TOMBSTONE": "Delete", "CONFLICT": "Conflict"}  # by the kind of an item
CACHE_CHANGE = b'{"Type":"AggressiveCacheChange"}'
# A first watch that arrives later than this after its connection gets no earlier changes.
FIRST_WATCH_SECONDS_MAX = 1.0


class Arrival(NamedTuple):
    """When a watcher has joined, by the event loop's clock, and the last etag then."""

    seconds: float
    etag: int


class Watcher(Protocol):
    """The connection of one client. Its methods do not call back into the feed."""

    url: str  # of this node, as the client knows it

    def send(self, message: bytes) -> None:
        """Send a JSON object soon."""

    def end(self, reason: str) -> None:
        """Close the connection."""

    def may_follow(self, operation: Operation) -> bool:
        """Whether the client may hear of this operation."""


class ChangeFeed(Part):
    """The watchers of an open database."""

    def __init__(self, database: Database, indexes: Indexes, state: ClusterState) -> None:
        self._database = database
        self._indexes = indexes
        self._state = state
        self._topics: dict[Watcher, set[Topic]] = {}
        self._arrivals: dict[Watcher, Arrival] = {}  # Only for watchers that have not watched anything yet.
        # By subject and name.
        self._watchers: dict[str, dict[str, set[Watcher]]] = {
            subject: {} for subject in NAMED_SUBJECTS + PLAIN_SUBJECTS
        }
        self._prefix_lengths = Counter[int]()  # how many watches of a prefix have each length
        self._document_changes: DocumentChanges | None = None
        self._index_changes: IndexChanges | None = None
        self._topology_etag = -1
        self._closed = False
        self.is_replaced = False  # a resharding has retired this group

    # ---- watchers

    def check_room(self) -> None:
        """Raise Overloaded if the database already has the maximum number of watchers."""
        if len(self._topics) >= limits.CHANGES_CONNECTIONS_MAX:
            raise Overloaded(f"CHANGES_CONNECTIONS_MAX: {limits.CHANGES_CONNECTIONS_MAX} clients watch this database")

    def join(self, watcher: Watcher, is_client: bool = True) -> None:
        """Add a watcher that has no topics yet.

        `is_client` is False for the session of another node. Such a session says itself where its watches begin, so its
        arrival is not recorded.
        """
        if self._closed:
            watcher.end("the database is closed")
            return
        self._topics[watcher] = set()
        if self.is_replaced:
            watcher.end(REPLACED)
        if is_client:
            self._arrivals[watcher] = Arrival(asyncio.get_running_loop().time(), self._database.last_etag)

    def leave(self, watcher: Watcher) -> None:
        self._arrivals.pop(watcher, None)
        for topic in self._topics.pop(watcher, ()):
            self._remove(watcher, topic)
        self._follow_watched()

    def watch(self, watcher: Watcher, subject: str, name: str | None) -> None:
        """Add a topic to a watcher. Raises InvalidArgument, LimitExceeded or DatabaseClosed."""
        subject, name = topic = topic_of(subject, name)
        topics = self._topics[watcher]
        if topic in topics:
            return
        if len(topics) >= limits.CHANGES_TOPICS_MAX:
            raise LimitExceeded(f"the connection watches more than CHANGES_TOPICS_MAX ({limits.CHANGES_TOPICS_MAX})")
        topics.add(topic)
        self._watchers[subject].setdefault(name, set()).add(watcher)
        if subject == "prefix":
            self._prefix_lengths[len(name)] += 1
        self._follow_watched()
        self._report_since_arrival(watcher)

    def _report_since_arrival(self, watcher: Watcher) -> None:
        """Send what a first watch has missed since its connection was opened."""
        arrival = self._arrivals.pop(watcher, None)
        if arrival is None or self._document_changes is None:
            return
        if asyncio.get_running_loop().time() - arrival.seconds <= FIRST_WATCH_SECONDS_MAX:
            self._report(self._document_changes.reported_after(arrival.etag), {watcher})

    @property
    def reported_etag(self) -> int:
        """The etag up to which the watchers have got the changes of documents."""
        return self._database.last_etag if self._document_changes is None else self._document_changes.etag

    def report_again(
        self, watcher: Watcher, etag: int, last_etag: int, is_wanted: Callable[[StreamItem | Departure], bool]
    ) -> int:
        """Send one watcher a batch of past changes, and return the etag that the batch has reached.

        The changes are those after `etag` and up to `last_etag` that `is_wanted` accepts.
        """
        if self._document_changes is None:
            return last_etag
        changes, reached_etag = self._document_changes.read_after(etag)
        self._report([change for change in changes if change.etag <= last_etag and is_wanted(change)], {watcher})
        return reached_etag

    def unwatch(self, watcher: Watcher, subject: str, name: str | None) -> None:
        """Remove a topic from a watcher, if it has that topic. Raises InvalidArgument for an invalid topic."""
        topic = topic_of(subject, name)
        if topic in self._topics[watcher]:
            self._topics[watcher].remove(topic)
            self._remove(watcher, topic)
            self._follow_watched()

    def _remove(self, watcher: Watcher, topic: Topic) -> None:
        subject, name = topic
        by_name = self._watchers[subject]
        by_name[name].remove(watcher)
        if not by_name[name]:
            del by_name[name]
        if subject == "prefix":
            self._prefix_lengths -= Counter([len(name)])

    def _follow_watched(self) -> None:
        """Start or stop following documents and indexes, as the topics need it."""
        watched = {subject for subject, by_name in self._watchers.items() if by_name and not self._closed}
        reads_extensions = bool(watched & (PLAIN_OF_KINDS | NAMED_OF_KINDS))
        reads_items = reads_extensions or bool(watched & {"docs", "doc", "prefix", "collection"})
        if reads_items or "aggressive-caching" in watched:
            if self._document_changes is None:
                self._document_changes = DocumentChanges(self._database, self._documents_changed, self._end_all)
            self._document_changes.reads_items = reads_items
            self._document_changes.reads_extensions = reads_extensions
            self._document_changes.collections = self._watchers["collection"]
        elif self._document_changes is not None:
            self._document_changes.stop()
            self._document_changes = None
        if watched & {"indexes", "index", "aggressive-caching"}:
            self._index_changes = self._index_changes or IndexChanges(self._indexes, self._index_changed)
        elif self._index_changes is not None:
            self._index_changes.stop()
            self._index_changes = None

    def _watching(self, *topics: Topic) -> set[Watcher]:
        """Return the watchers that watch any of these topics."""
        return {watcher for subject, name in topics for watcher in self._watchers[subject].get(name, ())}

    def is_busy(self) -> bool:
        return bool(self._topics)

    async def close(self) -> None:
        self._closed = True
        self._follow_watched()
        self._end_all("the database is closed")

    def _end_all(self, reason: str) -> None:
        for watcher in self._topics:
            watcher.end(reason)

    # ---- changes

    def _documents_changed(self, items: Changes) -> None:
        self._expire_caches()
        self._report(items, self._topics.keys())

    def _report(self, items: Changes, audience: Set[Watcher]) -> None:
        """Send each item to those of the audience who watch it."""
        for item in items:
            if isinstance(item, Departure):
                _publish_document(audience & self._watching(("collection", lower(item.collection))), "Delete", item)
                continue
            if item.kind in WATCHED_KINDS:
                self._extension_changed(WATCHED_KINDS[item.kind], item, audience)
            if item.kind not in DOCUMENT_CHANGES:
                continue
            id = lower(item.id)
            prefixes = [("prefix", id[:length]) for length in self._prefix_lengths]
            if watchers := self._watching(("docs", ""), ("doc", id), ("collection", lower(item.collection)), *prefixes):
                _publish_document(audience & watchers, DOCUMENT_CHANGES[item.kind], item)

    def _extension_changed(self, kind: WatchedKind, item: StreamItem, audience: Set[Watcher]) -> None:
        change = kind.describe(item)
        if change is None:
            return
        id = lower(item.id)
        name = lower(change["Name"])
        both = (kind.by_document_and_name, id + NAME_SEPARATOR + name)
        if watchers := self._watching((kind.everything, ""), (kind.by_name, name), (kind.by_document, id), both):
            change |= {"DocumentId": item.id, "CollectionName": item.collection, "ChangeVector": item.change_vector}
            _publish(audience & watchers, kind.message, change)

    def _index_changed(self, name: str, change: str) -> None:
        self._expire_caches()
        _publish(self._watching(("indexes", ""), ("index", lower(name))), "IndexChange", {"Name": name, "Type": change})

    def _expire_caches(self) -> None:
        for watcher in self._watching(("aggressive-caching", "")):
            watcher.send(CACHE_CHANGE)

    def operation_changed(self, operation: Operation) -> None:
        """Report the progress or the end of an operation."""
        watching = self._watching(("operations", ""), ("operation", str(operation.id)))
        if watchers := {watcher for watcher in watching if watcher.may_follow(operation)}:
            message = operation_message(operation.id, operation.state())
            for watcher in watchers:
                watcher.send(message)

    def follow(self, record: Record) -> None:
        """Tell the watchers if the topology has changed. Clients then fetch the new one from this node.

        If a resharding has replaced this group, all connections are ended.
        """
        if state_of(record) is State.RETIRED and not self.is_replaced:
            self.is_replaced = True
            self._end_all(REPLACED)
        name = record["DatabaseName"]
        etag = self._state.shapes.database_topology_etag(name)
        if etag != self._topology_etag:
            self._topology_etag = etag
            for watcher in self._watching(("topology-change", "")):
                watcher.send(topology_message(watcher.url, name))


def operation_message(id: int, state: dict[str, Any]) -> bytes:
    return _message("OperationStatusChange", {"OperationId": id, "State": state})


def topology_message(url: str, database: str) -> bytes:
    return _message("TopologyChange", {"Url": url, "Database": database})


def topic_of(subject: str, name: str | None) -> Topic:
    """Return the topic that a command names. Raises InvalidArgument."""
    if subject in PLAIN_SUBJECTS:
        return subject, ""
    if subject not in NAMED_SUBJECTS:
        subjects = ", ".join(sorted(NAMED_SUBJECTS + PLAIN_SUBJECTS))
        raise InvalidArgument(f"the subject to watch must be one of {subjects}, got '{subject[:40]}'")
    if name is None:
        raise InvalidArgument(f"'Param' must name the {subject}")
    return subject, lower(name)


def _publish_document(watchers: Set[Watcher], kind: str, item: StreamItem | Departure) -> None:
    change = {"Type": kind, "Id": item.id, "CollectionName": item.collection, "ChangeVector": item.change_vector}
    _publish(watchers, "DocumentChange", change)


def _message(kind: str, value: dict[str, Any]) -> bytes:
    return msgspec.json.encode({"Type": kind, "Value": value})


def _publish(watchers: Set[Watcher], kind: str, value: dict[str, Any]) -> None:
    message = _message(kind, value)
    for watcher in watchers:
        watcher.send(message)
