"""The Studio steps of the walkthroughs about clusters, by mouse, before four server processes."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from tests.studio.conftest import check_accessibility, click, confirm, press, visit, watched_page
from tests.studio.test_administration import fill, main, new_connection, new_task, row
from tests.waiting import wait_until
from tests.walk.stage import Stage


class Nodes(Stage):
    def line(self, node: int) -> list[str]:
        return [*super().line(node), "--replace-after", "900"]


@pytest.fixture
def stage() -> Iterator[Stage]:
    running = Nodes("studio-cluster", quiet=True)
    running.start(1, 2, 3, 4)
    yield running
    running.end()


def node(page: Page, tag: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_role("cell", name=re.compile(f"^(Node )?{tag}$")))


def add_node(page: Page, url: str, is_watcher: bool = False) -> None:
    press(page, "Add node")
    fill(page, URL=url)
    page.get_by_label("As a watcher").set_checked(is_watcher)
    confirm(page, "Add node")


def add_to_group(page: Page, tag: str) -> None:
    press(page, "Add node")
    page.get_by_role("dialog").get_by_role("combobox").select_option(tag)
    confirm(page, "Add node")


def grow_to_two(a: Page, b: Page, stage: Stage) -> None:
    """A second node joins the cluster, and then the group."""
    visit(a, stage.url(1), "cluster")
    expect(main(a)).to_contain_text("belongs to no cluster yet")
    stage.create(1, "Spade")
    stage.put(1, "Spade", "users/1", {"Name": "Ada", "@metadata": {"@collection": "Users"}})
    expect(node(a, "A")).to_contain_text("leader")
    add_node(a, stage.url(2))
    expect(node(a, "B")).to_contain_text("member")
    expect(main(a)).to_contain_text("one failure stops decisions")
    visit(b, stage.url(2), "cluster", view="Database groups")
    expect(b).to_have_title(re.compile(r"\[B\]"))
    click(b, "Spade")
    add_to_group(b, "B")
    expect(node(b, "B")).to_contain_text("member")
    expect(row(b, "A → B")).to_contain_text("none")
    press(node(b, "B"), "Move up")
    expect(b.get_by_role("img", name="Group: B member, A member")).to_be_visible()


def lose_one_of_two(b: Page, stage: Stage) -> None:
    """Without a majority the page says so, and a change is refused with the reason."""
    stage.kill(1)
    b.get_by_role("link", name="Cluster", exact=True).click()
    expect(node(b, "A")).to_contain_text("unreachable")
    expect(main(b)).to_contain_text("The cluster has no leader")
    check_accessibility(b, "cluster-broken")
    press(b, "Add node")
    fill(b, URL=stage.url(3))
    press(b.get_by_role("dialog"), "Add node")
    expect(b.get_by_role("dialog").get_by_role("alert")).to_contain_text("no leader")
    press(b, "Close")
    stage.start(1)
    expect(b.get_by_role("cell", name="leader", exact=True)).to_be_visible()


def change_roles(a: Page, b: Page, stage: Stage) -> None:
    """Members and watchers change places, and the leader steps down."""
    add_node(b, stage.url(3))
    expect(node(b, "C")).to_contain_text("member")
    add_node(b, stage.url(4), is_watcher=True)
    expect(node(b, "D")).to_contain_text("watcher")
    press(node(b, "D"), "Promote")
    expect(main(b)).to_contain_text("3 of 4 members")
    press(node(b, "D"), "Demote")
    confirm(b, "Demote")
    expect(main(b)).to_contain_text("2 of 3 members")
    check_accessibility(b, "cluster")
    leader = stage.cluster(2)["Leader"]
    if page := {"A": a, "B": b}.get(leader):
        press(page, "Step down")
        expect(node(page, leader)).to_contain_text("member")


def move_work(b: Page, stage: Stage) -> None:
    """A lost member becomes a rehab and its task moves; a new node stays promotable while the supervisor rests."""
    stage.create(2, "Copy", members=["D"])
    visit(b, stage.url(2), "databases/tasks", database="Spade")
    new_task(b, "External replication")
    new_connection(b, Name="copy", URLs=stage.url(4), Database="Copy")
    press(b, "Test connection")
    expect(main(b)).to_contain_text(f"This node reaches {stage.url(4)}")
    b.get_by_label("Preferred node").select_option("A")
    press(b, "Save")
    expect(row(b, "Copy at")).to_contain_text(re.compile("active.*on node A.*none"))
    assert stage.field(4, "Copy", "users/1", "Name") == "Ada"

    stage.kill(1)
    stage.put(2, "Spade", "users/2", {"Name": "Grace"})
    expect(row(b, "Copy at")).to_contain_text("on node B")
    wait_until(lambda: stage.get(4, "Copy", "users/2"))
    click(b, "Group")
    expect(node(b, "A")).to_contain_text("rehab")
    expect(b.get_by_label("Decisions", exact=True)).to_contain_text("of node A")
    b.get_by_role("link", name="Cluster", exact=True).click()
    click(b, "Supervisor")
    press(b, "Suspend")
    expect(main(b)).to_contain_text("suspended")
    b.go_back()
    b.go_back()
    add_to_group(b, "C")
    expect(b.get_by_role("img", name="Group: B member, C promotable, A rehab")).to_be_visible()
    expect(node(b, "C")).to_contain_text(re.compile("2 documents.*Fed by node B"))
    check_accessibility(b, "group")
    visit(b, stage.url(2), "cluster", view="Supervisor")
    press(b, "Resume")
    click(b, "Raft log")
    expect(b.get_by_label("Latest entries")).to_be_visible()
    click(b, "Dashboard")
    expect(node(b, "A").first).to_contain_text("unreachable")
    expect(b.get_by_role("img", name="Memory")).to_be_visible()
    check_accessibility(b, "dashboard-cluster")


def shrink(b: Page, stage: Stage) -> None:
    """A node leaves the group, and another one the cluster."""
    visit(b, stage.url(2), "databases/group", database="Spade")
    expect(node(b, "C")).to_contain_text("member")
    press(node(b, "C"), "Remove")
    confirm(b, "Remove")
    expect(node(b, "C")).to_have_count(0)
    visit(b, stage.url(2), "cluster")
    press(node(b, "A"), "Remove")
    confirm(b, "Remove")
    expect(node(b, "A")).to_have_count(0)


def test_a_cluster_grows_fails_and_shrinks(browser: Browser, stage: Stage) -> None:
    with watched_page(browser) as b:
        with watched_page(browser) as a:
            grow_to_two(a, b, stage)
            lose_one_of_two(b, stage)
            change_roles(a, b, stage)
        move_work(b, stage)
        shrink(b, stage)
