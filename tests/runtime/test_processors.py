"""A container's CPU quota bounds the processors by which work is sized."""

import os
from pathlib import Path

import pytest

from pynori.runtime.system.resources import processors


@pytest.mark.parametrize(
    ("line", "files", "count"),
    [
        ("0::/", {"cpu.max": "max 100000\n"}, 64),
        ("0::/pod/own", {"pod/cpu.max": "150000 100000\n", "pod/own/cpu.max": "max 100000\n"}, 2),
        ("0::/", {"cpu.max": "10000 100000\n"}, 1),
        ("3:cpu,cpuacct:/docker/1", {"cpu/cpu.cfs_quota_us": "400000\n", "cpu/cpu.cfs_period_us": "100000\n"}, 4),
        ("3:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, 64),
    ],
)
def test_quotas(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, files: dict[str, str], count: int) -> None:
    """Of both versions of control groups, on a host with 64 processors."""
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(64))
    for name, text in {"proc/self/cgroup": line, **{f"sys/fs/cgroup/{name}": files[name] for name in files}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert processors(tmp_path) == count
