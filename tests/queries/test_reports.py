"""Reports agree with plain Python, with DuckDB, with their Python form, and with the queries that use an index."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import closing
from decimal import Decimal
from typing import Any

import duckdb
import pytest
from pynori_core.reports import Scan

from pynori import limits
from pynori.documents.scan_plans import DOCUMENT, ONE, Objects, ScanPlan
from pynori.queries.reports import row_aggregates
from pynori.queries.reports.values import to_json
from pynori.rql import format_query, parse
from pynori.rql.reports import is_report
from tests.queries.conftest import IN_PYTHON, Desk
from tests.queries.reports import CUSTOMERS, TIMES, RandomReport, random_orders
from tests.waiting import until


async def store(desk: Desk, documents: list[Any] | dict[str, Any], collection: str = "Orders") -> None:
    if isinstance(documents, list):
        documents = {f"{collection.lower()}/{number}": document for number, document in enumerate(documents)}
    metadata = {"@metadata": {"@collection": collection}}
    commands = [{"Type": "PUT", "Id": id, "Document": document | metadata} for id, document in documents.items()]
    await desk.api.json("POST", "/databases/db/bulk_docs", to_json({"Commands": commands}), 201)


async def rows(desk: Desk, text: str, **parameters: Any) -> list[list[Any]]:
    """Return the results with all their digits. The engine and Python must write the same ones."""
    forms = []
    for flags in ("", IN_PYTHON):
        body = {"Query": text, "QueryParameters": parameters, "WaitForNonStaleResults": True}
        response = await desk.api.call("POST", f"/databases/db/queries?{flags}", body)
        assert response.status == 200, (text, response.body)
        results = json.loads(response.body, parse_float=Decimal)["Results"]
        forms.append([[value for name, value in result.items() if name != "@metadata"] for result in results])
    assert list(map(repr, forms[0])) == list(map(repr, forms[1])), text
    return forms[0]


def opened(desk: Desk) -> Any:
    return desk.api.server.databases.find("db")


@pytest.mark.parametrize("seed", range(2))
def test_random_reports_agree_with_python_and_duckdb(desk, seed):
    rng = random.Random(seed)
    orders = random_orders(rng, 120)

    async def test(desk: Desk) -> None:
        await store(desk, orders)
        await store(desk, CUSTOMERS, "Customers")
        for _ in range(30):
            report = RandomReport(rng)
            found = await rows(desk, report.rql)
            report.check(found, report.in_python(orders))
            report.check(found, duck.execute(report.sql).fetchall())
            assert parse(format_query(parse(report.rql))) == parse(report.rql)
        assert not opened(desk).indexes.all()

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as duck:
        duck.execute("create table orders as select unnest(?)::json o", [[to_json(order).decode() for order in orders]])
        customers = [list(CUSTOMERS), list(map(json.dumps, CUSTOMERS.values()))]
        duck.execute("create table customers as select unnest(?) id, unnest(?)::json c", customers)
        desk(test)


# fmt: off
ODD_VALUES = [
    None, True, False, 0, 1, -3, 2**63, 10**37 - 1, 1 - 10**37, 10**37, 10**120, 0.1 + 0.2, 1e-7, 1e22,
    *map(Decimal, ["1.0", "-0", "-2.50", "1e308", "1e-200", "-1e-300", "1e-5000", "0e-60", "9" * 20 + ".5"]),
    "", "1", "true", "Éa😀b", "éA😀B", "İ", "a\0b", *TIMES, "2024-02-01", "2024-02-01T00:00:00Z", "2023-02-29",
    "2024-02-01 06:30", "0001-01-01T00:00:00+14:00", "2024-02-01T00:00:00.00000019Z", "orders/1", "ORDERS/2",
    [], [1, None, "x", 2.5], [[1], [2]], [{"a": 1}, {"a": [2]}, {}], {}, {"a": 1.5}, {"a": {"b": 2}}, {"a.b": 3},
]
ODD_PATHS = ["x", "y"] * 8 + ["x[]", "x[].a", "x[].Key", "y[1]", "x.a", "x.a.b", "x.Count", "y.Hour", "y.Date", "r.y"]
ODD_FORMS = ["({} + {})", "({} - {})", "({} * {})", "({} / {})", "coalesce({}, {})", "floor({})", "length({})",
             "hour({})", "day({})", "substring({}, 1, 2)", "({} * 0.5)"]
ODD_TESTS = ["true", "true", "{} = {}", "{} < {}", "exact({} >= {})", "{} != null", "exists({})", "{} <= '2024-02-01'",
             "{} in ('1', 'ÉA😀B', false, 1e22)", "not endsWith({}, 'B')"]
# fmt: on


@pytest.mark.parametrize("seed", range(2))
def test_the_engine_and_python_agree_on_odd_values(desk, seed):
    rng = random.Random(seed)

    def value(depth: int) -> str:
        if depth == 0 or rng.random() < 0.4:
            return rng.choice(ODD_PATHS)
        form = rng.choice(ODD_FORMS)
        operands = value(depth - 1), value(depth - 1)
        return form.format(*("x[].a" if operand == "x.a" else operand for operand in operands))  # That needs [].

    async def test(desk: Desk) -> None:
        await store(desk, [{name: rng.choice(ODD_VALUES) for name in "xy" if rng.random() < 0.95} for _ in range(150)])
        result_count = 0
        for _ in range(40):
            where = rng.choice(ODD_TESTS).format(value(1), value(1))
            select = ", ".join(f"{name}({value(2)}) as {name}" for name in ("avg", "min", "max", "countDistinct"))
            text = f"from Orders group by {value(2)} where {where} load x as r select key() as k, count(), {select}"
            result_count += len(await rows(desk, text))
        assert result_count > 100

    desk(test)


def test_a_report_finds_what_an_index_finds(desk):
    conditions = [
        "state = 'NEW'", "state != 'new'", "exact(state = 'New')", "state = null", "state != null", "state = true",
        "total > 20", "rank in (1, '30')", "exists(ship.city)", "lines[].sku = 'a'", "lines.sku != 'a'",
        "lines[].sku all in ('a', 'b')", "lines[].price between 10 and 20", "lines.Count = 2", "at.Month = 1",
        "at < '2024-02-01'", "at = '2024-02-01T01:30:00Z'", "at < now()", "startsWith(id(), 'ORDERS/1')",
        "'@metadata'.'@collection' = 'Orders'", "when($absent != null, rank = 1) and rank > 1",
        "total between '20' and '90'",
    ]  # fmt: skip

    async def test(desk: Desk) -> None:
        await store(desk, random_orders(random.Random(0), 100))
        await desk.ask(f"from Orders where {' or '.join(conditions)}")
        for condition in conditions:
            count = len(await desk.ids(f"from Orders where {condition}", WaitForNonStaleResults=True))
            assert count and await rows(desk, f"from Orders where {condition} select count()") == [[count]], condition
        for keys in ("state", "lines[].sku", "ship.city, at.Year"):
            text = f"from Orders group by {keys} select key(), count(), sum(lines[].units)"
            indexed = await desk.results(text)
            scanned = await desk.results(f"{text} filter countDistinct(id()) > 0")
            assert sorted(map(repr, scanned)) == sorted(map(repr, indexed)), keys

    desk(test)


@pytest.mark.parametrize(
    "text",
    [
        "group by a where a = 1 and Count > 1 and sum(b) > 2 and b < 9",
        "as o group by o.a as k where k = 1 and n > 1 and o.b > 1 select count() as n, sum(o.b)",
        "group by a, b where k.a = 1 select key() as k",
        "group by array(a) where a = 1 filter b = 2",
        "group by a load a as c select c.name",
        "as o group by o.A.City load o.C as A",
        "group by c.id load c.id as c select c.name",
        "group by a where b > 1 select { total: sum(x => x.b) }",
        "select facet(a, avg(b), sum(b))",
        "select timeseries(from Heat group by 1h select avg())",
    ],
)
def test_a_query_of_ravendb_is_not_a_report(text):
    assert not is_report(parse(f"from Orders {text}"))


def test_a_filter_tests_only_aggregates(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"g": "A", "a": 5}, {"g": "a", "a": 20}])
        assert await rows(desk, "from Orders group by a filter max(g) = 'a' select a") == [[20]]
        for clauses in ("filter a > 9", "group by g filter a > 9", "group by g filter g = 'a'"):
            assert "Use `where`" in (await desk.ask(f"from Orders {clauses} select max(a)", 400))["Message"]

    desk(test)


def test_a_condition_sees_all_digits_of_a_stored_number(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"x": 1}, {"x": Decimal("1.000000000000000001")}])
        for condition in ("x > 1", "x = 1", "x != 1", "x in (1, 2)", "x between 0 and 1", "x between '*' and 1"):
            assert await rows(desk, f"from Orders where {condition} select count()") == [[1]], condition

    desk(test)


def test_exists_tells_whether_a_document_was_loaded(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"c": "orders/1"}, {"c": "orders/9"}, {"c": None}])
        assert await rows(desk, "from Orders where exists(z) load c as z select count()") == [[1]]
        refusal = await desk.ask("from Orders where z = null load c as z select count()", 400)
        assert "exists(z)" in refusal["Message"]

    desk(test)


def test_keys_and_sums_read_the_document_that_an_alias_names(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"A": {"City": "Ulm", "n": 1}, "C": "customers/0"}])
        await store(desk, [{"City": "Rome", "n": 7}], "Customers")
        text = "from Orders as o group by {} load o.C as A select count(), sum({}.n) as total, key() as k"
        assert await rows(desk, text.format("A.City", "A")) == [[1, 7, "Rome"]]
        assert await rows(desk, text.format("A.City", "o.A")) == [[1, 1, "Rome"]]
        assert await rows(desk, text.format("o.C", "A")) == [[1, 7, "customers/0"]]
        assert await rows(desk, text.format("o.A.City", "o.A")) == [[1, 1, "Ulm"]]

    desk(test)


def test_a_path_into_the_whole_key_names_a_key(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"a": number % 2, "b": number} for number in range(4)])
        for path in ("k.a", "k.odd"):
            text = f"from Orders group by a as odd, b where {path} = 1 order by k.b desc select key() as k, max(b)"
            assert await rows(desk, text) == [[{"odd": 1, "b": 3}, 3], [{"odd": 1, "b": 1}, 1]]

    desk(test)


def test_a_name_means_the_same_with_and_without_keys(desk):
    answers = {
        "where s > 100 select sum(v) as s": [[130]],
        "where s > 130 select sum(v) as s": [],
        "where o.v + 0 > 60 select sum(v)": [[70]],
        "where o.v > 60 select min(v) as v": [[70]],
    }

    async def test(desk: Desk) -> None:
        await store(desk, [{"k": 1, "v": 60}, {"k": 1, "v": 70}])
        for text, answer in answers.items():
            for keys in ("", "group by k + 0", "group by k as k"):
                of_one_key = text.replace("where", "where k = 1 and")
                assert await rows(desk, f"from Orders as o {keys} {of_one_key} filter max(v) > 0") == answer

    desk(test)


def test_a_path_without_brackets_takes_the_item_of_its_group(desk):
    async def test(desk: Desk) -> None:
        lines = [{"s": "a", "q": 1, "u": 5}, {"s": "b", "q": 2, "u": 7}, {"s": "a", "q": 3, "u": 10}]
        await store(desk, [{"L": lines[:2], "n": [1, 2]}, {"L": lines[2:], "n": 7}])
        for grouping in ("n[] select key(), sum(n) as t", "L[].s, L.q select key(), count()"):
            indexed = await desk.results(f"from Orders group by {grouping}")
            scanned = await desk.results(f"from Orders group by {grouping} filter countDistinct(id()) > 0")
            assert sorted(map(repr, scanned)) == sorted(map(repr, indexed))
        text = "from Orders group by L[].s select key(), sum(L.q), sum(L.q * L.u), max(L.Count)"
        assert await rows(desk, text) == [["a", 4, 35, 2], ["b", 2, 14, 2]]
        assert await rows(desk, f"{text} where L.u = 7") == [["b", 2, 14, 2]]
        assert await rows(desk, "from Orders select sum(L.q), sum(L.q * L[].u)") == [[6, 49]]
        for value in ("L.q * L.u", "L.q * 1", "floor(L.q)", "coalesce(L.q, 0)"):
            assert "[].q" in (await desk.ask(f"from Orders select sum({value})", 400))["Message"]

    desk(test)


def test_an_aggregate_of_a_second_array_is_computed_once_for_each_document(desk, monkeypatch):
    value_counts = []
    aggregate_of = row_aggregates.aggregate_of

    def count_values(function, values):
        value_counts.append(len(values))
        return aggregate_of(function, values)

    async def test(desk: Desk) -> None:
        keys = [{"k": number} for number in range(1_500)]
        await store(desk, [{"l": keys, "m": list(range(start, start + 1_500))} for start in (0, 7)])
        text = "from Orders group by l[].k select key(), max(m[]), sum(m[]) as total, sum(l[].k) as own"
        assert await rows(desk, text) == [[key, 1_506, 1_506 * 1_500, 2 * key] for key in range(1_500)]
        assert sum(value_counts) <= 2 * 2 * 3 * 1_500  # for two runs, two documents and three aggregates

    monkeypatch.setattr(row_aggregates, "aggregate_of", count_values)
    desk(test)


def test_a_quotient_may_exceed_a_double(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"n": 1e308}])
        text = "from Orders select sum(n / 0.1), sum(n * n / (n * n))"
        assert await rows(desk, text) == [[Decimal("1e309"), 1]]

    desk(test)


def test_more_referenced_documents_than_a_scan_keeps(desk):
    async def test(desk: Desk) -> None:
        for number in range(10):
            await store(desk, {f"big/{number}": {"n": number, "text": "x" * 2_000_000}}, "Big")
        await store(desk, [{"to": f"big/{number % 11}"} for number in range(22)])
        assert await rows(desk, "from Orders load to as b select sum(b.n), countDistinct(b.n)") == [[90, 10]]

    desk(test)


def test_the_top_of_many_groups(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"k": number % 2_500, "n": number % 1_000} for number in range(5_000)])
        text = "from Orders group by k order by avg(n) desc select k, avg(n) limit 2"
        assert await rows(desk, text) == [[499, 749], [999, 749]]

    desk(test)


def test_sums_keep_all_digits(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"n": n} for n in [10**37 - 1] * 40 + [Decimal("0.1")] * 3 + [10**60, Decimal("1e-50")]])
        total = Decimal(f"{40 * (10**37 - 1) + 10**60}.3{'0' * 48}1")
        assert await rows(desk, "from Orders select sum(n), min(n), max(n)") == [[total, Decimal("1e-50"), 10**60]]
        assert await rows(desk, "from Nothing select count(), sum(n), avg(n), max(n)") == [[0, 0, None, None]]

    desk(test)


def test_order_pages_and_streams(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{"k": number, "n": number * 7 % 5 or None} for number in range(1_100)])
        groups = [[number, number * 7 % 5 or None] for number in range(1_100)]
        text = "from Orders group by k select k, max(n) as most"
        orders = {
            "most desc": lambda row: -(row[1] or 0),
            "most nulls last, k desc": lambda row: (row[1] or 9, -row[0]),
        }
        for order, key in orders.items():
            assert await rows(desk, f"{text} order by {order}") == sorted(groups, key=key)
            assert await rows(desk, f"{text} order by {order} limit 218, 4") == sorted(groups, key=key)[218:222]
        response = await desk.ask(f"{text} where most = 4 include timings() limit 0")
        assert (response["TotalResults"], response["IndexName"]) == (220, "collection/Orders")
        assert [line["Item"]["k"] for line in (await desk.lines(f"{text} limit 2"))[1:]] == [0, 1]
        assert "report" in (await desk.ask(text, flags=f"debug=explain&{IN_PYTHON}"))["Results"][0]["Reason"]
        error = await desk.api.json("POST", "/databases/db/queries/preview", {"Query": text}, 400)
        assert "not documents" in error["Message"]

    desk(test)


def test_any_number_of_threads_adds_floats_in_stored_order(desk):
    """Long arrays cut some ranges short, and another collection leaves a gap between the etags."""
    rng = random.Random(0)
    lists = [[rng.random()] * (2_000 if 1_500 < number < 1_900 else 1) for number in range(5_000)]
    plan = ScanPlan(objects=Objects('["and"]', "null"))
    plan.column_for("numbers", ONE)
    plan.column_for("sum", ("each", ("attribute", DOCUMENT, "n"), ("slot", 1)))
    total = 0.0
    for numbers in lists:
        for number in numbers:
            total += number

    async def test(desk: Desk) -> None:
        await store(desk, [{"n": numbers} for numbers in lists[:-1]])
        await store(desk, [{}] * 3_000, "Others")
        await store(desk, {"orders/last": {"n": lists[-1]}})
        with closing(opened(desk).database.snapshot()) as snapshot:
            await desk.delete("orders/7")
            for thread_count in (1, 2, 8):
                scan = Scan(snapshot, "orders", plan)
                while not scan.has_ended:
                    assert scan.step(thread_count)[0] == []
                assert scan.groups(0, 9) == [(5_000, total)]

    desk(test)


def test_an_endless_report_is_listed_and_can_be_killed(desk):
    async def test(desk: Desk) -> None:
        await store(desk, [{name: list(range(1_000)) for name in "abcd"}])
        body = {"Query": "from Orders where a[] + b[] + c[] + d[] < 0 select count()"}
        asked = asyncio.create_task(desk.api.call("POST", "/databases/db/queries", body))
        await until(opened(desk).running_queries.all)
        running = await desk.api.json("GET", "/databases/db/debug/queries/running")
        id = running["collection/Orders"][0]["QueryId"]
        await desk.api.call("POST", f"/databases/db/debug/queries/kill?indexName=collection/Orders&id={id}")
        assert b"OperationCanceled" in (await asked).body

    desk(test)


@pytest.mark.parametrize("limit", ["REPORT_SIZE_BYTES_MAX", "MaxQueryMemoryInMb"])
def test_a_report_beyond_its_memory_is_refused(desk, monkeypatch, limit):
    async def test(desk: Desk) -> None:
        await store(desk, [{"n": list(range(3_000))}])
        memory = opened(desk).database.query_memory
        monkeypatch.setattr(*((limits, limit) if limit.isupper() else (memory, "size_bytes_max")), 100_000)
        for text in ("from Orders group by n[] select avg(n[])", "from Orders select countDistinct(n)"):
            for flags in ("", IN_PYTHON):
                response = await desk.api.call("POST", f"/databases/db/queries?{flags}", {"Query": text})
                assert limit in json.loads(response.body)["Message"]
        assert await rows(desk, "from Orders select max(n)") == [[2_999]]
        assert memory.held_bytes == 0

    desk(test)


def test_wrong_reports_are_refused(desk):
    refusals = {
        "select a, avg(b)": "neither a key",
        "select avg(sum(a))": "cannot compute sum(a)",
        "select avg()": "takes one value",
        "select avg(a), avg(a)": "Rename",
        "select a + 1": "only in a report",
        "group by a where b > 1 select sum(b), avg(b)": "the field or its aggregate",
        "group by a where b > 1 select avg(b) as b": "the field or its aggregate",
        "group by a where Count > 1 select count() as n, avg(b)": "the field or its aggregate",
        "group by a where b > 1 or count() > 1": "neither a key",
        "where b > 1 select max(b) as b": "the field or its aggregate",
        "where Count > 1 select count()": "the field or its aggregate",
        "group by floor(a) as a where a > 1": "the field or its aggregate",
        "as o group by o.a where o.b > 1 select sum(o.b), max(o.b)": "d.b + 0",
        "as o group by o.a where o.n > 1 select count() as n, max(o.b)": "d.n + 0",
        "group by a, b where k.c = 1 select key() as k, max(b)": "not a single key",
        "group by 1 select max(a)": "a constant or a position",
        "group by a[], b[] select avg(c)": "only one array",
        "group by substring(a, -1)": "non-negative",
        "where search(a, 'x') select count()": "cannot test",
        "where a = cmpxchg() select count()": "takes a key",
        "select count() include a": "cannot use include",
        f"select sum(a{'[]' * 40})": "too deeply",
        f"select sum(a{' + a' * 99})": "RQL_OPERATORS_MAX",
    }
    trees = [
        7,
        [],
        [[]],
        ["slot", 1],
        ["slot", -1],
        ["not"],
        ["and"],
        ["part", ONE, 6],
        ["constant", "{"],
        ["at", ["id"], 0],
    ]
    plans = [*({"keys": [tree]} for tree in trees), {"aggregates": [["sum", 0]]}, {"objects": None}, {"where": ONE}]

    async def test(desk: Desk) -> None:
        await store(desk, [{"a": 1}])
        for text, message in refusals.items():
            assert message in (await desk.ask(f"from Orders {text}", 400))["Message"], text
        for plan in plans:
            text = to_json({"objects": Objects('["and"]', "null")} | plan).decode()
            assert "report" in (await desk.ask("from Orders select pynori.report($p)", 400, p={"p": text}))["Message"]

    desk(test)


def test_a_condition_selects_the_same_values_of_any_type_with_and_without_aggregates(desk):
    values = [
        None, True, False, 0, 1, -1, 1.0, 0.1, 2.5, 2024, 2**53 + 1, 1e30, 1e-7, "", "a", "B", "10", "12:30", [1, "c"],
        "x" * 600 + "b", "é" * 200 + "b", "2024-01-01", "2024-01-01T00:30:00+02:00", "2023-12-31T23:00:00-02:00",
        "2024-01-01T06:00:00", "2024-01-01T06:00:00.5Z", "2024-01-01 06:00", "01:00:00", "25:00:00", "-1.02:00:00.5",
        1e-5, 1e16, -0.0, 2**63, 10**22 + 1, "true", [[1, "b"]], [[]], {"b": 1},
    ]  # fmt: skip
    strings = ["b", "2", "1", "t", "Z", "00", "2024-01", "2024-01-01T01", "2024-01-01T06:00:00.5000000Z", "1.01:00:00"]
    strings += ["1e", "{"]
    forms = ["a < {}", "a >= {}", "a = {}", "startsWith(a, {})", "exact(startsWith(a, {}))", "endsWith(a, {})"]
    conditions = [form.format(repr(string)) for form in forms for string in strings]
    conditions += ["a > 0.1", "a <= 0", "a in (36000000000, 'a')", "a != '25:00:00'", "a between 1 and 40000000000"]
    conditions += ["a between '2023-12' and '2024-01-01'", "a between '*' and 1", "a between '2024-01-01' and 'NULL'"]
    conditions += ["a between '1' and 50", "a > false", "a = true", "exists(a)", "a all in (1, 'b')", "a != null"]
    conditions += [f"a {sign} {number}" for sign in ("=", ">") for number in (10**22, 10**22 + 1, f"'{10**22}'")]

    async def test(desk: Desk) -> None:
        await store(desk, [{"n": n, "a": value} for n, value in enumerate(values)] + [{"n": len(values)}])
        differences = {}
        for condition in conditions:
            plain = await rows(desk, f"from Orders where {condition} select n")
            report = await rows(desk, f"from Orders group by n where {condition} select max(n)")
            if positions := {n for (n,) in plain} ^ {n for (n,) in report}:
                differences[condition] = positions
        assert not differences

    desk(test)
