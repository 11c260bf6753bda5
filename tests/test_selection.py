"""What `ci/test --changed` and `ci/test --fast` select."""

import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests import speed
from tests.changed import CHECKS_OF_ALL_SOURCES, FOLDERS_OF_ENGINE_MODULES, Selection, changed_files, git, select_tests
from tests.features import FEATURES

ROOT = Path(__file__).resolve().parent.parent
FILES = {
    ".gitignore": "__pycache__\n.pytest_cache\n",
    "pytest.ini": "[pytest]\ntestpaths = tests\naddopts = --import-mode=importlib\n",
    "pynori/__init__.py": "",
    "pynori/rql/parser.py": "",
    "pynori/http/sharding/writes.py": "",
    "tests/slow.txt": "#\ntests/rql/test_parser.py\ntests/http/test_queries.py::test_slow\n",
    "tests/core/test_trees.py": "def test_trees(): pass",
    "tests/rql/test_parser.py": "from tests.rql import samples\ndef test_parser(): pass",
    "tests/rql/test_page.py": "PAGE = 'docs/' + \"rql.md\"\ndef test_page(): pass",
    "tests/rql/samples.py": "",
    "tests/http/conftest.py": "",
    "tests/http/test_queries.py": "from pynori.rql import parser\ndef test_quick(): pass\ndef test_slow(): pass",
    "tests/queries/desk.py": "import tests.rql.samples",
    "tests/queries/test_plans.py": "from tests.queries import desk\ndef test_plans(): pass",
    "tests/sharding/test_writes.py": "def test_writes(): pass",
}
CORE, HTTP, PLANS = "tests/core/test_trees.py", "tests/http/test_queries.py", "tests/queries/test_plans.py"
PARSER, PAGE, WRITES = "tests/rql/test_parser.py", "tests/rql/test_page.py", "tests/sharding/test_writes.py"


def write(root: Path, file: str, text: str = "# changed\n") -> None:
    (root / file).parent.mkdir(parents=True, exist_ok=True)
    (root / file).write_text(text)


def commit(root: Path) -> None:
    git(root, "add", "--all")
    git(root, "commit", "--quiet", "--message", "change")


def collected(root: Path, *arguments: str) -> set[str]:
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.speed", "--collect-only", *arguments]
    done = subprocess.run(command, cwd=root, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return {line for line in done.stdout.splitlines() if line.startswith("tests/") and "::" in line}


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for file, text in FILES.items():
        write(tmp_path, file, text)
    return tmp_path


@pytest.fixture
def checkout(project: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The project with this suite's plugin, committed on main."""
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    for role in ("AUTHOR", "COMMITTER"):
        monkeypatch.setenv(f"GIT_{role}_NAME", "Test")
        monkeypatch.setenv(f"GIT_{role}_EMAIL", "test@example.com")
    for name in ("speed.py", "changed.py", "features.py", "sources.py"):
        shutil.copy(ROOT / "tests" / name, project / "tests")
    write(project, "tests/__init__.py", "")
    git(project, "init", "--quiet", "--initial-branch", "main")
    commit(project)
    return project


def test_a_branch_has_its_commits_and_its_uncommitted_files_but_not_what_main_has_gained(checkout: Path) -> None:
    git(checkout, "branch", "work")
    write(checkout, "only on main")
    commit(checkout)
    git(checkout, "checkout", "--quiet", "work")
    git(checkout, "mv", "tests/rql/samples.py", "tests/http/samples.py")
    commit(checkout)
    write(checkout, "pynori/rql/parser.py")
    write(checkout, "docs/köln.md")

    expected = {"tests/rql/samples.py", "tests/http/samples.py", "pynori/rql/parser.py", "docs/köln.md"}
    assert changed_files(checkout) == expected


@pytest.mark.parametrize("branch", ["main", "trunk"])
def test_without_a_branch_the_uncommitted_files_count_or_else_the_last_commit(checkout: Path, branch: str) -> None:
    git(checkout, "branch", "--move", branch)
    write(checkout, "committed")
    commit(checkout)
    assert changed_files(checkout) == {"committed"}

    write(checkout, "untracked")
    assert changed_files(checkout) == {"untracked"}


@pytest.mark.parametrize(
    ("file", "whole", "fast"),
    [
        ("pynori/rql/parser.py", {PARSER, PAGE}, {HTTP}),
        ("pynori/rql/deleted.py", {PARSER, PAGE}, set()),
        ("pynori/http/sharding/writes.py", {HTTP}, {WRITES}),
        ("ext/pynori_core/trees/cursor.pyx", {CORE}, set()),
        ("ext/pynori_core/plans/stages.pyx", {PLANS}, {CORE}),
        (PARSER, {PARSER}, set()),
        ("tests/rql/test_deleted.py", set(), set()),
        ("tests/rql/samples.py", {PARSER}, {PLANS}),
        ("tests/http/conftest.py", {HTTP}, set()),
        ("tests/core/golden/1/file.bin", {CORE}, set()),
        ("docs/rql.md", {PAGE, "tests/test_manual.py"}, set()),
        ("pyproject.toml", set(), {CORE, HTTP, PLANS, PARSER, PAGE, WRITES}),
        ("LICENSE", set(), set()),
    ],
)
def test_the_tests_of_a_changed_file(project: Path, file: str, whole: set[str], fast: set[str]) -> None:
    assert select_tests(project, [file]) == Selection(whole | set(CHECKS_OF_ALL_SOURCES), fast)


def test_slow_tests_run_for_the_changed_package_only(checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    write(checkout, "pynori/rql/parser.py")
    fast = {f"{PAGE}::test_page", f"{HTTP}::test_quick"}
    assert collected(checkout, "--changed") == fast | {f"{PARSER}::test_parser"}
    assert collected(checkout, "--changed", "--fast") == fast


def test_each_package_has_a_folder_of_tests() -> None:
    packages = {path.parent.name for path in ROOT.glob("pynori/*/__init__.py")}
    folders = {path.parent.name for path in ROOT.glob("tests/*/test_*.py")}
    assert packages - folders == set()
    assert set(FOLDERS_OF_ENGINE_MODULES.values()) - folders == set()


def test_the_fast_tier_has_the_test_of_each_feature() -> None:
    files = sorted({speed.file_of(test) for test in FEATURES.values()})
    assert set(FEATURES.values()) - collected(ROOT, "--fast", *files) == set()


def test_the_fast_tier_has_a_test_file_of_each_package() -> None:
    tier = speed.FastTier()
    files = [path.relative_to(ROOT) for path in ROOT.glob("tests/*/test_*.py")]
    with_fast_file = {file.parent for file in files if not tier.leaves_out_file(str(file))}
    assert {file.parent for file in files} - with_fast_file == set()


def test_a_recording_of_slow_tests_does_not_take_a_feature_from_the_fast_tier(
    checkout: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    feature, other = f"{HTTP}::test_slow", f"{HTTP}::test_quick"
    write(checkout, "tests/features.py", f"FEATURES = {{'queries': '{feature}'}}")
    recorded = speed.slowest(Counter({feature: 1_000, other: 1_000}), set())
    write(checkout, "tests/slow.txt", "\n".join([speed.HEAD, *recorded]))

    selected = collected(checkout, "--fast")

    assert feature in selected
    assert other not in selected
