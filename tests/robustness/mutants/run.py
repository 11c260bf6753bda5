"""Switches on each mutant of `table.py` in turn, and reports which test or crash image finds it.

`python -m tests.robustness.mutants.run [--images N] [NAME...]`: without names, all of them.

A *trial* is a hunt through crash images, a file of tests or one test. Each first runs without a bug. This control must
pass, sets the limits of the trial, and shows which mutants it cannot find because it never calls their functions.
`finders.json` names the trial that found each mutant the last time, which runs first; a run updates that file.

The exit status is 1 when a mutant lives for which the table has no reason, or when a control fails.

A mutant is a bug planted in the engine, and it "lives" if no trial fails with it. A hunt opens many crash images,
which are states in which a simulated crash leaves the files, until one of them is wrong.
"""

import argparse
import json
import os
import re
import signal
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests.robustness.mutants import builds, switches
from tests.robustness.mutants.table import MUTANTS, STORES, Mutant
from tests.robustness.mutants.watched import Outcome, Usage, run_watched

ROOT = Path(__file__).resolve().parents[3]
BUILD = ROOT / "build" / "mutants"
FINDERS = Path(__file__).with_name("finders.json")
IMAGES_MAX = 20_000
IMAGES = "images"
STORES_IMAGES = "images stores"
STORAGE_TESTS = ("test_recovery", "test_checkpoint", "test_journal", "test_placing", "test_env", "test_check")
DOCUMENT_TESTS = (
    "test_table", "test_btree", "test_merger", "test_item_frames", "test_versions", "test_extensions", "test_series",
    "test_content_versions", "test_delayed_series", "test_dropped_deletions", "test_writes", "test_compact",
    "test_replication", "../replication/test_carried",
)  # fmt: skip
STORES_TESTS = ("test_lsm_model", "test_lsm_faults", "test_lsm")
CONTROL_LIMIT = Usage(cpu_seconds=1_800, idle_seconds=600)
LIMIT_FACTOR = 3  # a trial may take so many times as long as its control, and the seconds below
LIMIT_SECONDS = 20
FAILED_TEST = re.compile(r"^(?:FAILED|ERROR) (\S+::.*?)(?: - (.*))?$", re.MULTILINE)
# Fresh memory is expensive, so malloc is told to keep what one crash image frees for the next.
ALLOCATOR = {"MALLOC_MMAP_THRESHOLD_": "1000000000", "MALLOC_TRIM_THRESHOLD_": "4000000000"}


@dataclass(frozen=True, slots=True)
class Failure:
    """The trial that failed, narrowed to one test where that is known, and how it failed."""

    trial: str
    detail: str


@dataclass(frozen=True, slots=True)
class Control:
    """The result of a trial without a bug.

    `reached` has the table positions of the mutants whose functions it called.
    """

    failure: Failure | None
    limit: Usage
    reached: frozenset[int]


class Judge:
    """Runs trials on the switchable engine, and remembers their controls."""

    def __init__(self, images_max: int) -> None:
        self.controls: dict[str, Control] = {}
        self._images_max = images_max

    def find(self, mutant: Mutant, trials: list[str]) -> Failure | None:
        """Return the first failure that the mutant is certain to have caused."""
        number = MUTANTS.index(mutant)
        switch = {switches.CHOSEN_VARIABLE: str(number)}
        for trial in trials:
            control = self._control(trial)
            if control.failure is not None or number not in control.reached:
                continue
            failure = failure_of(trial, self._run(trial, switch, control.limit))
            if failure is None:
                continue
            if trial.startswith(IMAGES):  # A hunt does not depend on timing, so one failure is enough.
                return failure
            # A test may also fail by waiting in vain on a crowded machine, so it has to fail again.
            for repeated in (failure.trial, trial):
                if failure_of(repeated, self._run(repeated, switch, control.limit)) is not None:
                    return Failure(repeated, failure.detail)
        return None

    def _control(self, trial: str) -> Control:
        if trial not in self.controls:
            with tempfile.NamedTemporaryFile("r") as reached:
                outcome = self._run(trial, {switches.REACHED_VARIABLE: reached.name}, CONTROL_LIMIT)
                numbers = frozenset(map(int, reached))
            limit = Usage(
                cpu_seconds=outcome.usage.cpu_seconds * LIMIT_FACTOR + LIMIT_SECONDS,
                idle_seconds=outcome.usage.idle_seconds * LIMIT_FACTOR + LIMIT_SECONDS,
            )
            self.controls[trial] = Control(failure_of(trial, outcome), limit, numbers)
        return self.controls[trial]

    def _run(self, trial: str, variables: dict[str, str], limit: Usage) -> Outcome:
        if trial.startswith(IMAGES):
            arguments = ["tests.core.crash_explorer", "hunt", str(self._images_max), *trial.split()[1:]]
        else:
            arguments = ["pytest", "-x", "-q", "--tb=no", "-p", "no:cacheprovider", "-p", "pytest_timeout"]
            arguments += ["--timeout=0", trial]
        with tempfile.TemporaryDirectory(prefix="pynori-mutant-") as scratch:
            environment = {**os.environ, **ALLOCATOR, **variables}
            environment["PYTHONPATH"] = f"{BUILD}{os.pathsep}{ROOT}"
            environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # importing them takes longer than most tests
            environment["COLUMNS"] = "400"
            environment["TMPDIR"] = scratch
            outcome = run_watched([sys.executable, "-m", *arguments], ROOT, environment, limit)
        if outcome.status in (-signal.SIGKILL, -signal.SIGTERM) and not outcome.exceeded:
            sys.exit(f"{trial} was killed from outside, which says nothing about a mutant")
        return outcome


