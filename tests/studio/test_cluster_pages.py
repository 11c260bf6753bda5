"""Administers a cluster of three from the Studio of one node: behind a proxy, by keyboard, and in few clicks."""

import http.client
import re
import threading
from collections.abc import Iterator
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.studio.administering import fill, main, menu, node_row, row
from tests.studio.conftest import check_accessibility, click, confirm, press, visit
from tests.studio.operator_session import TAGS, Nodes, until
from tests.system.scenarios.scenario import Scenario

PREFIX = "/db/pynori"
SLOW = "from @all_docs as u select { N: (() => { const end = Date.now() + 150; while (Date.now() < end); })() } limit 1"
TAB_STOPS_MAX = 150


@pytest.fixture(scope="module")
def cluster() -> Iterator[Scenario]:
    """Yield a cluster of nodes 1 to 3, with a running node 4 that has not joined."""
    running = Nodes("studio-cluster", quiet=True)
    try:
        running.start(1, 2, 3, 4)
        running.join(1, 2, 3)
        yield running
    finally:
        running.end()


@pytest.fixture
def database(cluster: Scenario, request: pytest.FixtureRequest) -> Iterator[str]:
    """Yield the name of a database on nodes A and B that has one document."""
    name = request.node.name.removeprefix("test_")[:20]
    cluster.create(1, name, members=["A", "B"])
    cluster.put(1, name, "users/1", {"Name": "Ada"})
    until(lambda: cluster.get(2, name, "users/1"))
    yield name
    cluster.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})


@pytest.fixture
def outsider(cluster: Scenario) -> Iterator[str]:
    """The address of a node that the test adds to the cluster."""
    yield cluster.url(4)
    for tag, url in cluster.cluster(1)["Topology"]["AllNodes"].items():
        if url == cluster.url(4):
            cluster.ask(1, "DELETE", f"/admin/cluster/node?nodeTag={tag}")
    until(lambda: cluster.tag(4) == "?")


@pytest.fixture
def proxy(cluster: Scenario) -> Iterator[str]:
    """Yield the URL of a proxy that serves node C below PREFIX. A request outside PREFIX fails the test."""

    class Forwarder(BaseHTTPRequestHandler):
        def forward(self) -> None:
            if not self.path.startswith(f"{PREFIX}/"):
                strays.append(self.path)
                self.send_error(404)
                return
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with closing(http.client.HTTPConnection(cluster.url(3).removeprefix("http://"))) as node, suppress(OSError):
                node.request(self.command, self.path.removeprefix(PREFIX), body, dict(self.headers))
                response = node.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() not in ("transfer-encoding", "connection"):
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.read())

        do_GET = do_POST = do_PUT = do_DELETE = forward

    strays: list[str] = []
    with ThreadingHTTPServer(("127.0.0.1", 0), Forwarder) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}{PREFIX}/"
        server.shutdown()
    assert strays == []


def run_slow_query(cluster: Scenario, node: int, database: str) -> None:
    cluster.ask(node, "POST", f"/databases/{database}/queries", {"Query": SLOW})


def make_conflict(cluster: Scenario, database: str) -> None:
    """Put users/1 into conflict by changing it on both nodes while replication is paused."""
    pause = f"/databases/{database}/admin/replication/pause"
    cluster.ask(1, "POST", pause)
    for node in (1, 2):
        links = f"/databases/{database}/instances?node={TAGS[node - 1]}"
        until(lambda links=links: not any(e["IsConnected"] for e in cluster.ask(1, "GET", links)["Nodes"][0]["Links"]))
    for node in (1, 2):
        cluster.put(node, database, "users/1", {"Name": f"Written on {node}"})
    cluster.ask(1, "POST", f"{pause}?value=false")
    until(lambda: cluster.ask(1, "GET", f"/databases/{database}/replication/conflicts")["TotalResults"])


