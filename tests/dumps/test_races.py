"""An import without `--replace` keeps what another client writes after the dump has been compared."""

import asyncio
import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pynori.cli import exit_codes, import_rows
from pynori.cluster.model.strong import SETTING
from pynori.dumps.clashes import ClashSearch
from tests.backup.test_commands import run
from tests.dumps.remote import document, dump_of
from tests.http.conftest import opened_api
from tests.http.test_exports import command
from tests.sharding.databases import Cluster, running_cluster

IDS = [f"things/{number}" for number in range(40)]
ALL_KINDS = ("--only", "Documents,Tombstones,CompareExchange")
THINGS = {"@metadata": {"@collection": "Things"}}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("races"), 1) as running:
        yield running


def after_comparison(monkeypatch: pytest.MonkeyPatch, race: Callable[[], object]) -> None:
    compare = ClashSearch.run

    def compare_and_race(search: ClashSearch) -> None:
        compare(search)
        race()

    monkeypatch.setattr(ClashSearch, "run", compare_and_race)


@pytest.mark.parametrize("is_repeated", [False, True])
def test_late_writes_are_kept_and_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_repeated: bool) -> None:
    """They create or change documents of the dump, one that the dump deletes, and a compare-exchange value."""
    (file := tmp_path / "all.ravendbdump").write_bytes(
        dump_of(
            Docs=[document(id) for id in IDS],
            Tombstones=[{"Key": "things/gone", "Type": "Document", "Collection": "Things"}],
            CompareExchange=[] if is_repeated else [{"Key": "lock", "Value": '{"Object":"dump"}'}],
        )
    )
    late_ids = [IDS[7], IDS[-1], "things/gone"]

    async def main() -> None:
        async with opened_api() as api:

            async def race() -> None:
                for id in late_ids:
                    await api.json("PUT", f"/databases/db/docs?id={id}", {"name": "late"} | THINGS, 201)
                await api.json("PUT", "/databases/db/cmpxchg?key=lock&index=0", {"Object": "late"})

            if is_repeated:
                assert (await command(api, import_rows, file, "--database", "db", *ALL_KINDS)).exit_code == 0
            loop = asyncio.get_running_loop()
            after_comparison(monkeypatch, lambda: asyncio.run_coroutine_threadsafe(race(), loop).result())
            result = await command(api, import_rows, file, "--database", "db", *ALL_KINDS)
            assert result.exit_code == exit_codes.PARTLY_DONE, result.output
            assert all(id in result.output for id in late_ids) and "--replace" in result.output
            database = api.server.databases.find("db").database
            for id in (*IDS, "things/gone"):
                assert json.loads(database.get(id).json)["name"] == ("late" if id in late_ids else id)
            assert api.server.state.compare_exchange.object_text("db", "lock") == b'"late"'

    asyncio.run(main())


@pytest.mark.parametrize(("shard_count", "consistency"), [(0, "Eventual"), (3, "Strong")])
def test_the_later_of_two_versions_in_a_dump_is_stored(
    cluster: Cluster, tmp_path: Path, shard_count: int, consistency: str
) -> None:
    """The import may replace and delete its own documents. An archived one takes the slow path."""
    db = cluster.create(shard_count, Settings={SETTING: consistency})
    later = [document(id, metadata={"@flags": "Archived"}, name="later") for id in IDS[:5]]
    tombstone = {"Key": IDS[5], "Type": "Document", "Collection": "Things"}
    (file := tmp_path / "all.ravendbdump").write_bytes(
        dump_of(Docs=[*map(document, IDS), *later], Tombstones=[tombstone])
    )
    run("import", file, "--url", db.url, "--database", db.name, *ALL_KINDS)
    assert [(db.load(id) or {}).get("name") for id in IDS] == ["later"] * 5 + [None] + IDS[6:]


def test_time_series_are_compared_on_every_shard(cluster: Cluster, tmp_path: Path) -> None:
    db = cluster.create(3)
    ids = [db.id_in(shard) for shard in range(3)]
    place = ("--url", db.url, "--database", db.name)

    def append(value: float) -> None:
        for id in ids:
            entry = {"Timestamp": "2026-01-01T00:00:00Z", "Values": [value]}
            db.ask("POST", "/timeseries", {"Name": "Pulse", "Appends": [entry]}, docId=id)

    db.store({id: {} for id in ids})
    append(1.5)
    run("export", *place, "-o", file := tmp_path / "all.ravendbdump")
    run("import", file, *place)
    append(2.5)
    assert "time series: 3," in run("import", file, *place, code=exit_codes.CONFLICT).stderr
