"""The Studio of a secured server, in a browser that shows a tenant's certificate."""

from playwright.sync_api import Browser, expect

from tests.access.conftest import Node, audit_lines, node  # noqa: F401  (a fixture)
from tests.studio.conftest import WAIT_MS, click, run_query

FROM_ANOTHER_SITE = """async (url) => {
    const body = JSON.stringify({ Commands: [{ Type: "DELETE", Id: "a" }] });
    await fetch(`${url}/bulk_docs`, { method: "POST", body, mode: "no-cors", credentials: "include" }).catch(() => {});
    const socket = new WebSocket(`${url.replace("https", "wss")}/changes`);
    return new Promise((resolve) => (socket.onopen = socket.onerror = (event) => resolve(event.type)));
}"""


def test_a_tenant(browser: Browser, node: Node) -> None:  # noqa: F811
    """It sees and queries its own database. A page of another site cannot use its certificate."""
    tenant, elsewhere = node.user(), node.url.replace("127.0.0.1", "localhost")
    files = {"cert": tenant.credential.certificate.pem, "key": tenant.credential.key_pem()}
    shown = [{"origin": origin, **files} for origin in (node.url, elsewhere)]
    with browser.new_context(client_certificates=shown, ignore_https_errors=True) as context:
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.goto(node.url)
        expect(page.get_by_role("main")).to_contain_text("This certificate has no database")
        expect(page.get_by_role("contentinfo")).to_contain_text("Certificate user, valid until")
        node.edit(tenant, own="ReadWrite")
        page.get_by_role("button", name="Refresh").click()
        expect(page.get_by_role("listitem")).to_have_count(1)
        expect(page.get_by_role("button", name="Create database")).to_have_count(0)
        click(page, "own")
        expect(page.get_by_role("link", name="New document")).to_be_visible()
        expect(page.get_by_role("link", name="Settings")).to_have_count(0)
        click(page, "Query")
        run_query(page, "from Notes as n select { Text: 'in ' + n.Place }")
        expect(page.get_by_role("main")).to_contain_text("in own")
        page.goto(f"{node.url}/studio/index.html#databases/documents?&database=other")
        expect(page.get_by_role("main")).to_contain_text("There is no database other that your certificate may read")

        page.goto(f"{elsewhere}/build/version")
        assert page.evaluate(FROM_ANOTHER_SITE, f"{node.url}/databases/own") == "error"
    lines = audit_lines(node.server.settings.audit_directory)
    refused = [each["action"] for each in lines if "page of another" in each.get("reason", "")]
    assert refused == ["POST /databases/{db}/bulk_docs", "GET /databases/{db}/changes"]
    tenant.call("GET", "/databases/own/docs?id=a")
