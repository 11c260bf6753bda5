"""Checks the manual's links, its index, its search terms, and the files and names that EXTENDING.md mentions."""

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
PAGES = subprocess.run(["git", "ls-files", "*.md"], cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
LINK = re.compile(r"\]\((?!\w+:)([^)#\s]*)(?:#([^)\s]+))?\)")
# What readers search for, and the page that explains it.
SEARCHED = {
    **dict.fromkeys(("ACID", "isolation", "MVCC", "WAL", "fsync", "group commit"), "concepts"),
    **dict.fromkeys(("eventual", "linearizable"), "concepts"),
    **dict.fromkeys(("case-insensitive", "pagination", "geospatial", "query plan"), "queries"),
    **dict.fromkeys(("quorum", "leader election", "high availability"), "cluster"),
    **dict.fromkeys(("latency", "throughput", "benchmark"), "performance"),
    **dict.fromkeys(("semantic search", "nearest neighbour"), "vectors"),
    **dict.fromkeys(("quota", "multi-tenant"), "tenants"),
    "TTL": "expiration", "mTLS": "security", "downsampling": "time-series", "migration": "dumps", "CLI": "cli",
    "change feed": "clients", "backpressure": "documents",
}  # fmt: skip


def anchors(text: str) -> set[str]:
    """Return the anchors of a page: its headings in lower case, without punctuation and with dashes for spaces."""
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_links_lead_somewhere() -> None:
    """Each relative link of a page names a file that is there, and a heading of it."""
    broken = []
    for page in PAGES:
        for target, anchor in LINK.findall((ROOT / page).read_text(encoding="utf-8")):
            file = (ROOT / page).parent / target if target else ROOT / page
            if not file.exists() or (anchor and anchor not in anchors(file.read_text(encoding="utf-8"))):
                broken.append(f"{page}: {target}#{anchor}")
    assert not broken, "\n".join(broken)


@pytest.mark.parametrize("heading", ["Where does it go?", "Fast paths"])
def test_what_the_guide_to_extending_names_is_there(heading: str) -> None:
    """The table names files that exist, and names that stand in the file of their cell."""
    section = (ROOT / "EXTENDING.md").read_text(encoding="utf-8").partition(f"## {heading}")[2]
    wrong = []
    for row in section.partition("\n## ")[0].splitlines():
        for cell in row.split("|"):
            marked = re.findall(r"`([^`]+)`", cell)
            files = [ROOT / name for name in marked if "/" in name and " " not in name]
            wrong += [f"{file.relative_to(ROOT)} is not there" for file in files if not file.exists()]
            text = "".join(file.read_text(encoding="utf-8") for file in files if file.is_file())
            wrong += [f"{name} is not in {cell.strip()}" for name in marked if name.isidentifier() and name not in text]
    assert not wrong, "\n".join(wrong)


def test_the_index_lists_every_page() -> None:
    listed = {target for target, _ in LINK.findall((ROOT / "docs" / "index.md").read_text(encoding="utf-8"))}
    assert not {page.name for page in (ROOT / "docs").glob("*.md")} - listed - {"index.md"}


@pytest.mark.parametrize("term", SEARCHED)
def test_a_search_for_a_standard_term_finds_its_page(term: str) -> None:
    text = " ".join((ROOT / "docs" / f"{SEARCHED[term]}.md").read_text(encoding="utf-8").split())
    assert term.lower() in text.lower()
