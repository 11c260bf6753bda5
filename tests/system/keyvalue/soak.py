"""Runs the simulation of the key-value service with one seed after another: `ci/soak shards [MINUTES] [--seed N]`.

One process for each processor runs new seeds until the time is over. `--seed N` prints one history line by line.
"""

import sys

from tests.robustness.simulation.soak import main
from tests.system.keyvalue.world import run

if __name__ == "__main__":
    sys.exit(main("shards", run, __doc__))
