"""The transport's promises beyond the bytes: bounded memory, fairness, failures and its end."""

import asyncio
import fcntl
import gc
import os
import resource
import socket
import ssl
import termios
from functools import partial

import pytest
import uvloop

from pynori.config import Settings
from pynori.http.connection.network import create_network
from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import listen
from tests.net.modes import MODES
from tests.net.peers import Recorder, serve, spin_until
from tests.waiting import until, wait_until

READ_BYTES_MAX = 262_144 + 16_384  # one read, and the record that it completes
every_mode = pytest.mark.parametrize("mode", MODES)
with_and_without_tls = pytest.mark.parametrize("tls", [None, ssl.TLSVersion.TLSv1_3], ids=["plain", "TLS"])


class Echo(Recorder):
    def data_received(self, data):
        super().data_received(data)
        self.transport.write(data)


async def ping(client):
    size = len(client.heard)
    client.write(b"?")
    await client.exchange_until(lambda: len(client.heard) > size)


def fill(client):
    """Send until the socket takes no more."""
    size = -1
    while size != len(client.unsent):
        size = len(client.unsent)
        client.send()


def was_read(client, server):
    """Return whether the server's poller has taken all that the client has sent."""
    unacknowledged = fcntl.ioctl(client.socket, termios.TIOCOUTQ, bytes(4))
    unread = fcntl.ioctl(server.transport.get_extra_info("socket").fileno(), termios.FIONREAD, bytes(4))
    return unacknowledged == unread == bytes(4)


def open_descriptors():
    return len(os.listdir("/proc/self/fd"))


@every_mode
@with_and_without_tls
def test_a_paused_socket_holds_its_client_back_and_others_are_served(mode, tls):
    async def main():
        async with serve(mode, tls) as served:
            flooder, flooded = await served.connect()
            flooded.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 262_144)
            flooder.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 262_144)
            served.create_protocol = Echo
            other, _ = await served.connect()
            assert flooded.transport.is_reading()
            flooded.pause_reading()
            assert not flooded.transport.is_reading()
            flooder.write(bytes(8_000_000))
            for _ in range(50):
                fill(flooder)
                await ping(other)
            assert flooded.heard == b""
            assert len(flooder.unsent) > 6_000_000
            flooded.on_data.append(flooded.pause_reading)
            flooded.resume_reading()
            assert flooded.heard == b""  # No protocol is called from within a call of its transport.
            await spin_until(lambda: flooded.heard)
            assert len(flooded.heard) <= READ_BYTES_MAX
            flooded.resume_reading()
            await flooder.exchange_until(lambda: len(flooded.heard) == 8_000_000)

    uvloop.run(main())


@every_mode
@with_and_without_tls
def test_a_client_that_does_not_read_pauses_its_writer_at_once(mode, tls):
    async def main():
        async with serve(mode, tls) as served:
            client, server = await served.connect()
            written_size = 0
            while not server.is_writing_paused:
                server.transport.write(bytes(1_000))
                written_size += 1_000
            assert server.transport.get_write_buffer_limits() == (16_384, 65_536)
            assert server.transport.get_write_buffer_size() <= 65_536 + 1_000
            assert written_size < 1_000_000
            await client.exchange_until(lambda: len(client.heard) == written_size and not server.is_writing_paused)
            await spin_until(lambda: server.transport.get_write_buffer_size() == 0)

    uvloop.run(main())


@pytest.mark.parametrize("mode", ["no thread", "two threads"])
def test_many_clients_that_send_at_once_get_small_reads(mode):
    """So the bytes that wait for the loop are bounded, and each client is heard before any is heard twice."""
    sizes = []

    class Counter(Recorder):
        def data_received(self, data):
            sizes.append(len(data))
            self.pause_reading()

    async def main():
        async with serve(mode) as served:
            served.create_protocol = Counter
            pairs = [await served.connect() for _ in range(400)]
            last_pairs = [await served.connect() for _ in range(2)]
            await asyncio.sleep(0)  # The step that follows gives the threads the last reads.
            await asyncio.sleep(0)
            for client, server in pairs:
                server.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 262_144)
                client.write(bytes(200_000))
                fill(client)
            if mode == "two threads":  # The loop stands still until each thread has come to the last of its sockets.
                for client, server in last_pairs:
                    client.socket.send(b"?")
                    wait_until(lambda client=client, server=server: was_read(client, server))
            await spin_until(lambda: len(sizes) >= len(pairs))

    uvloop.run(main())
    assert sum(sizes) <= 2 * (4 << 20) + 400 * 16_384 + 4 * READ_BYTES_MAX


