"""Plays any bytes as a script for both ends of one connection, and checks what each end has heard.

It serves the seeded test in test_scripts.py and the fuzz target `transport`. The first byte chooses TLS and the mode of
the transport, and each further pair of bytes is an action with its argument. Whatever happens, each end hears a prefix
of what the other has written, and the socket is released. If nobody has cut the connection, they hear all of it.
"""

import asyncio
import random
import socket
import ssl
import struct
from functools import partial

import uvloop

from pynori.http.core.compression import compress
from tests.net.modes import MODES
from tests.net.peers import serve, spin_until

TLS_VERSIONS = (None, ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
SIZES = (1, 2, 5, 100, 1_000, 16_383, 16_384, 16_385, 65_536, 65_537, 100_000, 262_144, 262_145, 1_100_000)
NOISE = random.Random(0).randbytes(2 * max(SIZES))
WRITTEN_BYTES_MAX = 4_000_000  # of each end, so that a script is quick
RESET_ON_CLOSE = struct.pack("ii", 1, 0)


class Play:
    """The two ends, and what each has written. The public methods are the actions, and take one byte."""

    def __init__(self, client, server):
        self.client = client
        self.server = server
        self.by_client = bytearray()
        self.by_server = bytearray()
        self.client_has_ended = False
        self.server_has_ended = False
        self.is_cut = False  # Either end may miss bytes.

    def _noise(self, written, choice):
        """Return the next bytes for one end. They depend on their position, so that a loss or a swap shows."""
        size = SIZES[choice % len(SIZES)] if len(written) < WRITTEN_BYTES_MAX else 1
        offset = len(written) % max(SIZES)
        return NOISE[offset : offset + size]

    def _expect(self, data):
        if not self.server_has_ended:
            self.by_server += data

    def client_writes(self, choice):
        if not self.client_has_ended:
            data = self._noise(self.by_client, choice)
            self.by_client += data
            self.client.write(data)

    def client_sends(self, choice):
        self.client.send(SIZES[choice % len(SIZES)])

    def client_receives(self, choice):
        self.client.receive(SIZES[choice % len(SIZES)])

    def server_writes(self, choice):
        data = self._noise(self.by_server, choice)
        self._expect(data)
        changeable = bytearray(data)
        self.server.transport.write(changeable if choice > 200 else data)
        changeable.reverse()

    def server_writes_lines(self, choice):
        data = self._noise(self.by_server, choice)
        self._expect(data)
        step = len(data) // 100 + 1
        self.server.transport.writelines([b"", *(data[start : start + step] for start in range(0, len(data), step))])

    def server_writes_compressed(self, choice):
        body = self._noise(self.by_server, choice)[:50_000] * 2
        compressed = compress(body, b"zstd")
        self._expect(b"size %d:%b" % (len(compressed), compressed))
        self.server.transport.write_compressed(b"size ", b":", body, b"zstd")

    def server_pauses(self, _):
        self.server.pause_reading()

    def server_resumes(self, _):
        self.server.resume_reading()

    def server_sets_limits(self, choice):
        self.server.transport.set_write_buffer_limits(high=SIZES[choice % len(SIZES)] - 1)
        assert self.server.transport.get_write_buffer_size() <= WRITTEN_BYTES_MAX * 3

    def server_acts_on_data(self, choice):
        action = getattr(self, SERVER_ACTIONS[choice % len(SERVER_ACTIONS)])
        self.server.on_data.append(partial(action, choice // len(SERVER_ACTIONS)))

    def server_ends(self, _):
        self.server_has_ended = True
        self.server.transport.write_eof()

    def server_closes(self, _):
        """The kernel resets a connection that is closed with unread input."""
        self.server_has_ended = True
        self.is_cut |= len(self.server.heard) < len(self.by_client) or not self.client_has_ended
        self.server.transport.close()

    def server_aborts(self, _):
        self.server_has_ended = True
        self.is_cut = True
        self.server.transport.abort()

    def client_ends(self, _):
        if not self.client.unsent:
            self.client_has_ended = True
            self.client.end()

    def client_resets(self, _):
        if not self.client.has_heard_end:
            self.is_cut = self.client_has_ended = True
            self.client.is_broken = self.client.has_heard_end = True
            self.client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
            self.client.socket.close()

    def client_damages(self, choice):
        if self.client.tls is not None and self.client.unsent:
            self.is_cut = True
            self.client.unsent[choice * 31 % len(self.client.unsent)] ^= 1 << choice % 8

    async def finish(self):
        """Let both ends say and hear the rest, and close."""
        client, server = self.client, self.server
        server.resume_reading()
        await spin_until(
            lambda: not client.unsent or client.is_broken or server.is_lost,
            client.send,
            client.receive,
            server.resume_reading,
        )
        self.client_has_ended = True
        client.end()
        await spin_until(lambda: server.has_heard_end or server.is_lost, client.receive, server.resume_reading)
        server.transport.close()
        await spin_until(lambda: server.is_lost and client.has_heard_end, client.receive)
        assert self.by_client.startswith(server.heard)
        assert self.by_server.startswith(client.heard)
        if not self.is_cut:
            assert server.failure is None
            assert len(client.heard) == len(self.by_server)
            assert self.server_has_ended or len(server.heard) == len(self.by_client)


HARMLESS_SERVER_ACTIONS = (
    "server_writes",
    "server_writes_lines",
    "server_writes_compressed",
    "server_pauses",
    "server_resumes",
    "server_sets_limits",
)
SERVER_ACTIONS = (*HARMLESS_SERVER_ACTIONS * 3, "server_ends", "server_closes", "server_aborts")
HARMLESS_ACTIONS = (
    *HARMLESS_SERVER_ACTIONS,
    "server_resumes",
    "server_acts_on_data",
    *("client_writes", "client_sends", "client_receives", "loop_runs") * 3,
)
ENDING_ACTIONS = ("server_ends", "server_closes", "server_aborts", "client_ends", "client_resets", "client_damages")
ACTIONS = (*HARMLESS_ACTIONS * 12, *ENDING_ACTIONS)


def random_script(seed):
    return random.Random(seed).randbytes(161)


async def play(script, may_end_early=True):
    """Play one script, and return its `Play`. Without `may_end_early`, the actions that end a direction do nothing."""
    mode = list(MODES)[script[0] % len(MODES)]
    tls_version = TLS_VERSIONS[script[0] // len(MODES) % len(TLS_VERSIONS)]
    async with serve(mode, tls_version) as served:
        game = Play(*await served.connect())
        if not may_end_early:
            for action in ENDING_ACTIONS:
                setattr(game, action, lambda _: None)
        for code, choice in zip(script[1::2], script[2::2], strict=False):
            action = ACTIONS[code % len(ACTIONS)]
            if action == "loop_runs":
                for _ in range(1 + choice % 3):
                    await asyncio.sleep(0)
            else:
                getattr(game, action)(choice)
        await game.finish()
        assert served.network.socket_count == 0
    return game


async def greet(script):
    """Send the rest of the bytes in the place of a handshake. They get no protocol, and their socket is released."""
    async with serve(list(MODES)[script[0] % len(MODES)], ssl.TLSVersion.TLSv1_3) as served:
        client = served.dial()
        client.tls = None
        client.unsent[script[1] * 2 :] = script[2:]  # They replace the end of a real hello, or follow it.
        await client.exchange_until(lambda: not client.unsent or client.is_broken)
        client.end()
        await client.exchange_until(lambda: client.has_heard_end and served.network.socket_count == 0)
        assert served.protocols == []


def transport(data: bytes) -> None:
    """Any script loses and changes no byte, and any bytes in the place of a handshake harm nothing."""
    if len(data) >= 2:
        uvloop.run(greet(data) if data[0] >= 216 else play(data))
