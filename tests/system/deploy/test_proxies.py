"""Behind real nginx and HAProxy, a stream that is cut is noticed, and the heads that proxies send are understood."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from click.testing import CliRunner

import pynori
from pynori import errors
from pynori.api.options import Options
from pynori.cli.main import cli
from pynori.client.http import HttpClient, ServerNotReachable
from pynori.client.tls import client_tls
from pynori.drill.launcher import LaunchedServer
from tests import secured
from tests.access.conftest import audit_lines
from tests.ports import free_port
from tests.system.deploy.test_deploy import DEPLOY, fetch, needs, started
from tests.waiting import WAIT_SECONDS, wait_until

pytestmark = needs("nginx", "haproxy", "curl")
DOCUMENT_COUNT = 4_000
TEXT = "x" * 10_000  # Together, the documents exceed what the sockets between the server and a reader can hold.
EXPORT = "/databases/Shop/export"
CSV = "/databases/Shop/streams/queries?format=csv&query=from%20Orders"

# nginx speaks HTTP/1.0 to a server unless it is told otherwise.
NGINX = """daemon off; master_process off; pid {folder}/nginx.pid; events {{}}
http {{
    access_log off; {temporary_folders}
    server {{
        listen 127.0.0.1:{port} ssl; ssl_certificate {certificate}; ssl_certificate_key {certificate};
        location / {{
            proxy_pass {node};
            proxy_max_temp_file_size 0;
            proxy_set_header Host $http_host;
            proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        }}
    }}
}}"""
# These sections join the example. They serve HTTP/2, and check the node with HAProxy's default request.
MORE_HAPROXY = """
defaults
    mode http
    option forwardfor
    option httpchk
    timeout connect 1m
    timeout client 1m
    timeout server 1m
listen http2
    bind 127.0.0.1:{port} ssl crt {certificate} alpn h2,http/1.1
    server a 127.0.0.1:{inner_port} check port {health_port} inter 100ms
listen statistics
    bind 127.0.0.1:{statistics_port}
    stats uri /