@every_mode
@with_and_without_tls
def test_input_after_the_end_is_discarded_so_that_the_refusal_arrives(mode, tls):
    async def main():
        async with serve(mode, tls) as served:
            client, server = await served.connect()
            server.transport.write(b"no")
            server.transport.write_eof()
            server.transport.write(b"too late")
            client.write(bytes(5_000_000))
            await spin_until(lambda: not client.unsent, client.send)
            client.end()
            await client.exchange_until(lambda: server.has_heard_end and client.has_heard_end)
            assert (client.heard, server.heard) == (b"no", b"")

    uvloop.run(main())


@every_mode
@with_and_without_tls
@pytest.mark.parametrize("ending", ["close", "abort", "network"])
@pytest.mark.parametrize("is_later", [False, True], ids=["at once", "from a callback"])
def test_a_short_write_just_before_the_end_is_sent(mode, tls, ending, is_later):
    async def main():
        async with serve(mode, tls) as served:
            client, server = await served.connect()
            end = served.network.close if ending == "network" else getattr(server.transport, ending)

            def say_goodbye():
                server.transport.write(b"bye")
                end()

            loop = asyncio.get_running_loop()
            server.on_data.append(partial(loop.call_soon, say_goodbye) if is_later else say_goodbye)
            client.write(b"?")
            await client.exchange_until(lambda: client.has_heard_end and server.is_lost)
            assert client.heard == b"bye"
            assert server.failure is None

    uvloop.run(main())


@every_mode
@pytest.mark.parametrize("error", [ValueError("a defect"), asyncio.CancelledError()], ids=repr)
def test_a_protocol_that_raises_ends_alone(mode, error):
    def fail():
        raise error

    async def main():
        async with serve(mode) as served:
            served.create_protocol = Echo
            pairs = [await served.connect() for _ in range(40)]
            broken_client, broken = pairs.pop(20)
            broken.on_data.append(fail)
            for client in served.clients:
                client.write(b"?")
                client.send()
            for client, _ in pairs:
                await client.exchange_until(lambda client=client: client.heard == b"?")
            await broken_client.exchange_until(lambda: broken_client.has_heard_end and broken.is_lost)
            assert broken.failure is error
            assert served.reported.pop() is broken.failure

    uvloop.run(main())


@every_mode
def test_bytes_behind_an_urgent_one_are_read(mode):
    """A read stops at an urgent byte, and no further event tells of the rest."""

    async def main():
        async with serve(mode) as served:
            client, server = await served.connect()
            server.on_data.append(server.pause_reading)
            client.write(b"a")
            await client.exchange_until(lambda: server.heard)
            client.socket.send(b"b")
            client.socket.send(b"!", socket.MSG_OOB)
            client.socket.send(b"c")
            await asyncio.sleep(0)
            server.resume_reading()
            await spin_until(lambda: server.heard == b"abc")

    uvloop.run(main())


@every_mode
def test_a_socket_knows_its_addresses_and_sends_without_delay(mode):
    async def main():
        async with serve(mode) as served:
            client, server = await served.connect()
            transport = server.transport
            assert transport.get_extra_info("peername") == client.socket.getsockname()
            assert transport.get_extra_info("sockname") == client.socket.getpeername()
            assert transport.get_extra_info("peer_certificate") is None
            borrowed = transport.get_extra_info("socket")
            assert borrowed.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
            transport.abort()
            await spin_until(lambda: server.is_lost)
            assert borrowed.fileno() == -1  # The number may belong to another file by now.
            assert transport.get_extra_info("socket") is None

    uvloop.run(main())


@every_mode
def test_connections_wait_while_the_process_has_no_descriptors(mode):
    async def main():
        async with serve(mode) as served:
            served.create_protocol = Echo
            first, _ = await served.connect()
            await ping(first)
            late = served.dial()
            limits = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
            try:
                for _ in range(10):
                    await ping(first)
                assert len(served.protocols) == 1
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, limits)
            await ping(late)

    uvloop.run(main())


@every_mode
@pytest.mark.parametrize("is_closed", [True, False], ids=["closed", "left behind by its loop"])
def test_no_descriptor_and_no_thread_outlasts_a_network(mode, is_closed):
    async def main():
        network = create_network(Settings(**MODES[mode]))
        address, listening = await listen(Address("http", "localhost", 0), Echo, network=network)
        reader, writer = await asyncio.open_connection(address.host, address.port)
        writer.write(b"?")
        assert await reader.read(1) == b"?"
        listening.close()
        if is_closed:
            network.close()
        writer.close()
        await writer.wait_closed()

    def network_threads():
        names = []
        for thread in os.listdir("/proc/self/task"):
            try:
                with open(f"/proc/self/task/{thread}/comm") as file:
                    names.append(file.read())
            except FileNotFoundError, ProcessLookupError:
                continue
        return names.count("pynori-net\n")

    uvloop.run(main())  # The first run of a loop opens descriptors that stay.
    gc.collect()
    descriptors_before = open_descriptors()
    threads_before = network_threads()
    uvloop.run(main())
    gc.collect()
    assert open_descriptors() <= descriptors_before
    uvloop.run(until(lambda: network_threads() <= threads_before))
