"""Progress is a bar on a terminal, and otherwise a line now and then."""

import pytest

from pynori.runtime.reporting.progress import BYTES, ProgressBar, ProgressLines
from pynori.runtime.time.clock import ManualClock


def test_a_line_tells_the_time_left(capsys: pytest.CaptureFixture[str]) -> None:
    clock = ManualClock()
    show = ProgressLines(clock)
    show("1 rows", 1, 100)
    clock.advance(20_000)
    show("9 rows", 25, 100)
    assert capsys.readouterr().err == "9 rows, 25%, 60 s left\n"


def test_each_pass_has_a_bar_that_ends_with_its_last_state(capsys: pytest.CaptureFixture[str]) -> None:
    with ProgressBar(BYTES) as show:
        assert capsys.readouterr().err == ""
        show("checking", 1_024, None)
        show("checking", 2_048, 2_048)
        show("1 rows", 10, 2_048)
        show("5 rows", 1_024, 2_048)
    first, second = (line.rpartition("\r")[2] for line in capsys.readouterr().err.rstrip("\n").split("\n"))
    assert first.startswith("checking: 100%") and "2.00k/2.00k" in first
    assert second.startswith("5 rows:  50%")