def test_behind_a_proxy(page: Page, cluster: Scenario, database: str, proxy: str, tmp_path: Path) -> None:
    """The browser reaches only C, which does not hold the database, and still sees and steers the other nodes."""
    run_slow_query(cluster, 2, database)
    page.goto(proxy)
    menu(page, "Server")
    click(page, "Slow queries")
    expect(row(page, database).get_by_role("cell", name="B", exact=True)).to_be_visible()
    click(page, "Logs")
    page.get_by_label("Node").select_option("A")
    expect(page.get_by_role("region", name="Log lines")).to_contain_text("has joined")
    with page.expect_download() as download:
        press(page, "Download debug package")
    assert download.value.failure() is None
    menu(page, "Dashboard")
    expect(node_row(page, "A")).to_contain_text("up for")

    menu(page, "Cluster")
    expect(node_row(page, "C").get_by_role("link")).to_have_attribute("href", re.compile("^#cluster"))
    term = cluster.cluster(3)["CurrentTerm"]
    press(page, "Step down")
    until(lambda: (seen := cluster.cluster(3))["CurrentTerm"] > term and seen["Leader"])
    press(node_row(page, "B"), "Drain")
    confirm(page, "Drain")
    expect(node_row(page, "B")).to_contain_text("drained")
    press(node_row(page, "B"), "End drain")
    expect(node_row(page, "B")).not_to_contain_text("drained")
    click(page, "Raft log")
    page.get_by_label("Node").select_option("B")
    expect(page.get_by_label("Latest entries")).to_contain_text("new leader")
    check_accessibility(page, "raft")

    click(page, "Database groups")
    press(page, "Balance")
    expect(page.get_by_role("dialog")).to_contain_text("They are balanced")
    press(page, "Close")
    click(page, database)
    expect(row(page, "A → B")).to_contain_text("none")
    expect(page.get_by_role("img", name=re.compile("Group: . member, . member"))).to_be_visible()
    menu(page, "Tasks")
    click(page, "Schedule a backup")
    fill(page, Folder=str(tmp_path))
    press(page, "Save")
    press(page, "Back up now")
    confirm(page, "Back up now")
    expect(row(page, "Backup to Local")).to_contain_text(str(tmp_path))


def test_a_backup_of_a_new_database(cluster: Scenario, tmp_path: Path) -> None:
    """A backup can be started on a node that has only just learned of the database and is still opening it."""
    task = {"FullBackupFrequency": "0 0 1 1 *", "MentorNode": "B", "LocalSettings": {"FolderPath": str(tmp_path)}}
    names = [f"New{number}" for number in range(4)]
    for name in names:
        creation = threading.Thread(target=cluster.create, args=(1, name, 2, ["A", "B"]))
        if cluster.cluster(1)["Leader"] == "B":
            cluster.ask(1, "POST", "/admin/cluster/reelect?nodeTag=B")
        until(lambda: cluster.cluster(1)["Leader"] in ("A", "C"))
        cluster.freeze(2)
        try:
            creation.start()
            until(lambda name=name: cluster.ask(1, "GET", f"/databases/{name}/stats"))
            id = cluster.ask(1, "POST", f"/databases/{name}/admin/periodic-backup", task)["TaskId"]
        finally:
            cluster.thaw(2)
        assert cluster.ask(1, "POST", f"/databases/{name}/admin/backup/database?taskId={id}")["OperationId"]
        creation.join()
    cluster.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": names, "HardDelete": True})


