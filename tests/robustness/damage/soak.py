"""The long form of the damage tests: flips of single bits, then structured damage from a seed.

    python -m tests.robustness.damage.soak [--seconds N] [--first BIT] [--seed N]

The order of the bits is shuffled once and for all. A run begins where the last one ended, so that several cover all.
"""

import argparse
import sys
import time
from pathlib import Path

from tests.robustness.damage.bit_flips import BitFlips
from tests.robustness.damage.judge import Verdict, judge
from tests.robustness.damage.runner import Tally, run, workplace
from tests.robustness.damage.sample import Sample, build
from tests.robustness.damage.structured import Structured
from tests.soak_seeds import first_seed, move_on

STRIDE = 1_000_003  # prime, and so coprime to every count of bits: steps of it visit each bit once


class Judge:
    """`judge` with the truth of one sample."""

    def __init__(self, sample: Sample) -> None:
        self._sample = sample

    def __call__(self, directory: Path) -> Verdict:
        return judge(directory, self._sample.answers, self._sample.shorter, self._sample.ids)


def flip_bits(sample: Sample, first: int, count: int, deadline: float = 0.0) -> Tally:
    """Flip and judge `count` bits, one at a time, beginning at position `first` of the shuffled order."""
    flips = BitFlips(sample)
    return run(count, lambda index: flips.case((first + index) * STRIDE % flips.count), Judge(sample), deadline)


def damage_pages(sample: Sample, other: Sample, seed: int, count: int, deadline: float = 0.0) -> Tally:
    """Judge `count` cases of structured damage."""
    return run(count, Structured(sample, other, seed).case, Judge(sample), deadline)


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--seconds", type=int, default=3600)
    arguments.add_argument("--first", type=int, default=first_seed("damage"), help="place in the order of bits")
    arguments.add_argument("--seed", type=int, default=1, help="of sample and structured damage")
    options = arguments.parse_args()
    place = workplace()
    sample, other = build(place / "sample", options.seed), build(place / "sample", options.seed)
    place.rmdir()
    bits = BitFlips(sample).count
    start = time.monotonic()
    flips = flip_bits(sample, options.first, bits, start + options.seconds * 0.8)
    # Bit flips get up to 80% of the time, and structured damage gets what is left.
    cases = damage_pages(sample, other, options.seed, 1_000_000, start + options.seconds)
    tried = flips.words.total()
    move_on("damage", options.first, options.first + tried)
    print(f"seed {options.seed}, bits {options.first} to {options.first + tried} of {bits}: {flips}")
    print(f"structured damage, {cases.words.total()} cases: {cases}")
    for failure in (flips.failures + cases.failures)[:100]:
        print(failure)
    sys.exit(1 if flips.failures or cases.failures else 0)


if __name__ == "__main__":
    main()
