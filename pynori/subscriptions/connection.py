"""Serves the connection of one *worker*, a client that consumes a subscription.

It speaks RavenDB's TCP protocol, in which both sides send JSON objects one after another. After agreeing on a version,
the worker names its subscription. The server then repeats: send a batch, wait for the acknowledgement, store it, and
confirm. A worker has one batch at a time, so a slow one costs only the memory of that batch. PROTOCOL.md lists the
messages.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Any, Protocol, cast

import msgspec
from pynori_core.bulk import object_end
from pynori_core.documents import guid

from pynori import limits
from pynori.errors import (
    BadRequest,
    Corrupt,
    DatabaseDoesNotExist,
    Forbidden,
    PynoriError,
    ShardUnavailable,
    StorageFailed,
    SubscriptionClosed,
    SubscriptionDoesNotExist,
    SubscriptionInUse,
    Unavailable,
)
from pynori.rql.sameness import is_same_query
from pynori.runtime.net.delivery import measure_delivery, set_reset_on_close
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.fair_pool import work_for
from pynori.runtime.system.host import limit_retransmission
from pynori.runtime.time.clock import wire_time
from pynori.subscriptions.batches import Batch
from pynori.subscriptions.definitions import Entry
from pynori.subscriptions.feed import Strategy, Worker
from pynori.subscriptions.part import Moved, Restarted

VERSIONS = (53_000, 51_000, 50_000, 41_400, 40)
ACCEPTED = b'{"Type":"ConnectionStatus","Status":"Accepted"}'
END_OF_BATCH = b'{"Type":"EndOfBatch"}'
CONFIRM = b'{"Type":"Confirm"}'
HEARTBEAT = b"\r\n"
# When RavenDB's Python client closes a worker, a thread of it may still wait on the socket. Unless it is woken
# within a second, a new connection can get the socket's number, and closing the store then takes 30 s. Workers tend to
# be closed right after a batch, so the first heartbeat comes this soon after one.
_FIRST_HEARTBEAT_S = 0.6
_OUTAGES = (Unavailable, StorageFailed, ShardUnavailable)


class Header(msgspec.Struct, rename="pascal"):
    operation: str
    database_name: str | None = None
    operation_version: int = 0
    identity: str | None = None  # of the database that a Python worker has opened; "" for an embedded one


class Options(msgspec.Struct, rename="pascal"):
    subscription_name: str
    strategy: Strategy | None = None
    max_docs_per_batch: int | None = None
    close_when_no_docs_left: bool | None = None
    worker_id: str | None = None
    query: str | None = None  # of a worker that tests the documents itself, and so serves no other query


class Message(msgspec.Struct, rename="pascal"):
    type: str


class NothingLeft(SubscriptionClosed):
    """The worker has asked to end when it has all documents."""

    code = "subscription_exhausted"


class Batches(Protocol):
    """What a worker uses of a `Feed`, or of the feeds of all shards."""

    async def admit(self, worker: Worker) -> None: ...
    async def next_batch(self, worker: Worker) -> Batch | None: ...
    async def acknowledge(self, worker: Worker) -> None: ...


class Served(Protocol):
    """What a worker uses of `Subscriptions`, or of those of a sharded database."""

    @property
    def node_tag(self) -> str: ...
    @property
    def database_name(self) -> str: ...
    def now(self) -> datetime: ...
    async def catch_up(self) -> None: ...
    def entry_of(self, name: str) -> Entry | None: ...
    def join(self, name: str) -> Batches: ...
    def leave(self, feed: Any, worker: Worker) -> None: ...


class WorkerConnection(asyncio.Protocol):
    """The connection of one subscription worker.

    `admit` raises Forbidden unless the client may read a database. It returns a function that raises Forbidden unless
    the client may consume a subscription. `find` returns that database's subscriptions. `require_identity` gets a
    worker's identity and the name of its database, and raises DatabaseDoesNotExist if another database has that name.
    """

    _transport: asyncio.Transport
    _task: asyncio.Task[None]
    _check_consumer: Callable[[Entry], None]

    def __init__(
        self,
        admit: Callable[[str], Callable[[Entry], None]],
        find: Callable[[str], Awaitable[Served]],
        require_identity: Callable[[str, str], None],
    ) -> None:
        self.on_lost: Callable[[], None] = lambda: None
        self._admit_client, self._find = admit, find
        self._require_identity = require_identity
        self._identity: str | None = None
        self._loop = asyncio.get_running_loop()
        self._received = b""
        self._arrived = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None  # For the next heartbeat or, once closing, for the abort.
        self._written_at = 0.0
        self._node_tag = ""
        self._has_batch = False  # from sending it until its acknowledgement is stored
        self._is_open = True

    # ---- the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        raw_socket = transport.get_extra_info("socket")
        if raw_socket is not None and raw_socket.family in (socket.AF_INET, socket.AF_INET6):
            # Heartbeats that nobody receives end the connection, and free the subscription.
            limit_retransmission(raw_socket, limits.SUBSCRIPTION_SILENCE_MS)
        self._task = self._loop.create_task(self._run(), name="subscription worker")

    def data_received(self, data: bytes) -> None:
        if self._is_open:
            self._received = (self._received + data).lstrip()
            self._arrived.set()
            if len(self._received) > limits.SUBSCRIPTION_MESSAGE_SIZE_BYTES_MAX:
                self._end(BadRequest("a message of the worker is larger than SUBSCRIPTION_MESSAGE_SIZE_BYTES_MAX"))
            elif not self._has_batch and self._timer is not None and b'"DisposedNotification"' in self._received:
                self._transport.close()

    def connection_lost(self, failure: Exception | None) -> None:
        self._is_open = False
        self._set_timer(None)
        self._arrived.set()
        if not self._has_batch:  # with a batch out, the task may still have an acknowledgement to store
            self._task.cancel()
        self.on_lost()

    async def abort(self) -> None:
        """Cut the connection, and wait until its socket is closed."""
        self._transport.abort()
        self._task.cancel()
        await asyncio.wait([self._task])

    def _write(self, *pieces: bytes) -> None:
        if self._is_open and not self._transport.is_closing():
            self._written_at = self._loop.time()
            self._transport.writelines(pieces)

    def _keep_alive(self) -> None:
        """Send a heartbeat if little was written lately, and schedule the next call."""
        interval_s = limits.SUBSCRIPTION_HEARTBEAT_MS / 1_000
        self._set_timer(self._loop.call_later(interval_s, self._keep_alive))
        if self._loop.time() - self._written_at > interval_s / 2:
            self._probe()

    def _send_first_heartbeat(self) -> None:
        self._probe()
        self._keep_alive()

    def _probe(self) -> None:
        """Send a heartbeat if the connection has been quiet and nothing waits to be sent."""
        # RavenDB's Python client cannot read a heartbeat between two messages of one packet.
        is_quiet = self._loop.time() - self._written_at > limits.SUBSCRIPTION_VACANCY_MS / 1_000
        if self._is_open and is_quiet and not self._transport.get_write_buffer_size():
            self._write(HEARTBEAT)

    def _set_timer(self, timer: asyncio.TimerHandle | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = timer

    def _end(self, reason: PynoriError) -> None:
        """Tell the worker why the session ends, and close the connection."""
        self._write(json.dumps(_last_message(reason, self._node_tag)).encode())
        self._close()
        self._task.cancel()

    def _close(self) -> None:
        """Stop writing, but keep reading for a while, because a reset would discard the last message at the client."""
        if self._is_open and not self._transport.is_closing():
            self._set_timer(self._loop.call_later(limits.LINGER_MS / 1_000, self._finish_closing))
            with contextlib.suppress(OSError):
                self._transport.write_eof()
        self._is_open = False

    def _finish_closing(self) -> None:
        """Close the socket, with a reset if an idle worker has received the last message and has not reacted.

        Only a reset can still wake a thread that waits on a socket which its program has closed meanwhile.
        """
        delivery = measure_delivery(self._transport)
        if delivery is not None and delivery.is_complete and not self._has_batch:
            set_reset_on_close(self._transport, True)
        self._transport.abort()

    async def _next(self) -> bytes:
        """Wait for the worker's next JSON object, and return it. Raises: BadRequest, EOFError."""
        while not self._received or (end := object_end(self._received, 0)) < 0:
            if self._received[:1] not in b"{":
                raise BadRequest("a message of the worker must be a JSON object")
            if not self._is_open:
                raise EOFError
            self._arrived.clear()
            await self._arrived.wait()
        text, self._received = self._received[:end], self._received[end:].lstrip()
        return text

    # ---- the session

    async def _run(self) -> None:
        try:
            async with asyncio.timeout(limits.HEADER_TIMEOUT_MS / 1_000):
                database = await self._negotiate()
                options = msgspec.json.decode(await self._next(), type=Options)
            self._keep_alive()
            await self._work(await self._find(database), options)
        except PynoriError as error:
            self._end(error)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            self._end(BadRequest(f"a message of the worker is invalid: {error}"))
        except EOFError, TimeoutError:
            pass
        except Exception as error:
            log.error("subscriptions", f"serving a worker failed: {error}", error=error)
            self._end(PynoriError(f"serving the worker failed: {error}"))
        finally:
            self._close()

    async def _negotiate(self) -> str:
        """Agree on the protocol's version, and return the name of the database.

        Raise EOFError after rejecting the client.
        """
        for _ in VERSIONS:
            header = msgspec.json.decode(await self._next(), type=Header)
            if header.operation == "Drop":
                break
            try:
                if header.operation != "Subscription" or not header.database_name:
                    raise Forbidden(f"this address serves the operation Subscription, got {header.operation[:40]}")
                self._check_consumer = self._admit_client(header.database_name)
            except PynoriError as error:
                self._respond("AuthorizationFailed", header.operation_version, error.message)
                break
            if header.operation_version in VERSIONS:
                self._respond("Ok", header.operation_version)
                self._identity = header.identity
                return header.database_name
            offered_version = next((version for version in VERSIONS if version < header.operation_version), -1)
            self._respond("TcpVersionMismatch", offered_version, f"the supported versions are {VERSIONS}")
        raise EOFError

    def _respond(self, status: str, version: int, message: str | None = None) -> None:
        response = {"Status": status, "Message": message, "Version": version}
        self._write(json.dumps(response | {"LicensedFeatures": {"DataCompression": False}}).encode())

    async def _work(self, subscriptions: Served, options: Options) -> None:
        """Join the subscription's feed as a worker, and deliver batches until the connection ends."""
        self._node_tag = subscriptions.node_tag
        work_for(subscriptions.database_name)
        await subscriptions.catch_up()
        peer = self._transport.get_extra_info("peername")
        count_max = min(max(1, options.max_docs_per_batch or 4_096), limits.SUBSCRIPTION_BATCH_DOCUMENTS_MAX)
        worker = Worker(
            id=(options.worker_id or guid())[:100],
            strategy=options.strategy or Strategy.OPEN_IF_FREE,
            batch_count_max=count_max,
            ends_when_empty=bool(options.close_when_no_docs_left),
            address=f"{peer[0]}:{peer[1]}" if isinstance(peer, tuple) else "local",
            connected_at=wire_time(subscriptions.now()),
            end=self._end,
            probe=self._probe,
            settles_expiry=self._identity is not None,
        )

        def authorize() -> None:
            self._require_identity(self._identity or "", subscriptions.database_name)
            if (entry := subscriptions.entry_of(options.subscription_name)) is None:
                return
            self._check_consumer(entry)
            if options.query is not None and not is_same_query(options.query, entry["Query"]):
                raise SubscriptionClosed(
                    f"the subscription '{entry['SubscriptionName']}' has another condition than this worker"
                )

        authorize()  # before the worker can take the subscription over from others
        feed = subscriptions.join(options.subscription_name)
        try:
            await feed.admit(worker)
            self._write(ACCEPTED)
            while self._is_open:
                await self._deliver(feed, worker, authorize)
        finally:
            subscriptions.leave(feed, worker)

    async def _deliver(self, feed: Batches, worker: Worker, authorize: Callable[[], None]) -> None:
        """Send one batch, wait for its acknowledgement, store that, and confirm it.

        `authorize` is called again before the sending and before the storing, since the consumers may have changed.
        """
        batch = await feed.next_batch(worker)
        if batch is None:
            raise NothingLeft("the subscription has no documents left")
        if self._transport.get_write_buffer_size() > limits.SUBSCRIPTION_BATCH_SIZE_BYTES:
            raise BadRequest("the worker has acknowledged batches that it has not read")
        authorize()
        self._has_batch = True
        self._write(batch.text, END_OF_BATCH)
        batch.text = b""
        if msgspec.json.decode(await self._next(), type=Message).type != "Acknowledge":
            raise EOFError
        authorize()
        await feed.acknowledge(worker)
        self._has_batch = False
        self._write(CONFIRM)
        if self._is_open:
            self._set_timer(self._loop.call_later(_FIRST_HEARTBEAT_S, self._send_first_heartbeat))


