"""The table of planted bugs stays true to the engine's sources, and its runner tells a hang from slowness."""

import json
import os
import sys
from pathlib import Path

from tests.robustness.mutants.run import FINDERS, IMAGES, ROOT
from tests.robustness.mutants.switches import switchable_sources
from tests.robustness.mutants.table import MUTANTS
from tests.robustness.mutants.watched import Outcome, Usage, run_watched


def test_each_edit_has_its_place() -> None:
    """What a mutant replaces is in one function of its module, once, and the build gets a switch for it."""
    source = "".join(switchable_sources(MUTANTS).values())
    assert [mutant.name for number, mutant in enumerate(MUTANTS) if f" planted({number}):" not in source] == []
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)


def test_the_recorded_finders_exist() -> None:
    """A test that has found a mutant is not renamed or removed unnoticed."""
    finders = json.loads(FINDERS.read_text())
    assert set(finders) <= {mutant.name for mutant in MUTANTS}
    for trial in finders.values():
        path, _, test = trial.partition("[")[0].partition("::")
        assert trial.startswith(IMAGES) or f"def {test}" in (ROOT / path).read_text(), trial


def watched(program: str, limit: Usage) -> Outcome:
    return run_watched([sys.executable, "-S", "-c", program], Path.cwd(), os.environ, limit)


def test_a_loop_and_a_deadlock_meet_different_limits() -> None:
    """A loop is ended by CPU time, also in a grandchild, and a deadlock by idle time."""
    loop = "import os\nif os.fork(): os.wait()\nwhile True: pass"
    assert "CPU time" in watched(loop, Usage(cpu_seconds=0.2)).exceeded
    assert "hangs" in watched("import signal; signal.pause()", Usage(idle_seconds=0.3)).exceeded


def test_work_is_not_idle_time() -> None:
    """A program that computes is not taken to hang, however long it waits for the CPU."""
    outcome = watched("import time\nwhile time.process_time() < 0.7: pass\nprint('done')", Usage(idle_seconds=0.3))
    assert (outcome.status, outcome.exceeded, outcome.output) == (0, "", "done\n")
