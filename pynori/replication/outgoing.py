"""The sending end of a replication link, from this database instance to another one. It reconnects whenever it breaks.

The link waits for commits of its database, reads the items that the receiver lacks, and sends them. No write waits for
it. `session.Sender` decides what to do next, and this module does the I/O.

The receiver *accepts* each batch once it is on disk. The link *holds* the database's tombstones after the accepted
position, so that they are not purged before the receiver has them. Each acceptance may also end saves that wait for
replicas.

A link leads to another instance of the same database (*internal*), to another database (*external*), or to a
*successor*, a new shard that is being filled during a resharding. If an external target is sharded, the link opens a
further link to each shard (`fan_out.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from typing import Any, TypeVar
from urllib.parse import quote

import msgspec

from pynori import limits
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable
from pynori.documents import receipts
from pynori.documents.contents import CONTENT_NAME
from pynori.documents.database import Database, Outgoing
from pynori.documents.shared_entry import shared_id
from pynori.errors import InvalidArgument, PynoriError, Unavailable
from pynori.replication import forks, messages
from pynori.replication.contents import send_contents
from pynori.replication.delay import Delay
from pynori.replication.fan_out import FanOut, TargetShard, covers_all_buckets
from pynori.replication.lineage import Lineage
from pynori.replication.messages import Accepted, ReplicationBatch
from pynori.replication.session import NEVER, Sender, Step
from pynori.replication.throttle import Throttle
from pynori.runtime.net.address import Address, is_secure, without_users
from pynori.runtime.net.channel import Channel, ChannelClosed, connect, packed
from pynori.runtime.net.sockets import ClientTls, only_nodes
from pynori.runtime.reporting import log
from pynori.runtime.scheduling import gil
from pynori.runtime.sharding.buckets import bitmap
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import Clock

Message = TypeVar("Message")
OPERATION = "replication"
INTERNAL, EXTERNAL = "Internal", "External"  # kinds of links: within a group, or from outside
SHARDS_LOOK_S = 0.5  # between two looks at the links to a sharded target


@dataclass(frozen=True, slots=True)
class Destination:
    """Where a link leads."""

    name: str  # the node's tag, or the task's name
    database: str
    urls: tuple[str, ...]  # of the instance; for another cluster, of some of its nodes
    is_internal: bool = True  # another instance of the same database
    task_id: int = 0  # of an external replication
    delay_ms: int = 0  # the age at which a change is sent
    successor: str = ""  # the id of a group that replaces this shard, and that the link feeds
    shard_id: str = ""  # the id of the group of a shard in another database, for a link of a `FanOut`
    buckets: bytes | None = field(default=None, repr=False)  # the only buckets that such a group is sent
    bytes_per_second: int = 0  # for all links of this instance that have it, while they catch up; 0: no limit
    allows_unencrypted: bool = False  # An encrypted database may feed it, although it is not encrypted itself.

    @property
    def is_within_cluster(self) -> bool:
        return self.is_internal or bool(self.successor)

    @property
    def owner(self) -> str:
        """The name under which tombstones are kept for this receiver. It has the task's id, as names may repeat."""
        if self.successor:
            return f"resharding into {self.name}"
        return owner_of(self.name) if self.is_internal else f"external replication {self.name} ({self.task_id})"

    def to_shard(self, shard: TargetShard) -> Destination:
        """Return where a task sends the documents of one shard of its target."""
        name = f"{self.name} to {shard.name}"
        return replace(
            self, name=name, database=shard.name, urls=(shard.url,), shard_id=shard.id, buckets=bitmap(shard.buckets)
        )


def owner_of(tag: str) -> str:
    """Return the name under which tombstones are kept for another instance of the database."""
    return f"replication to {tag}"


