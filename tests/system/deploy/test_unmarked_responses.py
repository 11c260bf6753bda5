"""A cut response without an end mark is noticed behind nginx, which speaks HTTP/1.0 and ends it in good order."""

import gzip
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import pynori
from pynori import errors
from pynori.cli import exit_codes
from pynori.cli.main import cli
from pynori.runtime.files.zstd import zstd
from tests.ports import free_port
from tests.system.deploy.test_deploy import fetch, needs, started
from tests.waiting import wait_until

pytestmark = needs("nginx")
DUMP = b'{"BuildVersion":72000,"Docs":[{"Total":1.5}]}'
LINE = b'{"Total":1.5,"@metadata":{"@id":"orders/1"}}\n'
RESULTS = b'{"Results":[%b],"Includes":{},"IsStale":false}' % LINE
NO_ROUTE = b'{"Type":"Raven.Client.Exceptions.Routing.RouteNotFoundException","Message":"There is no handler for path"}'


class OldServer(BaseHTTPRequestHandler):
    """Responds without an end mark, and in chunks only to HTTP/1.1. `bodies` is keyed by the last part of the path."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = self.server.bodies.get(self.path.partition("?")[0].rpartition("/")[2], NO_ROUTE)
        status = b"400 Bad Request" if body is NO_ROUTE else b"200 OK"
        head = b"HTTP/1.1 %b\r\nContent-Type: application/json\r\nConnection: close\r\n" % status
        if self.request_version == "HTTP/1.1":
            self.wfile.write(head + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n" % (len(body), body))
        else:
            self.wfile.write(head + b"\r\n" + body)
        self.close_connection = True

    do_POST = do_GET


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ThreadingHTTPServer]:
    folder, port = tmp_path_factory.mktemp("unmarked"), free_port()
    with ThreadingHTTPServer(("127.0.0.1", 0), OldServer) as old:
        old.proxy_url = f"http://127.0.0.1:{port}"
        node = b'{"Url":"%b","ClusterTag":"A","Database":"Shop","ServerRole":"Member"}' % old.proxy_url.encode()
        old.bodies = {
            "topology": b'{"Nodes":[%b],"Etag":1,"NodeTag":"A"}' % node,
            "client": b'{"Etag":1,"Configuration":null}',
            "stats": b'{"CountOfAttachments":1,"DatabaseChangeVector":""}',
            "config": b"null",  # Neither expiration nor schemas are configured.
            "indexes": b'{"Results":[]}',
            "next-operation-id": b'{"Id":1}',
            "state": b'{"Status":"Completed","Result":{}}',
        }
        threading.Thread(target=old.serve_forever, daemon=True).start()
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        folders = "".join(f"{kind}_temp_path {folder};" for kind in kinds)
        (folder / "nginx.conf").write_text(f"""daemon off; master_process off; pid {folder}/pid; events {{}}
            http {{ access_log off; {folders} server {{ listen 127.0.0.1:{port};
                location / {{ proxy_http_version 1.0; proxy_pass http://127.0.0.1:{old.server_port}; }} }} }}""")
        with started(["nginx", "-e", "stderr", "-c", folder / "nginx.conf"]):
            wait_until(lambda: fetch(f"{old.proxy_url}/stats"))
            yield old
        old.shutdown()


def export(url: str, output: Path, *words: str) -> Result:
    command = ["export", "--database=Shop", f"--url={url}", f"--output={output}", *words]
    return CliRunner().invoke(cli, command, catch_exceptions=False)


@pytest.mark.parametrize("form", ["gzip", "zstd"])
def test_a_cut_dump_is_not_kept(server, tmp_path: Path, form: str) -> None:
    output = tmp_path / "shop.ravendbdump"
    dump = gzip.compress(DUMP) if form == "gzip" else zstd.compress(DUMP)
    for size in (0, 1, 20, len(dump) // 2, len(dump) - 1):
        server.bodies["export"] = dump[:size]
        result = export(server.proxy_url, output)
        assert result.exit_code == exit_codes.FAILED and "incomplete" in result.stderr
        assert not output.exists()
    server.bodies["export"] = dump
    assert export(server.proxy_url, output).exit_code == 0
    assert output.read_bytes() == dump


@pytest.mark.parametrize("line_count", [0, 1])
def test_lines_without_an_evident_end_are_refused(server, tmp_path: Path, line_count: int) -> None:
    server.bodies["export"] = LINE * line_count
    result = export(server.proxy_url, tmp_path / "shop.jsonl")
    assert result.exit_code == exit_codes.FAILED and "--format dump" in result.stderr
    assert not (tmp_path / "shop.jsonl").exists()


def test_lines_in_the_chunks_of_the_server_itself_are_exported(server, tmp_path: Path) -> None:
    server.bodies["export"] = LINE
    assert export(f"http://127.0.0.1:{server.server_port}", tmp_path / "shop.jsonl").exit_code == 0
    rules = b'"@rules":{"Format":1,"Catalog":{"Format":1,"Collections":{}},"Schemas":{}}'
    assert (tmp_path / "shop.jsonl").read_bytes() == LINE.replace(b"}}", b",%b}}" % rules)


def test_a_cut_read_raises_an_error_of_pynori(server) -> None:
    with pynori.open(f"{server.proxy_url}/Shop", cache="none", topology_cache=False) as db:
        for size in range(len(RESULTS)):
            server.bodies["queries"] = server.bodies["docs"] = RESULTS[:size]
            with pytest.raises(errors.NodesNotReachable, match="incomplete"):
                db.query("from Orders")
            with pytest.raises(errors.NodesNotReachable, match="incomplete"):
                db.collection("Orders").get_many(["orders/1", "orders/2"])
        server.bodies["queries"] = RESULTS
        assert len(db.query("from Orders")) == 1
