"""Only the code for old formats, its tests, the format pages and the changelog name an earlier release."""

import re
from collections.abc import Iterator
from pathlib import Path

import pynori
from tests.servers import ROOT

FOLDERS = ("bench", "ci", "deploy", "docs", "examples", "ext", "pynori", "tests")
SUFFIXES = {"", ".c", ".h", ".js", ".md", ".proto", ".pxd", ".py", ".pyi", ".pyx", ".toml", ".ts", ".tsx", ".yml"}
MAY_NAME_RELEASES = re.compile(
    r"CHANGELOG\.md|.*/(FORMAT|TABLES)\.md|pynori/upgrade/.*|tests/(compat|upgrade|system/upgrade)/.*"
)
GENERATED_FOLDERS = {"__pycache__", "build", "dist", "node_modules"}
OTHER_PROJECTS = re.compile(r"\bngh2\b")  # Their versions look like ours.


def earlier_releases() -> set[str]:
    headings = re.findall(r"^## (\d+\.\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    return set(headings) - {pynori.__version__}


def sources() -> Iterator[Path]:
    below = (path for folder in FOLDERS for path in (ROOT / folder).rglob("*"))
    for path in (*ROOT.glob("*.*"), *below):
        relative = path.relative_to(ROOT)
        is_ours = GENERATED_FOLDERS.isdisjoint(relative.parts) and not any(part[0] == "." for part in relative.parts)
        if is_ours and path.suffix in SUFFIXES and not MAY_NAME_RELEASES.fullmatch(str(relative)) and path.is_file():
            yield path


def test_no_other_file_names_an_earlier_release() -> None:
    releases = earlier_releases()
    assert {"0.1.0", "0.4.0"} <= releases
    pattern = re.compile(rf"(?<![\d.])({'|'.join(map(re.escape, releases))})(?![\d.]*\d)")
    violations = []
    for path in sources():
        text = path.read_text(errors="replace")
        if not any(release in text for release in releases):
            continue
        for number, line in enumerate(text.splitlines(), 1):
            if pattern.search(line) and not OTHER_PROJECTS.search(line):
                violations.append(f"{path.relative_to(ROOT)}:{number}: {line.strip()[:100]}")
    assert not violations, "\n".join(violations)
