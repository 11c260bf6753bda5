"""Selects the tests of a change, for `ci/test --changed`. docs/contributing.md has the rules as a table.

The tests that belong to a changed file run in full. Of those that merely use it, only the fast ones run.
All files and folders are named by their paths from the root of the checkout.
"""

import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from tests.sources import imports_of

MAIN_BRANCHES = ("main", "origin/main")
CHECKS_OF_ALL_SOURCES = ("tests/test_layers.py", "tests/test_planting.py", "tests/test_style.py")
USED_BY_ALL_TESTS = ("pyproject.toml", "setup.py", "tests/conftest.py")
SYSTEMS = ("keyvalue", "sharding")  # each has files of its name in many packages
# The folders that test modules of the engine. The others have a folder of their own name, or are tested in `core`.
FOLDERS_OF_ENGINE_MODULES = {
    "capi": "embed",
    "conditions": "api",
    "documents": "core",
    "expressions": "expr",
    "index": "indexes",
    "plans": "queries",
    "query_script": "queries",
    "reduce": "indexes",
    "reports": "queries",
    "sieve": "queries",
    "scoring": "queries",
    "script_loader": "js",
    "scripts": "js",
}


@dataclass
class Selection:
    """The test files to run."""

    whole: set[str] = field(default_factory=set)
    fast: set[str] = field(default_factory=set)  # only their tests in the fast tier


# ---- what has changed


def git(root: Path, *arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=root, check=True, stdout=subprocess.PIPE, text=True).stdout


def listed_files(root: Path, command: str, *arguments: str) -> set[str]:
    return set(filter(None, git(root, command, "-z", *arguments).split("\0")))


def fork_point(root: Path) -> str:
    """Return the commit at which the checkout has left main, or its own commit if there is no such branch."""
    branches = git(root, "for-each-ref", "--format=%(refname:short)").split()
    for branch in MAIN_BRANCHES:
        if branch in branches:
            return git(root, "merge-base", "HEAD", branch).strip()
    return "HEAD"


def changed_files(root: Path) -> set[str]:
    """Return the files that differ from main or, if none does, those of the last commit. A move has both names."""
    names_only = ("--name-only", "--no-renames")
    tracked = listed_files(root, "diff", *names_only, fork_point(root))
    untracked = listed_files(root, "ls-files", "--others", "--exclude-standard")
    return (tracked | untracked) or listed_files(root, "show", *names_only, "--format=", "--first-parent")


# ---- which tests that concerns


def is_test_file(file: str) -> bool:
    return PurePosixPath(file).match("test_*.py")


def module_of(file: str) -> str:
    return file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


class Suite:
    """The Python files in tests/."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._sources = {str(path.relative_to(root)): path.read_text() for path in (root / "tests").rglob("*.py")}

    def tests_in(self, folder: str) -> set[str]:
        return {file for file in self._sources if is_test_file(file) and file.startswith(f"{folder}/")}

    def tests_that_name(self, text: str) -> set[str]:
        return {file for file, source in self._sources.items() if is_test_file(file) and text in source}

    def importers_of(self, module: str) -> set[str]:
        """Return the files that import a module themselves."""
        last_name = module.rpartition(".")[2]
        candidates = (file for file, source in self._sources.items() if last_name in source)  # parsing takes longer
        return {file for file in candidates if module in self._imported_by(file)}

    def _imported_by(self, file: str) -> set[str]:
        modules = set()
        for imported in imports_of(self._root / file):
            modules.add(imported.module)
            modules.update(f"{imported.module}.{name}" for name in imported.names)
        return modules

    def tests_that_use(self, helper: str) -> set[str]:
        """Return the test files that import a file of tests/, also through other such files or a conftest.py."""
        users, waiting = {helper}, [helper]
        while waiting:
            new_users = self.importers_of(module_of(waiting.pop())) - users
            users |= new_users
            waiting += new_users
        tests = {file for file in users if is_test_file(file) and file in self._sources}
        for path in map(PurePosixPath, users):
            if path.name == "conftest.py":
                tests |= self.tests_in(str(path.parent))
        return tests


def select_for_package(suite: Suite, file: str) -> Selection:
    names = PurePosixPath(file).with_suffix("").parts
    package = names[1]
    whole = suite.tests_in(f"tests/{package}")
    fast = set(filter(is_test_file, suite.importers_of(module_of(file))))
    for system in SYSTEMS:
        if any(name.startswith(system) for name in names):
            fast |= suite.tests_in(f"tests/{system}") | suite.tests_in(f"tests/system/{system}")
    return Selection(whole, fast)


def select_for_engine(suite: Suite, file: str) -> Selection:
    module = PurePosixPath(file.removeprefix("ext/pynori_core/")).with_suffix("").parts[0]
    core = suite.tests_in("tests/core")
    own = suite.tests_in(f"tests/{FOLDERS_OF_ENGINE_MODULES.get(module, module)}")
    return Selection(own or core, core)


def select_for_tests(suite: Suite, file: str) -> Selection:
    folders = PurePosixPath(file).parents
    if not file.endswith(".py"):
        if len(folders) == 2:  # it is directly in tests/
            return select_for_other(suite, file)
        tests_by_distance = (suite.tests_in(str(folder)) for folder in folders[:-2])
        return Selection(next(filter(None, tests_by_distance), set()))
    users = suite.tests_that_use(file)
    if is_test_file(file):
        return Selection(users & {file}, users)
    return Selection({user for user in users if PurePosixPath(user).parent == folders[0]}, users)


def select_for_page(suite: Suite, file: str) -> Selection:
    name = file.removeprefix("docs/")
    return Selection({"tests/test_manual.py"} | suite.tests_that_name(f'{name}"'))


def select_for_other(suite: Suite, file: str) -> Selection:
    return Selection(fast=suite.tests_that_name(file) | set(filter(is_test_file, suite.importers_of(module_of(file)))))


def select_for(suite: Suite, file: str) -> Selection:
    if file in USED_BY_ALL_TESTS:
        return Selection(fast=suite.tests_in("tests"))
    if file.endswith(".md"):
        return select_for_page(suite, file)
    if file.startswith("pynori/"):
        return select_for_package(suite, file)
    if file.startswith("ext/pynori_core/"):
        return select_for_engine(suite, file)
    if file.startswith("tests/"):
        return select_for_tests(suite, file)
    return select_for_other(suite, file)


def select_tests(root: Path, files: Iterable[str]) -> Selection:
    """Return the tests of some changed files, which need not exist any more."""
    suite = Suite(root)
    selection = Selection(set(CHECKS_OF_ALL_SOURCES))
    for file in files:
        of_file = select_for(suite, file)
        selection.whole |= of_file.whole
        selection.fast |= of_file.fast
    selection.fast -= selection.whole
    return selection
