"""Merged groups are kept, and take only the changes of the shards."""

import random
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from pynori.indexes import group_log
from tests.sharding.databases import Refused, put, running_cluster
from tests.sharding.observed_merges import CHANGES_MAX, ROWS_MAX, SIZE_BYTES_MAX
from tests.sharding.test_groups import REDUCES, fill, order_commands, reduce_by_company
from tests.waiting import wait_until

SEED = 20270102
BY_COMPANY = "from Orders group by Company order by Company select Company, count(), sum(Total)"
BY_TAG = "from Things group by Tags[] order by Tags[] select key(), count()"
QUERIES = [
    BY_COMPANY,
    "from Orders group by Company where Company != 'companies/3' order by Company select Company, count()",
    "from index Sums where startsWith(Company, 'companies/1') order by Company",
    *(f"from index {name} order by Company" for name in REDUCES),
]


@pytest.fixture(scope="module")
def controls(tmp_path_factory):
    return tmp_path_factory.mktemp("controls")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, controls):
    command = (sys.executable, "-m", "tests.sharding.observed_merges", str(controls), "serve")
    with running_cluster(tmp_path_factory.mktemp("merges"), 3, command=command) as running:
        yield running


@contextmanager
def existing(path):
    path.touch()
    try:
        yield
    finally:
        path.unlink()


def compare(pair, text):
    assert pair.sharded.query(text)["Results"] == pair.plain.query(text)["Results"], text


def count_merged_parts(pair, controls, text):
    (controls / "parts").write_bytes(b"")
    compare(pair, text)
    return (controls / "parts").stat().st_size


def store_in_each_shard(pair, tags):
    pair.store({pair.sharded.id_in(shard): {"Tags": list(tags)} for shard in range(3)})


def test_random_changes_give_the_unsharded_groups(pair, cluster, controls):
    print("seed", SEED)
    rand = random.Random(SEED)
    fill(pair, rand, 150)

    def change_and_compare():
        for _ in range(4):
            commands = [{"Type": "DELETE", "Id": f"orders/{number}"} for number in rand.sample(range(150), 12)]
            additions = [order_commands(rand, f"orders/{number}") for number in rand.sample(range(150), 25)]
            for database in pair:
                database.save(*commands)
                database.save(*(command for addition in additions for command in addition))
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(lambda text: compare(pair, text), rand.choices(QUERIES, k=12)))

    change_and_compare()
    pair.sharded.ask("RESET", "/indexes", name="Sums")
    change_and_compare()
    cluster.nodes[1].kill()
    cluster.nodes[1].start()
    wait_until(lambda: pair.sharded.query(BY_COMPANY), ignore=(Refused,))
    change_and_compare()
    pair.sharded.reshard("split", shard=1)
    change_and_compare()


def test_a_query_after_one_write_merges_one_part(pair, controls):
    fill(pair, random.Random(SEED), 60)
    texts = [text for text in QUERIES if "Likes" not in text and "Prices" not in text]
    for text in texts:
        compare(pair, text)
    for command in (
        put("orders/x", {"Company": "companies/1x", "Total": 1}, "Orders"),
        {"Type": "DELETE", "Id": "orders/x"},
    ):
        for database in pair:
            database.save(command)
        for text in texts:
            assert count_merged_parts(pair, controls, text) == 1, text
            assert count_merged_parts(pair, controls, text) == 0, text


def test_ties_are_in_the_order_of_a_whole_merge_on_every_node(db, cluster, controls):
    print("seed", SEED)
    rand = random.Random(SEED)
    db.ask("PUT", "/admin/indexes", {"Indexes": [{"Name": name, **REDUCES[name]} for name in ("Sums", "Script")]})
    companies = [None, *range(5, 15), *"aBcDé", "x" * 600 + "b", "x" * 600 + "a"]
    top = "from Orders group by Company order by count() desc select Company, count()"
    texts = [top, "from index Sums", "from index Script where Count < 3 order by Total desc, Count"]
    nodes = [db.through(node) for node in cluster.nodes]
    for _ in range(8):
        orders = {f"orders/{rand.randrange(20)}": {"Company": rand.choice(companies), "Total": 1} for _ in range(6)}
        db.store(orders, "Orders")
        for text in texts:
            pages = [rand.choice(nodes).query(f"{text} limit {skip}, 3")["Results"] for skip in range(0, 21, 3)]
            # Without a search all scores are the same, but they need a whole merge.
            scored = text.replace("order by", "order by score(),") if "order by" in text else f"{text} order by score()"
            assert [group for page in pages for group in page] == db.query(scored)["Results"], text
    db.query(top)
    db.store({"orders/new": {"Company": "new"}}, "Orders")
    (controls / "parts").write_bytes(b"")
    db.query(f"{top} limit 3")
    assert (controls / "parts").stat().st_size == 1


