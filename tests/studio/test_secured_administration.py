"""The pages for administration, and the routes behind them, on a secured server."""

import zipfile
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from tests.access.conftest import Client, Node, node, patient_door  # noqa: F401  (fixtures)
from tests.studio.administering import fill, main, row
from tests.studio.conftest import check_accessibility, click, confirm, press, visit, watched_page

LINQ = {
    "Name": "Notes/ByPlace",
    "Maps": ["from n in docs.Notes select new { n.Place, Count = 1 }"],
    "Reduce": "from r in results group r by r.Place into g select new { Place = g.Key, Count = g.Sum(x => x.Count) }",
}


@contextmanager
def page_of(browser: Browser, client: Client, url: str):
    shown = {"origin": url, "cert": client.credential.certificate.pem, "key": client.credential.key_pem()}
    with watched_page(browser, client_certificates=[shown], ignore_https_errors=True) as page:
        yield page


def test_certificates(browser: Browser, node: Node) -> None:  # noqa: F811
    """An operator generates a certificate, changes its rights and deletes it."""
    with page_of(browser, node.user("Operator"), node.url) as page:
        visit(page, node.url, "server", view="Certificates")
        press(page, "Generate")
        fill(page, Name="billing", Databases_to_read="own, other")
        with page.expect_download() as download:
            confirm(page, "Generate")
        assert any(name.endswith(".pfx") for name in zipfile.ZipFile(download.value.path()).namelist())
        press(row(page, "billing"), "Edit")
        fill(page, Databases_to_read="other", Databases_to_administer="own")
        confirm(page, "Save")
        expect(row(page, "billing")).to_contain_text("own: Admin")
        check_accessibility(page, "certificates")
        press(row(page, "billing"), "Delete")
        fill(page, Type_billing_to_confirm="billing")
        confirm(page, "Delete")
        expect(row(page, "billing")).to_have_count(0)


def test_a_reader_sees_no_controls(browser: Browser, node: Node) -> None:  # noqa: F811
    with page_of(browser, node.user(own="Read"), node.url) as page:
        visit(page, node.url, "databases/tasks", database="own")
        expect(main(page)).to_contain_text("no scheduled backup")
        expect(main(page).get_by_role("link")).to_have_text(["Tasks"])
        click(page, "Group")
        expect(row(page, "Node A")).to_contain_text("document")
        expect(main(page).get_by_role("button")).to_have_count(0)
        visit(page, node.url, "dashboard")
        expect(main(page)).to_contain_text("does not allow this page")


SHOWN_TO = {
    "Read": ({"databases/tasks": ["Tasks"], "server": ["Alerts"], "cluster": ["Nodes", "Database groups"]}, []),
    "Admin": ({"databases/tasks": ["Tasks", "Connection strings"], "server": ["Alerts"]}, ["Back up once"]),
}


@pytest.mark.parametrize("access", SHOWN_TO)
def test_a_tenant_is_offered_nothing_that_is_refused(browser: Browser, node: Node, access: str) -> None:  # noqa: F811
    """Each tab that it gets opens without a refusal, and none names another database or shows a secret."""
    string = {"Type": "Sql", "Name": "reports", "ConnectionString": "postgresql://ada:hush@db.invalid/reports"}
    node.root.call("PUT", "/databases/own/admin/connection-strings", string)
    tabs, buttons = SHOWN_TO[access]
    pages = ["databases/tasks", "databases/group", "databases/conflicts", "cluster", "server", "key-value"]
    with page_of(browser, node.user(own=access), node.url) as page:
        refused: list[str] = []
        page.on("response", lambda response: response.status >= 400 and refused.append(response.url))
        for address in pages + (["databases/activity", "databases/settings"] if access == "Admin" else []):
            page.goto("about:blank")
            visit(page, node.url, address, database="own")
            expect(main(page).get_by_role("heading", level=1)).to_be_visible()
            if address == "databases/tasks":
                expect(main(page).get_by_role("button")).to_have_text(buttons)
            views = main(page).get_by_role("navigation", name="View").get_by_role("link")
            if address in tabs:
                expect(views).to_have_text(tabs[address])
            for view in views.all():
                view.click()
                expect(view).to_have_attribute("aria-current", "true")
                expect(main(page).get_by_text("Loading …")).to_have_count(0)
                expect(main(page).get_by_role("link", name="other", exact=True)).to_have_count(0)
                expect(main(page)).not_to_contain_text("hush")
        assert refused == []


