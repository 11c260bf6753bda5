"""Pages for browsers: the files of the package and nothing else, with what a browser needs to be strict."""

from __future__ import annotations

import re
from pathlib import Path

from pynori.http.core.compression import compress

ROOT = Path(__file__).resolve().parent.parent.parent
STUDIO = ROOT / "pynori" / "studio" / "dist"
START = "studio/index.html"  # relative, for a proxy that serves the node below a path
TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml",
         ".txt": "text/plain"}  # fmt: skip


def test_the_start_page(run, open_api) -> None:
    """`/` leads to a page whose files are all there, with their types, and whose browser may load nothing else."""

    async def main() -> None:
        async with open_api() as api:
            for path in ("/", "/studio", "/studio/"):
                answer = await api.call("GET", path)
                assert (answer.status, answer.fields["location"]) == (
                    302,
                    "index.html" if path == "/studio/" else START,
                )
            files = sorted(STUDIO.iterdir())
            assert "index.html" in [each.name for each in files]
            for each in files:
                answer = await api.call("GET", f"/studio/{each.name}")
                assert (answer.status, answer.body) == (200, each.read_bytes())
                assert answer.fields["content-type"].partition(";")[0] == TYPES[each.suffix]
                rules = answer.fields["content-security-policy"].split("; ")
                assert "default-src 'none'" in rules and not any("unsafe" in rule for rule in rules)

    run(main())


def test_files_are_sent_once(run, open_api) -> None:
    """A browser that has a file is told so without it; HEAD tells its size and sends nothing."""

    async def main() -> None:
        async with open_api() as api:
            etag = (await api.call("GET", "/studio/studio.js")).fields["etag"]
            again = await api.call("GET", "/studio/studio.js", if_none_match=etag)
            assert (again.status, again.body, again.fields["etag"]) == (304, b"", etag)
            assert (await api.call("GET", "/studio/studio.css", if_none_match=etag)).status == 200
            head = await api.door.send(b"HEAD /studio/studio.js HTTP/1.1\r\nHost: localhost\r\n\r\n")
            size = (STUDIO / "studio.js").stat().st_size
            assert head.startswith(b"HTTP/1.1 200") and b"Content-Length: %d\r\n" % size in head
            assert head.endswith(b"\r\n\r\n")

    run(main())


def test_no_way_out_of_the_folder(run, open_api) -> None:
    """Whatever a path says, only files of the folder are served."""

    async def main() -> None:
        async with open_api() as api:
            names = ("..", "../config.py", "..%2Fconfig.py", "%2e%2e/config.py", "..%5Cconfig.py", "%2Fetc%2Fpasswd")
            for name in (*names, "nothing.html", "index.html%00", "index.html/../../config.py", "{file}", "."):
                answer = await api.call("GET", f"/studio/{name}")
                assert answer.status in (400, 404), name
                assert b"import" not in answer.body and b"root:" not in answer.body

    run(main())


def test_the_budget() -> None:
    """Compressed as the server does it, the first page has at most 60 KB, and all files together at most 450 KB."""
    sizes = {each.name: len(compress(each.read_bytes(), b"gzip")) for each in STUDIO.iterdir()}
    first = ["index.html", "icon.svg", "studio.css", "studio.js"]
    for name in first:  # it grows by the modules that are imported at once
        imported = re.findall(r'(?:from|import)\s*"\./([\w.-]+\.js)"', (STUDIO / name).read_text())
        first += [each for each in dict.fromkeys(imported) if each not in first]
    assert sum(sizes[name] for name in first) <= 60_000
    assert sum(sizes.values()) <= 450_000
