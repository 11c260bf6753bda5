"""The scenario `bank-transfers`: what a replica shows of a transaction, without revisions and with them."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from pynori_core.documents import Batch

from pynori.documents.revisions import RevisionRule, RevisionRules
from tests.core.instance import Instance
from tests.system.scenarios.conflicts import TRIAL, keep_revisions, pair
from tests.system.scenarios.scenario import Scenario

YOU, ME, TAX = "accounts/1234-A", "accounts/4321-C", "accounts/48879-B"
START = {YOU: 100, ME: 100, TAX: 0}


def replicate_transfers(scenario: Scenario) -> None:
    """A replica may show part of a transaction for a moment, unless revisions are on."""
    scenario.step("in steps of one transaction, between two engines")
    scenario.expect("without revisions B shows 190 for a moment", [[100, 90, 0], [107, 90, 3]], stepped(None))
    scenario.expect("with revisions each transfer is whole", [[110, 90, 0], [107, 90, 3]], stepped(RevisionRule()))
    scenario.step("1,000 transfers between two nodes, and a reader on B")
    pair(scenario)
    keep_revisions(scenario, TRIAL)
    dice, balances, totals = random.Random(8), dict(START), set()

    def save(*ids: str) -> None:
        commands = [{"Type": "PUT", "Id": id, "Document": {"n": balances[id]}} for id in ids]
        scenario.ask(1, "POST", f"/databases/{TRIAL}/bulk_docs", {"Commands": commands})

    def transfer(count: int) -> None:
        for _ in range(count):
            (giver, taker), amount = dice.sample(list(START), 2), dice.randrange(1, 20)
            balances[giver] -= amount
            balances[taker] += amount
            save(giver, taker)

    def b_has_all() -> bool:
        found = scenario.ask(2, "GET", f"/databases/{TRIAL}/docs?id={YOU}&id={ME}&id={TAX}")["Results"]
        totals.add(sum(each["n"] for each in found))
        return [each["n"] for each in found] == list(balances.values())

    save(*START)
    scenario.wait("B has the accounts", lambda: scenario.get(2, TRIAL, TAX) is not None)
    scenario.freeze(2)
    transfer(500)
    scenario.thaw(2)
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(transfer, 500)
        while not writing.done():
            b_has_all()
        writing.result()
    scenario.wait("B has the last transfer", b_has_all)
    scenario.expect("the total was 200 every time", {200}, totals)


def stepped(rule: RevisionRule | None) -> list[list[int]]:
    """The balances at B after each step, when both transfers were made at A before the first."""
    with closing(Instance("A")) as a, closing(Instance("B")) as b:
        a.run(RevisionRules(rule).command())
        for id, balance in START.items():
            a.put(id, n=balance)
        b.pull(a)
        position, seen = a.store.last_etag, []
        for transfer in ({ME: 90, YOU: 110}, {YOU: 107, TAX: 3}):
            batch = Batch()
            for id, balance in transfer.items():
                batch.put(id, b'{"n":%d}' % balance)
            a.writer.execute(batch)
        while position < a.store.last_etag:
            sent = a.outgoing(position, b.vector, 1)
            b.apply(sent.frame)
            position = sent.last_etag
            seen.append([b.get(id)["n"] for id in START])
        return seen
