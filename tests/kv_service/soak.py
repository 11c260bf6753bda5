"""Histories of the key-value service in virtual time: `ci/soak shards [MINUTES] [--seed N]`.

One process for each processor runs new seeds until the time is over. `--seed N` prints one history line by line.
"""

import sys

from tests.kv_service.world import run
from tests.simulation.soak import main

if __name__ == "__main__":
    sys.exit(main("shards", run, __doc__))
