"""The command of a table of planted bugs in which each bug names the test that must fail."""

import argparse
import importlib
import os
import sys
import tempfile
from pathlib import Path

import pytest

from tests.planting import ROOT, Mutant, plant
from tests.robustness.mutants.builds import build
from tests.robustness.mutants.watched import Outcome, Usage, run_watched

LIMIT = Usage(cpu_seconds=300, idle_seconds=300)
PYTEST_OPTIONS = ["-x", "-q", "-p", "no:cacheprovider"]


def run_test(tool: str, name: str, mutant: Mutant, directory: Path) -> Outcome:
    """Run the test of a bug in a process of its own. A bug in the extension is built in the directory."""
    if not mutant.is_compiled:
        return run_watched([sys.executable, "-m", tool, "--here", name], ROOT, os.environ, LIMIT)
    part = mutant.module.removeprefix("pynori_core.").replace(".", "/")
    build(directory, {part: mutant.source()}, "-O0")
    environment = {**os.environ, "PYTHONPATH": f"{directory}{os.pathsep}{ROOT}"}
    return run_watched([sys.executable, "-m", "pytest", *PYTEST_OPTIONS, mutant.test], ROOT, environment, LIMIT)


def run_table(tool: str, mutants: dict[str, Mutant], description: str | None) -> int:
    """Be the command `python -m tool`, and return 1 unless the test of each chosen bug has failed."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--python", action="store_true", help="only the bugs that need no build")
    parser.add_argument("--here", action="store_true", help="plant one bug in this process, and exit as pytest does")
    parser.add_argument("names", nargs="*")
    arguments = parser.parse_args()
    if arguments.here:
        mutant = mutants[arguments.names[0]]
        plant(mutant)
        importlib.import_module(mutant.module)  # before pytest, whose own finder would load the file as it is
        return pytest.main([*PYTEST_OPTIONS, mutant.test])
    names = [name for name in arguments.names or mutants if not (arguments.python and mutants[name].is_compiled)]
    survivors = 0
    print("| planted bug | test | how it fails |\n| --- | --- | --- |")
    with tempfile.TemporaryDirectory(prefix="pynori-mutants-") as directory:
        for name in names:
            outcome = run_test(tool, name, mutants[name], Path(directory))
            status = outcome.status
            errors = [line[1:].strip() for line in outcome.output.split("\n") if line.startswith("E ")]
            is_found = status == pytest.ExitCode.TESTS_FAILED and bool(errors)
            survivors += not is_found
            verdict = errors[0][:100].replace("|", "/") if is_found else f"**lives**, with the exit status {status}"
            print(f"| {name} | {mutants[name].test.partition('::')[2]} | {verdict} |", flush=True)
    print(f"\n{len(names) - survivors} of {len(names)} found")
    return int(survivors > 0)
