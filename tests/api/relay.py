"""A relay before a node: it counts requests, delays them, and loses answers."""

import asyncio
import contextlib


class Relay:
    def __init__(self) -> None:
        self.requests: list[bytes] = []  # the first line of each, with the status of its answer behind it
        self.delay_s = 0.0
        self.lose = ""  # "request" or "answer": of the next batch
        self.is_cut = False  # for clients; nodes still reach each other
        self.on_loss = lambda: None

    async def start(self, port: int) -> None:
        self.port = port
        self.server = await asyncio.start_server(self._connected, "127.0.0.1", 0)
        self.url = f"http://127.0.0.1:{self.server.sockets[0].getsockname()[1]}"

    def count(self, part: bytes) -> int:
        return sum(part in each for each in self.requests)

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        line = b""

        async def loses(what: str) -> bool:
            if self.lose != what or b"/bulk_docs" not in line:
                return False
            self.lose = ""
            await asyncio.to_thread(self.on_loss)
            return True

        async def to_node() -> None:
            nonlocal line
            with contextlib.suppress(OSError), contextlib.closing(node_writer):
                while data := await reader.read(65_536):
                    if data.startswith((b"GET /databases", b"POST /databases", b"GET /topology")):
                        line = data.partition(b"\r")[0]
                        await asyncio.sleep(self.delay_s)
                        if self.is_cut or await loses("request"):
                            return
                    node_writer.write(data)

        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(writer):
            node_reader, node_writer = await asyncio.open_connection("127.0.0.1", self.port)
            asking = asyncio.create_task(to_node())
            while (data := await node_reader.read(65_536)) and not await loses("answer"):
                if line:
                    self.requests.append(line + data[8:12])
                    line = b""
                writer.write(data)
            asking.cancel()
