"""Tests that concurrent patches give the same result as if they ran one after the other.

To prepare a patch is to run its script and build the resulting writes. Waiting patches are prepared in groups, while
earlier groups are still being written.
"""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing

import pytest
import uvloop

from pynori.documents.counters import CounterAction, counter_command, counter_value
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.patch import DeletePrefixCommand, PatchCommand, PatchScript, PutCommand
from pynori.documents.prepare import Preparer
from pynori.documents.requests import Patcher
from pynori.documents.view import PreparedDatabase
from pynori.errors import ConcurrencyError, DocumentConflict, JavaScriptError
from pynori.js.scripts import Scripts
from pynori.runtime.time.clock import SystemClock
from tests.documents.test_replication import conflict, with_two

DOCUMENTS = 40
REQUESTS = 1_500
SCRIPT = "if (args.fails) throw 'no'; this.Total = load(args.source).Total + this.Total * 2 + args.by"
MODULUS = 1_000_003


async def build(database: Database) -> None:
    for number in range(DOCUMENTS):
        await database.put(f"orders/{number}", b'{"Total":1}')


def test_patches_that_read_each_other_are_as_if_run_one_by_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Random patches of a few documents, each loading another one, some failing; with groups as short as they can be
    and as long."""

    async def play(group_ms: int, seed: int) -> None:
        monkeypatch.setattr("pynori.documents.prepare.PREPARE_GROUP_MS", group_ms)
        dice = random.Random(seed)
        totals = [1] * DOCUMENTS
        database = await Database.create(None, "patches", DatabaseOptions(in_memory=True))
        await build(database)
        script = f"{SCRIPT}; this.Total = this.Total % {MODULUS}"
        waiting, fail = [], []
        for _ in range(REQUESTS):
            # Mostly far apart, so that requests beside those on their way are met as well as such that depend on them.
            target, source, by = dice.randrange(DOCUMENTS), dice.randrange(DOCUMENTS), dice.randrange(100)
            fails = dice.random() < 0.05
            arguments = json.dumps({"source": f"orders/{source}", "by": by, "fails": fails}).encode()
            waiting.append(database.prepare([PatchCommand(f"orders/{target}", PatchScript(script, arguments))]))
            fail.append(fails)
            if not fails:
                totals[target] = (totals[source] + totals[target] * 2 + by) % MODULUS
        outcomes = await asyncio.gather(*waiting, return_exceptions=True)
        assert [isinstance(outcome, JavaScriptError) for outcome in outcomes] == fail
        stored_totals = [json.loads(database.get(f"orders/{number}").json)["Total"] for number in range(DOCUMENTS)]  # type: ignore[union-attr]
        assert stored_totals == totals
        await database.close()

    for group_ms, seed in ((0, 1), (0, 2), (10, 3), (10_000, 4)):
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.run(play(group_ms, seed))


def test_groups_are_prepared_while_others_are_written(monkeypatch: pytest.MonkeyPatch) -> None:
    """A patch waits for a pending write of its own document, while a patch of another document is prepared."""
    monkeypatch.setattr("pynori.documents.prepare.PREPARE_GROUP_MS", 0)

    async def play() -> None:
        database = await Database.create(None, "patches", DatabaseOptions(in_memory=True))
        await build(database)
        seen: list[str] = []
        gate = asyncio.Event()

        class Slow:
            """The database, writing only when it is told to."""

            id, name, node_tag = database.id, database.name, database.node_tag
            get, head, snapshot = database.get, database.head, database.snapshot
            last_etag = 0
            id_separator = "/"
            neighbours = None
            read_barrier = None
            may_become_strong = False
            precedence = database.precedence

            def submit(self, batch: object) -> asyncio.Future[object]:
                async def late() -> object:
                    seen.append("write")
                    await gate.wait()
                    return await database.submit(batch)  # type: ignore[arg-type]

                return asyncio.ensure_future(late())

        slow: PreparedDatabase = Slow()  # type: ignore[assignment]

        class Noted(Preparer):
            async def _prepare(self, request: object, view: object) -> None:
                seen.append(request.commands[0].id)  # type: ignore[attr-defined]
                await super()._prepare(request, view)  # type: ignore[arg-type]

        preparer = Noted(slow, Scripts(), SystemClock())
        plus = PatchScript("this.Total += 1", b"{}")
        waiting = [preparer.submit([PatchCommand(f"orders/{number}", plus)]) for number in (1, 2, 1)]
        for _ in range(20):
            await asyncio.sleep(0.005)
        assert sorted(seen) == ["orders/1", "orders/2", "write"], "the second is prepared while the first is written"
        gate.set()
        await asyncio.gather(*waiting)
        await preparer.close()
        assert json.loads(database.get("orders/1").json)["Total"] == 3  # type: ignore[union-attr]
        await database.close()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(play())


def test_new_ids_hit_no_document() -> None:
    """Numbers that are taken are passed over, and so are those that others take while the patch is on its way."""

    async def play() -> None:
        database = await Database.create(None, "patches", DatabaseOptions(in_memory=True))
        await database.put("orders/1", b"{}")
        taken = [f"notes/{number:019}-A" for number in range(900, 1_100)]
        await asyncio.gather(*(database.put(id, b'{"own":false}') for id in taken))

        async def others() -> None:
            for _ in range(20):
                await asyncio.gather(*(database.put("notes/", b'{"own":false}') for _ in range(50)))

        writing = asyncio.ensure_future(others())
        script = PatchScript("this.ids = (this.ids || []).concat(put('notes/', { own: true }))")
        for _ in range(50):
            await database.prepare([PatchCommand("orders/1", script)])
        await writing
        ids = json.loads(database.get("orders/1").json)["ids"]
        assert len(set(ids)) == 50
        assert all(json.loads(database.get(id).json)["own"] for id in ids)
        assert database.statistics().documents == 1 + len(taken) + 1_000 + 50
        await database.close()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(play())


def test_a_patch_that_keeps_being_refused_lets_others_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each request gets a group of its own. One of a refused group would lock `rate`, and be refused no more."""
    monkeypatch.setattr("pynori.documents.prepare.PREPARE_GROUP_MS", -1)
    monkeypatch.setattr("pynori.documents.prepare.RETRY_TURN_MS", 0)
    call = Patcher._call

    async def play() -> None:
        database = await Database.create(None, "patches", DatabaseOptions(in_memory=True))
        await build(database)
        others: list[asyncio.Future[object]] = []

        async def call_beside_a_writer(patcher: Patcher, script: PatchScript, *arguments: object) -> object:
            outcome = await call(patcher, script, *arguments)
            if not others:
                others.append(database.prepare([PatchCommand("orders/2", PatchScript("this.Total += 1"))]))
            if script is loading and not others[0].done():
                await database.put("rate", b"{}")
            return outcome

        monkeypatch.setattr(Patcher, "_call", call_beside_a_writer)
        loading = PatchScript("this.Rate = load('rate')")
        (result,) = await database.prepare([PatchCommand("orders/1", loading)])
        assert result.status == "Patched" and others[0].done()
        await database.close()

    asyncio.run(play())


