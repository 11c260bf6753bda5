"""The time of a child process is what it computes or sleeps, and not what it waits for the CPU."""

import subprocess

import pytest

from pynori.runtime.system import cpu_time


def output_of(script: str, time_ms: int) -> bytes | None:
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as process:
        output = cpu_time.output_within(process, time_ms)
        process.kill()
    return output


@pytest.mark.parametrize("script", ["exec sleep 600", "while :; do :; done"])
def test_sleeping_and_computing_count(script: str) -> None:
    """Neither goes on beyond the limit."""
    assert output_of(script, 150) is None


def test_waiting_for_the_cpu_does_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """The child seems to be runnable for three times the limit, and uses hardly any CPU time."""
    monkeypatch.setattr(cpu_time, "is_runnable", lambda process_id: True)
    assert output_of("sleep 0.6; echo key", 200) == b"key\n"
