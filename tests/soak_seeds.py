"""The seeds with which long runs go on: `soak_seeds.txt` has the first untried one of each kind of run."""

import argparse
import re
from pathlib import Path

PATH = Path(__file__).with_suffix(".txt")


def asked(description: str | None) -> argparse.Namespace:
    """What the command line of a run asks for: `minutes` of new seeds, or one `seed`, else None."""
    return make_parser(description).parse_args()


def make_parser(description: str | None) -> argparse.ArgumentParser:
    arguments = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("minutes", nargs="?", type=float, default=10.0, help="how long new seeds are tried")
    arguments.add_argument("--seed", type=int, help="repeat this seed alone, and tell what happens")
    return arguments


def first_seed(run: str) -> int:
    """The first seed that no run of this kind has tried. Raises: ValueError when the kind has no line."""
    found = re.search(rf"^{run} (\d+)$", PATH.read_text(), re.MULTILINE)
    if found is None:
        raise ValueError(f"{PATH.name} has no line for {run!r}")
    return int(found[1])


def move_on(run: str, first: int, end: int) -> None:
    """Note that a run has tried the seeds from `first` up to `end`, without `end`.

    The line stays when seeds before `first` are still untried, or when all of these were tried before.
    """
    if first <= first_seed(run) < end:
        PATH.write_text(re.sub(rf"^{run} \d+$", f"{run} {end}", PATH.read_text(), flags=re.MULTILINE))