def test_a_write_before_the_turn_of_a_patch_does_not_repeat_its_request(monkeypatch: pytest.MonkeyPatch) -> None:
    call = Patcher._call

    async def play() -> None:
        database = await Database.create(None, "patches", DatabaseOptions(in_memory=True))
        await build(database)

        async def call_beside_a_writer(*arguments: object) -> object:
            monkeypatch.setattr(Patcher, "_call", call)
            await database.put("busy", b'{"Total": 5}')
            return await call(*arguments)

        monkeypatch.setattr(Patcher, "_call", call_beside_a_writer)
        script = PatchScript("for (const step of Array.of(1)) this.Total += step")
        await database.prepare([PatchCommand("orders/1", script), PatchCommand("busy", script)])
        assert (json.loads(database.get("busy").json)["Total"], database.patches.repeated) == (6, 0)
        await database.close()

    asyncio.run(play())


def stored_ids(database: Database) -> list[str]:
    with closing(database.snapshot()) as snapshot:
        return [head.id for head in iter(snapshot.by_prefix("").next_head, None)]


def test_a_deletion_by_prefix_takes_documents_that_were_stored_after_it_was_planned() -> None:
    async def main() -> None:
        database = await Database.create(None, "prefixes", DatabaseOptions(in_memory=True))
        late_ids = [f"Cart/Line/{number}" for number in range(500)] + ["CART/É", "cart/" + "X" * 200]
        for id in ("cars/1", "cart", "cart/head", "cart/gone", "carts/1", *late_ids):
            await database.put(id, b"{}")
        await database.delete("cart/gone")
        await database.extend(counter_command("Cart/Line/7", [(CounterAction.INCREMENT, "views", 1)]))
        etag = database.last_etag
        deletion = DeletePrefixCommand("cART/", known_ids=["cart/head"])
        first, second, _ = await database.prepare([deletion, deletion, PutCommand("cart/new", b"{}")])
        assert (first.deleted, second.deleted) == (True, False)
        assert stored_ids(database) == ["cars/1", "cart", "cart/new", "carts/1"]
        with closing(database.snapshot()) as snapshot:
            assert counter_value(snapshot, "Cart/Line/7", "views") is None
            changed_ids = {head.id for head in snapshot.heads_since(etag, 1_000)}
        assert changed_ids == {"cart/head", "cart/new", *late_ids}
        await database.close()

    uvloop.run(main())


def test_a_refused_batch_deletes_nothing_by_prefix() -> None:
    async def main() -> None:
        database = await Database.create(None, "prefixes", DatabaseOptions(in_memory=True))
        for id in ("cart/1", "other"):
            await database.put(id, b"{}")
        with pytest.raises(ConcurrencyError):
            await database.prepare([DeletePrefixCommand("cart/", []), PutCommand("other", b"{}", "")])
        assert stored_ids(database) == ["cart/1", "other"]
        await database.close()

    uvloop.run(main())


