"""What goes through a table comes back exactly, or with a warning or an error."""

import random
import warnings
from dataclasses import make_dataclass, replace
from decimal import Decimal
from typing import Annotated

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import pynori
from pynori import errors

pytestmark = pytest.mark.filterwarnings("ignore:the column .* has JSON text, since")
LONG = Decimal("1.123456789012345678")
LEAVES = [
    (int, [0, 7, 2**53 + 1]),
    (float, [0.1, 2.0]),
    (str, ["12", '"a"', "2026-01-02T00:00:00+02:00"]),
    (Decimal, [LONG, Decimal(10**12), Decimal(1) / 3]),
    (int | str, [1, "1", "a"]),
    (int | None, [3, None]),
]
LIBRARIES = {"pandas": lambda results: results.to_pandas(), "polars": pl.DataFrame, "arrow": pa.table}


def random_kind(rng, depth):
    """Return an annotation, and a function that makes a value of it."""
    if not depth:
        kind, values = rng.choice(LEAVES)
        return kind, lambda: rng.choice(values)
    kind, make = random_kind(rng, rng.randrange(depth))
    choices = [
        (list[kind], lambda: [make() for _ in range(rng.randrange(3))]),
        (dict[str, kind], lambda: {key: make() for key in rng.sample("abc", 2)}),
        (dict[str, kind] | None, lambda: rng.choice([None, {rng.choice("ab"): make()}])),
        (tuple[kind, int], lambda: (make(), 1)),
        random_family(rng, depth - 1),
    ]
    return rng.choice(choices)


def random_family(rng, depth):
    first, make_first = random_kind(rng, depth)
    second, make_second = random_kind(rng, rng.randint(0, depth))
    base = make_dataclass(f"Base{rng.getrandbits(32)}", [("v", first)])
    child = make_dataclass(f"Child{rng.getrandbits(32)}", [("w", second)], bases=(base,))
    return base, lambda: rng.choice([base(make_first()), child(make_first(), make_second())])


def copy_of(db, kind, table):
    target = db.collection("Copies") if kind is None else db.collection(kind, "Copies")
    names = table.column_names if isinstance(table, pa.Table) else list(table.columns)
    return target.get_many(target.put_many(table, columns=names[1:]))


def with_reversed_column(table):
    if isinstance(table, pa.Table):
        return table.set_column(1, table.field("v"), table["v"][::-1])
    if isinstance(table, pl.DataFrame):
        return table.with_columns(pl.col("v").reverse())
    return table.assign(v=table["v"].array[::-1])


@pytest.mark.parametrize("edits", [False, True])
@pytest.mark.parametrize("library", LIBRARIES)
def test_generated_classes_come_back_exactly_or_with_notice(memory, library, edits):
    wrong = {}
    exact_count = 0
    for seed in range(90):
        kind, make = random_family(random.Random(seed), seed % 3)
        objects = [make() for _ in range(3)]
        rows = memory.collection(kind, f"Rows{seed}")
        ids = rows.put_many(objects)
        results = rows.query()
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            table = LIBRARIES[library](results)
            try:
                if edits:
                    objects = [replace(row, v=other.v) for row, other in zip(objects, objects[::-1], strict=True)]
                    rows.put_many(with_reversed_column(table), id="id", original=results)
                stored = rows.get_many(ids) if edits else copy_of(memory, kind, table)
            except (errors.InvalidArgument, errors.DocumentDoesNotFit):
                continue
        exact_count += stored == objects
        if stored != objects and not any("the column" in str(warning.message) for warning in caught):
            wrong[seed] = (objects, stored)
    assert not wrong, str(wrong)
    assert exact_count > 45, "most cases must be exact, rather than only announced"


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("library", LIBRARIES)
def test_subclasses_mappings_and_tuples_are_exact(memory, library):
    base = make_dataclass("Priced", [("d", dict[str, Decimal]), ("t", tuple[Decimal, int])])
    child = pynori.marked("taxed")(make_dataclass("Taxed", [("p", Decimal)], bases=(base,)))
    objects = [base({"a": LONG}, (LONG, 1)), child({"b": LONG}, (LONG, 2), LONG)]
    rows = memory.collection(base)
    rows.put_many(objects)
    assert copy_of(memory, base, LIBRARIES[library](rows.query())) == objects


def test_padding_does_not_hide_a_former_name(memory):
    page = make_dataclass("Page", [("hits", Annotated[int | None, pynori.Formerly("visits")], None)])
    rows = memory.collection("Rows")
    rows.put_many([{"visits": 10}, {"hits": 3}])
    assert copy_of(memory, page, pl.DataFrame(rows)) == [page(10), page(3)]


def test_a_string_is_json_text_only_if_the_table_says_so(memory):
    rows = memory.collection("Rows")
    ids = rows.put_many([{"v": 1}, {"v": "2"}])
    results = rows.query()
    for table in (results.to_arrow(), results.to_pandas()):
        assert copy_of(memory, None, table) == [{"v": 1}, {"v": "2"}]
    cleaned = results.to_pandas().assign(v=["1", "2"])
    assert copy_of(memory, None, cleaned) == [{"v": "1"}, {"v": "2"}]
    with pytest.warns(RuntimeWarning, match="without quotes"):
        rows.put_many(cleaned, id="id", original=results)
    assert rows[ids[1]] == {"v": "2"}
    with pytest.warns(UserWarning, match="stored as strings"):
        rows.put_many(pl.DataFrame({"id": ids, "v": ["3", "4"]}), id="id", overwrite=True)
    assert rows.get_many(ids) == [{"v": "3"}, {"v": "4"}]


def test_dicts_that_are_not_padded_keep_their_nulls(memory):
    kind = make_dataclass("Sparse", [("d", dict[str, int | None])])
    cells = [{"a": None}, {"b": 1}]
    assert copy_of(memory, kind, pd.DataFrame({"id": 0, "d": cells})) == list(map(kind, cells))


def test_a_lazy_original_is_refused(memory):
    frame = pl.DataFrame({"id": [1]})
    for original in (frame.lazy(), duckdb.sql("select 1 as id"), frame.to_arrow().to_reader()):
        with pytest.raises(errors.InvalidArgument, match="in memory"):
            memory.collection("Rows").put_many(frame, id="id", original=original)


def test_duckdb_keeps_its_values_and_its_connection(memory):
    rows = memory.collection("Rows")
    big = 2**127 + 1
    with duckdb.connect() as connection:
        for query in ("select 1 as id, 'infinity'::date v", "select null as id from range(100000)"):
            with pytest.raises(errors.InvalidArgument):
                rows.put_many(connection.sql(query), id="id")
        query = f"select {{'a': ['{big}'::uhugeint]}} h, ['101'::bit] b, '24:00:00'::time t"
        [id] = rows.put_many(connection.sql(query))
    assert rows[id] == {"h": {"a": [big]}, "b": ["101"], "t": "24:00:00"}
