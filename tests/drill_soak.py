"""`ci/soak cluster`, `keys` and `subscriptions`: `pynori drill` with the next untried seed of that kind."""

import subprocess
import sys

from tests.soak_seeds import asked, first_seed, move_on

KINDS = {"cluster": ("documents", 5), "keys": ("keys", 4), "subscriptions": ("subscriptions", 3)}  # workload, nodes


def main() -> int:
    kind, given = sys.argv.pop(1), asked(__doc__)
    seed = first_seed(kind) if given.seed is None else given.seed
    words = ("--workload", KINDS[kind][0], "--nodes", KINDS[kind][1], "--minutes", given.minutes, "--seed", seed)
    code = subprocess.run([sys.executable, "-m", "pynori", "drill", *map(str, words)]).returncode
    move_on(kind, seed, seed + 1)
    return code


if __name__ == "__main__":
    sys.exit(main())