class OutgoingLink:
    """One link to another instance. Belongs to one event loop."""

    def __init__(
        self,
        database: Database,
        destination: Destination,
        hello: Callable[[], Mapping[str, Any]],
        clock: Clock,
        on_accepted: Callable[[], None],
        tls: ClientTls | None = None,
        lineage: Lineage | None = None,
        throttle: Throttle | None = None,
    ) -> None:
        """Start the link. `hello` builds its first message, and `on_accepted` is called after each acceptance."""
        self.destination = destination
        self.accepted = 0  # the receiver's position on disk: it needs no more of the rows up to this etag
        self.complete = 0  # it has each write up to this etag on disk, in that version or a later one
        self.sent = 0  # etag up to which everything was sent
        self._failure = ""  # why the link is not connected
        self._failing: tuple[float, str] | None = None  # since when its tries have failed, and the last reason
        self._settled_at = NEVER  # from when on the present connection counts as a recovery
        self.connected_at: datetime | None = None
        self.confirmed_at: datetime | None = None  # when the receiver last told its position, on any connection
        self.receiver_vector = ""  # of the receiver's database, when it accepted `accepted`
        self.is_throttled = False  # it has a rate limit, and its last batch may have left items behind
        self.sent_items = 0
        self.sent_batches = 0
        self.sent_bytes = 0
        self._database = database
        self._hello = hello
        self._tls = tls
        self._lineage = lineage or Lineage(database)
        self._throttle = throttle or Throttle()
        self._clock = clock
        self._delay = Delay(destination.delay_ms, clock)
        self._on_accepted = on_accepted
        self._loop = asyncio.get_running_loop()
        self._changed = asyncio.Event()
        self._connection = _Connection(self._changed)
        self._pause = ""  # why the link stands still; "": it does not
        self._resumed = asyncio.Event()
        self._hurried = asyncio.Event()
        # The last failure in the log, which retries do not repeat, and whether it was a warning.
        self._logged_failure: tuple[str, bool] | None = None
        self._owner = destination.owner
        database.tombstones.hold(self._owner, 0)
        database.listen(self._changed.set)
        self._task = self._loop.create_task(self._run(), name=f"{self._owner} of {database.name}")

    async def close(self) -> None:
        """End the link. Its hold on tombstones stays until the caller releases it."""
        self._database.unlisten(self._changed.set)
        self._task.cancel()
        await asyncio.wait({self._task})

    def pause(self, reason: str) -> None:
        """Stop sending, or resume if `reason` is empty. Tombstones are kept for the receiver meanwhile."""
        if reason != self._pause:
            self._pause = reason
            if reason:
                self._resumed.clear()
            else:
                self._resumed.set()
            self._changed.set()

    def reconnect(self, reason: str) -> None:
        """End the present connection, so that the next one begins with a new hello."""
        self._connection.end(reason)

    def hurry(self) -> None:
        """Reconnect at once instead of waiting for the backoff, because the receiver is back."""
        self._hurried.set()

    @property
    def is_paused(self) -> bool:
        return bool(self._pause)

    @property
    def failure(self) -> str:
        """Why the link is not connected, or "" if it is connected or has not tried yet."""
        return self._pause or self._failure

    @property
    def lasting_failure(self) -> str:
        """The reason why the link has kept failing, even if it connects briefly; "" if it works or is paused."""
        now = self._loop.time()
        if self._failing is None or self._pause or now >= self._settled_at:
            return ""
        since, reason = self._failing
        return reason if now - since >= limits.REPLICATION_FAILING_MS / 1_000 else ""

    def _note_failure(self) -> None:
        """Update `_failing` after an attempt. A connection that did not last long enough does not restart its time."""
        now = self._loop.time()
        since = now if self._failing is None or now >= self._settled_at else self._failing[0]
        self._failing = (since, self._failure) if self._failure else None
        self._settled_at = NEVER

    @property
    def is_connected(self) -> bool:
        return self.connected_at is not None

    # ---- the connection

    async def _run(self) -> None:
        """Connect and stream until cancelled, with a growing pause after each failure."""
        backoff = Backoff(limits.REPLICATION_RETRY_MS_MIN, limits.REPLICATION_RETRY_MS_MAX)
        while True:
            if self._pause:
                log.info("replication", f"{self._owner} {self._pause}", db=self._database.name)
                await self._resumed.wait()
            try:
                target = await _address(self.destination, self._tls)
                await (self._link(target) if isinstance(target, str) else self._link_to_shards(target))
            except PynoriError as error:
                if self.connected_at is not None:
                    backoff.reset()
                self._failure = error.message
                self._log_failure(error)
            except Exception as error:
                # A mistake in this program must not end the link in silence. The next try may find other items.
                self._failure = str(error)
                log.error("replication", f"the link to {self.destination.name} failed: {error}",
                          db=self._database.name, error=error)  # fmt: skip
            finally:
                self.connected_at = None
            self._note_failure()
            pause_ms = backoff.next_ms()
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_ms / 1_000):
                    await self._hurried.wait()
            self._hurried.clear()

    def _log_failure(self, error: PynoriError) -> None:
        """Log why there is no link.

        Within a cluster, instances are opened, closed and deleted in normal operation, and their nodes hear of that at
        different times. So a receiver that is unavailable is a warning only once that has lasted.
        """
        is_expected = self.destination.is_within_cluster and isinstance(error, Unavailable)
        is_warning = not is_expected or bool(self.lasting_failure)
        if self._logged_failure == (error.message, is_warning):
            return
        self._logged_failure = (error.message, is_warning)
        report = log.warn if is_warning else log.info
        report("replication", f"no link to {self.destination.name}: {error.message}", db=self._database.name)

    async def _link(self, url: str) -> None:
        """Open one connection, check the receiver's position, and stream until the connection fails or is paused."""
        # Each connection gets its own state, because an abandoned one whose peer hangs may still deliver messages much
        # later.
        self._connection = connection = _Connection(self._changed)
        hello = dict(self._hello())
        if trusted := self._trusted_etags():
            hello["trusted"] = trusted
        channel = await _connect(self._database, self.destination, url, hello, connection, self._tls)
        try:
            async with asyncio.timeout(limits.CHANNEL_OPEN_MS / 1_000):
                start = await self._next_of(connection.replies)
            await self._check_trust(start, trusted)
            self._lineage.check(start, self.destination.is_internal)
            await self._follow_back(start)
            sender = Sender(start, self._database.last_etag)
            self.sent = start.position
            self._failure = ""
            self._logged_failure = None
            self.connected_at = self.confirmed_at = self._clock.now()
            self._settled_at = self._loop.time() + limits.REPLICATION_SETTLED_MS / 1_000
            self._note(sender)
            log.info("replication", f"linked to {self.destination.name} at {url} from etag {start.position} on",
                     db=self._database.name)  # fmt: skip
            await self._stream(channel, sender)
        except TimeoutError:
            raise ChannelClosed(f"{url} did not send its position in time") from None
        finally:
            channel.close()

    async def _link_to_shards(self, shards: Sequence[TargetShard]) -> None:
        """Keep a link to each shard of the target, and report their combined state as this link's.

        Returns when the link is paused, or the target is no longer sharded.
        """
        fan_out = FanOut(self._open_to_shard, self._close_to_shard)
        try:
            while not self._pause:
                await fan_out.follow(shards)
                await asyncio.sleep(SHARDS_LOOK_S)
                self._combine_shard_links(fan_out.links)
                if not self.is_connected:
                    with suppress(Unavailable):  # the links say why
                        target = await _address(self.destination, self._tls)
                        if isinstance(target, str):
                            return
                        shards = target
        finally:
            await fan_out.follow(())

    def _open_to_shard(self, shard: TargetShard) -> OutgoingLink:
        destination = self.destination.to_shard(shard)
        return OutgoingLink(
            self._database, destination, self._hello, self._clock, lambda: None, self._tls, self._lineage
        )

    async def _close_to_shard(self, link: OutgoingLink) -> None:
        """Close the link to a shard and release its tombstones. This link still holds those that some shard lacks."""
        await link.close()
        self._database.tombstones.release(link.destination.owner)

    def _combine_shard_links(self, links: Sequence[OutgoingLink]) -> None:
        """Combine the state of the links to all shards. The target's position is the lowest of theirs."""
        self.accepted = min(link.accepted for link in links)
        self.complete = min(link.complete for link in links)
        self.sent = min(link.sent for link in links)
        self.sent_items = sum(link.sent_items for link in links)
        self.sent_batches = sum(link.sent_batches for link in links)
        self.sent_bytes = sum(link.sent_bytes for link in links)
        self._database.tombstones.hold(self._owner, self.accepted)
        failures = (f"{link.destination.database}: {link.failure}" for link in links if link.failure)
        self._failure = next(failures, "")
        self._note_failure()
        if all(link.is_connected for link in links):
            self.confirmed_at = self._clock.now()
            self.connected_at = self.connected_at or self.confirmed_at
        else:
            self.connected_at = None

    def _trusted_etags(self) -> dict[str, int]:
        if not self.destination.is_internal:
            return {}
        return forks.trusted_etags(self._database, self._lineage.ids, self.destination.name)

    async def _check_trust(self, start: Accepted, trusted: Mapping[str, int]) -> None:
        """Raise SetBack if the receiver's position reveals a fork (see `forks.py`), and else drop its trust notes."""
        etag = trusted.get(self._database.id)
        if etag is not None and start.position > etag:
            self._lineage.note_fork(etag)
        await forks.forget_trust(self._database, trusted, self.destination.name)

    async def _follow_back(self, start: Accepted) -> None:
        """If the receiver was rolled back, hold tombstones from its earlier position, and raise to reconnect.

        The receiver again needs tombstones that it had already accepted. The next hello tells it which of them are
        gone.
        """
        if start.position < self.accepted:
            self.accepted = start.position
            self.complete = 0
            self._database.tombstones.hold(self._owner, start.position)
            await self._database.tombstones.wait_for_purge()
            raise ChannelClosed(f"the receiver has gone back to etag {start.position}")

    async def _next_of(self, received: list[Message]) -> Message:
        """Wait for a message in one of the connection's lists, and remove and return it."""
        while not received:
            self._connection.raise_if_lost()
            self._changed.clear()
            await self._changed.wait()
        return received.pop(0)

    # ---- the stream

    async def _stream(self, channel: Channel, sender: Sender) -> None:
        """Process acceptances and take the sender's next step, until the connection is lost or the link is paused."""
        database, connection = self._database, self._connection
        while True:
            self._changed.clear()
            connection.raise_if_lost()
            if self._pause:
                return
            if connection.replies:
                for accepted in connection.replies:
                    sender.accept(accepted)
                connection.replies.clear()
                self.confirmed_at = self._clock.now()
                self._note(sender)
            now = self._loop.time()
            step = sender.next_step(self._told(database.change_vector), database.last_etag, now)
            if sender.complete > self.complete:
                self._note(sender)
            if step is Step.READ and (wait_ms := self._delay.wait_ms()):
                await self._wait(now + wait_ms / 1_000)
            elif step is Step.READ:
                await self._read(channel, sender)
            elif step is Step.TELL:
                await self._send(channel, sender.tell(now))
            else:
                await self._wait(sender.due_at)

    async def _read(self, channel: Channel, sender: Sender) -> None:
        """Read the next items, in a thread if there are many, and send them after the contents of their attachments."""
        database = self._database
        if database.last_etag - sender.position <= limits.REPLICATION_STEP_ITEMS:
            outgoing = self._items(sender, limits.REPLICATION_STEP_ITEMS)
        else:
            outgoing = await self._loop.run_in_executor(None, self._items, sender, limits.REPLICATION_BATCH_ITEMS_MAX)
        if outgoing.waiting_ticks:
            self._delay.hold(outgoing.waiting_ticks, database.last_etag)
        if outgoing.contents:
            await send_contents(database.contents, outgoing.contents, partial(self._ask, channel))
        batch = sender.read(
            outgoing.items,
            outgoing.last_etag,
            self._told(outgoing.vector) if outgoing.ended else None,
            outgoing.frame,
            self._loop.time(),
        )
        if batch is not None:
            self.sent_items += outgoing.items
            await self._send(channel, batch)
        self.is_throttled = bool(self.destination.bytes_per_second) and not outgoing.ended
        if self.is_throttled:
            await self._throttle.pay(_size_bytes(outgoing), self.destination.bytes_per_second)

    def _told(self, vector: str) -> str:
        """Return the entries of this database's vector that the receiver may merge into its own.

        If this database is a shard, an external receiver gets only the entries of this instance and of its sequence. A
        shard has only its own buckets of the writes that another id counts, so a receiver that took that entry would
        ignore the versions that the other shards have yet to send. A successor gets no entries here, because it gets
        its vector when it replaces the shard.
        """
        if self.destination.successor:
            return ""
        if self.destination.is_internal or self._database.options.buckets is None:
            return vector
        own_ids = (self._database.id, shared_id(self._database))
        return ", ".join(entry for entry in vector.split(", ") if entry.partition("-")[2] in filter(None, own_ids))

    def _items(self, sender: Sender, items_max: int) -> Outgoing:
        """Read the next items that the receiver lacks, within the limits of a batch and the link's delay."""
        rate = self.destination.bytes_per_second
        bytes_max = min(limits.REPLICATION_BATCH_SIZE_BYTES_MAX, rate or limits.REPLICATION_BATCH_SIZE_BYTES_MAX)
        return self._database.outgoing(
            sender.position,
            sender.vector,
            items_max,
            bytes_max,
            self._connection.own,
            until=self._delay.bounds(),
            buckets=self.destination.buckets,
        )

    async def _send(self, channel: Channel, batch: ReplicationBatch) -> None:
        """Send a batch, after the receipts that belong to it if the link is internal."""
        self._lineage.publish(batch.position)
        if self.destination.is_internal:
            with closing(self._database.snapshot()) as snapshot:
                read = partial(receipts.outgoing, snapshot, self.sent, batch.position)
                new_receipts = await gil.run(batch.position - self.sent > limits.REPLICATION_STEP_ITEMS, read)
            if new_receipts:
                await self._send_message(channel, messages.RECEIPTS, new_receipts)
        self.sent = batch.position
        self.sent_batches += 1
        await self._send_message(channel, messages.BATCH, messages.encode_batch(batch))

    async def _ask(self, channel: Channel, kind: int, payload: bytes) -> bytes:
        """Send a message about the contents of attachments, and wait for the response."""
        await self._send_message(channel, kind, payload)
        return await self._next_of(self._connection.wanted)

    async def _send_message(self, channel: Channel, kind: int, payload: bytes) -> None:
        """Pack and send one message. A large one is packed in a thread."""
        if len(payload) > limits.STREAM_CHUNK_SIZE_BYTES:
            flags, payload = await self._loop.run_in_executor(None, packed, payload)
        else:
            flags, payload = packed(payload)
        self.sent_bytes += len(payload)
        channel.send_packed(kind, flags, payload)
        await channel.drain()

    async def _wait(self, due_at: float) -> None:
        """Wait until the database or the connection changes, or until the loop's time `due_at`."""
        if due_at == NEVER:
            await self._changed.wait()
            return
        timer = self._loop.call_at(due_at, self._changed.set)
        try:
            await self._changed.wait()
        finally:
            timer.cancel()

    def _note(self, sender: Sender) -> None:
        """Record the position that the receiver has accepted, which releases the tombstones up to it."""
        self.accepted = sender.accepted
        self.receiver_vector = sender.vector
        self.complete = max(self.complete, sender.complete)
        self._lineage.confirm(sender.accepted)
        self._database.tombstones.hold(self._owner, sender.accepted)
        self._on_accepted()