def test_a_patch_after_a_put_of_another_request_sees_the_counters_that_the_document_keeps() -> None:
    async def main() -> None:
        database = await Database.create(None, "lists", DatabaseOptions(in_memory=True))
        await database.put("a", b"{}")
        await database.extend(counter_command("a", [(CounterAction.INCREMENT, "c", 1)]))
        patch = PatchCommand("a", PatchScript("this.Names = counterNamesFor(this)"))
        await asyncio.gather(database.prepare([PutCommand("a", b'{"New":1}')]), database.prepare([patch]))
        assert json.loads(database.get("a").json)["Names"] == ["c"]
        await database.close()

    uvloop.run(main())


def test_increments_of_a_listed_counter_share_a_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pynori.documents.prepare.PREPARE_GROUP_MS", 10_000)

    async def main() -> None:
        database = await Database.create(None, "lists", DatabaseOptions(in_memory=True))
        await database.put("a", b'{"Runs":0}')
        await database.extend(counter_command("a", [(CounterAction.INCREMENT, "c", 1)]))
        patch = PatchCommand("a", PatchScript("incrementCounter(this, 'c'); this.Runs++"))
        results = await asyncio.gather(*(database.prepare([patch]) for _ in range(20)))
        assert len({result.written.transaction for (result,) in results}) == 1
        await database.close()

    uvloop.run(main())


LATE_DELETION = DeletePrefixCommand("Cart/", known_ids=[])
MARK_LINE = PatchCommand("cart/line", PatchScript("this.Marked = true"))
PUT_LINE = PutCommand("cart/line", b"{}")


@pytest.mark.parametrize(
    "requests",
    [
        [[PatchCommand("other", PatchScript("put('cart/line', {})")), LATE_DELETION, MARK_LINE]],
        [[PUT_LINE], [LATE_DELETION], [MARK_LINE]],
        [[PUT_LINE], [LATE_DELETION, MARK_LINE]],
        [[PUT_LINE, LATE_DELETION], [PutCommand("cart/line", b"{}"), LATE_DELETION], [MARK_LINE]],
    ],
)
def test_a_patch_does_not_bring_back_a_document_that_a_deletion_by_prefix_did_not_know(monkeypatch, requests) -> None:
    monkeypatch.setattr("pynori.documents.prepare.PREPARE_GROUP_MS", 10_000)

    async def main() -> None:
        database = await Database.create(None, "prefixes", DatabaseOptions(in_memory=True))
        await database.put("other", b"{}")
        results = await asyncio.gather(*map(database.prepare, requests))
        assert results[-1][-1].status == "DocumentDoesNotExist"
        assert stored_ids(database) == ["other"]
        await database.close()

    uvloop.run(main())


def test_a_batch_may_read_a_document_that_its_deletion_by_prefix_did_not_know() -> None:
    async def main() -> None:
        database = await Database.create(None, "prefixes", DatabaseOptions(in_memory=True))
        await database.put("other", b"{}")
        await database.put("cart/line", b'{"Price":3}')
        before = PatchCommand("other", PatchScript("this.Before = load('cart/line').Price"))
        after = PatchCommand("other", PatchScript("this.IsGone = load('cart/line') === null"))
        await database.prepare([before, LATE_DELETION, after])
        stored = json.loads(database.get("other").json)
        assert (stored["Before"], stored["IsGone"]) == (3, True)
        assert stored_ids(database) == ["other"]
        await database.close()

    uvloop.run(main())


@pytest.mark.parametrize("is_one_request", [True, False])
def test_a_document_that_is_put_after_a_deletion_by_prefix_has_no_old_counters(monkeypatch, is_one_request) -> None:
    monkeypatch.setattr("pynori.documents.prepare.PREPARE_GROUP_MS", 10_000)

    async def main() -> None:
        database = await Database.create(None, "prefixes", DatabaseOptions(in_memory=True))
        await database.put("cart/line", b"{}")
        await database.extend(counter_command("cart/line", [(CounterAction.INCREMENT, "views", 5)]))
        commands = [
            LATE_DELETION,
            PUT_LINE,
            PatchCommand("cart/line", PatchScript("this.Views = counter(this, 'views')")),
        ]
        requests = [commands] if is_one_request else [[command] for command in commands]
        await asyncio.gather(*map(database.prepare, requests))
        assert json.loads(database.get("cart/line").json)["Views"] is None
        await database.close()

    uvloop.run(main())


def test_a_patch_meets_the_conflict_that_a_deletion_by_prefix_leaves() -> None:
    async def body(database: Database, other: Database) -> None:
        await conflict(database, other)
        deletion = DeletePrefixCommand("users/", known_ids=[])
        patch = PatchCommand("users/1", PatchScript("this.Marked = true"), if_missing=PatchScript("this.Name = 'new'"))
        with pytest.raises(DocumentConflict):
            await database.prepare([deletion, patch])
        await database.prepare([deletion])
        assert len(database.conflicts("users/1")) == 2
        await database.prepare([PutCommand("users/1", b"{}"), deletion, patch])
        assert json.loads(database.get("users/1").json)["Name"] == "new"

    with_two(body)
