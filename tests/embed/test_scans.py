"""Which indexes the queries of an embedded database leave, also over several openings, and what their scans hold."""

from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

import pynori
from pynori import limits
from pynori.queries.match import scans, sieves
from pynori.runtime.time.clock import SystemClock
from tests.api.value_worlds import built_count

GOLDEN = Path(__file__).parents[1] / "compat" / "queries" / "1.json"
SCAN = "collection/Items"


def fill(folder, **options):
    with pynori.open(folder, **options) as db:
        db.collection("Items").put_many({"a": 1, "b": 1, "c": 1} for _ in range(3))


def source_of(folder, condition, **options):
    with pynori.open(folder, **options) as db:
        return db.collection("Items").query(condition).index


@pytest.fixture
def memory():
    with pynori.open("mem://") as db:
        yield db


@pytest.mark.parametrize("key", [None, bytes(range(32))], ids=["plain", "encrypted"])
def test_one_query_for_each_opening_gets_an_index(tmp_path, key):
    fill(tmp_path, key=key)
    assert [source_of(tmp_path, f"a = {value}", key=key) for value in range(3)] == [SCAN, SCAN, "Auto/Items/Bya"]
    assert (b"Scans" in (tmp_path / "queries.json").read_bytes()) == (key is None)


@pytest.mark.parametrize(("format", "source"), [(b"1", "Auto/Items/Bya"), (b"2", SCAN), (b"\xff", SCAN)])
def test_the_golden_history_counts_unless_it_is_newer_or_damaged(tmp_path, monkeypatch, format, source):
    monkeypatch.setattr(limits, "QUERY_SCANS_KEPT_MS", 10**15)
    fill(tmp_path)
    (tmp_path / "queries.json").write_bytes(GOLDEN.read_bytes().replace(b'"Format":1', b'"Format":' + format))
    assert source_of(tmp_path, "a = 1") == source


def test_the_index_of_a_page_is_deleted_unless_it_is_used_again(tmp_path, monkeypatch):
    now = SystemClock.now
    fill(tmp_path)
    assert [source_of(tmp_path, f"{field} = 1 limit 1") for field in "ab"] == ["Auto/Items/Bya", "Auto/Items/Byb"]
    monkeypatch.setattr(SystemClock, "now", lambda clock: now(clock) + timedelta(days=1))
    source_of(tmp_path, "a = 1 limit 1")
    monkeypatch.setattr(SystemClock, "now", lambda clock: now(clock) + timedelta(days=30))
    source_of(tmp_path, "c = 1")
    with pynori.open(tmp_path) as db:
        assert list(db.indexes()) == ["Auto/Items/Bya"]


def test_a_sorted_page_without_ties_scans_and_then_gets_a_single_index(memory):
    items = memory.collection("Items")
    items.put_many({"a": 1, "b": number} for number in range(20))
    index_counts = []
    for _ in range(5):
        page = items.where(items.fields.a > 0).order_by(-items.fields.b).offset(2).limit(3).all()
        assert ([item["b"] for item in page], page.total) == ([17, 16, 15], 20)
        index_counts.append(built_count(memory))
    assert index_counts == [0, 0, 1, 1, 1] and not memory.indexes()


def test_the_first_claim_builds_its_index(memory):
    jobs = memory.collection("Jobs")
    jobs.put_many({"state": "new"} for _ in range(2))
    assert jobs.where(jobs.fields.state == "new").claim(state="running")
    assert built_count(memory) == 1


def test_the_source_of_a_first_query_has_a_state(memory):
    items = memory.collection("Items")
    items.put({"a": 1})
    state = memory.index_state(items.query("a = 1").index)
    assert (state.name, state.errors) == (SCAN, [])


def test_the_growing_pages_of_one_question_are_not_runs(memory):
    items = memory.collection("Items")
    items.put_many({"a": number} for number in range(20))
    assert {items.query(f"order by a limit {size}").index for size in (1, 8, 64)} == {SCAN}


def test_a_scan_stops_near_its_memory_limit(memory, monkeypatch):
    sizes = []
    use = scans._Budget.use
    monkeypatch.setattr(scans._Budget, "use", lambda budget, size: sizes.append(size) or use(budget, size))
    monkeypatch.setattr(limits, "QUERY_SCAN_SIZE_BYTES_MAX", limits.MIB)
    items = memory.collection("Items")
    items.put_many({"a": f"{number:04}" * 100} for number in range(6_000))
    assert items.query("a != 1").index != SCAN
    assert limits.MIB < max(sizes) < 1.5 * limits.MIB


def test_scans_share_their_memory(memory):
    items = memory.collection("Items")
    items.put({"a": 1, "b": 1})
    with closing(scans._Budget(None)) as other_scan:
        other_scan.use(limits.QUERY_SCAN_SIZE_BYTES_MAX)
        assert items.query("a = 1").index != SCAN
    assert items.query("b = 1").index == SCAN


def test_a_huge_condition_has_no_sieve(memory, monkeypatch):
    monkeypatch.setattr(sieves, "Sieve", lambda *_: pytest.fail("a sieve is made"))
    values = list(range(sieves.NODES_MAX))
    items = memory.collection("Items")
    ids = items.put_many([{"a": values}, {"a": values[1:]}])
    results = items.query("a all in ($values)", values=values)
    assert (list(results.ids), results.index) == ([ids[0]], SCAN)
