"""A server in memory, on a free port of loopback, in a thread of this process."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterator

import uvloop

from pynori.api.closing import Closing
from pynori.client.http import HttpClient, with_query
from pynori.config import Settings
from pynori.http import listen
from pynori.runtime.address import SERVER, Address
from pynori.runtime.loop_thread import LoopThread
from pynori.server.server import Server


class LocalServer(Closing):
    """It answers at `url` until `close`, and leaves no file."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        with contextlib.ExitStack() as started:
            thread = started.enter_context(contextlib.closing(LoopThread("server", uvloop.new_event_loop())))
            server = thread.run(Server.start(Settings(run_in_memory=True)))
            started.callback(lambda: thread.run(server.stop()))
            listener = thread.run(listen(server, Address(SERVER.scheme, SERVER.host, 0)))
            started.callback(thread.loop.call_soon_threadsafe, listener.close)
            self.url = str(listener.address)
            thread.loop.call_soon_threadsafe(server.announce, self.url, "")
            self._started = started.pop_all()

    def close(self) -> None:
        self._started.close()

    @contextlib.contextmanager
    def database(self) -> Iterator[str]:
        """The name of a new, empty database, which the end of the block deletes."""
        name = f"test-{next(self._numbers)}"
        with HttpClient(self.url) as client:
            client.call("PUT", with_query("/admin/databases", name=name), {"DatabaseName": name})
        try:
            yield name
        finally:
            with HttpClient(self.url) as client:
                client.call("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})