class Keyboard:
    """Operates a page with Tab and Enter, and counts in `uses` the links and buttons that it has activated."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.uses = 0

    def reach(self, control: Locator) -> None:
        expect(control).to_be_visible()
        for _ in range(TAB_STOPS_MAX):
            if control.evaluate("each => each === document.activeElement"):
                return
            self.page.keyboard.press("Tab")
        pytest.fail(f"Tab does not reach {control}")

    def use(self, role: str, name: str, within: Locator | None = None) -> None:
        named = re.compile(rf"^{name}( \d+)?$".replace("/", r"\/"))
        self.reach((within or self.page).get_by_role(role, name=named).first)
        self.page.keyboard.press("Enter")
        self.uses += 1

    def type(self, label: str, text: str) -> None:
        self.reach(self.page.get_by_label(label, exact=True))
        self.page.keyboard.type(text)

    def begin(self, url: str) -> None:
        self.page.goto(url)
        self.uses = 0


def test_everyday_jobs(page: Page, cluster: Scenario, database: str, outsider: str, tmp_path: Path) -> None:
    """Each works by keyboard alone. From the start page it uses as many links and buttons as the manual says."""
    keys, start = Keyboard(page), cluster.url(1)
    card = page.get_by_role("listitem")
    run_slow_query(cluster, 2, database)
    keys.begin(start)
    keys.use("link", "Server")
    keys.use("link", "Slow queries")
    expect(row(page, database)).to_contain_text("Date.now")
    assert keys.uses == 2

    keys.begin(start)
    keys.use("link", "No backup yet", card)
    keys.type("Folder", str(tmp_path))
    keys.use("button", "Save")
    expect(row(page, "Backup to Local")).to_contain_text("next")
    assert keys.uses == 2

    make_conflict(cluster, database)
    keys.begin(start)
    keys.use("link", database, card)
    keys.use("link", "Conflicts")
    keys.use("link", "users/1", page.get_by_role("region", name="Conflicts"))
    keys.use("button", "Resolve and save")
    until(lambda: cluster.field(2, database, "users/1", "Name") == "Written on 2")
    assert keys.uses == 4
    visit(page, cluster.url(1), "databases/conflicts", database=database, view="Resolved")
    expect(row(page, "users/1")).to_have_count(1)
    until(lambda: len(cluster.ask(2, "GET", f"/databases/{database}/revisions/resolved")["Results"]) == 1)

    keys.begin(start)
    keys.use("link", "Cluster")
    keys.use("button", "Add node", main(page))
    keys.type("URL", f"{outsider.removeprefix('http://')}/studio/index.html#databases")
    keys.use("button", "Add node", page.get_by_role("dialog"))
    expect(row(page, outsider)).to_contain_text("member")
    assert keys.uses == 3


def test_sharding_a_database(page: Page, cluster: Scenario, database: str) -> None:
    status = f"/admin/databases/consistency?name={database}"
    cluster.ask(1, "POST", f"{status}&mode=strong")  # A multi-master database cannot be sharded.
    until(lambda: cluster.ask(1, "GET", status)["Consistency"] == "Strong")
    visit(page, cluster.url(1), "databases/group", database=database)
    press(page, "Shard the database")
    page.get_by_label("Number of shards").fill("2")
    confirm(page, "Start")
    expect(row(page, "Shard 1")).to_contain_text("524,288 to 1,048,575")
    expect(row(page, "Shard 0")).to_contain_text("serving", timeout=30_000)
    check_accessibility(page)

    press(row(page, "Shard 1"), "Split")
    confirm(page, "Split")
    expect(row(page, "Shard 3")).to_contain_text("serving", timeout=30_000)
    click(page, "Shard 3")
    expect(node_row(page, "A").or_(node_row(page, "B")).first).to_contain_text("member")

    visit(page, cluster.url(1), "databases/documents", database=database)
    expect(row(page, "users/1")).to_contain_text("Ada")


def test_a_replicated_database_is_strong_and_can_be_converted(page: Page, cluster: Scenario) -> None:
    visit(page, cluster.url(1), "databases")
    press(page, "Create database")
    fill(page, Name="Ledger")
    expect(page.get_by_role("dialog").get_by_label("Consistency")).to_have_value("")
    for tag in "AB":
        page.get_by_label(f"On node {tag}").check()
    press(page.get_by_role("dialog"), "Create")
    expect(page.get_by_role("alert")).to_contain_text("The replication factor is 3, but 2 nodes are ticked")
    assert "Ledger" not in cluster.ask(1, "GET", "/databases?namesOnly=true")["Databases"]
    page.get_by_label("Replication factor").select_option("2")
    confirm(page, "Create")
    visit(page, cluster.url(1), "databases/group", database="Ledger")
    section = page.get_by_role("region", name="Strong consistency")
    expect(section).to_contain_text("Node C is the witness")
    cluster.put(1, "Ledger", "users/1", {"Name": "Ada"})
    expect(page.get_by_role("region", name="Members of the strong database").get_by_role("row")).to_contain_text(
        [re.compile(r"A \(leader\)ready\s*none"), re.compile(r"Bready\s*none")]
    )
    expect(page.get_by_role("button", name="Pause replication")).to_have_count(0)
    check_accessibility(page, "strong")
    press(page, "Convert to eventual")
    confirm(page, "Convert to eventual")
    expect(page.get_by_role("heading", name="Eventual consistency")).to_be_visible()
    expect(row(page, "A → B")).to_contain_text("connected")

    press(page, "Convert to strong")  # and somebody else converts while the dialog is open
    cluster.ask(1, "POST", "/admin/databases/consistency?name=Ledger&mode=strong")
    expect(page.locator("#consistency")).to_have_text("Strong consistency")
    press(page.get_by_role("dialog"), "Convert to strong")
    expect(page.get_by_role("dialog")).to_contain_text("It is already strong")
    page.goto("about:blank")
    cluster.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": ["Ledger"], "HardDelete": True})
