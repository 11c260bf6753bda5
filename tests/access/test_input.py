"""A tenant's extreme numbers, odd names and odd files get an answer or a refusal, and stay data."""

from __future__ import annotations

import gzip
import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import quote

import pytest

from pynori import limits
from pynori.errors import Unavailable
from pynori.http.core.access import Permission
from pynori.http.routes import ROUTES
from pynori.replication.outgoing import find_instance
from tests.access.conftest import Node

OWN = "/databases/own"


@pytest.mark.parametrize("number", [-1, 0, 2**31, 2**63 - 1, 2**63])
def test_counts_and_sizes(node: Node, number: int) -> None:
    """No page that a tenant reads meets a defect, also not within a stream."""
    tenant = node.user(own="Admin")
    paths = [each.path for each in ROUTES if each.method == "GET" and each.permission < Permission.OPERATOR]
    for keys in (("pageSize", "lastBatchSize"), ("start", "after", "etag", "lastMax")):
        for subject in ("", "&id=a&docId=a&name=Notes&tag=notes&query=from+Notes"):
            query = "&".join(f"{key}={number}" for key in keys) + subject
            for path in paths:
                answer = tenant.send("GET", f"{path.replace('{db}', 'own')}?{query}").read()
                assert b"failed unexpectedly" not in answer, answer


def test_names_of_fields_are_no_code(node: Node) -> None:
    """An automatic index and a projection find the value under each name."""
    tenant = node.user(own="ReadWrite")
    names = ["__class__", "__proto__", "constructor", "${x}", "a'b", 'a"b', "a\nb", "`;throw 1;//", "{0}%s"]
    values = {name: place for place, name in enumerate(names)}
    tenant.call("PUT", f"{OWN}/docs?id=odd", values | {"@metadata": {"@collection": "Odd"}}, 201)
    condition = " and ".join(f"{json.dumps(name)} = {value}" for name, value in values.items())
    query = f"from Odd where {condition} select {', '.join(map(json.dumps, names))}"
    waiting = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:01:00"}
    (found,) = tenant.call("POST", f"{OWN}/queries", {"Query": query, **waiting})["Results"]
    assert values.items() <= found.items()


def test_an_attachment_is_no_page(node: Node) -> None:
    """A browser saves it, whatever its type, and its name adds no header field."""
    tenant, name = node.user(own="ReadWrite"), quote('a"; x=.html')
    target = f"{OWN}/attachments?id=a&name={name}"
    tenant.call("PUT", f"{target}&contentType=text/html", b"<script></script>", 201)
    with tenant.send("GET", target) as response:
        fields = response.headers
    assert fields["Content-Disposition"].startswith(f'attachment; filename="{name}";')
    assert (fields["X-Content-Type-Options"], fields["Content-Security-Policy"]) == ("nosniff", "sandbox")
    assert "Access-Control-Allow-Origin" not in fields


def test_a_dump_that_inflates(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The import ends at the limit of one element."""
    monkeypatch.setattr(limits, "DUMP_ELEMENT_SIZE_BYTES_MAX", limits.MIB)
    dump = gzip.compress(b'{"BuildVersion":54,"Docs":[{"a":"') + gzip.compress(b"a" * limits.MIB) * 64
    assert b"DUMP_ELEMENT_SIZE_BYTES_MAX" in node.root.send("POST", f"{OWN}/smuggler/import", dump).read()


def test_a_node_follows_no_redirect_and_opens_no_file(node: Node, tmp_path) -> None:
    """The address in a connection string is asked once, and only over HTTP."""
    asked = []

    class Redirecting(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(self.path)
            self.send_response_only(307)
            self.send_header("Location", "/elsewhere")
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Redirecting) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            with pytest.raises(Unavailable, match="is not an address"):
                node.run(find_instance([f"http://127.0.0.1:{server.server_port}", tmp_path.as_uri()], "own"))
        finally:
            server.shutdown()
    assert asked == ["/topology?name=own&shards=true"]
