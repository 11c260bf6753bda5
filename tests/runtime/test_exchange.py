"""The client's side of HTTP over a real socket, against answers as servers and proxies frame them."""

import socket

import pytest

from pynori.runtime.net.address import Address
from pynori.runtime.net.http_connection import Connection

OK = b"HTTP/1.1 200 OK\r\n"
PLAIN = OK + b'ETag: "7" \r\nContent-Length: 5\r\n\r\nhello'
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n3\r\nllo\r\n"


@pytest.fixture
def ends():
    own, server = socket.socketpair()
    own.settimeout(5)
    with own, server:
        yield Connection(own, Address.parse("http://[::1]:8080")), server


@pytest.mark.parametrize("step", [1, 65_536])
@pytest.mark.parametrize(("answer", "is_reusable"), [
    (PLAIN, True),
    (CHUNKED + b"0\r\nTrailing: field\r\n\r\n", True),
    (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + PLAIN, True),
    (OK + b"Connection: close\r\nContent-Length: 5\r\n\r\nhello", False),
    (b"HTTP/1.0 200 OK\r\n\r\nhello", False),
])  # fmt: skip
def test_each_framing_gives_the_body(ends, monkeypatch, answer: bytes, is_reusable: bool, step: int) -> None:
    """In one piece, and byte by byte."""
    monkeypatch.setattr("pynori.runtime.net.http_connection.STREAM_CHUNK_SIZE_BYTES", step)
    connection, server = ends
    server.sendall(answer)
    server.shutdown(socket.SHUT_WR)
    status, fields = connection.ask("GET", "/", None, {})
    assert (status, b"".join(connection.pieces()), connection.is_reusable) == (200, b"hello", is_reusable)
    assert fields.keys().isdisjoint(["link", "trailing"])


def test_answers_without_a_body_leave_the_connection_usable(ends) -> None:
    """Also that to a HEAD, which names a length."""
    connection, server = ends
    for method, answer in ("HEAD", PLAIN[:-5]), ("GET", b"HTTP/1.1 304 Not Modified\r\n\r\n"):
        server.sendall(answer)
        connection.ask(method, "/", None, {})
        assert not list(connection.pieces()) and connection.is_reusable
    server.sendall(PLAIN)
    assert connection.ask("GET", "/", None, {}) == (200, {"etag": '"7"', "content-length": "5"})


@pytest.mark.parametrize(("body", "sent"), [
    (None, b"Content-Length: 0\r\n\r\n"),
    (b"{}", b"Content-Length: 2\r\n\r\n{}"),
    (b"abc" * 40, b"Content-Length: 120\r\n\r\n" + b"abc" * 40),
    ([b"[", b"", b"]"], b"Transfer-Encoding: chunked\r\n\r\n1\r\n[\r\n1\r\n]\r\n0\r\n\r\n"),
], ids=["none", "short", "long", "pieces"])  # fmt: skip
def test_the_bytes_of_a_request(ends, monkeypatch, body, sent: bytes) -> None:
    """An empty piece does not end the body."""
    monkeypatch.setattr("pynori.runtime.net.http_connection.STREAM_CHUNK_SIZE_BYTES", 100)
    connection, server = ends
    server.sendall(PLAIN)
    connection.ask("POST", "/a?b", body, {"If-Match": "1"})
    head = b"POST /a?b HTTP/1.1\r\nHost: [::1]:8080\r\nAccept-Encoding: identity\r\nIf-Match: 1\r\n"
    assert server.recv(1 << 20) == head + sent


@pytest.mark.parametrize(
    "answer", [b"", OK, PLAIN[:-1], CHUNKED, PLAIN * 2, b"SSH-2.0\r\n", OK + b"A: b\r\n" * 9_000], ids=len
)
def test_a_broken_answer_is_an_error(ends, answer: bytes) -> None:
    """Only silence counts as a reset, after which a caller may ask again."""
    connection, server = ends
    server.sendall(answer)
    server.shutdown(socket.SHUT_WR)
    with pytest.raises(ConnectionError) as caught:
        connection.ask("GET", "/", None, {})
        list(connection.pieces())
    assert (caught.type is ConnectionResetError) == (not answer) and not connection.is_reusable


@pytest.mark.parametrize(("target", "value"), [("/a b", "1"), ("/\n", "1"), ("/", "1\r\nOther: 2"), ("/", "€")])
def test_text_cannot_leave_its_place(ends, target: str, value: str) -> None:
    """Nothing is sent."""
    connection, server = ends
    with pytest.raises(ConnectionError, match="does not allow"):
        connection.ask("GET", target, None, {"If-Match": value})
    connection.close()
    assert server.recv(1) == b""
