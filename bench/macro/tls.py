"""What TLS costs a server: the same requests without it and with it, in turn in one run.

    python bench/macro/tls.py [--ravendb COMMAND] [--seconds 1] [--rounds 3]

COMMAND starts RavenDB, and takes its settings. wrk shows no client certificate, and this client is slower than the
servers, so a cell is the server's processor time for one request: the median, after a round that warms up. Both sides
have an RSA key of 2048 bits.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import shlex
import ssl
import statistics
import subprocess
import sys
import tempfile
import time

import httptools
import uvloop
from harness import document, free_port, processor_seconds

from pynori.runtime.system.resources import private_bytes
from pynori.security.contexts import new_context, trust
from pynori.security.issuing import issue, rsa_key

CONNECTIONS = 32
IDLE_CONNECTIONS = 500


def request(method: str, path: str, body: str = "") -> bytes:
    length = f"Content-Length: {len(body)}\r\n" if body else ""
    return f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{length}\r\n{body}".encode()


GET = request("GET", "/databases/bench/docs?id=a")
FILE = "/databases/bench/attachments?id=b&name=file"
SETUP = (
    request("PUT", "/admin/databases?name=bench", '{"DatabaseName":"bench"}'),
    request("PUT", "/databases/bench/docs?id=b", "{}"),
    request("PUT", FILE, "x" * 2**20),
)
# The request, and whether it keeps its connection.
WORKLOADS = {
    "PUT, 1 KB": (request("PUT", "/databases/bench/docs?id=a", document(1_024)), True),
    "GET, 1 KB": (GET, True),
    "attachment, 1 MB": (request("GET", FILE), True),
    "new connection and GET": (GET, False),
}


class Client(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport, self.parser = transport, httptools.HttpResponseParser(self)

    def data_received(self, data: bytes) -> None:
        self.parser.feed_data(data)

    def on_message_complete(self) -> None:
        self.status.set_result(self.parser.get_status_code())

    async def ask(self, data: bytes) -> None:
        self.status = asyncio.get_running_loop().create_future()
        self.transport.write(data)
        if (status := await self.status) >= 300:
            raise SystemExit(f"{data[:60]!r}: {status}")


class Server:
    def __init__(self, command: list[str], context: ssl.SSLContext | None, stack: contextlib.ExitStack) -> None:
        self.port, self.context = free_port(), context
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        words = [f"--ServerUrl={'https' if context else 'http'}://127.0.0.1:{self.port}", f"--DataDir={folder}"]
        self.process = stack.enter_context(subprocess.Popen([*command, *words], stdout=subprocess.PIPE, text=True))
        stack.callback(self.process.kill)

    async def prepare(self) -> None:
        if not any("Server available" in line for line in self.process.stdout):
            raise SystemExit(f"it did not start: {self.process.args}")
        for data in SETUP:
            (await self.connect(data)).transport.close()

    async def connect(self, first: bytes) -> Client:
        _, client = await asyncio.get_running_loop().create_connection(Client, "127.0.0.1", self.port, ssl=self.context)
        await client.ask(first)
        return client

    def processor_us(self) -> float:
        return processor_seconds(self.process.pid) * 1e6

    async def cost_us(self, data: bytes, keeps: bool, seconds: float) -> float:
        async def repeat(client: Client) -> int:
            count = 0
            while time.monotonic() < deadline:
                if keeps:
                    await client.ask(data)
                else:
                    (await self.connect(data)).transport.close()
                count += 1
            client.transport.close()
            return count

        clients = await asyncio.gather(*(self.connect(data) for _ in range(CONNECTIONS)))
        before, deadline = self.processor_us(), time.monotonic() + seconds
        count = sum(await asyncio.gather(*map(repeat, clients)))
        return (self.processor_us() - before) / count

    async def connection_kb(self) -> float:
        before = private_bytes(self.process.pid)
        clients = [await self.connect(request("GET", "/build/version")) for _ in range(IDLE_CONNECTIONS)]
        grown = private_bytes(self.process.pid) - before
        for client in clients:
            client.transport.close()
        return grown / len(clients) / 1_024


async def compare(name: str, command: list[str], seconds: float, rounds: int) -> None:
    credential = issue("localhost", None, hosts=["localhost", "127.0.0.1"], key=rsa_key())
    context = new_context(credential.pem())
    trust(context, [credential.certificate.der])
    with contextlib.ExitStack() as stack, tempfile.NamedTemporaryFile(suffix=".pfx", buffering=0) as file:
        file.write(credential.pfx())
        secured = [*command, f"--Security.Certificate.Path={file.name}"]
        servers = Server(command, None, stack), Server(secured, context, stack)
        for server in servers:
            await server.prepare()
        print(f"{name:26} {'plain':>11} {'TLS':>11}")
        print(f"{'idle connection':26}", *[f"{await server.connection_kb():8.0f} KB" for server in servers])
        for title, workload in WORKLOADS.items():
            costs = [[await server.cost_us(*workload, seconds) for server in servers] for _ in range(rounds + 1)]
            medians = map(statistics.median, zip(*costs[1:], strict=True))
            print(f"{title:26}", *(f"{each:8.1f} µs" for each in medians), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ravendb")
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    uvloop.run(compare("Pynori", [sys.executable, "-m", "pynori", "serve"], options.seconds, options.rounds))
    if options.ravendb:
        uvloop.run(compare("RavenDB", shlex.split(options.ravendb), options.seconds, options.rounds))


if __name__ == "__main__":
    main()
