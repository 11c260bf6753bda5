"""Hints about pressure from outside follow the kernel's counters."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from pynori.server.process.pressure import PressureWatch


def test_hints_come_and_go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A system that tells nothing gives none. Stolen time, slow writes and stalls each give one while they last."""
    monkeypatch.setattr("psutil.PROCFS_PATH", str(tmp_path / "proc"))
    clock = SimpleNamespace(monotonic_ms=lambda: 0)
    watch, number = PressureWatch(tmp_path, clock, tmp_path), tmp_path.stat().st_dev
    watch.look()
    assert not watch.problems() and not list(watch.families())
    for folder in ("proc/pressure", "sys/dev/block", "sdb"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / f"sys/dev/block/{os.major(number)}:{os.minor(number)}").symlink_to(tmp_path / "sdb")

    def hints_at(seconds: int, stolen: int, write_ms: int, stalled_us: int) -> list[str]:
        means = "avg10=0.00 avg60=0.00 avg300=0.00"
        (tmp_path / "proc/stat").write_text(f"cpu  {100 * seconds - stolen} 0 0 0 0 0 0 {stolen} 0 0\ncpu0 1\n")
        (tmp_path / "sdb/stat").write_text(f"  9 9 9 9 {seconds} 9 9 {write_ms} 0 9 9\n")
        (tmp_path / "proc/pressure/io").write_text(f"some {means} total=9\nfull {means} total={stalled_us}\n")
        clock.monotonic_ms = lambda: seconds * 1_000
        watch.look()
        return [each.text for each in watch.problems()]

    assert hints_at(10, 0, 0, 0) == []
    steal, write, stall = hints_at(20, 300, 2_500, 9_000_000)
    assert "30%" in steal and "sdb is slow: a write takes 0.25 s" in write and "90%" in stall and "sdb" in stall
    assert hints_at(30, 310, 2_510, 9_000_000) == []
    assert [family.samples[0].value for family in watch.families()] == pytest.approx([0.01, 0.001, 0])
