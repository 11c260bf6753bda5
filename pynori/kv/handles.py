"""The thread in which a blocking client runs its asyncio client, and the scans, watches and locks that use it."""

from __future__ import annotations

import asyncio
import os
import threading
from collections import deque
from collections.abc import Coroutine
from concurrent.futures import CancelledError
from typing import Any, Protocol, TypeVar

import uvloop

from pynori.errors import InvalidArgument
from pynori.kv.aio import AsyncClient
from pynori.kv.lock import AsyncLock
from pynori.kv.streams import AsyncScan, AsyncWatch
from pynori.kv.values import Entry, Event

Result = TypeVar("Result")


class ClientThread:
    """An event loop with its client, in the process that has started it."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.process_id = os.getpid()
        self._loop = uvloop.new_event_loop()
        self._lock = threading.RLock()  # a finalizer may run anywhere
        self._is_stopped = False
        self._thread = threading.Thread(target=self._serve, name="pynori-kv", daemon=True)
        self._thread.start()

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine on the client's event loop, and block until it has returned."""
        if self.process_id != os.getpid():
            work.close()
            raise InvalidArgument("a scan, watch, lock, lease or transaction belongs to the process that has made it")
        with self._lock:
            if self._is_stopped:
                work.close()
                raise InvalidArgument("the client is closed")
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except CancelledError:
            raise InvalidArgument("the client was closed during the call") from None
        finally:
            future.cancel()  # after Ctrl-C

    def stop(self) -> None:
        if self.process_id != os.getpid() or self._is_stopped:
            return
        with self._lock:
            was_stopped = self._is_stopped
            self._is_stopped = True
        if not was_stopped:
            self._loop.call_soon_threadsafe(self._loop.stop)
        if threading.current_thread() is not self._thread:
            self._thread.join()

    @property
    def is_stopped(self) -> bool:
        return self._is_stopped

    def _serve(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:  # it cancels what is left
            runner.get_loop().run_forever()
            runner.run(self.client.close())


class Owner(Protocol):
    """A blocking client. What it has made keeps a reference to it, since an unreferenced client closes."""

    def current_thread(self) -> ClientThread: ...


class Scan:
    """The entries of a prefix in byte order, read a page at a time."""

    def __init__(self, client: Owner, thread: ClientThread, scan: AsyncScan) -> None:
        self._client, self._thread, self._scan = client, thread, scan
        self._entries = deque[Entry]()

    @property
    def resume_token(self) -> bytes:
        """Once iteration has begun, a token for `watch(prefix=...)` that misses no change after the scan."""
        return self._scan.resume_token

    def __iter__(self) -> Scan:
        return self

    def __next__(self) -> Entry:
        if not self._entries:
            self._entries.extend(self._thread.run(self._scan.next_page()))
        if not self._entries:
            raise StopIteration
        return self._entries.popleft()


class Watch:
    """The changes of a key or a prefix. After a failure it continues on another node, without a gap or a repetition."""

    def __init__(self, client: Owner, thread: ClientThread, watch: AsyncWatch) -> None:
        self._client, self._thread, self._watch = client, thread, watch

    @property
    def resume_token(self) -> bytes:
        """Continues after the events that were returned. Those of the current group may come again."""
        return self._watch.resume_token

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        if (event := self.next()) is None:
            raise StopIteration
        return event

    def next(self, timeout: float | None = None) -> Event | None:
        """The next event; None after `timeout` seconds, or when the watch is closed."""
        try:
            return self._thread.run(self._watch.next(timeout))
        except InvalidArgument:
            if self._thread.is_stopped:
                return None
            raise

    def close(self) -> None:
        """End the watch, also from another thread."""
        if not self._thread.is_stopped:
            self._thread.run(self._watch.close())


class Lock:
    """A lock that is renewed in the background while it is held. It is not reentrant."""

    def __init__(self, client: Owner, thread: ClientThread, lock: AsyncLock) -> None:
        self._client, self._thread, self._lock = client, thread, lock

    @property
    def token(self) -> int:
        """The fencing token: higher than that of every earlier holder of this lock."""
        return self._lock.token

    @property
    def key(self) -> bytes:
        """The key under which the lock is stored."""
        return self._lock.key

    @property
    def namespace(self) -> str:
        """The name of the key's namespace; empty for a hashed key."""
        return self._lock.namespace

    @property
    def held(self) -> bool:
        """Whether the lock is certainly still held."""
        return self._lock.held

    def __enter__(self) -> Lock:
        self._thread.run(self._lock.__aenter__())
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._thread.run(self._lock.__aexit__(kind, error, traceback))

    def acquire(self, timeout: float | None = None) -> bool:
        """Wait for the lock, for at most `timeout` seconds if that is given. Returns whether it is held."""
        return self._thread.run(self._lock.acquire(timeout))

    def release(self) -> None:
        """Give the lock up. Raises: LockLost, if it had been lost before."""
        self._thread.run(self._lock.release())