"""


class Proxied:
    """A secured node with the database Shop. `urls` has its addresses at nginx, at the example and for HTTP/2."""

    def __init__(self, stack: ExitStack, folder: Path, certificates: secured.Certificates) -> None:
        self.folder = folder
        self.certificates = certificates
        self._stack = stack
        self._ports = {name: free_port() for name in ("nginx", "haproxy", "http2", "inner", "health", "statistics")}
        self.urls = {name: f"https://localhost:{self._ports[name]}" for name in ("nginx", "haproxy", "http2")}
        self.statistics_url = f"http://127.0.0.1:{self._ports['statistics']}/;csv"
        self.log_path = folder / "server.log"
        self.node = stack.enter_context(
            LaunchedServer(
                *certificates.arguments,
                f"--data-dir={folder / 'data'}",
                "--proxy-addresses=127.0.0.1,10.1.1.1",
                f"--proxy-url=127.0.0.1:{self._ports['inner']}",
                f"--Health.Url=127.0.0.1:{self._ports['health']}",
                f"--Security.AuditLog.FolderPath={folder / 'audit'}",
                stderr=stack.enter_context(self.log_path.open("w")),
            )
        )
        self.as_root("database", "create", "Shop")
        self.token = self.new_token()
        stack.enter_context(started(["nginx", "-e", "stderr", "-c", self._configure_nginx()]))
        stack.enter_context(started(["haproxy", "-db", "-f", self._configure_haproxy()]))
        for proxy in self.urls:
            wait_until(lambda proxy=proxy: self.curl(proxy, "/databases", self.token).wait() == 0)
        with self.open("haproxy", self.token) as db:
            db.collection("Orders").put_many({"Text": TEXT} for _ in range(DOCUMENT_COUNT))

    def _configure_nginx(self) -> Path:
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        text = NGINX.format(
            folder=self.folder,
            temporary_folders="".join(f"{kind}_temp_path {self.folder};" for kind in kinds),
            port=self._ports["nginx"],
            certificate=self.certificates.server_path,
            node=self.node.url,
        )
        path = self.folder / "nginx.conf"
        path.write_text(text)
        return path

    def _configure_haproxy(self) -> Path:
        ports = self._ports
        text = (DEPLOY / "haproxy-tokens.cfg").read_text()
        text = text.replace("/etc/ssl/db.example.org.pem", str(self.certificates.server_path))
        text = text.replace("port 8081", f"port {ports['health']}").replace("10.0.0.9", "127.0.0.1")
        for number, port in enumerate((ports["haproxy"], free_port(), free_port()), 1):
            text = text.replace(f"10.0.0.{number}:8082", f"127.0.0.1:{ports['inner']}")
            text = text.replace(f":844{number} ", f":{port} ").replace(f" 844{number} ", f" {port} ")
        text += MORE_HAPROXY.format(
            port=ports["http2"],
            certificate=self.certificates.server_path,
            inner_port=ports["inner"],
            health_port=ports["health"],
            statistics_port=ports["statistics"],
        )
        path = self.folder / "haproxy.cfg"
        path.write_text(text)
        return path

    def as_root(self, *words: str) -> str:
        login = [f"--url={self.node.url}", f"--certificate={self.certificates.server_path}"]
        environment = {"PYNORI_CLIENT_AUTHORITY": str(self.certificates.authority_path)}
        result = CliRunner().invoke(cli, [*words, *login], env=environment, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.stdout.strip()

    def new_token(self) -> str:
        return self.as_root("token", "create", f"reader-{free_port()}", "--write=Shop")

    def open(self, proxy: str, token: str) -> pynori.Database:
        options = {"authority": self.certificates.authority_path, "topology_cache": False, "timeout": WAIT_SECONDS}
        return pynori.open(f"{self.urls[proxy]}/Shop", token=token, **options)

    def client(self, proxy: str, token: str) -> HttpClient:
        options = Options(authority=self.certificates.authority_path, token=token)
        return HttpClient(self.urls[proxy], tls=client_tls(options, ()))

    def curl(self, proxy: str, path: str, token: str, *options: str) -> subprocess.Popen[bytes]:
        login = ["--cacert", str(self.certificates.authority_path), "-H", f"Authorization: Bearer {token}"]
        command = ["curl", "--silent", "--fail", "--noproxy", "*", *login, *options, self.urls[proxy] + path]
        return self._stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))


@pytest.fixture(scope="module")
def proxied(certificates: secured.Certificates, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxied]:
    with ExitStack() as stack:
        yield Proxied(stack, tmp_path_factory.mktemp("proxied"), certificates)


@pytest.mark.parametrize("proxy", ["nginx", "haproxy"])
def test_a_cut_scan_does_not_end_as_if_it_were_complete(proxied: Proxied, proxy: str) -> None:
    token = proxied.new_token()
    with proxied.open(proxy, token) as db:
        assert sum(1 for _ in db.collection("Orders")) == sum(1 for _ in db.scan()) == DOCUMENT_COUNT
        scans = [iter(db.collection("Orders")), iter(db.scan())]
        assert [next(scan)["Text"] for scan in scans] == [TEXT, TEXT]
        proxied.as_root("token", "revoke", token)
        for scan in scans:
            with pytest.raises(errors.NodesNotReachable, match="interrupted"):
                list(scan)


@pytest.mark.parametrize("proxy", ["nginx", "haproxy"])
def test_a_cut_export_does_not_end_as_if_it_were_complete(proxied: Proxied, proxy: str) -> None:
    token = proxied.new_token()
    with proxied.client(proxy, token) as first, proxied.client(proxy, token) as second:
        assert b"".join(first.stream("GET", EXPORT)) == proxied.curl(proxy, EXPORT, token).communicate()[0]
        streams = [first.stream("GET", EXPORT), second.stream("GET", CSV)]
        assert all(next(stream) for stream in streams)
        proxied.as_root("token", "revoke", token)
        for stream in streams:
            with pytest.raises(ServerNotReachable):
                list(stream)


@pytest.mark.parametrize("proxy", ["nginx", "http2"])
def test_curl_can_tell_a_cut_by_the_end_mark(proxied: Proxied, proxy: str, tmp_path: Path) -> None:
    token = proxied.new_token()
    head_path = tmp_path / "head"
    options = ("-H", "Pynori-End-Mark: always", "--dump-header", str(head_path))

    def named_mark() -> bytes:
        return head_path.read_bytes().lower().partition(b"\npynori-end-mark: ")[2].split()[0]

    assert proxied.curl(proxy, EXPORT, token, *options).communicate()[0].endswith(b"}\n" + named_mark())
    assert head_path.read_bytes().startswith(b"HTTP/2" if proxy == "http2" else b"HTTP/1.1")
    download = proxied.curl(proxy, EXPORT, token, *options)
    assert download.stdout.read(1) == b"{"
    proxied.as_root("token", "revoke", token)
    assert not download.stdout.read().endswith(named_mark())


def test_curl_fails_for_a_cut_behind_the_example_of_haproxy(proxied: Proxied) -> None:
    token = proxied.new_token()
    download = proxied.curl("haproxy", EXPORT, token)
    assert download.stdout.read(1) == b"{"
    proxied.as_root("token", "revoke", token)
    download.stdout.read()
    assert download.wait() != 0


def test_the_operator_is_told_once_of_a_proxy_that_speaks_http_1_0(proxied: Proxied) -> None:
    for _ in range(2):
        assert proxied.curl("nginx", EXPORT, proxied.token, "--output", "/dev/null").wait() == 0
    wait_until(lambda: proxied.log_path.read_text().count("proxy_http_version 1.1") == 1)


def test_a_second_line_of_forwarded_for_does_not_hide_the_client(proxied: Proxied) -> None:
    """HAProxy adds a line of its own to that of an earlier proxy."""
    options = ("--output", "/dev/null", "-H", "X-Forwarded-For: 203.0.113.7, 10.1.1.1")
    assert proxied.curl("haproxy", EXPORT, proxied.token, *options).wait() == 0
    wait_until(lambda: any(line.get("address") == "203.0.113.7" for line in audit_lines(proxied.folder / "audit")))


def test_large_cookies_pass_haproxy(proxied: Proxied) -> None:
    cookies = "; ".join(f"sso_{number}={'a' * 4_000}" for number in range(5))
    for proxy in ("haproxy", "http2"):
        assert proxied.curl(proxy, "/databases", proxied.token, "-H", f"Cookie: {cookies}").wait() == 0


def test_the_default_check_of_haproxy_finds_the_node_up(proxied: Proxied) -> None:
    def check_of_node() -> str:
        rows = fetch(proxied.statistics_url).decode().splitlines()
        return next(row for row in rows if row.startswith("http2,a,"))

    wait_until(lambda: "L7OK,200" in check_of_node())


def test_a_subscription_works_behind_haproxy(proxied: Proxied) -> None:
    with proxied.open("haproxy", proxied.token) as db:
        assert next(iter(next(iter(db.subscribe("orders", "Orders")))))["Text"] == TEXT
