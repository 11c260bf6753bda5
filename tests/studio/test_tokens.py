"""Three nodes behind nginx, which ends TLS, serve Python, the command line and the Studio by token."""

import base64
import json
import os
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from click.testing import CliRunner
from playwright.sync_api import Browser, Page, Route, expect

import pynori
from pynori import errors
from pynori.cli import exit_codes
from pynori.cli.main import cli
from pynori.drill.launcher import LaunchedServer
from tests import secured
from tests.access.conftest import audit_lines
from tests.ports import free_port
from tests.studio.conftest import check_accessibility, click, confirm, copied, editor, press, visit, watched_page, write
from tests.system.deploy.test_deploy import DEPLOY, needs, started
from tests.waiting import WAIT_SECONDS, wait_until

pytestmark = needs("nginx")
PIXEL = base64.b64decode("R0lGODlhAQABAAAAACH5BAEKAAEALAAAAAABAAEAAAICTAEAOw==")


class Proxied:
    """The cluster of deploy/nginx-tokens.conf, with the database Shop. `urls` are the nodes' addresses at nginx."""

    def __init__(self, stack: ExitStack, folder, certificates: secured.Certificates) -> None:
        self.folder = folder
        self.certificates = certificates
        inner_ports, outer_ports = [free_port() for _ in "ABC"], [free_port() for _ in "ABC"]
        self.urls = [f"https://localhost:{port}" for port in outer_ports]
        node_urls = ";".join(f"{tag}={url}" for tag, url in zip("ABC", self.urls, strict=True))
        shared = (*certificates.arguments, "--proxy-addresses=127.0.0.1", f"--proxy-node-urls={node_urls}")
        nodes = [
            LaunchedServer(*shared, f"--proxy-url=127.0.0.1:{port}", f"--data-dir={folder / tag}")
            for tag, port in zip("ABC", inner_ports, strict=True)
        ]
        for node in nodes:
            stack.callback(node.kill)
        stack.enter_context(started(["nginx", "-e", "stderr", "-c", self._configure_nginx(inner_ports, outer_ports)]))
        self.direct_urls = [node.wait_until_listening().url for node in nodes]
        for url in self.direct_urls[1:]:
            self.as_root("cluster", "add", url)
        self.as_root("database", "create", "Shop", "--replication-factor=3")
        self.admin = self.create("admin", "--clearance=cluster-admin")

    def _configure_nginx(self, inner_ports: list[int], outer_ports: list[int]):
        text = (DEPLOY / "nginx-tokens.conf").read_text().replace("10.0.0.9", "127.0.0.1")
        for number, inner_port, outer_port in zip((1, 2, 3), inner_ports, outer_ports, strict=True):
            text = text.replace(f"10.0.0.{number}:8082", f"127.0.0.1:{inner_port}")
            text = text.replace(f":844{number} ", f":{outer_port} ").replace(f" 844{number} ", f" {outer_port} ")
        for suffix in ("pem", "key"):
            text = text.replace(f"/etc/ssl/db.example.org.{suffix}", str(self.certificates.server_path))
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        folders = "".join(f"{kind}_temp_path {self.folder};" for kind in kinds)
        process = f"daemon off; master_process off; pid {self.folder}/pid; events {{}}"
        path = self.folder / "nginx.conf"
        path.write_text(f"{process} http {{ access_log {self.folder}/access.log; {folders}\n{text} }}")
        return path

    def environment(self, token: str, node: int = 0) -> dict[str, str]:
        authority = str(self.certificates.authority_path)
        return {"PYNORI_URL": self.urls[node], "PYNORI_CLIENT_TOKEN": token, "PYNORI_CLIENT_AUTHORITY": authority}

    def run(self, token: str, *words: str, node: int = 0, code: int = 0) -> str:
        """Run a subcommand through nginx, and return its output."""
        result = CliRunner().invoke(cli, words, env=self.environment(token, node), catch_exceptions=False)
        assert result.exit_code == code, result.output
        return result.stdout

    def as_root(self, *words: str) -> str:
        return self.run("", *words, f"--url={self.direct_urls[0]}", f"--certificate={self.certificates.server_path}")

    def create(self, name: str, *rights: str) -> str:
        return self.as_root("token", "create", name, *rights).strip()

    def open(self, token: str, node: int = 0) -> pynori.Database:
        options = {"authority": self.certificates.authority_path, "topology_cache": False, "timeout": WAIT_SECONDS}
        return pynori.open(f"{self.urls[node]}/Shop", token=token, **options)


