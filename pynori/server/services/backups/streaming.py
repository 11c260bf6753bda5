"""Sends a full backup of a database as a stream (`backup/streams.py`), for `pynori copy`.

It is not a backup of any task, so it has no status and leaves nothing on the server.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Collection

from pynori.backup.cancellable_work import Check, in_own_thread, wait_on_loop
from pynori.backup.streams import END, Sender
from pynori.cluster.model.sharding import plain_name
from pynori.errors import OperationCanceled, Unavailable
from pynori.runtime.scheduling import jobs
from pynori.security.keys import Key
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.services.backups.run import Node, delivery_of
from pynori.server.services.backups.source import doubt_about
from pynori.server.tasks.backups.definition import Configuration
from pynori.sharding.shards import Shards

_FRAMES_WAITING_MAX = 4  # Each has up to a megabyte.


async def stream_backup(
    node: Node, opened: OpenDatabase, key: Key | None, omitted_fields: Collection[str]
) -> AsyncGenerator[bytes]:
    """Yield the stream. Its files are encrypted with `key`, and their record lacks `omitted_fields`."""
    if doubt := doubt_about(opened, node.state):
        raise Unavailable(f"a copy from node {node.state.node_tag} may be incomplete, because {doubt}")
    loop = asyncio.get_running_loop()
    frames: asyncio.Queue[bytes] = asyncio.Queue(_FRAMES_WAITING_MAX)
    configuration = Configuration("Backup", {}, "UseProvidedKey" if key else "", key, False, (), includes_secrets=True)
    shards = Shards(node.network, plain_name(opened.name))
    job = jobs.Job(opened.name)
    errors: list[Exception] = []

    async def write() -> None:
        delivery = delivery_of(node, opened, shards, configuration, "", omitted_fields)

        def work(check: Check) -> None:
            sender = Sender(lambda frame: wait_on_loop(frames.put(frame), loop, check))
            job.step(lambda: delivery.make(sender, True, None, False))

        await in_own_thread(work)

    async def run() -> None:
        try:
            await shards.retrying(write)
        except Exception as error:  # The request reports it.
            errors.append(error)

    # The database ends its runs before it closes.
    writing = opened.backups.runs.start(f"copy of {opened.name}", run())
    try:
        while not (writing.done() and frames.empty()):
            getting = asyncio.ensure_future(frames.get())
            try:
                await asyncio.wait((getting, writing), return_when=asyncio.FIRST_COMPLETED)
            finally:
                getting.cancel()
            if getting.done() and not getting.cancelled():
                yield getting.result()
        if writing.cancelled():
            raise OperationCanceled("the database was closed during its copy")
        if errors:
            raise errors[0]
        yield END
    finally:
        job.cancel(OperationCanceled("the copy was stopped"))
        writing.cancel()
