"""The administration of an index while its replacement is being built."""

from __future__ import annotations

from tests.queries.conftest import Desk
from tests.queries.conftest import desk as desk
from tests.queries.helpers import Run, repeated
from tests.waiting import until

DB = "/databases/db"
OLD_MAP = "from d in docs.D select new { d.S }"
NEW_MAP = "from d in docs.D select new { d.S, d.N }"


async def build_and_stop(desk: Desk) -> None:
    await desk.put("d/1", "D", S="a", N=1)
    await desk.define("I", OLD_MAP)
    assert await repeated(desk, "from index I") == ["d/1"]
    await desk.api.json("POST", f"{DB}/admin/indexes/stop", None, 204)


async def shown(desk: Desk, member: str) -> dict[str, object]:
    return {index["Name"]: index[member] for index in (await desk.api.json("GET", f"{DB}/indexes"))["Results"]}


def test_replace_swaps_the_two_at_once(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await build_and_stop(desk)
        for name in ("I", "Unknown"):
            refused = await desk.api.json("POST", f"{DB}/indexes/replace?name={name}", None, 500)
            assert refused["Type"].endswith("IndexDoesNotExistException")
        await desk.define("I", NEW_MAP)
        await desk.api.json("POST", f"{DB}/indexes/replace?name=i", None, 204)
        assert await shown(desk, "Maps") == {"I": [NEW_MAP]}
        assert (await desk.ask("from index I where N = 1"))["IsStale"]
        await desk.api.json("POST", f"{DB}/admin/indexes/start", None, 204)
        assert await repeated(desk, "from index I where N = 1") == ["d/1"]

    desk(body)


def test_a_replacement_that_fails_leaves_the_working_index(desk: Run) -> None:
    async def has_states(desk: Desk, states: dict[str, str]) -> bool:
        statistics = (await desk.api.json("GET", f"{DB}/indexes/stats"))["Results"]
        return {index["Name"]: index["State"] for index in statistics} == states

    async def body(desk: Desk) -> None:
        await build_and_stop(desk)
        await desk.api.json("POST", f"{DB}/admin/indexes/start", None, 204)
        await desk.define("I", "map('D', d => ({ S: JSON.parse(d.S) }))")
        await until(lambda: has_states(desk, {"I": "Normal", "ReplacementOf/I": "Error"}))
        await desk.put("d/2", "D", S="b", N=2)
        assert await repeated(desk, "from index I where S = 'b'") == ["d/2"]

        await desk.define("I", NEW_MAP)
        await until(lambda: has_states(desk, {"I": "Normal"}))
        assert await repeated(desk, "from index I where N = 1") == ["d/1"]

    desk(body)


def test_lock_and_priority_change_both_indexes(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await build_and_stop(desk)
        await desk.define("I", NEW_MAP)
        await desk.api.json("POST", f"{DB}/indexes/set-lock", {"IndexNames": ["I"], "Mode": "LockedIgnore"}, 204)
        for name, priority in (("I", "Low"), ("ReplacementOf/I", "High")):
            await desk.api.json("POST", f"{DB}/indexes/set-priority", {"IndexNames": [name], "Priority": priority}, 204)
            statistics = (await desk.api.json("GET", f"{DB}/stats"))["Indexes"]
            assert [(index["LockMode"], index["Priority"]) for index in statistics] == [("LockedIgnore", priority)] * 2
        assert await shown(desk, "LockMode") == {"I": "LockedIgnore", "ReplacementOf/I": "LockedIgnore"}
        assert await shown(desk, "Maps") == {"I": [OLD_MAP], "ReplacementOf/I": [NEW_MAP]}

    desk(body)


def test_an_index_serves_queries_during_a_side_by_side_reset(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await build_and_stop(desk)
        indexes = desk.api.server.databases.find("db").indexes
        old = indexes.find("I")
        assert (await desk.api.call("RESET", f"{DB}/indexes?name=I&mode=Bogus")).status == 400
        await desk.api.json("RESET", f"{DB}/indexes?name=I&mode=SideBySide")
        await desk.define("Other", OLD_MAP)  # a change of the record does not end the reset
        assert list(await shown(desk, "Name")) == ["I", "Other", "ReplacementOf/I"]
        assert await desk.ids("from index I") == ["d/1"]
        await desk.api.json("POST", f"{DB}/admin/indexes/start", None, 204)
        await until(lambda: indexes.find("I") is not old)
        assert await desk.ids("from index I") == ["d/1"]

    desk(body)
