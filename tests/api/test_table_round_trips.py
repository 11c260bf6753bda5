"""What goes through a table comes back exactly, or with a warning or an error."""

import random
import warnings
from dataclasses import fields, is_dataclass, make_dataclass, replace
from datetime import datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, get_args, get_origin

import duckdb
import msgspec
import pandas as pd
import polars as pl
import pyarrow as pa
import pydantic
import pytest

import pynori
from pynori import errors

pytestmark = pytest.mark.filterwarnings("ignore:the column .* has JSON text, since")
LONG = Decimal("1.123456789012345678")
WIDE = Annotated[Decimal, "A column may need over 38 digits."]
LEAVES = [
    (int, [0, 7, 2**53 + 1]),
    (float, [0.1, 2.0]),
    (str, ["12", '"a"', "2026-01-02T00:00:00+02:00"]),
    (Decimal, [LONG, Decimal(10**12)]),
    (WIDE, [LONG, Decimal(10**12), Decimal(1) / 3]),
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


def is_documented_as_exact(kind):
    """Return whether a type has no mixed values, no overlong decimals, and no dict that allows None."""
    if is_dataclass(kind):
        return all(
            is_documented_as_exact(field.type) for one in (kind, *kind.__subclasses__()) for field in fields(one)
        )
    parts = get_args(kind)
    is_mixed = kind == int | str or (get_origin(kind) is tuple and parts[0] not in (int, int | None, float, Decimal))
    is_ambiguous = get_origin(kind) is dict and type(None) in get_args(parts[1])
    return not (kind == WIDE or is_mixed or is_ambiguous) and all(map(is_documented_as_exact, parts))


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
    for seed in range(90):
        kind, make = random_family(random.Random(seed), seed % 3)
        objects = [make() for _ in range(3)]
        rows = memory.collection(kind, f"Rows{seed}", subclasses=kind.__subclasses__())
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
            except (errors.InvalidArgument, errors.DocumentDoesNotFit) as error:
                stored = error
        messages = [str(warning.message) for warning in caught]
        if is_documented_as_exact(kind):
            is_right = stored == objects and not messages
        else:
            is_right = (
                stored == objects or isinstance(stored, Exception) or any("the column" in text for text in messages)
            )
        if not is_right:
            wrong[seed] = (objects, stored, messages)
    assert not wrong, str(wrong)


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


def test_a_string_that_may_be_json_text_is_announced(memory):
    rows = memory.collection("Rows")
    ids = rows.put_many([{"v": 1}, {"v": "2"}])
    results = rows.query()
    for table in (results.to_arrow(), results.to_pandas()):
        assert copy_of(memory, None, table) == [{"v": 1}, {"v": "2"}]
    cleaned = results.to_pandas().assign(v=["1", "2"])
    with pytest.warns(UserWarning, match="'v' had JSON text"):
        assert copy_of(memory, None, cleaned) == [{"v": "1"}, {"v": "2"}]
    with pytest.warns(RuntimeWarning, match="without quotes"):
        rows.put_many(cleaned, id="id", original=results)
    assert rows[ids[1]] == {"v": "2"}
    with pytest.warns(UserWarning, match="'v' are decoded as JSON text"):
        rows.put_many(pl.DataFrame({"id": ids, "v": ["3", '"b"']}), id="id", overwrite=True)
    assert rows.get_many(ids) == [{"v": 3}, {"v": "b"}]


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


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("item", [Any, pydantic.JsonValue, Literal[1, 2, None]])
def test_none_is_kept_where_the_type_may_hold_it(memory, item):
    rows = memory.collection(pydantic.create_model("Open", d=(list[dict[str, item]], ...)))
    ragged = [[{"a": None}], [{"b": 1}]]
    ids = rows.put_many(pd.DataFrame({"d": ragged}))
    assert [row.d for row in rows.get_many(ids)] == ragged
    frame = pd.DataFrame({"id": ids[1:], "d": [[{"b": None, "c": 2}]]})
    for column in (None, "id"):
        with pytest.warns(UserWarning, match="'d' has keys with nulls"):
            [id] = rows.put_many(frame, id=column, columns=["d"])
        assert rows[id].d == frame.d[0]


def test_annotations_need_not_be_hashable(memory):
    length = Annotated[int, {"unit": "m"}]
    kind = make_dataclass("Measured", [("a", length), ("b", list[length]), ("c", tuple[length, Decimal])])
    rows = memory.collection(kind)
    rows.put(kind(1, [2], (3, LONG)))
    assert copy_of(memory, kind, rows.query().to_arrow()) == list(rows)


def test_without_an_original_a_new_column_is_stored_as_shown(memory):
    rows = memory.collection("Rows")
    id = rows.put({"t": "2020-01-01T00:30:00+02:00"})
    frame = rows.query().to_pandas()
    with pytest.warns(UserWarning, match="'utc' is stored as the table shows"):
        rows.put_many(frame.assign(utc=frame.t), id="id", overwrite=True)
    assert rows[id] == {"t": "2020-01-01T00:30:00+02:00", "utc": "2019-12-31T22:30:00Z"}


@pytest.mark.parametrize("convert", [lambda results: results, *LIBRARIES.values()])
def test_an_original_knows_its_ids_and_its_writes(memory, convert):
    rows = memory.collection("Rows")
    for key in (1, 2):
        memory.put(f"rows/{key}", {"id": 3 - key, "n": key, "@metadata": {"@collection": "Rows"}})
    original = convert(rows.query())
    frame = rows.query().to_pandas()
    with pytest.raises(errors.InvalidArgument, match="Pass id='@id'"):
        rows.put_many(frame.assign(double=frame.n * 2), id="id", original=original)
    rows.put_many(frame.assign(n=9), id="@id", original=original)
    with pytest.raises(errors.ConcurrencyError, match="already written"):
        rows.put_many(frame, id="@id", original=original)
    rows.put_many(frame, id="@id", original=original, overwrite=True)
    assert rows[1] == {"id": 2, "n": 1}


def test_different_rows_with_one_id_are_reported(memory):
    rows = memory.collection("Rows")
    frame = pl.DataFrame({"key": 1, "n": [1, 2, 3]})
    rows.put_many(frame, id="key")
    with pytest.raises(errors.InvalidArgument, match="rows that differ"):
        rows.put_many(frame[:2], id="key", columns=["n"])
    assert rows[1]["n"] == 3


def test_an_alias_is_not_taken_for_a_field(memory):
    rows = memory.collection("Rows")
    id = rows.put({"net": 10, "price": 10})
    results = memory.query("from Rows as r select r.net as price, r.net as net")
    with pytest.raises(errors.InvalidArgument, match="'price' is an alias"):
        rows.put_many(results.to_pandas().assign(price=2), id="id", original=results)
    rows.put_many(results.to_pandas().assign(net=2), id="id", original=results)
    assert rows[id] == {"net": 2, "price": 10}


def test_json_text_is_not_moved_into_a_column_of_strings(memory):
    rows = memory.collection("Rows")
    rows.put_many([{"old": 1}, {"old": "a"}, {"new": "k"}])
    results = rows.query()
    with pytest.warns(UserWarning, match="old"), pytest.raises(errors.InvalidArgument, match="JSON text"):
        rows.put_many(results.to_pandas().assign(new=lambda f: f.new.fillna(f.old)), id="id", original=results)


def test_an_original_from_elsewhere_may_have_a_field_named_id(memory):
    rows = memory.collection("Rows")
    frame = pl.DataFrame({"sku": ["a"], "id": ["external-1"], "n": [1]})
    rows.put_many(frame, id="sku")
    rows.put_many(frame.with_columns(n=2), id="sku", original=frame)
    assert rows["a"]["n"] == 2


def exact_documents(db, ids):
    decode = msgspec.json.Decoder(float_hook=Decimal).decode
    return [{name: value for name, value in decode(db.get_json(id)).items() if name != "@metadata"} for id in ids]


def random_stored_value(rng, form, number):
    """Return a value that a table shows inexactly, and unlike that for any other number."""
    digits = LONG + number
    time = f"202{number}-01-01T00:00:00+0{rng.randint(1, 9)}:00"
    sparse = {rng.choice("ab"): digits, rng.choice("cd"): time}
    return [digits, time, sparse, [sparse, {"e": None}], [digits, LONG], {rng.choice("xy"): sparse}][form]


@pytest.mark.parametrize("is_original_a_table", [False, True])
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_copied_cell_stands_for_its_stored_value(memory, library, is_original_a_table):
    for seed in range(18):
        rng = random.Random(seed)
        values = [random_stored_value(rng, seed % 6, number) for number in range(rng.randint(2, 5))]
        rows = memory.collection(f"Rows{seed}")
        ids = rows.put_many([{"v": value} for value in values])
        results = rows.query()
        table = LIBRARIES[library](results)
        edited = with_reversed_column(table)
        if library == "arrow":
            edited = edited.append_column("w", table["v"])
        else:
            edited = (edited.assign if library == "pandas" else edited.with_columns)(w=table["v"])
        rows.put_many(edited, id="id", original=table if is_original_a_table else results)
        expected = [{"v": moved, "w": value} for moved, value in zip(values[::-1], values, strict=True)]
        assert exact_documents(memory, ids) == expected, seed


@pytest.mark.parametrize("make", [make_dataclass, lambda name, parts: pydantic.create_model(name, **dict(parts))])
def test_a_row_that_is_copied_to_a_new_id_keeps_its_values(memory, make):
    kind = make("Event", [("at", datetime), ("tags", dict[str, int]), ("sizes", list[float])])
    at = datetime.fromisoformat("2020-01-01T00:00:00+02:00")
    rows = memory.collection(kind)
    id = rows.put(kind(at=at, tags={"a": 1}, sizes=[0.5]))
    results = rows.query()
    ids = rows.put_many(results.to_pandas().assign(id="events/copy"), id="id", original=results)
    assert exact_documents(memory, ids) == exact_documents(memory, [id])


def test_a_new_row_is_not_merged_with_a_concurrent_insert(memory):
    rows = memory.collection("Rows")
    results = rows.query()
    rows.put({"b": 5}, id="rows/9")
    with pytest.raises(errors.ConcurrencyError, match="no row for it"):
        rows.put_many(pl.DataFrame({"id": ["rows/9"], "a": 2}), id="id", original=results)
    assert rows["rows/9"] == {"b": 5}


@pytest.mark.parametrize("library", LIBRARIES)
def test_an_edited_item_keeps_its_undeclared_properties(memory, library):
    line = make_dataclass("Line", [("sku", str), ("n", int)])
    rows = memory.collection(make_dataclass("Row", [("v", list[line])]))
    id = memory.collection("Rows").put({"v": [{"sku": sku, "n": 1, "note": sku} for sku in "ab"]})
    results = rows.query()
    [row] = pa.table(LIBRARIES[library](results)).to_pylist()
    row["v"].reverse()
    row["v"][0]["n"] = 2
    rows.put_many(pa.Table.from_pylist([row]), id="id", original=results)
    assert memory.get(id)["v"] == [{"sku": "b", "n": 2, "note": "b"}, {"sku": "a", "n": 1, "note": "a"}]


def test_an_edit_that_makes_two_cells_equal_keeps_the_unchanged_parts(memory):
    rows = memory.collection("Rows")
    ids = rows.put_many([{"v": {"p": LONG, "n": 1}}, {"v": {"p": float(LONG), "n": 2}}])
    results = rows.query()
    rows.put_many(pl.DataFrame(results).with_columns(pl.col("v").struct.with_fields(n=2)), id="id", original=results)
    assert exact_documents(memory, ids[:1]) == [{"v": {"p": LONG, "n": 2}}]


def test_named_columns_do_not_go_to_the_document_that_a_field_called_id_names(memory):
    parts = memory.collection("Parts")
    memory.put("parts/1", {"id": 2, "a": 1})
    memory.put("parts/2", {"id": 1, "a": 2})
    with pytest.raises(errors.InvalidArgument, match="id='@id'"):
        parts.put_many(parts.query("").to_pandas(), id="id", columns=["a"])
    assert (parts[1]["a"], parts[2]["a"]) == (1, 2)


def test_named_columns_store_values_that_equal_defaults(memory):
    place = make_dataclass("Place", [("city", str, "Ulm"), ("floor", int, 0)])
    member = make_dataclass("Member", [("home", place), ("plan", str, "free"), ("age", int, 0)])
    memory.put("members/1", {"home": {}})
    frame = pd.DataFrame([{"id": "members/1", "plan": "free", "home.city": "Ulm", "age": 0}])
    memory.collection(member).put_many(frame, id="id", columns=["plan", "home.city"])
    assert memory.get("members/1") == {"home": {"city": "Ulm"}, "plan": "free"}


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("argument", ["original", "columns"])
def test_unknown_properties_of_items_are_kept_or_dropped_with_a_warning(memory, library, argument):
    line = make_dataclass("Line", [("sku", str), ("count", int, 0)])
    orders = memory.collection(make_dataclass("Order", [("lines", list[line])]))
    first, second = {"sku": "a", "count": 1, "note": "A"}, {"sku": "b", "count": 2}

    def write(edit):
        memory.put("orders/1", {"lines": [first, second]})
        results = orders.query()
        [shown] = pa.table(LIBRARIES[library](results))["lines"].to_pylist()
        frame = pd.DataFrame([{"id": "orders/1", "lines": edit(*shown)}])
        orders.put_many(frame, id="id", **{argument: results if argument == "original" else ["lines"]})
        return memory.get("orders/1")["lines"]

    assert write(lambda a, b: [b, a, {"sku": "c"}])[:2] == [second, first]
    assert write(lambda a, b: [a | {"count": 5}, {"sku": "b"}])[0] == first | {"count": 5}
    assert write(lambda a, b: [b]) == [second]
    with pytest.warns(UserWarning, match=r"unknown properties \['note'\]"):
        assert write(lambda a, b: [{"sku": "a", "count": 1}, b]) == [{"sku": "a", "count": 1}, second]
