"""Unusual records of TLS: valid ones arrive, and a flood of those without data ends its connection."""

import ssl

import pytest
import uvloop
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA384
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

from tests.net import peers
from tests.net.modes import MODES
from tests.net.peers import serve, spin_until

HANDSHAKE, APPLICATION_DATA = b"\x16", b"\x17"
KEY_UPDATE = b"\x18\x00\x00\x01\x00"
TAG_BYTES = 16


class RecordWriter:
    """Makes a client's records of TLS 1.3 as in RFC 8446, since `ssl` can neither pad them nor update its key."""

    def __init__(self, secret):
        self.secret = secret
        self.count = 0

    def _expand(self, label, size):
        name = b"tls13 " + label
        return HKDFExpand(SHA384(), size, size.to_bytes(2) + bytes([len(name)]) + name + b"\0").derive(self.secret)

    def record(self, content, kind=APPLICATION_DATA, padding_size=0):
        plain = content + kind + bytes(padding_size)
        header = b"\x17\x03\x03" + (len(plain) + TAG_BYTES).to_bytes(2)
        nonce = (int.from_bytes(self._expand(b"iv", 12)) ^ self.count).to_bytes(12)
        self.count += 1
        return header + AESGCM(self._expand(b"key", 32)).encrypt(nonce, plain, header)

    def key_update(self):
        record = self.record(KEY_UPDATE, HANDSHAKE)
        self.secret = self._expand(b"traffic upd", len(self.secret))
        self.count = 0
        return record


@pytest.fixture
def hear(tmp_path, monkeypatch):
    """Return a function that sends the records of `make(writer)`, and returns the server's protocol at their end."""
    context = peers.client_context.__wrapped__(ssl.TLSVersion.TLSv1_3)
    context.keylog_filename = tmp_path / "keys"
    monkeypatch.setattr(peers, "client_context", lambda _: context)

    async def main(make):
        async with serve("no thread", ssl.TLSVersion.TLSv1_3) as served:
            client, server = await served.connect()
            assert client.tls.cipher()[0] == "TLS_AES_256_GCM_SHA384"
            (line,) = [line for line in (tmp_path / "keys").read_text().splitlines() if "CLIENT_TRAFFIC" in line]
            client.unsent += b"".join(make(RecordWriter(bytes.fromhex(line.split()[2]))))
            await spin_until(lambda: not client.unsent or client.is_broken, client.send)
            client.end()
            await spin_until(lambda: server.is_lost or server.has_heard_end)
            return server

    return lambda make: uvloop.run(main(make))


def test_padding_empty_records_and_key_updates_are_accepted(hear):
    def make(writer):
        for _ in range(4):
            yield writer.key_update()
            yield writer.record(b"")
            yield writer.record(b"x", padding_size=16_383)

    server = hear(make)
    assert (server.heard, server.has_heard_end) == (b"xxxx", True)


def test_an_empty_record_before_each_one_with_data_is_accepted(hear):
    server = hear(lambda writer: [writer.record(b"") + writer.record(bytes(1_000)) for _ in range(200)])
    assert (len(server.heard), server.has_heard_end) == (200_000, True)


def test_a_flood_of_key_updates_ends_its_connection(hear):
    """They are mixed with data, so that a bound on records in a row would not stop them."""
    server = hear(lambda writer: [writer.key_update() + writer.record(b"x") for _ in range(1_000)])
    assert isinstance(server.failure, OSError)
    assert not server.has_heard_end


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("size", [1, 7, 10_000])
def test_many_small_records_arrive_however_they_are_cut(mode, size):
    async def main():
        async with serve(mode, ssl.TLSVersion.TLSv1_3) as served:
            client, server = await served.connect()
            for number in range(100):
                client.write(bytes([number]))
            await spin_until(lambda: len(server.heard) == 100, lambda: client.send(size))
            assert server.heard == bytes(range(100))

    uvloop.run(main())
