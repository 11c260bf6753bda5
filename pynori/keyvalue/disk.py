"""The disk of a host: the log-structured stores of an environment of its own.

Writes go to memory on the event loop. A sync runs on a thread of the engine, which wakes the loop through a `Wake`.
When compaction falls behind, syncs are reported later and later, so that callers slow down before writes must stop.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

from pynori_core.base import DiskError, DiskFull, EngineError, Poisoned, UnknownOutcome
from pynori_core.keyvalue import Syncs
from pynori_core.lsm import Batch, Scan, Stores
from pynori_core.storage import Env

from pynori import limits
from pynori.cluster.consensus.store import encrypt_store
from pynori.cluster.recovery.folder_marks import carry_mark
from pynori.keyvalue.replicas import NODE_STORE
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from pynori.runtime.files import filesystem
from pynori.runtime.files.replacement import finish_replacement
from pynori.runtime.system.host import Wake
from pynori.security.keys import Key

_ROUND_KEY = b"sync"
_PRESSURE_STALL = 1_000  # the value of `Syncs.pressure` at which compaction is so far behind that writes must stop


class LsmDisk:
    """Implements the `Disk` protocol of `types.py`, which documents its methods.

    `round_number` counts the syncs that have become durable, and keeps rising across restarts. `on_durable` is called
    with each new number before the host is told of the sync.
    """

    def __init__(self, env: Env, lsm: Stores) -> None:
        self.env, self.lsm = env, lsm
        self.batch = Batch()
        self.get = lsm.get
        self.peek = partial(lsm.get, wait=False)
        self.round_number = int.from_bytes(lsm.get(NODE_STORE, _ROUND_KEY) or b"", "little")
        self.on_durable: Callable[[int], object] = lambda number: None
        self._wake = Wake()
        self.syncs = Syncs(lsm, self._wake.writer)
        self._synced: Callable[[EngineError | None], None] = lambda error: None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._warming: set[asyncio.Future[bytes | None]] = set()
        self._is_closed = False

    @classmethod
    def open(cls, directory: Path | None, key: Key | None = None, **options: int) -> LsmDisk:
        """Open or create the stores in `directory`, or in memory if it is None. Blocks.

        `options` are passed to `Stores`. With a key, unencrypted files are first replaced with an encrypted copy.
        """
        if directory is not None and filesystem.exists(directory):
            finish_replacement(directory)
            if key is not None:
                encrypt_store(directory, key, _copy)
        if directory is None:
            env = Env.create(None)
        else:
            env = (Env.open if filesystem.exists(directory) else Env.create)(str(directory), key=key)
        with contextlib.ExitStack() as opened:
            opened.callback(env.close)
            disk = cls(env, opened.enter_context(Stores(env, **options)))
            opened.pop_all()
        return disk

    def write(self) -> None:
        self.lsm.write(self.batch, sync=False, wait=False)
        self.batch.clear()

    def listen(self, synced: Callable[[EngineError | None], None]) -> None:
        self._synced, self._loop = synced, asyncio.get_running_loop()
        self._loop.add_reader(self._wake.reader, self._woken)

    def sync(self) -> None:
        assert self._loop is not None
        self.batch.put(NODE_STORE, _ROUND_KEY, (self.round_number + 1).to_bytes(8, "little"))
        try:
            position = self.lsm.write(self.batch, sync=False, wait=False)
        except EngineError as error:
            self._loop.call_soon(self._synced, error)
            return
        self.batch.clear()
        self.syncs.start(position)

    def _woken(self) -> None:
        """Report a finished sync to the listener, with a delay that grows as compaction falls behind."""
        assert self._loop is not None
        self._wake.clear()
        if (failure := self.syncs.take_failure()) is not None:
            self._synced(failure)
            return
        self.round_number += 1
        self.on_durable(self.round_number)
        if pressure := self.syncs.pressure():
            delay_s = limits.SHARD_THROTTLE_MS / 1_000 * (pressure / _PRESSURE_STALL) ** 2
            self._loop.call_later(delay_s, self._synced, None)
        else:
            self._synced(None)

    def is_stalled(self) -> bool:
        return self.syncs.pressure() >= _PRESSURE_STALL

    def warm(self, store: int, key: bytes, then: Callable[[], object]) -> None:
        def fetched(future: asyncio.Future[bytes | None]) -> None:
            self._warming.discard(future)
            if future.cancelled() or self._is_closed:
                return
            future.exception()  # Discard any error here. `then` repeats the read, and gets the error itself.
            # Let the repeated read block if it must, so that it cannot fail as cold a second time.
            peek, self.peek = self.peek, partial(self.lsm.get)
            try:
                then()
            finally:
                self.peek = peek

        assert self._loop is not None
        future = self._loop.run_in_executor(None, self.lsm.get, store, key)
        self._warming.add(future)
        future.add_done_callback(fetched)

    def scan(self, store: int, start: bytes, end: bytes, *, reverse: bool = False) -> Scan:
        return self.lsm.scan(store, start, end, reverse=reverse)

    async def close(self) -> None:
        """Close the files. The host must have been closed first."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._loop is not None:
            self._loop.remove_reader(self._wake.reader)
        if self._warming:
            await asyncio.wait(self._warming)
        await asyncio.get_running_loop().run_in_executor(None, self._close)

    def _close(self) -> None:
        self.syncs.close()
        self._wake.close()
        for resource in (self.lsm, self.env):
            with contextlib.suppress(DiskError, DiskFull, Poisoned, UnknownOutcome):  # acknowledged writes are synced
                resource.close()


def _copy(directory: Path, copy: Path, key: Key) -> None:
    """Copy all stores in `directory` to a new environment in `copy`, which is encrypted with `key`."""
    with (
        Env.open(str(directory)) as old_env,
        Stores(old_env) as old,
        Env.create(str(copy), key=key) as new_env,
        Stores(new_env) as new,
    ):
        batch, size_bytes = Batch(), 0
        for store in old.stores():
            with old.scan(store) as cursor:
                for name, value, _ in cursor:
                    batch.put(store, name, value)
                    size_bytes += len(name) + len(value) + limits.SHARD_ITEM_OVERHEAD_BYTES
                    if size_bytes >= limits.SHARD_PART_SIZE_BYTES:
                        new.write(batch, sync=False)
                        batch, size_bytes = Batch(), 0
        new.write(batch)
        new.flush()  # or the first start would replay a long journal
    carry_mark(directory, copy)
