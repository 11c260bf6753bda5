"""A server in memory, on a free port of loopback, in a thread of this process."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import tempfile
from collections.abc import Iterator
from pathlib import Path

import uvloop

from pynori.api.closing import Closing
from pynori.api.options import Options
from pynori.client.http import HttpClient, with_query
from pynori.client.tls import client_tls
from pynori.config import Settings, load
from pynori.http import listen
from pynori.runtime.net.address import SERVER, Address
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.scheduling.loop_thread import LoopThread
from pynori.runtime.system.extras import require_certificate_support
from pynori.server.server import Server

# The tests share this process with the server, and may keep it from running for seconds.
OPERATION_TIMEOUT_SECONDS = 120


class LocalServer(Closing):
    """An in-memory server in a thread of this process, for tests. It runs until `close` and leaves no files.

    Attributes:
        url: The server's address.
        certificate: The administrator's PEM file if the server is secured, otherwise `None`.
        authority: The CA file that clients must trust if the server is secured, otherwise `None`.
    """

    def __init__(self, secured: bool = False) -> None:
        self.certificate: str | None = None
        self.authority: str | None = None
        self._tls: ClientTls | None = None
        self._numbers = itertools.count(1)
        with contextlib.ExitStack() as started:
            settings, address = Settings(run_in_memory=True), Address(SERVER.scheme, SERVER.host, 0)
            if secured:
                folder = started.enter_context(tempfile.TemporaryDirectory(prefix="pynori-"))
                settings, address = self._make_certificates(Path(folder)), address.secure()
            settings = dataclasses.replace(settings, operation_timeout_seconds=OPERATION_TIMEOUT_SECONDS)
            thread = started.enter_context(contextlib.closing(LoopThread("server", uvloop.new_event_loop())))
            server = thread.run(Server.start(settings))
            started.callback(lambda: thread.run(server.stop()))
            listener = thread.run(listen(server, address))
            started.callback(thread.loop.call_soon_threadsafe, listener.close)
            self.url = str(listener.address)
            thread.loop.call_soon_threadsafe(server.announce, self.url, "")
            self._started = started.pop_all()

    def _make_certificates(self, folder: Path) -> Settings:
        require_certificate_support("A secured server")
        from pynori.security.starter_set import StarterSet

        files = StarterSet(folder)
        files.create()
        self.certificate, self.authority = str(files.admin), str(files.authority)
        self._tls = client_tls(Options(certificate=self.certificate, authority=self.authority), ())
        return load([f"--settings={files.settings}", "--RunInMemory"], {}).settings

    def close(self) -> None:
        """Stop the server."""
        self._started.close()

    @contextlib.contextmanager
    def database(self, shards: int = 0) -> Iterator[str]:
        """Create an empty database, yield its name, and delete it at the end of the `with` block.

        Args:
            shards: The number of its shards. By default it is not sharded.
        """
        name = f"test-{next(self._numbers)}"
        sharding: object = {"Shards": {str(number): {} for number in range(shards)}} if shards else None
        with HttpClient(self.url, tls=self._tls) as client:
            client.call("PUT", with_query("/admin/databases", name=name), {"DatabaseName": name, "Sharding": sharding})
        try:
            yield name
        finally:
            with HttpClient(self.url, tls=self._tls) as client:
                client.call("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})