@pytest.fixture(scope="module")
def cluster(certificates: secured.Certificates, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxied]:
    with ExitStack() as stack:
        yield Proxied(stack, tmp_path_factory.mktemp("proxied"), certificates)


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    with watched_page(browser, ignore_https_errors=True) as watched:
        yield watched


def test_python_and_the_command_line(cluster: Proxied) -> None:
    """A new token works on every node at once, no address leads past nginx, and a revocation ends a subscription."""
    token = cluster.run(cluster.admin, "token", "create", "shop", "--write=Shop", "--expires=1h", node=1).strip()
    for node in range(3):
        assert "Shop" in cluster.run(token, "database", "list", node=node)
    status = cluster.run(cluster.admin, "cluster", "status", node=2)
    assert all(url in status for url in cluster.urls) and not any(url in status for url in cluster.direct_urls)
    assert "ValidUser    shop (Shop: ReadWrite)" in cluster.run(cluster.admin, "token", "list")
    cluster.run(token, "token", "list", code=exit_codes.NOT_ALLOWED)
    with cluster.open(token, node=2) as db:
        assert {node.url for node in db.backend.router.nodes} == set(cluster.urls)
        orders = db.collection("Orders")
        orders.put({"Text": "x" * 2_000_000}, id="orders/1")
        assert [len(order["Text"]) for order in orders.query("id() = 'orders/1'")] == [2_000_000]
        batches = iter(db.subscribe("orders", "Orders"))
        assert [len(order["Text"]) for order in next(batches)] == [2_000_000]
        cluster.run(cluster.admin, "token", "revoke", token, node=1)
        with pytest.raises(errors.Unauthenticated):
            next(batches)
    for node in range(3):
        cluster.run(token, "database", "list", node=node, code=exit_codes.NOT_ALLOWED)
    lines = [line for tag in "ABC" for line in audit_lines(cluster.folder / tag / "Audit")]
    assert [line["address"] for line in lines if line.get("outcome") == "cut"] == ["127.0.0.1"]
    assert token[-64:] not in json.dumps(lines) + (cluster.folder / "access.log").read_text()


def test_a_large_cookie_passes_nginx(cluster: Proxied) -> None:
    fields = {"Authorization": f"Bearer {cluster.admin}", "Cookie": "sso=" + "a" * 30_000}
    request = urllib.request.Request(f"{cluster.urls[0]}/databases", headers=fields)
    with urllib.request.urlopen(request, context=cluster.certificates.context(None)) as response:
        assert response.status == 200


def sign_in(page: Page, token: str) -> None:
    page.get_by_label("Token", exact=True).fill(token)
    page.keyboard.press("Enter")


def test_the_studio_creates_and_revokes_tokens(cluster: Proxied, page: Page) -> None:
    visit(page, cluster.urls[0], "server", view="Tokens")
    sign_in(page, "pynori_wrong")
    expect(page.get_by_role("alert")).to_contain_text("unknown to the server")
    check_accessibility(page, "sign-in")
    sign_in(page, cluster.admin)
    press(page, "Create")
    page.get_by_label("Name", exact=True).fill("reports")
    page.get_by_label("Databases to read", exact=True).fill("Shpo")
    expect(page.get_by_role("dialog").get_by_label("Allow databases that do not exist yet")).not_to_be_checked()
    press(page.get_by_role("dialog"), "Create")
    expect(page.get_by_role("alert")).to_contain_text("There is no database Shpo")
    page.get_by_label("Databases to read", exact=True).fill("Shop")
    press(page.get_by_role("dialog"), "Create")
    token = copied(page, "Copy the token")
    check_accessibility(page, "new-token")
    confirm(page, "Done")
    expect(page.get_by_role("row").filter(has_text="reports")).to_contain_text("Shop: Read")
    check_accessibility(page, "tokens")
    assert token not in page.content()
    cluster.open(token, node=1).close()
    press(page.get_by_role("row").filter(has_text="reports"), "Revoke")
    page.get_by_label("Type reports to confirm").fill("reports")
    confirm(page, "Revoke")
    with pytest.raises(errors.Unauthenticated):
        cluster.open(token, node=1)
    press(page, "Sign out")
    expect(page.get_by_role("heading", name="Sign in to Pynori")).to_be_visible()
    assert page.context.cookies() == []


