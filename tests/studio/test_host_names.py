"""A page whose name resolves to the loopback address gets nothing from a server without TLS (DNS rebinding)."""

import os
import shutil
from pathlib import Path

from playwright.sync_api import Browser, expect

from tests.servers import RestartableServer, stop_all
from tests.studio.conftest import BROWSERS

REQUESTS = """async () => {
    const deletion = JSON.stringify({DatabaseNames: ["Shop"], HardDelete: true});
    const responses = [
        await fetch("/databases/Shop/docs?id=a"),
        await fetch("/databases/Shop/docs?id=b", {method: "PUT", body: "{}"}),
        await fetch("/admin/databases", {method: "DELETE", body: deletion}),
    ];
    const socket = new WebSocket(`ws://${location.host}/databases/Shop/changes`);
    const opens = await new Promise(resolve => {
        socket.onopen = () => resolve(true);
        socket.onerror = () => resolve(false);
    });
    return [...responses.map(response => response.status), opens];
}"""


def test_only_the_names_of_the_server_reach_it_from_a_browser(browser: Browser, tmp_path: Path) -> None:
    program = os.environ.get("PYNORI_CHROMIUM") or next(filter(shutil.which, BROWSERS))
    rebinding = browser.browser_type.launch(
        executable_path=shutil.which(program),
        args=["--host-resolver-rules=MAP *.example 127.0.0.1", "--no-proxy-server"],
    )
    server = RestartableServer(tmp_path, "--allowed-hosts=db.example").start()
    try:
        server.ask("PUT", "/admin/databases?name=Shop", {"DatabaseName": "Shop"})
        server.ask("PUT", "/databases/Shop/docs?id=a", {})
        page = rebinding.new_page()
        page.goto(server.url.replace("127.0.0.1", "news.example"))
        expect(page.locator("body")).to_contain_text("Security.AllowedHosts")
        assert page.evaluate(REQUESTS) == [403, 403, 403, False]
        assert server.ask("GET", "/databases/Shop/stats")["CountOfDocuments"] == 1
        for name in ("db.example", "localhost"):
            page.goto(server.url.replace("127.0.0.1", name))
            expect(page.get_by_role("link", name="Shop").first).to_be_visible()
    finally:
        rebinding.close()
        stop_all([server])
