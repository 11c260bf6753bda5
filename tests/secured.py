"""For tests of secured servers: certificates that are made once a run, and a server in the test's event loop."""

from __future__ import annotations

import asyncio
import http.client
import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

from pynori.config import Settings
from pynori.http.connection.listener import Listener, listen
from pynori.runtime.net.address import Address
from pynori.security.contexts import new_context, trust
from pynori.security.credentials import Credential
from pynori.security.issuing import issue, make_authority
from pynori.server.server import Server

HOSTS = ("localhost", "127.0.0.1")


class Certificates:
    """An authority and what it issues. A client that shows `server` is cluster admin; `admin` is not registered."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.authority = make_authority("Authority of the tests")
        self.server = self.client("localhost", hosts=HOSTS)
        self.admin = self.client("admin")
        self.authority_path = folder / "authority.crt"
        self.authority_path.write_bytes(self.authority.certificate.pem)
        self.server_path = self.path(self.server)
        self.server_pfx_path = folder / "server.pfx"
        self.server_pfx_path.write_bytes(self.server.pfx())
        self.settings: dict[str, Any] = {"server_url": "https://127.0.0.1:0", "certificate_path": self.server_pfx_path}
        self.arguments = ("--url=https://127.0.0.1:0", f"--Security.Certificate.Path={self.server_pfx_path}")

    def client(self, name: str, **keywords: Any) -> Credential:
        """A new credential from the authority. keywords: those of `issue`."""
        return issue(name, self.authority, **keywords)

    def path(self, credential: Credential) -> Path:
        """A PEM file with certificate and key."""
        path = self._folder / f"{credential.certificate.thumbprint}.pem"
        if not path.exists():
            path.write_bytes(credential.pem())
        return path

    def context(self, credential: Credential | None) -> ssl.SSLContext:
        """For a client that trusts the authority."""
        context = new_context(credential.pem() if credential else None)
        trust(context, [self.authority.certificate.der])
        return context


def call(url: str, context: ssl.SSLContext, method: str, target: str, body: Any = None) -> tuple[int, bytes]:
    """Status and body of one request on a new connection. body: bytes as they are, anything else as JSON."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    address = Address.parse(url)
    with closing(http.client.HTTPSConnection(address.host, address.port, timeout=60, context=context)) as connection:
        connection.request(method, target, data)
        response = connection.getresponse()
        return response.status, response.read()


class SecuredServer:
    def __init__(self, server: Server, listener: Listener, certificates: Certificates) -> None:
        self.server = server
        self.listener = listener
        self.url = str(listener.address)
        self._certificates = certificates

    async def call(self, method: str, target: str, body: Any = None, credential: Any = ...) -> tuple[int, bytes]:
        """One request. credential: None shows no certificate; the default is the server's own."""
        context = self._certificates.context(self.server.tls.credential if credential is ... else credential)
        return await asyncio.to_thread(call, self.url, context, method, target, body)


@asynccontextmanager
async def secured_server(certificates: Certificates, **settings: Any) -> AsyncIterator[SecuredServer]:
    """A server without databases; in memory, unless it gets a `data_dir`."""
    server = await Server.start(Settings(run_in_memory="data_dir" not in settings, **certificates.settings | settings))
    try:
        with closing(await listen(server, Address.parse(server.settings.server_url))) as listener:
            server.announce(str(listener.address), "")
            yield SecuredServer(server, listener, certificates)
    finally:
        await server.stop()
