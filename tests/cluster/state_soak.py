"""Soak test of sending a large cluster state to a joining node that is killed twice: `ci/soak state [MEGABYTES]`.

One real node gets so many megabytes of compare-exchange values. Another one joins it and gets the state as a whole; it
is killed in the middle of that, twice, and starts again. In the end it must have every value, byte for byte, and
neither may have needed memory in proportion to the state: their memory is sampled before the join
and from the last restart on, and the highest samples are printed.
"""

from __future__ import annotations

import random
import string
import sys
import time
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path
from urllib.parse import quote

from pynori.cluster.consensus.store import SMALL_TABLES, Store
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.system.scenarios.scenario import Scenario

DB = "db"
VALUE_SIZE = 500_000
KILLS = 2
MEMORY_MEGABYTES_MAX = 150  # how much a node's memory may grow during the transfer


def main() -> int:
    megabytes = int(sys.argv[1]) if len(sys.argv) > 1 else 128
    count = megabytes * 1_000_000 // VALUE_SIZE
    scenario = Scenario("state")
    try:
        run(scenario, count)
    finally:
        scenario.end()
    for failure in scenario.failures:
        print(failure)
    return 1 if scenario.failures else 0


def run(scenario: Scenario, count: int) -> None:
    """Store `count` values on node 1, join node 2 while killing it, and check its values and the memory of both."""
    scenario.start(1, 2)
    scenario.create(1, DB)
    chance = random.Random(count)
    letters = string.ascii_letters + string.digits
    texts = ["".join(chance.choices(letters, k=VALUE_SIZE)) for _ in range(8)]
    for number in range(count):
        text = f"{number}{texts[number % len(texts)]}"
        scenario.ask(1, "PUT", f"/databases/{DB}/cmpxchg?key=k{number:06}&index=0", {"Object": text})
    before = memory_of_both(scenario)
    begin = time.monotonic()
    size = size_bytes(scenario, 2)
    scenario.ask(1, "PUT", f"/admin/cluster/node?url={quote(scenario.url(2), safe='')}")
    for kill in range(KILLS):
        scenario.wait("a part of the state is there", lambda size=size: size_bytes(scenario, 2) > size + 20_000_000)
        scenario.kill(2)
        scenario.start(2)
        scenario.expect(f"the state is not there yet after kill {kill + 1}", False, is_member(scenario))
        size = size_bytes(scenario, 2)
    samples = [before]
    scenario.wait("the state is there", lambda: samples.append(memory_of_both(scenario)) or is_member(scenario), 120)
    seconds = time.monotonic() - begin
    after = max(sample[0] for sample in samples), max(sample[1] for sample in samples)
    scenario.kill(1, 2)
    pairs = zip_longest(values(scenario.directory(1)), values(scenario.directory(2)))
    same = sum(mine == theirs for mine, theirs in pairs)
    scenario.expect("values that are the same", count, same)
    print(f"{count} values of {VALUE_SIZE} bytes, {KILLS} kills: {seconds:.1f} s; memory at most: sender "
          f"{before[0]} -> {after[0]} MB, receiver {before[1]} -> {after[1]} MB")  # fmt: skip
    grown = max(after[0] - before[0], after[1] - before[1])
    scenario.expect(f"memory grew by less than {MEMORY_MEGABYTES_MAX} MB", True, grown < MEMORY_MEGABYTES_MAX)


def is_member(scenario: Scenario) -> bool:
    """Whether the second node has caught up."""
    return scenario.url(2) in scenario.cluster(1)["Topology"]["Members"].values()


def values(directory: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the compare-exchange keys and their stored bytes from the files of a stopped node."""
    store = Store.open(directory / "System")
    store.load(SMALL_TABLES)
    yield from store.scan("compare_exchange", "")
    store.close()


def size_bytes(scenario: Scenario, node: int) -> int:
    """Return the disk space that a node's files of the cluster's state take."""
    return sum(path.stat().st_blocks * 512 for path in scenario.directory(node).glob("System/**/*") if path.is_file())


def memory_of_both(scenario: Scenario) -> tuple[int, int]:
    """Return the memory of nodes 1 and 2 in megabytes, not counting mapped files."""
    return memory(scenario.process_id(1)), memory(scenario.process_id(2))


def memory(process_id: int) -> int:
    """Return the resident anonymous memory of a process in megabytes."""
    for line in Path(f"/proc/{process_id}/status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            return int(line.split()[1]) // 1_024
    return 0


if __name__ == "__main__":
    sys.exit(main())