def _size_bytes(outgoing: Outgoing) -> int:
    """Return the size of some items before compression, with the contents of their attachments."""
    return len(outgoing.frame) + sum(size for _, size in CONTENT_NAME.iter_unpack(outgoing.contents))


class _Connection:
    """The messages of one connection that the link has not read yet."""

    __slots__ = ("_changed", "lost", "own", "replies", "wanted")

    def __init__(self, changed: asyncio.Event) -> None:
        self.replies: list[Accepted] = []
        self.wanted: list[bytes] = []  # responses to the messages about contents of attachments
        self.lost = ""  # why the connection has ended
        self.own = ""  # the vector of the message Own
        self._changed = changed

    def take(self, kind: int, payload: bytes) -> None:
        if kind == messages.ACCEPTED:
            self.replies.append(messages.decode_accepted(payload))
        elif kind == messages.WANTED:
            self.wanted.append(payload)
        elif kind == messages.OWN:
            self.own = messages.decode_own(payload)
        elif kind == messages.REFUSED:
            self.end(messages.decode_refused(payload))
        else:
            raise ValueError(f"unexpected frame of kind {kind} from the receiver")
        self._changed.set()

    def end(self, reason: str) -> None:
        self.lost = self.lost or reason
        self._changed.set()

    def raise_if_lost(self) -> None:
        if self.lost:
            raise ChannelClosed(self.lost)


