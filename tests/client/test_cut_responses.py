"""A response that a proxy has cut counts as lost, although the proxy has framed it as a complete one."""

import threading
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import pynori
from pynori import errors
from pynori.runtime.net import http_connection

FRAMING_FIELDS = ("content-length", "transfer-encoding", "connection")


class CuttingProxy(BaseHTTPRequestHandler):
    """Cuts the next `cut_count` responses of `cut_route` after `kept_size` bytes. It does not name itself."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        proxy = self.server
        request_body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with closing(HTTPConnection(proxy.upstream_url.removeprefix("http://"))) as upstream:
            upstream.request(self.command, self.path, request_body, dict(self.headers))
            response = upstream.getresponse()
            body = response.read().replace(proxy.upstream_url.encode(), proxy.url.encode())
        framing = "length"
        if proxy.cut_count and self.path.partition("?")[0].endswith(proxy.cut_route):
            proxy.cut_count -= 1
            body = body[: proxy.kept_size]
            framing = proxy.framing
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in FRAMING_FIELDS:
                self.send_header(name, value)
        if framing == "length":
            self.send_header("Content-Length", str(len(body)))
        elif framing == "chunks":
            self.send_header("Transfer-Encoding", "chunked")
            body = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PUT = do_GET


@pytest.fixture(params=["close", "chunks", "length"])
def proxy(request, server):
    with ThreadingHTTPServer(("127.0.0.1", 0), CuttingProxy) as proxy:
        proxy.upstream_url = server.url
        proxy.url = f"http://127.0.0.1:{proxy.server_port}"
        proxy.framing = request.param
        proxy.cut_count = 0
        proxy.kept_size = 20
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        yield proxy
        proxy.shutdown()


@pytest.fixture
def proxied(proxy, url):
    with pynori.open(url.replace(proxy.upstream_url, proxy.url), cache="none", topology_cache=False) as database:
        yield database


def test_a_cut_query_raises_an_error_of_pynori(proxy, proxied):
    proxied.put("orders/1", {})
    proxy.cut_route = "/queries"
    for size in (1, 20, -2):
        proxy.cut_count = 1
        proxy.kept_size = size
        with pytest.raises(errors.NodesNotReachable, match="incomplete"):
            proxied.query("from Orders")
    assert len(proxied.query("from Orders")) == 1


def test_a_write_with_a_cut_response_is_stored_once(proxy, proxied):
    proxy.cut_route = "/bulk_docs"
    proxy.cut_count = 1
    written = proxied.put("orders/", {})
    assert proxy.cut_count == 0
    assert [order.id for order in proxied.scan(prefix="orders/")] == [written.id]


def test_a_write_whose_responses_are_all_cut_is_not_reported_as_missing(proxy, proxied, monkeypatch):
    monkeypatch.setattr("pynori.limits.OUTCOME_WAIT_MS", 0)
    proxy.cut_route = "/bulk_docs"
    proxy.cut_count = 1_000
    with pytest.raises((errors.TimeoutExpired, errors.OutcomeNotKnown)):
        proxied.put("orders/", {})
    assert len(proxied.query("from Orders")) == 1


def test_a_cut_error_keeps_its_class(proxy, proxied):
    proxied.put("orders/1", {})
    proxy.cut_route = "/bulk_docs"
    proxy.cut_count = 1
    with pytest.raises(errors.ConcurrencyError):
        proxied.put("orders/1", {}, expected_change_vector="")


def test_ordinary_responses_are_not_parsed_twice(url, monkeypatch):
    monkeypatch.setattr(http_connection, "_is_truncated", lambda *_: pytest.fail("a response is parsed"))
    with pynori.open(url) as database:
        database.collection("Orders").put_many({"text": "x" * 1_000} for _ in range(2_000))
        assert len(database.query("from Orders")) == 2_000
        assert len(database.query("from Orders limit 1")) == 1