def test_a_sum_of_fractions_does_not_depend_on_the_order_of_merges(db):
    for shard, total in ((2, 0.3), (1, 0.2), (0, 0.1)):
        db.store({db.id_in(shard): {"Company": "a", "Total": total}}, "Orders")
        (group,) = db.query(BY_COMPANY)["Results"]
    assert group["Total"] == 0.1 + 0.2 + 0.3 != 0.3 + 0.2 + 0.1


def test_concurrent_queries_see_their_writes_and_one_result_for_each_etag(db):
    results_by_etag = {}

    def write_and_query(tag):
        for count in range(1, 21):
            db.store({f"things/{tag}-{count}": {"Tags": [tag]}})
            for waits in (False, True):
                response = db.query(BY_TAG, WaitForNonStaleResults=waits)
                assert results_by_etag.setdefault(response["ResultEtag"], response["Results"]) == response["Results"]
            assert not response["IsStale"]
            assert response["Results"][tag]["Count"] == count + 1

    db.store({"things/all": {"Tags": list(range(5))}})
    db.query(BY_TAG)
    with ThreadPoolExecutor(5) as pool:
        list(pool.map(write_and_query, range(5)))


def test_a_failed_update_and_a_log_that_is_too_short_lead_to_a_whole_merge(pair, controls):
    store_in_each_shard(pair, range(10))
    compare(pair, BY_TAG)
    store_in_each_shard(pair, range(13))
    with existing(controls / "fail"), pytest.raises(Refused, match="planted"):
        pair.sharded.query(BY_TAG)
    assert count_merged_parts(pair, controls, BY_TAG) == 3 * 13
    store_in_each_shard(pair, range(2 * CHANGES_MAX))
    assert count_merged_parts(pair, controls, BY_TAG) == 3 * 2 * CHANGES_MAX


def test_groups_count_as_failed_only_while_they_fail(db):
    reduce = reduce_by_company("Total = total, Count = 100 / total", "let total = g.Sum(x => (int)x.Total)")
    db.ask("PUT", "/admin/indexes", {"Indexes": [{**REDUCES["Sums"], "Name": "Shares", "Reduce": reduce}]})

    def store(shard, companies, total):
        anchor = db.id_in(shard)
        db.store({f"orders/{name}${anchor}": {"Company": name, "Total": total} for name in companies}, "Orders")

    store(0, range(200), 1)
    assert db.query("from index Shares")["TotalResults"] == 200
    store(1, range(20), -1)
    assert db.query("from index Shares")["TotalResults"] == 180
    store(1, range(20, 40), -1)
    with pytest.raises(Refused, match="40 of 200 groups"):
        db.query("from index Shares")
    store(1, range(30), 1)
    assert db.query("from index Shares")["TotalResults"] == 190


@pytest.mark.parametrize("text", [BY_TAG, "from Things select facet(Tags)"])
def test_the_limits_count_each_group_or_term_once(pair, text):
    for first in (0, 20):  # Groups that are gone do not count either.
        store_in_each_shard(pair, [f"{number:0100}" for number in range(first, first + ROWS_MAX)])
        compare(pair, text)
    for tags in (range(ROWS_MAX + 1), [f"{number:0400}" for number in range(SIZE_BYTES_MAX // 400)]):
        store_in_each_shard(pair, tags)
        with pytest.raises(Refused, match="SHARD_MERGE_ROWS_MAX"):
            pair.sharded.query(text)


def test_a_report_has_only_the_limit_of_an_unsharded_one(pair):
    pair.store({f"things/{number}": {"Kind": number % 400, "Size": number} for number in range(1_200)})
    compare(pair, "from Things group by Kind order by Kind select Kind, max(Size)")


def test_a_log_knows_only_unbroken_chains_and_stops_when_nobody_reads():
    log = group_log.GroupLog()

    def record(start, ids):
        log.record(start, list(ids))

    assert not log.is_followed
    assert log.follow(None, 0) is None
    record(1, "xyz")  # It is not committed.
    record(1, "ab")
    record(3, "c")
    assert [log.follow(0, 4), log.follow(1, 3), log.follow(1, 4), log.follow(4, 3)] == [None, {*"ab"}, {*"abc"}, None]
    record(4, "d" * (group_log.CHANGES_MAX + 1))
    assert not log.is_followed
