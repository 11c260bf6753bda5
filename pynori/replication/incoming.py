"""The receiving end of a replication link. It applies each batch as one transaction, in order, and acknowledges it.

The acknowledgement is an Accepted message, and is sent once the batch is on disk together with its *position*, the
sender's etag up to which nothing more is needed. A link that is opened again therefore continues exactly after it. A
batch that cannot be applied ends the link with the reason, and no later one is applied.

The channel's callbacks only queue what arrives, and one task (`_run`) works through it. PROTOCOL.md has the messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import datetime
from typing import Any

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.receipts import add_arrived
from pynori.errors import DiskFull, InvalidArgument, PynoriError
from pynori.replication import messages
from pynori.replication.contents import ContentReceiver
from pynori.replication.lineage import start_position
from pynori.replication.messages import Accepted
from pynori.replication.outgoing import INTERNAL
from pynori.replication.session import Receiver
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import Clock


class IncomingLink:
    """One link from another instance. Belongs to one event loop."""

    def __init__(
        self,
        database: Database,
        hello: dict[str, Any],
        clock: Clock,
        on_conflicts: Callable[[Sequence[str]], None],
        on_end: Callable[[IncomingLink], None],
        own: str,
    ) -> None:
        """Prepare a link for the sender's `hello`, or raise InvalidArgument if that is not acceptable.

        `on_conflicts` gets the ids of documents that a batch has brought into conflict. `own` is the vector of the
        message Own, which tells the sender which cluster-wide transactions this instance applies by itself (see
        PROTOCOL.md).
        """
        source = hello.get("source")
        if not isinstance(source, str) or not source:
            raise InvalidArgument("the sender must state the id of its instance in 'source'")
        if source == database.id:
            raise InvalidArgument(f"the database '{database.name}' cannot replicate to itself")
        self.hello = hello
        self.on_position: Callable[[IncomingLink], None] = lambda link: None  # at the start, and after each batch
        self.source = source
        self.source_node = str(hello.get("node", ""))
        self.source_database = str(hello.get("source_database", ""))
        self.source_url = str(hello.get("url", ""))
        self.opened_at: datetime = clock.now()
        self.batches = 0
        self.stored = 0
        self.ignored = 0
        self.conflicts = 0
        self.position = 0
        self._database = database
        self._on_conflicts = on_conflicts
        self._on_end = on_end
        self._own = own
        self._is_external = hello.get("kind") != INTERNAL
        self._has_work = asyncio.Event()
        self._is_lost = False
        self._receiver: Receiver | None = None
        self._contents = ContentReceiver(database.contents)
        # An Offer or Bytes message, as kind and payload, to which the sender awaits a response.
        self._content_request: tuple[int, bytes] | None = None
        self._receipts = b""  # for the next batch
        self.channel = Channel(self._take, self._lost, self._opened)
        self._task: asyncio.Task[None] | None = None

    async def close(self, reason: str) -> None:
        """End the link; a batch that is being applied is finished first."""
        self._is_lost = True
        self._has_work.set()
        self._refuse(reason)
        if self._task is not None:
            await asyncio.wait({self._task})

    def _opened(self) -> None:
        """Tell the sender what it need not send and where to continue, and start applying batches."""
        try:
            self.position = start_position(self._database, self.hello)
        except PynoriError as error:  # the database has closed since the channel was agreed on
            self._refuse(error.message)
            return
        self._receiver = Receiver(self.position)
        if self._own:
            self.channel.send(messages.OWN, messages.encode_own(self._own))
        self._accept()
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"replication from {self.source_node}")

    def _take(self, kind: int, payload: bytes) -> None:
        """Queue a message of the sender for `_run`. Raise ValueError if it is not expected now."""
        if kind == messages.RECEIPTS and not self._is_external:
            self._receipts = payload
            return
        if (
            kind not in (messages.BATCH, messages.OFFER, messages.BYTES)
            or self._receiver is None
            or self._content_request
        ):
            raise ValueError(f"unexpected frame of kind {kind} from the sender")
        if kind == messages.BATCH:
            self._receiver.take(replace(messages.decode_batch(payload), receipts=self._receipts))
            self._receipts = b""
        else:
            self._content_request = kind, payload
        self._has_work.set()

    def _lost(self, reason: str) -> None:
        self._is_lost = True
        self._has_work.set()
        if self._task is None:
            self._on_end(self)

    def _check_size(self) -> None:
        """Refuse data from another database if this one has reached its size limit.

        Links within the group, and those that fill a new shard, are exempt. Refusing them would hold up deletions too.
        """
        if self._is_external and "successor" not in self.hello:
            self._database.admission.check_size()

    @asynccontextmanager
    async def _room_for(self, size_bytes: int) -> AsyncIterator[None]:
        """Wait until there is disk space for `size_bytes`, and claim it for the block.

        Only a new shard that is being filled ever waits. Raises DiskFull if the link ends during the wait.
        """
        while (neighbours := self._database.neighbours) is not None:
            async with neighbours.claim_room(size_bytes) as has_room:
                if has_room:
                    yield
                    return
            await asyncio.sleep(limits.DISK_WATCH_MS / 1_000)
            if self._is_lost:
                raise DiskFull("the link has ended while it waited for disk space")
        yield

    async def _run(self) -> None:
        """Apply the queued batches and serve the requests about contents, until the link ends."""
        try:
            while not self._is_lost:
                self._has_work.clear()
                await self._apply_all()
                if self._content_request is not None and not self._is_lost:
                    self._check_size()
                    async with self._room_for(len(self._content_request[1])):
                        self.channel.send(messages.WANTED, await self._contents.answer(*self._content_request))
                    self._content_request = None
                await self._has_work.wait()
        except PynoriError as error:
            self._refuse(error.message)
        except Exception as error:
            # A mistake in this program. The sender is told, and tries again.
            log.error("replication", f"the link from {self.source_node} failed: {error}",
                      db=self._database.name, error=error)  # fmt: skip
            self._refuse(f"the receiver failed: {error}")
        finally:
            self._contents.release()
            self.channel.close()
            self._on_end(self)

    async def _apply_all(self) -> None:
        """Store each queued batch in one transaction, and acknowledge it. A large one is prepared in a thread."""
        receiver, database = self._receiver, self._database
        assert receiver is not None
        while (batch := receiver.next()) is not None and not self._is_lost:
            self._contents.check_complete()
            if batch.items:
                self._check_size()
            arguments = (batch.items, self.source, batch.position, batch.vector)
            if len(batch.items) > limits.REPLICATION_INLINE_SIZE_BYTES:
                made = await asyncio.get_running_loop().run_in_executor(None, database.frame_batch, *arguments)
            else:
                made = database.frame_batch(*arguments)
            add_arrived(made, batch.receipts)
            async with self._room_for(len(batch.items)):
                applied = await database.apply_batch(made)
            self._contents.release()
            receiver.done()
            self.batches += 1
            self.stored += applied.stored
            self.ignored += applied.ignored
            self.conflicts += len(applied.conflicts)
            self.position = batch.position
            self._accept()
            if applied.conflicts:
                self._on_conflicts(applied.conflicts)

    def _accept(self) -> None:
        """Tell the sender this instance's position and change vector."""
        accepted = Accepted(self.position, self._database.change_vector)
        self.channel.send(messages.ACCEPTED, messages.encode_accepted(accepted))
        self.on_position(self)

    def _refuse(self, reason: str) -> None:
        """Tell the sender why the link ends, and close it."""
        self.channel.send(messages.REFUSED, messages.encode_refused(reason))
        self.channel.close(reason)