async def ask_position(
    database: Database, destination: Destination, hello: Mapping[str, Any], tls: ClientTls | None
) -> Accepted:
    """Ask a receiver for its position and vector, over a connection that is closed again. Raises: PynoriError.

    For a sharded target, the result is that of the shard with the highest position.
    """
    target = await _address(destination, tls)
    if isinstance(target, str):
        return await _ask_position_at(target, database, destination, hello, tls)
    shards = map(destination.to_shard, target)
    positions = await asyncio.gather(*(ask_position(database, shard, hello, tls) for shard in shards))
    return max(positions, key=lambda accepted: accepted.position)


async def _ask_position_at(
    url: str, database: Database, destination: Destination, hello: Mapping[str, Any], tls: ClientTls | None
) -> Accepted:
    changed = asyncio.Event()
    connection = _Connection(changed)
    with closing(await _connect(database, destination, url, {**hello, "asks": True}, connection, tls)):
        while not connection.replies:
            connection.raise_if_lost()
            await changed.wait()
            changed.clear()
    return connection.replies[0]


async def _connect(
    database: Database,
    destination: Destination,
    url: str,
    hello: Mapping[str, Any],
    connection: _Connection,
    tls: ClientTls | None,
) -> Channel:
    """Open the channel of a link. Raise InvalidArgument if an encrypted database would be sent in the clear."""
    if database.options.key is not None and not is_secure(url):
        raise InvalidArgument(f"an encrypted database must be replicated over https, got {url}")
    kind = INTERNAL if destination.is_internal else EXTERNAL
    full_hello = {**hello, "kind": kind, "database": destination.database}
    if database.options.key is not None and not destination.is_within_cluster and not destination.allows_unencrypted:
        full_hello["needs_encryption"] = True
    if destination.successor:
        full_hello["successor"] = destination.successor
    if destination.shard_id:
        full_hello["shard"] = destination.shard_id
    external_tls = tls if is_secure(url) else None
    tls = only_nodes(tls) if destination.is_within_cluster else external_tls
    return await connect(url, OPERATION, full_hello, connection.take, connection.end, tls)


