"""Crash images for as long as is asked: `python -m tests.core.crash_soak storage|indexes MINUTES`, through `ci/soak`.

Each round takes new seeds and one part of all sequences of up to three steps, and prints the totals so far. The run
ends at the first round with a finding. A finding names its image, which
`python -m tests.core.crash_explorer replay PROFILE 'PATH'` builds again.
"""

import sys
import time

from tests.core.crash_explorer import Totals
from tests.core.crash_jobs import run_jobs
from tests.soak_seeds import first_seed, move_on

SEEDS_PER_JOB = 20
SEQUENCE_PARTS = 128


def round_jobs(run: str, seed: int) -> list[list[str]]:
    """What one round does with the seeds from `seed` on."""
    number = seed // (4 * SEEDS_PER_JOB)
    part = str(number % SEQUENCE_PARTS)
    if run == "indexes":
        firsts = range(seed, seed + 4 * SEEDS_PER_JOB, SEEDS_PER_JOB)
        jobs = [["seeds", "indexes", str(first), str(SEEDS_PER_JOB), "1000"] for first in firsts]
        return [*jobs, ["sequences", "indexes", "3", part, str(SEQUENCE_PARTS)]]
    return [
        ["seeds", "trees", str(seed), str(SEEDS_PER_JOB), "2000"],
        ["seeds", "documents", str(seed + SEEDS_PER_JOB), str(SEEDS_PER_JOB), "1000"],
        ["seeds", "trees", str(seed + 2 * SEEDS_PER_JOB), str(SEEDS_PER_JOB), "700"],
        ["seeds", "encrypted", str(seed), str(SEEDS_PER_JOB), "500"],
        ["seeds", "loads", str(seed), str(SEEDS_PER_JOB), "300"],
        ["seeds", "extensions", str(seed + 3 * SEEDS_PER_JOB), str(SEEDS_PER_JOB), "500"],
        ["seeds", "values", str(seed), str(SEEDS_PER_JOB), "300"],
        ["seeds", "encrypted_stores" if number % 4 == 3 else "stores", str(seed), str(SEEDS_PER_JOB), "700"],
        ["sequences", "stores", "3", part, str(SEQUENCE_PARTS)],
        ["sequences", "trees" if number % 2 else "documents", "3", part, str(SEQUENCE_PARTS)],
    ]


def main() -> int:
    run = sys.argv[1]
    start = time.monotonic()
    end = start + float(sys.argv[2]) * 60
    first = seed = first_seed(run)
    totals = Totals()
    while time.monotonic() < end and not totals.findings:
        totals.add(run_jobs(round_jobs(run, seed)))
        seed += 4 * SEEDS_PER_JOB
        print(f"{time.monotonic() - start:.0f} s, seeds to {seed - 1}: {totals}", flush=True)
    move_on(run, first, seed)
    for finding in totals.findings:
        print(finding)
    return int(bool(totals.findings))


if __name__ == "__main__":
    sys.exit(main())
