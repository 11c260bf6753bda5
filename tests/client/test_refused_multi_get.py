"""A read that would send its queries together sends them one by one if a proxy refuses /multi_get."""

import threading
from dataclasses import dataclass
from datetime import date
from http.server import ThreadingHTTPServer

import pytest

import pynori
from tests.client.test_cut_responses import CuttingProxy


@dataclass
class Part:
    stock: int
    due: date = date(2030, 1, 1)
    name: str = "Bolt"


class RefusingProxy(CuttingProxy):
    def do_POST(self):
        if not self.path.partition("?")[0].endswith("/multi_get"):
            super().do_POST()
            return
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.refusal_count += 1
        self.send_error(self.server.refusal_status)


@pytest.fixture(params=[403, 404, 405])
def proxy(request, server):
    with ThreadingHTTPServer(("127.0.0.1", 0), RefusingProxy) as proxy:
        proxy.upstream_url = server.url
        proxy.url = f"http://127.0.0.1:{proxy.server_port}"
        proxy.cut_count = 0
        proxy.refusal_status = request.param
        proxy.refusal_count = 0
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        yield proxy
        proxy.shutdown()


def test_reads_do_not_fail_behind_a_proxy_that_refuses_multi_get(proxy, url):
    with pynori.open(url.replace(proxy.upstream_url, proxy.url), cache="none", topology_cache=False) as db:
        parts = db.collection(Part)
        parts.put_many(Part(stock) for stock in (3, 0, 1, 2))
        available = parts.where(parts.fields.stock > 0, parts.fields.due > date(2020, 1, 1))
        available = available.where(parts.fields.name.search("bolt"))  # A find needs only one query.
        assert available.count() == 3
        assert available.order_by(parts.fields.stock).first() == Part(1)
    assert proxy.refusal_count > 0