async def _address(destination: Destination, tls: ClientTls | None) -> str | list[TargetShard]:
    """Return the URL to connect to, or the shards of a sharded target. An external target is asked for its topology."""
    if destination.is_within_cluster or destination.shard_id:
        return destination.urls[0]
    return await find_target(destination.urls, destination.database, tls)


async def find_instance(urls: Sequence[str], database: str, tls: ClientTls | None = None) -> str:
    """Return the address of a node that takes the documents of a database, or some of them. Raises Unavailable."""
    target = await find_target(urls, database, tls)
    return target if isinstance(target, str) else target[0].url


async def find_target(urls: Sequence[str], database: str, tls: ClientTls | None = None) -> str | list[TargetShard]:
    """Return the address of a database's first member, or its shards, as told by the first of `urls` that knows.

    Raises: Unavailable, with the failure of each address.
    """
    failures = []
    for url in map(without_users, urls):  # Passwords are never sent, and must not reach the log.
        try:
            return await asyncio.get_running_loop().run_in_executor(None, _ask, url, database, tls)
        except ServerNotReachable as error:  # It names the address.
            failures.append(str(error))
        except (RequestFailed, Unavailable) as error:
            failures.append(f"{url}: {error}")
    raise Unavailable(f"database '{database}' was not found: {'; '.join(failures) or 'no address is known'}")


def _ask(url: str, database: str, tls: ClientTls | None) -> str | list[TargetShard]:
    """Ask one node for a database's topology, and return what `find_target` does. This blocks."""
    with HttpClient(url, limits.CHANNEL_OPEN_MS, tls) as client:
        response = client.request("GET", f"/topology?name={quote(database)}&shards=true")
    try:
        topology = msgspec.json.decode(response)
        nodes = topology["Nodes"]
        shards = msgspec.convert(topology.get("Shards"), list[TargetShard] | None)
        members = [str(node["Url"]) for node in nodes if node.get("ServerRole") == "Member"]
    except msgspec.DecodeError, TypeError, KeyError, AttributeError:
        raise Unavailable("the response is not a topology; redirects are not followed") from None
    if not members:
        raise Unavailable(f"no node of database '{database}' is a member now")

    def address(url: str) -> str:
        return str(Address.parse(url).secure()) if client.is_secure else url

    if shards is None:
        return address(members[0])
    if not covers_all_buckets(shards):
        raise Unavailable(f"a shard of database '{database}' is lost")
    return [msgspec.structs.replace(shard, url=address(shard.url)) for shard in shards if shard.buckets]
