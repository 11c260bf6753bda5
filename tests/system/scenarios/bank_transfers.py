"""The scenario `bank-transfers`: what a replica shows of a transaction, without revisions and with them."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from pynori_core.documents import Batch

from pynori.documents.revisions import RevisionRule, RevisionRules
from tests.core.instance import Instance
from tests.system.scenarios.conflicts import TRIAL, keep_revisions, start_pair
from tests.system.scenarios.scenario import Scenario

YOU = "accounts/1234-A"
ME = "accounts/4321-C"
TAX = "accounts/48879-B"
START = {YOU: 100, ME: 100, TAX: 0}  # the balances; a transfer keeps their sum at 200


def replicate_transfers(scenario: Scenario) -> None:
    """A replica may show part of a transaction for a moment, unless revisions are on."""
    scenario.step("in steps of one transaction, between two engines")
    scenario.expect(
        "without revisions B shows 190 for a moment", [[100, 90, 0], [107, 90, 3]], balances_after_each_frame(None)
    )
    scenario.expect(
        "with revisions each transfer is whole", [[110, 90, 0], [107, 90, 3]], balances_after_each_frame(RevisionRule())
    )

    scenario.step("1,000 transfers between two nodes, and a reader on B")
    start_pair(scenario)
    keep_revisions(scenario, TRIAL)
    generator = random.Random(8)
    balances = dict(START)
    totals_seen_on_b = set()

    def save(*ids: str) -> None:
        commands = [{"Type": "PUT", "Id": id, "Document": {"n": balances[id]}} for id in ids]
        scenario.ask(1, "POST", f"/databases/{TRIAL}/bulk_docs", {"Commands": commands})

    def transfer(count: int) -> None:
        for _ in range(count):
            giver, taker = generator.sample(list(START), 2)
            amount = generator.randrange(1, 20)
            balances[giver] -= amount
            balances[taker] += amount
            save(giver, taker)

    def b_has_all() -> bool:
        """Read all accounts on B in one request, record their total, and return whether B is up to date."""
        accounts = scenario.ask(2, "GET", f"/databases/{TRIAL}/docs?id={YOU}&id={ME}&id={TAX}")["Results"]
        balances_on_b = [account["n"] for account in accounts]
        totals_seen_on_b.add(sum(balances_on_b))
        return balances_on_b == list(balances.values())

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
    scenario.expect("the total was 200 every time", {200}, totals_seen_on_b)


def balances_after_each_frame(rule: RevisionRule | None) -> list[list[int]]:
    """Make two transfers at A, replicate them to B in the smallest frames, and return B's balances after each."""
    with closing(Instance("A")) as a, closing(Instance("B")) as b:
        a.run(RevisionRules(rule).command())
        for id, balance in START.items():
            a.put(id, n=balance)
        b.pull(a)
        position = a.store.last_etag
        seen = []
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
