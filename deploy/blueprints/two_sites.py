"""Two sites 80 ms apart, each a cluster of its own, which replicate to each other. Failover to the second, and back.

Each site is one node here. Writes are acknowledged locally, so the last ones of a lost site arrive when it returns.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import threading
import time
import urllib.request

from local import Node, nodes, run, wait_until

import pynori

ONE_WAY_S = 0.040


class SlowLink:
    """An address that leads to a node, with the latency of a long distance."""

    def __init__(self, node: Node) -> None:
        self.is_cut = False
        self._port = int(node.address.rpartition(":")[2])
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=asyncio.run, args=(self._serve(),), daemon=True).start()

    async def _serve(self) -> None:
        await (await asyncio.start_server(self._connect, sock=self._listener)).serve_forever()

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self._port)
            await asyncio.gather(self._carry(reader, far_writer), self._carry(far_reader, writer))

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            while (data := await reader.read(1 << 20)) and not self.is_cut:
                await asyncio.sleep(ONE_WAY_S)
                writer.write(data)


def replicate(source: Node, target_url: str) -> None:
    connection = {"Type": "Raven", "Name": "other site", "Database": "Shop", "TopologyDiscoveryUrls": [target_url]}
    task = {"Watcher": {"ConnectionStringName": "other site", "Name": "to the other site"}}
    for method, path, body in (("PUT", "connection-strings", connection), ("POST", "tasks/external-replication", task)):
        url = f"{source.url}/databases/Shop/admin/{path}"
        print(f"$ curl -X {method} {url} -d '{json.dumps(body)}'")
        urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), method=method)).close()


def put(site: Node, id: str) -> None:
    with pynori.open(f"{site.url}/Shop") as db:
        db.collection("Orders").put({"site": site.folder.name}, id=id)


def ids(site: Node) -> set[str]:
    with pynori.open(f"{site.url}/Shop") as db:
        return set(db.query("from Orders").ids)


with nodes("east", "west") as (east, west):
    to_east, to_west = SlowLink(east), SlowLink(west)
    for site in (east, west):
        site.start()
    for site in (east, west):
        site.wait()
        run("database", "create", "Shop", "--url", site.url)
    replicate(east, to_west.url)
    replicate(west, to_east.url)
    for name, url in (("local", east.url), ("remote", to_west.url)):
        began = time.monotonic()
        urllib.request.urlopen(f"{url}/health/quick").close()
        print(f"A {name} request takes {(time.monotonic() - began) * 1e3:.0f} ms.")
    put(east, "orders/1")
    wait_until("the west has the order", lambda: ids(west) == {"orders/1"})

    print("The east takes one more order that it cannot send, and is lost.")
    to_west.is_cut = True
    put(east, "orders/2")
    east.kill()
    to_west.is_cut = False
    put(west, "orders/3")
    wait_until("the west serves without the last order", lambda: ids(west) == {"orders/1", "orders/3"})

    print("The east returns. The application moves back when it has caught up.")
    east.start()
    wait_until("both sites have all orders", lambda: ids(east) == ids(west) == {"orders/1", "orders/2", "orders/3"})
    put(east, "orders/4")
    wait_until("the west follows again", lambda: "orders/4" in ids(west))
