"""The process knows the memory that its container allows, and counts its open files."""

import gc
from pathlib import Path

import pytest

from pynori.runtime.system import resources


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/", {"memory.max": "1000"}, 1000),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "2000", "a/b/memory.high": "3000"}, 2000),
        ("4:cpu,memory:/docker/x\n0::/", {"memory/memory.limit_in_bytes": "4000"}, 4000),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712"}, None),
        ("0::/", {"memory.max": "max"}, None),
    ],
)
def test_limits_of_control_groups(tmp_path: Path, groups: str, files: dict[str, str], expected: int | None) -> None:
    """The lowest limit on the way to the root holds, in both versions; without one, the machine's memory."""
    machine = resources.memory_bytes_max(tmp_path)
    texts = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert resources.memory_bytes_max(tmp_path) == (expected or machine)


def test_open_files_are_counted(tmp_path: Path) -> None:
    """One more file is one more."""
    gc.collect()
    before = resources.open_files()
    with (tmp_path / "file").open("w"):
        assert resources.open_files() == before + 1