def failure_of(trial: str, outcome: Outcome) -> Failure | None:
    """Return how a trial failed, judging by its limits, output and exit status, or None if it passed."""
    if outcome.exceeded:
        return Failure(trial, outcome.exceeded)
    if failed := FAILED_TEST.search(outcome.output):
        return Failure(failed[1], failed[2] or "fails")
    if outcome.status < 0:
        return Failure(trial, f"ends with {signal.Signals(-outcome.status).name}")
    last_line = outcome.output.strip().rpartition("\n")[2]
    if outcome.status != 0:
        return Failure(trial, f"ends with status {outcome.status}: {last_line}")
    if trial.startswith(IMAGES) and (totals := json.loads(last_line))["findings"]:
        return Failure(trial, f"after {totals['images']:,}: {totals['findings'][0].partition(': ')[2]}")
    return None


def trials_of(mutant: Mutant) -> list[str]:
    """Return all that may find a mutant, the likeliest first."""
    if mutant in STORES:
        return [STORES_IMAGES, *files_of(STORES_TESTS)]
    if mutant.edits[0].module.startswith("storage/"):
        return [IMAGES, *files_of(STORAGE_TESTS + DOCUMENT_TESTS)]
    return [*files_of(DOCUMENT_TESTS + STORAGE_TESTS), IMAGES]


def files_of(names: tuple[str, ...]) -> list[str]:
    return [os.path.normpath(f"tests/core/{name}.py") for name in names]


def print_row(*cells: str) -> None:
    texts = [" ".join(cell.replace("|", "/").split())[:160] for cell in cells]
    print("| " + " | ".join(texts) + " |", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description="Plant bugs in the engine, and see whether the tests find them.")
    parser.add_argument("--images", type=int, default=IMAGES_MAX, help="crash images of one hunt")
    parser.add_argument("names", nargs="*", metavar="NAME")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - {mutant.name for mutant in MUTANTS}:
        parser.error(f"the table has no mutant named {', '.join(map(repr, sorted(unknown)))}")
    chosen = [mutant for mutant in MUTANTS if not arguments.names or mutant.name in arguments.names]
    chosen.sort(key=lambda mutant: bool(mutant.lives))  # Known survivors run last: they take longest and tell least.
    builds.build(BUILD, switches.switchable_sources(MUTANTS))
    judge = Judge(arguments.images)
    finders: dict[str, str] = json.loads(FINDERS.read_text())
    survivors = []
    print_row("mutant", "found by", "how it showed")
    print_row("---", "---", "---")
    for mutant in chosen:
        last_finder = [finders.pop(mutant.name)] if mutant.name in finders else []
        failure = judge.find(mutant, list(dict.fromkeys(last_finder + trials_of(mutant))))
        if failure is None:
            survivors.append(mutant)
            print_row(mutant.name, "**lives**", mutant.lives or "**without a reason**")
        else:
            finders[mutant.name] = failure.trial
            print_row(mutant.name, failure.trial, failure.detail)
        FINDERS.write_text(json.dumps(finders, indent=0, sort_keys=True) + "\n")
    broken = [control.failure for control in judge.controls.values() if control.failure is not None]
    for failure in broken:
        print(f"{failure.trial} fails without a planted bug: {failure.detail}")
    unexplained = [mutant for mutant in survivors if not mutant.lives]
    times = os.times()
    print(
        f"\n{len(chosen) - len(survivors)} of {len(chosen)} found, {len(unexplained)} live without a reason; "
        f"{times.children_user + times.children_system:.0f} s of CPU time"
    )
    return int(bool(unexplained or broken))


if __name__ == "__main__":
    sys.exit(main())