def test_a_refusal_that_arrives_after_the_sign_in_does_not_sign_out(cluster: Proxied, page: Page) -> None:
    held: list[Route] = []
    page.route("**/certificates/whoami", lambda route: route.continue_() if held else held.append(route))
    visit(page, cluster.urls[0], "server", view="Tokens")
    with page.expect_response(lambda response: response.url.endswith("/build/version") and response.ok):
        sign_in(page, cluster.admin)
    held[0].fulfill(status=401, headers={"Pynori-Error": "unauthenticated"}, json={"Message": "There is no token."})
    expect(page.get_by_role("contentinfo")).to_contain_text("Token admin")


def test_the_studio_keeps_typed_work_when_its_token_ends(cluster: Proxied, page: Page) -> None:
    """Before that, images, downloads and copied requests work, and no script can read the token."""
    token = cluster.create("person", "--write=Shop")
    with cluster.open(token) as db:
        db.collection("Notes").put({"Text": "old"}, id="notes/1")
        db.collection("Notes").attachments("notes/1").put("dot.gif", PIXEL)
    visit(page, cluster.urls[0], "databases/edit", database="Shop", id="notes/1")
    sign_in(page, token)
    click(page, "Attachments")
    expect(page.get_by_role("img", name="Preview of dot.gif")).to_have_js_property("naturalWidth", 1)
    with page.expect_download() as download:
        click(page, "Download")
    assert download.value.path().read_bytes() == PIXEL
    assert token not in page.evaluate("JSON.stringify([document.cookie, localStorage, sessionStorage, location.href])")

    visit(page, cluster.urls[0], "databases/edit", database="Shop", id="notes/1")
    write(page, "Document", '{"Text": "typed", "@metadata": {"@collection": "Notes"}}')
    cluster.run(cluster.admin, "token", "revoke", "person", node=2)
    dialog = page.get_by_role("dialog", name="Sign in again")
    expect(dialog).to_be_visible()
    check_accessibility(page, "sign-in-again")
    press(dialog, "Close")
    press(page, "Save")
    expect(page.get_by_role("main")).to_contain_text("nothing was changed")
    press(dialog, "Close")
    press(page, "Sign in again")
    sign_in(page, cluster.admin)
    expect(page.get_by_role("contentinfo")).to_contain_text("Token admin")
    expect(editor(page)).to_contain_text("typed")
    press(page, "Save")
    with cluster.open(cluster.admin) as db:
        wait_until(lambda: db.get("notes/1")["Text"] == "typed")


@pytest.mark.parametrize(("label", "program"), [("Copy as curl", ["sh"]), ("Copy as Python", [sys.executable])])
def test_copied_requests_read_the_token_from_the_environment(cluster: Proxied, page: Page, label, program) -> None:
    visit(page, cluster.urls[1], "server", view="Tokens")
    sign_in(page, cluster.admin)
    press(page, "Create")
    page.get_by_label("Name", exact=True).fill(label)
    text = copied(page, label)
    assert cluster.admin not in text
    environment = {"PATH": os.environ["PATH"], **cluster.environment(cluster.admin)}
    done = subprocess.run(program, input=text, env=environment, capture_output=True, text=True, check=True)
    assert f'"Name":"{label}"' in done.stdout
