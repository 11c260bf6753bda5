"""Load peaks: for a few seconds at a time, several clients write batches and query as fast as they can."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial

from pynori.drill.nodes import FAILURES, MULTI_MASTER, Nodes
from pynori.drill.workload import Check, Round, Workload

DATABASE = "peaks"
PATH = f"/databases/{DATABASE}"
CLIENTS, BATCH_DOCUMENTS, BATCHES = 8, 100, 100  # the same documents are overwritten, so the data does not grow
PEAK_S, PAUSE_S = 4.0, 8.0


class Peaks(Workload):
    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        nodes.create(DATABASE, MULTI_MASTER)
        nodes.ask(1, "POST", f"/admin/replication/conflicts/solver?name={DATABASE}", {"ResolveToLatest": True})

    def clients(self, round: Round) -> list[Callable[[], None]]:
        return [partial(self._work, round, number) for number in range(CLIENTS)]

    def _work(self, round: Round, number: int) -> None:
        random = round.random_for(f"peaks/{number}")
        while not round.stop.is_set():
            until = time.monotonic() + PEAK_S
            while time.monotonic() < until and not round.stop.wait(0.001):
                first, node = random.randrange(BATCHES) * BATCH_DOCUMENTS, random.choice(self.nodes.holders)
                document = {
                    "n": random.randrange(100),
                    "text": random.randbytes(200).hex(),
                    "@metadata": {"@collection": "Loads"},
                }
                puts = [
                    {"Type": "PUT", "Id": f"loads/{first + offset}", "Document": document}
                    for offset in range(BATCH_DOCUMENTS)
                ]
                with contextlib.suppress(*FAILURES):
                    self.nodes.ask(node, "POST", f"{PATH}/bulk_docs", {"Commands": puts}, PEAK_S)
                    self.nodes.ask(
                        node, "POST", f"{PATH}/queries", {"Query": "from Loads where n = 7 limit 50"}, PEAK_S
                    )
            round.stop.wait(PAUSE_S)

    def checks(self, round: Round) -> Iterator[Check]:
        def counts(node: int) -> tuple[int, int]:
            query = {"Query": "from Loads where n >= 0 limit 0", "WaitForNonStaleResults": True}
            stored = self.nodes.ask(node, "GET", f"{PATH}/stats")["CountOfDocuments"]
            return stored, self.nodes.ask(node, "POST", f"{PATH}/queries", query)["TotalResults"]

        def unequal() -> list[str]:
            totals = [count for node in self.nodes.holders for count in counts(node)]
            if len(set(totals)) > 1:
                return [f"the nodes have these numbers of documents and index entries: {totals}"]
            return []

        problems = self.nodes.settle(unequal)
        yield Check("replicas and indexes catch up after peaks", 0 if problems else counts(1)[0], problems)
