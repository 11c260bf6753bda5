"""The page of a database without a server."""

import json
import urllib.error
import urllib.request

import pytest

import pynori


def test_the_page_reads_for_whoever_has_its_address(memory: pynori.Database) -> None:
    """It refuses others, changes nothing, and ends with the database."""
    memory.put("users/1", {"n": 1})
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
    base = memory.studio().partition("/?")[0]

    def ask(path: str, body: object = None) -> dict:
        with browser.open(f"{base}/databases/memory{path}", body and json.dumps(body).encode()) as answer:
            return json.load(answer)

    with pytest.raises(urllib.error.HTTPError, match="403"):
        ask("/docs?token=wrong")
    with browser.open(memory.studio()) as start:
        assert start.headers.get_content_type() == "text/html" and "Content-Security-Policy" in start.headers
    assert ask("/collections/stats")["Collections"] == {"Users": 1}
    for path in ("/docs?id=users/1", "/docs?pageSize=5", "/docs?startsWith=us", "/collections/preview?name=Users"):
        assert ask(path)["Results"][0]["n"] == 1
    assert ask("/queries", {"Query": "from Users where n = 1"})["TotalResults"] == 1
    for path, body in (("/queries", {"Query": "from Users update { this.n = 2 }"}), ("/bulk_docs", {"Commands": []})):
        with pytest.raises(urllib.error.HTTPError, match="400"):
            ask(path, body)
    page = memory._page
    memory.close()
    assert page.fileno() == -1
