"""Runs the simulation of whole nodes with one seed after another: `ci/soak nodes [MINUTES] [--seed N]`.

One process for each processor runs new seeds until the time is over, and prints what was wrong with each that fails.
`--seed N` prints the history of one seed line by line, and `--seeds N` runs the seeds from 0 to N - 1.
"""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import partial

from tests.robustness.simulation.world import Result, run
from tests.soak_seeds import first_seed, make_parser, move_on

SEEDS_PER_JOB = 10


def run_job(run: Callable[..., Result], first: int) -> list[Result]:
    """Run a number of seeds."""
    return [run(seed) for seed in range(first, first + SEEDS_PER_JOB)]


def soak(kind: str, run: Callable[..., Result], minutes: float) -> int:
    """Run until the time is over; returns the number of seeds that failed."""
    start = time.monotonic()
    workers = os.cpu_count() or 1
    first = seed = first_seed(kind)
    counts: Counter[str] = Counter()
    failed: list[Result] = []
    virtual_s = slowest_s = 0.0
    with ProcessPoolExecutor(workers) as pool:
        while time.monotonic() - start < minutes * 60:
            jobs = [seed + number * SEEDS_PER_JOB for number in range(workers)]
            seed += workers * SEEDS_PER_JOB
            for result in (seed_result for job in pool.map(partial(run_job, run), jobs) for seed_result in job):
                counts += result.counts
                virtual_s += result.virtual_s
                slowest_s = max(slowest_s, result.healed_s)
                if result.failure:
                    failed.append(result)
                    print(f"seed {result.seed}: {result.failure[:400]}", flush=True)
    acts = sum(count for name, count in counts.items() if not name.startswith("fault:") and "refused" not in name)
    faults = sum(count for name, count in counts.items() if name.startswith("fault:"))
    move_on(kind, first, seed)
    print(f"seeds {first} to {seed - 1}, {virtual_s / 3_600:.1f} virtual hours: {acts} acts of clients, "
          f"{faults} faults, order again after at most {slowest_s:.1f} s, {len(failed)} failed")  # fmt: skip
    print(", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    return len(failed)


def run_first_seeds(run: Callable[..., Result], seed_count: int) -> int:
    """Run the seeds from 0 on, and return how many have failed."""
    counts: Counter[str] = Counter()
    failure_count = 0
    with ProcessPoolExecutor() as pool:
        for result in pool.map(run, range(seed_count)):
            counts += result.counts
            if result.failure:
                failure_count += 1
                print(f"seed {result.seed}: {result.failure[:400]}", flush=True)
    print(f"seeds 0 to {seed_count - 1}: {failure_count} failed")
    print(", ".join(f"{name} {count}" for name, count in sorted(counts.items())))
    return failure_count


def main(kind: str, run: Callable[..., Result], description: str | None) -> int:
    """Run the soak, or trace the one seed on the command line.

    `kind` is the name under which the next seed is saved.
    """
    parser = make_parser(description)
    parser.add_argument("--seeds", type=int, help="run this many seeds from 0 on, instead of new ones")
    given = parser.parse_args()
    if given.seeds is not None:
        return int(run_first_seeds(run, given.seeds) > 0)
    if given.seed is None:
        return int(soak(kind, run, given.minutes) > 0)
    result = run(given.seed, is_traced=True)
    print("\n".join(result.lines))
    print(f"{result.plan}\n{dict(result.counts)}\nseed {given.seed}: {result.failure or 'nothing is wrong'}")
    return int(bool(result.failure))


if __name__ == "__main__":
    sys.exit(main("nodes", run, __doc__))