def test_a_reader_sees_a_task_without_its_actions(browser: Browser, node: Node, dead_url: str) -> None:  # noqa: F811
    urls = [dead_url.replace("http:", "https:")]
    string = {"Type": "Raven", "Name": "copy", "Database": "copy", "TopologyDiscoveryUrls": urls}
    node.root.call("PUT", "/databases/own/admin/connection-strings", string)
    script = {"Name": "all", "Collections": ["Notes"], "Script": ""}
    task = {
        "EtlType": "Raven",
        "Name": "Copy",
        "ConnectionStringName": "copy",
        "Disabled": True,
        "Transforms": [script],
    }
    task_id = node.root.call("PUT", "/databases/own/admin/etl", task)["TaskId"]
    with page_of(browser, node.user(own="Read"), node.url) as page:
        visit(page, node.url, "databases/tasks", database="own")
        click(main(page), "Copy")
        expect(main(page)).to_contain_text("has left out no document")
        expect(main(page).locator("a, button, .error")).to_have_count(0)
    node.root.call("DELETE", f"/databases/own/admin/tasks?id={task_id}&type=RavenEtl")


def test_an_operator_cannot_change_the_nodes(browser: Browser, node: Node) -> None:  # noqa: F811
    with page_of(browser, node.user("Operator"), node.url) as page:
        visit(page, node.url, "cluster")
        expect(row(page, "leader")).to_contain_text("Version")
        expect(main(page).get_by_role("button")).to_have_count(0)


def test_who_may_test_destinations_and_see_queries(node: Node, tmp_path: Path) -> None:  # noqa: F811
    """The admin of a database cannot make the server write to a folder of its choice, or look at other databases."""
    admin, body = node.user(own="Admin"), {"LocalSettings": {"FolderPath": str(tmp_path)}}
    admin.refusal("POST", "/databases/own/admin/backup/test", body)
    assert node.root.call("POST", "/databases/own/admin/backup/test", body)["Success"]
    assert list(tmp_path.iterdir()) == []
    admin.refusal("GET", "/databases/other/admin/queries")
    assert admin.call("GET", "/databases/own/admin/queries")["Nodes"][0]["Queries"] == []
    assert not admin.call("POST", "/databases/own/admin/queries/cancel?id=7&indexName=x")["WasRunning"]


def test_trials_of_indexes(node: Node) -> None:  # noqa: F811
    """A trial needs the rights of a deployment, gives what the index would, and stores nothing."""
    writer, admin, path = node.user(other="ReadWrite"), node.user(other="Admin"), "/databases/other/indexes"
    for id, place in (("b", "other"), ("c", "third")):
        admin.call(
            "PUT", f"/databases/other/docs?id={id}", {"Place": place, "@metadata": {"@collection": "Notes"}}, 201
        )
    writer.refusal("POST", f"{path}/try", LINQ)
    groups = admin.call("POST", f"{path}/try", LINQ)["Groups"]
    assert [each["Results"] for each in groups] == [[{"Place": "other", "Count": 2}], [{"Place": "third", "Count": 1}]]
    first = admin.call("POST", f"{path}/try?documents=1", {**LINQ, "Reduce": None})
    assert first["Entries"] == [{"Document": "a", "Fields": {"Place": "other", "Count": 1}}]
    assert not first["IsComplete"]
    assert "no document 'z'" in admin.call("POST", f"{path}/try?id=z", LINQ, 400)["Message"]
    assert admin.call("GET", path)["Results"] == []
    admin.call("PUT", "/databases/other/admin/indexes", {"Indexes": [LINQ]}, 201)
    (group,) = node.user(other="Read").call("GET", f"{path}/reduce-tree?name=Notes/ByPlace&id=B")["Groups"]
    assert [each["Document"] for each in group["Rows"]] == ["b", "a"]


def test_only_an_operator_tests_connections(node: Node, dead_url: str) -> None:  # noqa: F811
    path = "/databases/own/admin/connection-strings/test"
    string = {"Type": "Raven", "Database": "own", "TopologyDiscoveryUrls": [dead_url.replace("http:", "https:")]}
    node.user(own="Admin").refusal("POST", path, string)
    assert "was not found" in node.root.call("POST", path, string)["Error"]
    assert node.root.call("POST", path, string | {"TopologyDiscoveryUrls": [node.url]})["Success"]
    node.user(own="Admin").refusal("GET", "/databases/other/instances")
