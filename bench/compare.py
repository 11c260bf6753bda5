"""Runs the micro-benchmarks, saves the run, and fails when it is slower than another run.

    ci/bench [--save NAME] [--compare NAME] [PYTEST ARGUMENT ...]

Runs are pytest-benchmark's JSON files in .benchmarks/. What is compared is each benchmark's ratio to its reference in
the same run. A benchmark that seems slower is measured again, and fails only if it is slower each time.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path

BENCH = Path(__file__).resolve().parent
RUNS = BENCH.parent / ".benchmarks"
SLOWDOWN_MAX = 1.15  # so that noise cannot hide a slowdown of 20 %
REPEATS = 2


def ratios(run: Path) -> dict[str, float]:
    return {each["fullname"]: each["extra_info"]["ratio"] for each in json.loads(run.read_text())["benchmarks"]}


def slower(baseline: dict[str, float], current: dict[str, float]) -> dict[str, float]:
    """The benchmarks of both runs that have slowed down too much, each with its factor."""
    factors = {name: ratio / baseline[name] for name, ratio in current.items() if name in baseline}
    return {name: factor for name, factor in factors.items() if factor > SLOWDOWN_MAX}


def measure(arguments: list[str], run: Path) -> dict[str, float]:
    command = [sys.executable, "-m", "pytest", "-q", "-c", str(BENCH / "pytest.ini"), f"--benchmark-json={run}"]
    if status := subprocess.run([*command, *arguments], cwd=BENCH).returncode:
        sys.exit(status)
    return ratios(run)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--save", default="latest", metavar="NAME", help="the name of this run (default: latest)")
    parser.add_argument("--compare", metavar="NAME", help="the saved run to compare with")
    options, arguments = parser.parse_known_args()
    baseline: dict[str, float] = {}
    if options.compare:
        if not (saved := RUNS / f"{options.compare}.json").is_file():
            parser.error(f"there is no saved run {saved}. Make it with --save {options.compare}.")
        baseline = ratios(saved)
    RUNS.mkdir(exist_ok=True)
    current = measure(arguments, RUNS / f"{options.save}.json")
    if not options.compare:
        return 0
    if not (common := baseline.keys() & current.keys()):
        sys.exit(f"the run {options.compare} has none of these benchmarks")
    suspects = slower(baseline, current)
    with tempfile.TemporaryDirectory() as folder:
        for _ in range(REPEATS):
            if suspects:
                suspects = slower(baseline, measure(list(suspects), Path(folder) / "again.json"))
    for name, factor in suspects.items():
        print(f"SLOWER: {name} takes {factor:.2f} times as long as in {options.compare}")
    print(f"{len(common)} benchmarks compared with {options.compare}, {len(suspects)} slower")
    return 1 if suspects else 0


if __name__ == "__main__":
    sys.exit(main())
