"""The pytest plugin that selects and orders tests by how they use the machine.

`--group` chooses the tests with the mark `serial`, or all others. `--fast` leaves out what tests/slow.txt lists, and
`--record-slow` writes that list. The tests in tests/features.py stay, whatever it says. `--changed` keeps the tests
of what differs from main.

A test function is slow when all its cases together take long. A whole file is slow when one of its fixtures is, since
the next test of the file would pay for that fixture instead.
"""

import fcntl
import gc
import os
from collections import Counter
from collections.abc import Callable, Generator
from pathlib import Path

import pytest

from tests.changed import Selection, changed_files, select_tests
from tests.features import FEATURES

LIST = Path(__file__).with_name("slow.txt")
HEAD = "# What `ci/test --fast` leaves out. `ci/test --record-slow` writes this file."
FAST_SECONDS = 150  # of all tests that stay, summed over the processes of a parallel run
FIXTURE_SECONDS_MAX = 2
# These run first, so that no process of a parallel run is left with a long file at the end.
LONGEST = (
    "tests/studio/",
    "tests/sharding/",
    "tests/strong/",
    "tests/system/",
    "tests/robustness/",
)
YOUNG_OBJECTS_MAX = 20_000  # before a garbage collection; Python's 700 cost a twentieth of the tests' time


def function_of(test: str) -> str:
    return test.partition("[")[0]


def file_of(test: str) -> str:
    return test.partition("::")[0]


def slowest(functions: Counter[str], files: set[str]) -> list[str]:
    """Return the lines of slow.txt: `files`, and the slowest other functions until the rest fits in FAST_SECONDS.

    A file of which every function is slow is listed in place of its functions.
    """
    candidates = [(name, seconds) for name, seconds in functions.most_common() if file_of(name) not in files]
    total, slow = sum(seconds for _, seconds in candidates), set()
    for name, seconds in candidates:
        if total > FAST_SECONDS:
            slow.add(name)
            total -= seconds
    wholly_slow_files = {file_of(name) for name in slow} - {file_of(name) for name, _ in candidates if name not in slow}
    return sorted({name for name in slow if file_of(name) not in wholly_slow_files} | wholly_slow_files | files)


class FastTier:
    """The tests that are neither in slow.txt, nor serial, nor in need of an S3 server, and one test of each feature."""

    def __init__(self) -> None:
        self._slow = set(LIST.read_text().splitlines()[1:])
        self._of_features = set(FEATURES.values())
        self._slow_files = self._slow - {file_of(test) for test in self._of_features}

    def leaves_out_file(self, file: str) -> bool:
        return file in self._slow_files

    def has(self, item: pytest.Item) -> bool:
        if item.get_closest_marker("serial") is not None or "s3_settings" in item.fixturenames:
            return False
        if item.nodeid in self._of_features:
            return True
        return function_of(item.nodeid) not in self._slow and file_of(item.nodeid) not in self._slow


def keep_only(config: pytest.Config, items: list[pytest.Item], is_kept: Callable[[pytest.Item], bool]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if not is_kept(item)])
    items[:] = filter(is_kept, items)


def name_in(config: pytest.Config, path: Path) -> str:
    """Return a path as the ids of tests begin with it."""
    return os.path.relpath(path, config.rootpath)


class Fast:
    """Implements `--fast`."""

    def __init__(self) -> None:
        self._tier = FastTier()

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        return self._tier.leaves_out_file(name_in(config, collection_path)) or None

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        keep_only(config, items, self._tier.has)


class Changed:
    """Implements `--changed`: keeps the tests that `changed.py` selects."""

    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._tier = FastTier()
        self._files = selection.whole | {file for file in selection.fast if not self._tier.leaves_out_file(file)}

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        name = name_in(config, collection_path)
        if collection_path.is_dir():
            return not any(file.startswith(f"{name}/") for file in self._files) or None
        return name not in self._files or None

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        def is_selected(item: pytest.Item) -> bool:
            file = file_of(item.nodeid)
            return file in self._selection.whole or (file in self._selection.fast and self._tier.has(item))

        keep_only(config, items, is_selected)


class Group:
    """Implements `--group`: keeps either the serial tests or the others, and puts the longest first."""

    def __init__(self, is_serial: bool) -> None:
        self._is_serial = is_serial

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Skip modules without a serial test in a serial run, since importing them takes longer than the run."""
        is_test_module = collection_path.match("test_*.py")
        if self._is_serial and is_test_module and "mark.serial" not in collection_path.read_text():
            return True
        return None

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        def belongs(item: pytest.Item) -> bool:
            return (item.get_closest_marker("serial") is not None) == self._is_serial

        keep_only(config, items, belongs)
        items.sort(key=lambda item: not item.nodeid.startswith(LONGEST))


class Recorder:
    """Implements `--record-slow`: sums the time of each test function, and writes slow.txt at the end."""

    def __init__(self) -> None:
        self._functions: Counter[str] = Counter()
        self._files: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._functions[function_of(report.nodeid)] += report.duration
        if report.when == "setup" and report.duration > FIXTURE_SECONDS_MAX:
            self._files.add(file_of(report.nodeid))

    def pytest_sessionfinish(self) -> None:
        LIST.write_text("\n".join([HEAD, *slowest(self._functions, self._files)]) + "\n")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from scanning the modules and the tests, which live until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let only one process of a parallel run import a test module at a time.

    Each process imports all modules in the same order. In a new checkout they would all compile the same module at
    the same moment. With the lock, the first one compiles it and the others load the cached bytecode.
    """
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as source:
        fcntl.flock(source, fcntl.LOCK_EX)
        try:
            return (yield)
        finally:
            fcntl.flock(source, fcntl.LOCK_UN)  # closing would not release it if the import has forked


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--group", choices=["parallel", "serial"], help="run only the tests without or with `serial`")
    parser.addoption("--fast", action="store_true", help="leave out the tests in tests/slow.txt")
    parser.addoption("--changed", action="store_true", help="run only the tests of what differs from main")
    parser.addoption("--record-slow", action="store_true", help="write tests/slow.txt from the times of this run")


def pytest_configure(config: pytest.Config) -> None:
    group = config.getoption("group")
    if group is not None:
        config.pluginmanager.register(Group(is_serial=group == "serial"))
    if config.getoption("fast"):
        config.pluginmanager.register(Fast())
    if config.getoption("changed"):
        config.pluginmanager.register(Changed(select_tests(config.rootpath, changed_files(config.rootpath))))
    if config.getoption("record_slow") and group != "serial" and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder())