def _last_message(reason: PynoriError, node_tag: str) -> dict[str, Any]:
    """Return the message that ends a connection. Its status tells the client whether and where to connect again."""
    error_fields = {"Message": reason.message, "Exception": f"{reason.wire_name}: {reason.message}"}
    data: dict[str, Any] = {}
    if isinstance(reason, SubscriptionInUse):
        status = "InUse"
    elif isinstance(reason, SubscriptionDoesNotExist):
        status = "NotFound"
    elif isinstance(reason, SubscriptionClosed):
        status = "Closed"
        data = {"CanReconnect": isinstance(reason, Restarted), "NoDocsLeft": isinstance(reason, NothingLeft)}
    elif isinstance(reason, Forbidden):
        status = "Closed"  # After an error, RavenDB's clients would connect again.
        data = {"CanReconnect": False, "NoDocsLeft": False, "IsForbidden": True}
    elif isinstance(reason, _OUTAGES) and not isinstance(reason, DatabaseDoesNotExist | Corrupt):
        status = "Redirect"  # also for a full disk, after which this node recovers or another takes over
        data = {
            "CurrentTag": node_tag, "RedirectedTag": (reason.tag or None) if isinstance(reason, Moved) else None,
            "Reasons": [{node_tag: reason.message}], "RegisterConnectionDurationInTicks": 0,
        }  # fmt: skip
    else:
        return {"Type": "Error", "Status": "None", **error_fields, "Code": reason.code}
    return {"Type": "ConnectionStatus", "Status": status, **error_fields, "Data": data}
