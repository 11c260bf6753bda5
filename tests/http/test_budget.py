"""Large bodies and answers share bounded memory: all come through, small ones never wait, and nothing stays claimed."""

from __future__ import annotations

import asyncio
import gzip
import json
import random
from typing import Any

import pytest

from pynori.errors import Overloaded
from pynori.http.connection.listener import ListenerLimits
from pynori.limits import KIB, MIB
from pynori.runtime.scheduling.memory_budget import Budget, Claim
from tests.waiting import until

DOCS = "/databases/db/docs"


def document(size: int) -> bytes:
    return b'{"a":"%b"}' % (b"x" * size)


def message(method: str, target: str, body: bytes = b"", fields: str = "") -> bytes:
    return (
        f"{method} {target} HTTP/1.1\r\nHost: localhost\r\n{fields}Content-Length: {len(body)}\r\n\r\n".encode() + body
    )


def upload(kind: str, id: str, size: int) -> bytes:
    if kind == "gzip":
        return message("PUT", f"{DOCS}?id={id}", gzip.compress(document(size), 1), "Content-Encoding: gzip\r\n")
    if kind == "bulk":
        body = b'[{"Id":"%b","Type":"PUT","Document":%b}]' % (id.encode(), document(size))
        return message("POST", "/databases/db/bulk_insert", body)
    return message("PUT", f"{DOCS}?id={id}", document(size))


def is_empty(budget: Budget) -> bool:
    return (budget.held_bytes, budget.overdraft, budget.waiting) == (0, None, {})


@pytest.mark.parametrize("seed", range(5))
def test_claims_stay_within_the_budget_and_all_end(run: Any, seed: int) -> None:
    """Whatever the order in which claims grow, none waits for ever."""
    dice, budget = random.Random(seed), Budget(4 * MIB, "bodies")

    async def grow() -> None:
        claim = Claim(budget, dice.choice("abc"))
        for size in sorted(dice.randrange(100 * KIB, 5 * MIB) for _ in range(8)):
            await claim.hold(size, is_held=False)
            assert budget.held_bytes <= 4 * MIB and budget.fits(claim.owner, 0)
            for _ in range(dice.randrange(3)):
                await asyncio.sleep(0)
        claim.release()

    async def main() -> None:
        await asyncio.gather(*(grow() for _ in range(50)))
        assert is_empty(budget)

    run(main())


def test_a_crowd_is_refused_and_another_database_is_not() -> None:
    """What waiting requests hold already is bounded too."""
    budget = Budget(4 * MIB, "bodies")
    assert [Claim(budget, "noisy").ask(MIB, print) for _ in range(5)] == [True, True, True, False, False]
    with pytest.raises(Overloaded, match=r"Memory\.BudgetInMb"):
        Claim(budget, "NOISY").ask(MIB, print)
    assert Claim(budget, "quiet").ask(2 * MIB, print)


@pytest.mark.parametrize("kind", ["plain", "gzip", "bulk"])
@pytest.mark.parametrize("is_patient", [True, False])
def test_a_body_waits_for_a_stalled_one(run: Any, open_api: Any, kind: str, is_patient: bool) -> None:
    """It goes on when the other client leaves, or is refused after its time. Small requests pass meanwhile."""

    async def main() -> None:
        limits = ListenerLimits(tick_s=0.02, budget_bytes=2 * MIB, budget_wait_ms=60_000 if is_patient else 1)
        async with open_api(limits) as api:
            budget = api.door.listener.bodies
            _, stalled = await api.door.connect()
            stalled.write(upload("plain", "stalled", 2 * MIB)[:-1])
            await until(lambda: budget.overdraft)
            waiting = asyncio.create_task(api.door.ask(upload(kind, "waits", 3 * MIB)))
            await until(lambda: budget.waiting if is_patient else waiting.done())
            await api.json("PUT", f"{DOCS}?id=small", {}, 201)
            stalled.close()
            (answer,) = await waiting
            assert answer.status == (201 if is_patient else 503)
            assert is_patient or (b"BUDGET_WAIT_MS_MAX" in answer.body and "retry-after" in answer.fields)
            await until(lambda: is_empty(budget))

    run(main())


def test_pipelined_bodies_do_not_wait_for_each_other(run: Any, open_api: Any) -> None:
    """A later body never takes the room that an earlier request of its connection needs."""

    async def main() -> None:
        async with open_api(ListenerLimits(budget_bytes=3 * MIB)) as api:
            data = b"".join(upload(kind, kind, 2 * MIB) for kind in ("gzip", "plain", "plain", "gzip", "bulk"))
            for answers in await asyncio.gather(api.door.ask(data), api.door.ask(data)):
                assert [answer.status for answer in answers] == [201] * 5
            assert is_empty(api.door.listener.bodies)

    run(main())


@pytest.mark.parametrize("way", ["load", "multi_get"])
def test_a_large_document_waits_for_a_reader_that_stalls(run: Any, open_api: Any, way: str) -> None:
    """An answer of gigabytes holds one document at a time, and gives it back when its client leaves."""

    async def main() -> None:
        async with open_api(ListenerLimits(budget_bytes=MIB)) as api:
            budget = api.door.listener.answers
            await api.json("PUT", f"{DOCS}?id=large", document(20 * MIB), 201)
            _, stalled = await api.door.connect()
            body = {"Ids": ["large"] * 500, "Requests": [{"Url": DOCS, "Query": "?id=large"}] * 500}
            target = DOCS if way == "load" else "/databases/db/multi_get"
            stalled.write(message("POST", target, json.dumps(body).encode()))
            await until(lambda: budget.overdraft)
            waiting = asyncio.create_task(api.json("GET", f"{DOCS}?id=large"))
            await until(lambda: budget.waiting)
            stalled.transport.abort()
            assert len((await waiting)["Results"][0]["a"]) == 20 * MIB
            await until(lambda: is_empty(budget))

    run(main())
