"""Heads as proxies send them: repeated fields, large cookies, whole URLs, and the request for an end mark."""

import gzip
import json
from collections.abc import Iterator

import pytest

from pynori.http.core.access import Permission
from pynori.http.core.request import Request, Route
from pynori.http.core.response import Response, StreamResponse, json_response

LINE = b'{"Name":"Ada"}\n'
LINE_COUNT = 20_000


def describe(request: Request) -> Response:
    fields = {name.decode(): value.decode() for name, value in request.fields.items()}
    return json_response({"url": request.url, **fields})


def lines(request: Request) -> StreamResponse:
    def pieces() -> Iterator[bytes]:
        yield from [LINE] * LINE_COUNT
        if request.flag("fail"):
            raise RuntimeError("a defect")

    return StreamResponse(pieces())


ROUTES = (Route("GET", "/", describe, Permission.NONE), Route("GET", "/lines", lines, Permission.NONE))


@pytest.fixture
def ask(run, open_door):
    """Return a function that sends a GET with further header lines, and returns its response."""
    responses = []

    async def exchange(target: str, *field_lines: str) -> None:
        head = "\r\n".join([f"GET {target} HTTP/1.1", "Host: localhost", *field_lines, "", ""])
        async with open_door(ROUTES) as door:
            (response,) = await door.ask(head.encode())
        assert response.status == 200, response.body
        responses.append(response)

    def send(target: str, *field_lines: str):
        run(exchange(target, *field_lines))
        return responses.pop()

    return send


@pytest.mark.parametrize(
    ("name", "values", "joined"),
    [
        ("X-Forwarded-For", ["203.0.113.7", "10.0.0.8", "10.0.0.9"], "203.0.113.7, 10.0.0.8, 10.0.0.9"),
        ("X-Forwarded-Proto", ["http", "https"], "http, https"),
        ("Cookie", ["studio=1", "other=2"], "studio=1; other=2"),
        ("Accept-Encoding", ["", "br", ""], "br"),
        ("Authorization", ["Bearer a", "Bearer a"], "Bearer a"),
    ],
)
def test_no_line_of_a_repeated_field_is_lost(ask, name: str, values: list[str], joined: str) -> None:
    repeated = ask("/", *(f"{name}: {value}" for value in values))
    assert repeated.body == ask("/", f"{name}: {joined}").body
    assert json.loads(repeated.body)[name.lower()] == joined


@pytest.mark.parametrize("size_bytes", [9_000, 30_000])
def test_a_large_cookie_is_not_refused(ask, size_bytes: int) -> None:
    cookie = "sso=" + "a" * size_bytes
    assert json.loads(ask("/", f"Cookie: {cookie}").body)["cookie"] == cookie


@pytest.mark.parametrize(
    ("target", "url"), [("http://[::1]:81/?x=1", "/?x=1"), ("HTTPS://[::1]:81?x=/", "/?x=/"), ("http://[::1]:81", "/")]
)
def test_a_whole_url_is_not_refused_and_replaces_the_host(ask, target: str, url: str) -> None:
    assert json.loads(ask(target).body) == {"url": url, "host": "[::1]:81"}


@pytest.mark.parametrize(
    ("target", "wish", "is_marked"),
    [("/lines", "always", True), ("/lines", "streamed", True), ("/", "always", True), ("/", "streamed", False)],
)
def test_an_end_mark_follows_the_content(ask, target: str, wish: str, is_marked: bool) -> None:
    response = ask(target, f"Pynori-End-Mark: {wish}")
    mark = response.fields.get("pynori-end-mark", "").encode()
    assert bool(mark) == is_marked
    assert response.body.endswith((b"}\n" if target == "/lines" else b"}") + mark)


def test_only_a_client_that_asks_gets_an_end_mark(ask) -> None:
    response = ask("/lines")
    assert response.body == LINE * LINE_COUNT
    assert "pynori-end-mark" not in response.fields


def test_an_end_mark_is_compressed_with_the_content(ask) -> None:
    response = ask("/lines", "Pynori-End-Mark: always", "Accept-Encoding: gzip")
    assert gzip.decompress(response.body) == LINE * LINE_COUNT + response.fields["pynori-end-mark"].encode()


def test_a_failed_stream_does_not_end_with_a_whole_line(run, open_door) -> None:
    async def main() -> None:
        async with open_door(ROUTES) as door:
            reader, writer = await door.connect()
            writer.write(b"GET /lines?fail=true HTTP/1.1\r\nHost: localhost\r\n\r\n")
            received = await reader.read()
            writer.close()
        assert LINE in received
        assert not received.removesuffix(b"\r\n").endswith((b"}", b"\n"))

    run(main())
