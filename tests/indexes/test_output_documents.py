"""Output documents of an index follow its last definition through replacements, and leave those of users alone."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing

import pytest
from pynori_core.index import IndexStore

from pynori.errors import IndexInvalid, IndexNotDeleted
from pynori.indexes.folders import OWNER_KEY
from tests.indexes.shop import Shop
from tests.waiting import until

REDUCE = "from r in results group r by r.Day into g select new { Day = g.Key, Total = g.Sum(x => x.Total) }"


def totals(factor: int) -> dict[str, object]:
    return {
        "Name": "Totals",
        "Maps": [f"from o in docs.Orders select new {{ o.Day, Total = o.Total * {factor} }}"],
        "Reduce": REDUCE,
        "OutputReduceToCollection": "Days",
        "PatternForOutputReduceToCollectionReferences": "listings/{Day}",
    }


async def settle(shop: Shop) -> None:
    shop.indexes.is_paused = False
    for index in shop.indexes.all():
        shop.indexes.resume(index)
    await until(lambda: [index.name for index in shop.indexes.all()] == ["Totals"])
    await shop.settle(shop.indexes.find("Totals"))


def stop_indexing(shop: Shop) -> None:
    shop.indexes.is_paused = True
    for index in shop.indexes.all():
        shop.indexes.pause(index)


def written(shop: Shop) -> dict[str, int]:
    """The totals in the output collection. Each has its reference document, and there is no other."""
    days = [json.loads(body) for body in shop.database.stream(collection="Days")]
    listings = [json.loads(body) for body in shop.database.stream(collection="Days/References")]
    listed = sorted(id for listing in listings for id in listing["ReduceOutputs"])
    assert listed == sorted(day["@metadata"]["@id"] for day in days)
    return {day["Day"]: day["Total"] for day in days}


async def build_two_days(shop: Shop) -> None:
    await shop.put_all("Orders", {"orders/1": {"Day": "mon", "Total": 1}, "orders/2": {"Day": "tue", "Total": 2}})
    await shop.indexes.put(totals(1))
    await settle(shop)


async def let_replacement_write(shop: Shop) -> None:
    """Have the replacement fill the collection, and keep it from taking the place of the old index."""
    stop_indexing(shop)
    await shop.indexes.put(totals(10))
    replacement = shop.indexes.find("ReplacementOf/Totals")
    on_move = replacement.on_move

    def pause_after_a_batch() -> None:
        if replacement.progress.map_attempts:
            replacement.is_paused = True
            replacement.on_move = on_move

    replacement.on_move = pause_after_a_batch
    shop.indexes.resume(replacement)
    await until(lambda: replacement.is_paused)
    assert written(shop) == {"mon": 10, "tue": 20}


def test_an_old_index_does_not_overwrite_the_output_of_its_replacement(run):
    async def steps(shop):
        await build_two_days(shop)
        await shop.put("orders/1", "Orders", Day="mon", Total=1)
        stop_indexing(shop)
        await shop.indexes.reset("Totals")
        await let_replacement_write(shop)
        old = shop.indexes.find("Totals")
        shop.indexes.resume(old)
        assert [entry["Total"] for entry in await shop.stored(old)] == [1, 2]
        await settle(shop)
        assert written(shop) == {"mon": 10, "tue": 20}

    run(steps)


@pytest.mark.parametrize("way", ["put", "delete"])
def test_the_old_definition_gets_its_output_back(run, way):
    async def steps(shop):
        await build_two_days(shop)
        await let_replacement_write(shop)
        await (shop.indexes.put(totals(1)) if way == "put" else shop.indexes.delete("ReplacementOf/Totals"))
        with pytest.raises(IndexNotDeleted, match="rebuilds the output"):
            await shop.indexes.delete("ReplacementOf/Totals")
        await settle(shop)
        assert written(shop) == {"mon": 1, "tue": 2}

    run(steps)


def test_a_definition_that_came_back_while_the_node_was_down_gets_its_output_back(run):
    async def before(shop):
        await build_two_days(shop)
        await let_replacement_write(shop)
        await shop.indexes.close()
        await shop.indexes._record.put([shop.indexes.read(totals(1))], "client")

    async def after(shop):
        await settle(shop)
        assert written(shop) == {"mon": 1, "tue": 2}

    run(before, after)


@pytest.mark.parametrize("seed", range(3))
def test_the_output_is_that_of_the_last_definition_after_any_changes(run, seed):
    chance = random.Random(seed)
    orders = {}
    factor = 1

    async def steps(shop):
        nonlocal factor
        await shop.indexes.put(totals(factor))
        for _ in range(25):
            step = chance.choice(["write", "write", "define", "define", "reset", "stop", "recreate", "check"])
            if step == "write":
                order = {"Day": chance.choice("abc"), "Total": chance.randrange(1, 9)}
                orders[id := f"orders/{chance.randrange(5)}"] = order
                await shop.put(id, "Orders", **order)
            elif step == "define":
                factor = chance.randrange(1, 4)
                await shop.indexes.put(totals(factor))
            elif step == "reset":
                await shop.indexes.reset("Totals")
            elif step == "stop":
                stop_indexing(shop)
            elif step == "recreate":
                await shop.indexes.delete("Totals")
                await shop.indexes.put(totals(factor))
            else:
                await check(shop)

    async def check(shop):
        await settle(shop)
        days = {order["Day"] for order in orders.values()}
        sums = {day: sum(order["Total"] for order in orders.values() if order["Day"] == day) for day in days}
        assert written(shop) == {day: total * factor for day, total in sums.items()}

    run(steps, steps, check)


def test_a_cancelled_replacement_does_not_come_back(run):
    async def cancel(shop):
        await shop.put("users/1", "Users", A=1, B=2)
        await shop.settle(await shop.define("I", "from u in docs.Users select new { u.A }"))
        stop_indexing(shop)
        await shop.define("I", "from u in docs.Users select new { u.B }")
        assert await shop.indexes.delete("ReplacementOf/I")
        await shop.indexes.reconcile()
        await check(shop)

    async def check(shop):
        assert [index.declared_fields for index in shop.indexes.all()] == [{"A"}]

    run(cancel, check)


def test_waiting_for_an_index_ends_with_its_database(run):
    async def steps(shop):
        await build_two_days(shop)
        stop_indexing(shop)
        await shop.put("orders/3", "Orders", Day="wed", Total=3)
        index = shop.indexes.find("Totals")
        waiting = asyncio.create_task(index.wait_non_stale(timeout_s=3_600))
        await until(lambda: index.hurry)
        await shop.indexes.close()
        await until(waiting.done)
        assert waiting.result() is False

    run(steps)


@pytest.mark.parametrize("listings", ["Days/References", "Customers"])
def test_a_rebuild_deletes_no_document_of_a_user(run, listings):
    users = {"days/mine": "Days", "Days/" + "0" * 32: "Days", "days/other": "Notes", "customers/1": listings}

    async def steps(shop):
        await build_two_days(shop)
        for id, collection in users.items():
            await shop.put(id, collection, Mine=True)
        await shop.indexes.put({**totals(2), "PatternReferencesCollectionName": listings})
        await settle(shop)
        await shop.indexes.reset("Totals")
        await settle(shop)
        assert all(json.loads(shop.database.get(id).json)["Mine"] for id in users)
        assert shop.database.get("listings/mon").collection == listings

    run(steps)


def test_a_document_of_a_user_keeps_an_id_of_the_pattern(run):
    async def steps(shop):
        await shop.put("listings/mon", "Days/References", Mine=True)
        await build_two_days(shop)
        assert json.loads(shop.database.get("listings/mon").json)["Mine"]
        assert shop.database.get("listings/tue") is not None
        index = shop.indexes.find("Totals")
        assert [(error.document, error.action) for error in index.errors] == [("listings/mon", "Output")]
        assert index.state == "Normal"

    run(steps)


def test_references_follow_to_another_output_collection(run):
    async def steps(shop):
        await build_two_days(shop)
        await shop.indexes.put({**totals(1), "OutputReduceToCollection": "Sums"})
        await settle(shop)
        (listed,) = json.loads(shop.database.get("listings/mon").json)["ReduceOutputs"]
        assert shop.database.get(listed).collection == "Sums"

    run(steps)


def test_two_indexes_share_a_collection_of_references(run):
    shared = {**totals(1), "PatternReferencesCollectionName": "Listings"}
    other = {
        "Name": "Other",
        "OutputReduceToCollection": "Sums",
        "PatternForOutputReduceToCollectionReferences": "s/{Day}",
    }

    async def steps(shop):
        await shop.put("orders/1", "Orders", Day="mon", Total=1)
        for definition in (shared, shared | other):
            await shop.indexes.put(definition)
            await shop.settle(shop.indexes.find(definition["Name"]))
        assert len(list(shop.database.stream(collection="Listings"))) == 2
        with pytest.raises(IndexInvalid, match="reads itself"):
            await shop.indexes.put({**shared, "PatternReferencesCollectionName": "Orders"})

    run(steps)


def test_ids_of_references_that_differ_in_case_are_one(run):
    async def steps(shop):
        await build_two_days(shop)
        days = ["Mon", "MON", "Wed", "WED"]
        await shop.put_all("Orders", {f"more/{at}": {"Day": day, "Total": 1} for at, day in enumerate(days)})
        await settle(shop)
        assert set(written(shop)) == {"mon", "Mon", "MON", "tue", "Wed", "WED"}

    run(steps)


def test_results_without_flags_of_the_first_release_are_removed(run):
    left = "Days/" + "0" * 32

    async def as_first_release(shop):
        await build_two_days(shop)
        await shop.put(left, "Days", Day="sun", Total=1)
        await shop.indexes.close()
        (path,) = shop.indexes.directory.iterdir()
        with closing(IndexStore.open(str(path))) as store, store.write() as writer:
            writer.set_meta(OWNER_KEY, json.dumps(json.loads(writer.meta(OWNER_KEY)) | {"format": 1}).encode())

    async def upgraded(shop):
        await settle(shop)
        assert written(shop) == {"mon": 1, "tue": 2}

    run(as_first_release, upgraded)


def test_a_cancelled_replacement_keeps_what_was_set_meanwhile(run):
    async def steps(shop):
        await build_two_days(shop)
        await let_replacement_write(shop)
        await shop.indexes.set_priority(["Totals"], "High")
        await shop.indexes.set_lock(["Totals"], "LockedIgnore")
        with pytest.raises(IndexNotDeleted, match="locked"):
            await shop.indexes.delete("ReplacementOf/Totals")
        await shop.indexes.set_lock(["Totals"], "Unlock")
        assert await shop.indexes.delete("ReplacementOf/Totals")
        await settle(shop)
        assert shop.indexes.find("Totals").definition.priority == "High"

    run(steps)


@pytest.mark.parametrize("day", ["a\tb", "a|", "a/", "a" * 600])
def test_a_group_without_a_valid_reference_id_holds_up_no_other(run, day):
    async def steps(shop):
        await build_two_days(shop)
        await shop.put_all("Orders", {"orders/3": {"Day": day, "Total": 1}, "orders/4": {"Day": "wed", "Total": 1}})
        await settle(shop)
        assert len(list(shop.database.stream(collection="Days"))) == 4
        assert len(list(shop.database.stream(collection="Days/References"))) == 3
        await shop.delete("orders/3")
        await settle(shop)
        assert set(written(shop)) == {"mon", "tue", "wed"}
        (error,) = shop.indexes.find("Totals").errors
        assert error.document.startswith("listings/a") and "was not written" in error.error

    run(steps)


def test_a_patched_reference_document_still_follows_its_results(run):
    async def steps(shop):
        await build_two_days(shop)
        listed = json.loads(shop.database.get("listings/mon").json)["ReduceOutputs"]
        await shop.put("listings/mon", "Days/References", ReduceOutputs=listed, Note="patched")
        await shop.delete("orders/1")
        await settle(shop)
        assert written(shop) == {"tue": 2}

    run(steps)


def feeding(source: str, target: str) -> dict[str, object]:
    maps = [f"from o in docs.{source} select new {{ o.Day, o.Total }}"]
    return {"Name": target, "Maps": maps, "Reduce": REDUCE, "OutputReduceToCollection": target}


def test_an_index_is_taken_back_if_another_node_has_closed_its_circle(run, monkeypatch):
    async def steps(shop: Shop) -> None:
        record = shop.indexes._record
        store = record.put

        async def store_after_the_other_half(definitions, source):
            await store([record.read(feeding("Days", "Weeks"))], source)
            return await store(definitions, source)

        monkeypatch.setattr(record, "put", store_after_the_other_half)
        with pytest.raises(IndexInvalid, match="reads itself"):
            await shop.indexes.put(feeding("Weeks", "Days") | {"LockMode": "LockedError"})
        assert list(record.wanted()) == ["weeks"]
        await until(lambda: [index.name for index in shop.indexes.all()] == ["Weeks"])

    run(steps)


def test_indexes_that_feed_each_other_are_refused_when_deployed_at_once(run):
    async def steps(shop: Shop) -> None:
        puts = shop.indexes.put(feeding("Days", "Weeks")), shop.indexes.put(feeding("Weeks", "Days"))
        _, refusal = await asyncio.gather(*puts, return_exceptions=True)
        assert isinstance(refusal, IndexInvalid)
        assert [index.name for index in shop.indexes.all()] == ["Weeks"]

    run(steps)


@pytest.mark.parametrize("target", ["Days", "Hours"])
def test_no_circle_leads_through_an_index_or_its_replacement(run, target):
    async def steps(shop: Shop) -> None:
        await shop.put_all("Days", {"days/1": {"Day": "mon", "Total": 1}})
        await shop.indexes.put(feeding("Days", "Weeks"))
        await shop.settle(shop.indexes.find("Weeks"))
        stop_indexing(shop)
        await shop.indexes.put(feeding("Hours", "Weeks"))
        assert len(shop.indexes.all()) == 2
        with pytest.raises(IndexInvalid, match="reads itself"):
            await shop.indexes.put(feeding("Weeks", target))

    run(steps)


def test_one_request_may_turn_a_chain_around(run):
    async def steps(shop: Shop) -> None:
        await shop.put_all("Hours", {"hours/1": {"Day": "mon", "Total": 1}})
        await shop.indexes.put(feeding("Hours", "Days"), feeding("Days", "Weeks"))
        await until(lambda: shop.indexes.find("Weeks").progress.map_attempts)
        stop_indexing(shop)
        await shop.indexes.put(feeding("Months", "Weeks"), feeding("Weeks", "Days"))
        assert len(shop.indexes.all()) == 4

    run(steps)
