"""A table or a dict that is written back changes what was edited, and nothing else."""

import asyncio
import pickle
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from typing import Annotated

import duckdb
import pandas as pd
import polars as pl
import pytest
from pydantic import AliasChoices, BaseModel, Field

import pynori
from pynori import errors

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")
FRAMES = {
    "pandas": lambda results: results.to_pandas(),
    "polars": lambda results: pl.DataFrame(results).to_pandas(),
    "duckdb": lambda results: duckdb.from_arrow(results.to_arrow()).df(),
}
AWKWARD = (
    '"big":9007199254740993,"money":19.90,"mixed":1,"none":null,"at":"2026-01-02T03:04:05.1234560+02:00",'
    '"day":"2026-01-02","lines":[{"n":9007199254740993,"p":1.10},{"p":1234567890123456.78}],'
    '"times":["2026-01-02T03:04:05Z"],"s":{"at":"2026-01-02T03:04:05Z"}',
    '"mixed":"a","lines":[]',
)


def store(db, *texts):
    for number, text in enumerate(texts, 1):
        db.put(f"rows/{number}", "{" + text + ',"@metadata":{"@collection":"Rows"}}')
    return db.collection("Rows")


def stored(db, number=1):
    return db.get_json(f"rows/{number}").decode()[1:].partition(',"@metadata"')[0]


def read(rows):
    return rows.query("order by id()")


@pytest.fixture(params=["results", "frame"])
def original_of(request):
    return FRAMES["pandas"] if request.param == "frame" else lambda results: results


def test_other_writes_survive_or_conflict(db, original_of):
    rows = store(db, *['"price":2,"stock":9'] * 3)
    results = read(rows)
    options = {"id": "id", "original": original_of(results)}
    frame = results.to_pandas().assign(price=[3, 2, 4])
    rows.increment(1, stock=-2)
    rows.increment(2, price=5)
    versions = []
    for _ in range(2):
        assert rows.put_many(frame.iloc[[1, 0, 0]], **options) == ["rows/2", "rows/1", "rows/1"]
        versions.append([row.change_vector for row in read(rows)])
    assert versions[0] == versions[1]
    assert [tuple(row.values()) for row in read(rows)] == [(3, 7), (7, 9), (2, 9)]
    with pytest.raises(errors.ConcurrencyError, match="'stock' of the document 'rows/1'"):
        rows.put_many(frame.assign(stock=0), **options)
    with pytest.raises(errors.InvalidArgument, match="'rows/3' in rows that differ"):
        rows.put_many(frame.iloc[[2, 2]].assign(price=[5, 6]), **options)
    rows.delete(3)
    with pytest.raises(errors.ConcurrencyError, match="'rows/3' was deleted"):
        rows.put_many(frame, **options)
    rows.put_many(frame.assign(stock=0), **options, overwrite=True)
    rows.put_many(pl.DataFrame({"id": ["rows/4"], "price": 1.0}), **options)
    assert [tuple(row.values()) for row in read(rows)] == [(3, 0), (7, 0), (4, 0), (1,)]


def test_two_equal_decrements_do_not_count_once(db, original_of):
    rows = store(db, '"stock":9')
    results = read(rows)
    rows.increment(1, stock=-2)
    with pytest.raises(errors.ConcurrencyError, match="'stock'"):
        rows.put_many(results.to_pandas().assign(stock=7), id="id", original=original_of(results))


def test_an_original_knows_what_was_written_with_it(db, original_of):
    rows = store(db, '"n":9')
    results = read(rows)
    options = {"id": "id", "original": original_of(results)}
    frame = pl.DataFrame({"id": ["rows/1", "rows/2"]})
    for value in (1e-7, 1e300, Decimal("1.50"), "é\n", 7):
        rows.put_many(frame.with_columns(n=pl.lit(value)), **options)
    rows.increment(1, n=-2)
    rows.put_many(frame.with_columns(n=7), **options)
    assert read(rows) == [{"n": 5}, {"n": 7}]
    with pytest.raises(errors.ConcurrencyError, match="'rows/1'"):
        rows.put_many(frame.with_columns(n=5), **options)
    rows.delete(2)
    with pytest.raises(errors.ConcurrencyError, match="'rows/2' was deleted"):
        rows.put_many(frame.with_columns(n=7), **options)


@pytest.mark.parametrize("outcome", ["stored", "lost", "refused"])
def test_a_write_back_is_repeated_after_a_failure(memory, monkeypatch, outcome):
    rows = store(memory, *['"stock":9'] * 3)
    results = read(rows)
    frame = results.to_pandas().assign(stock=7)
    write = type(memory.connected).write

    def fail_at_second_row(database, transaction):
        if transaction.commands[0].id == "rows/1":
            return write(database, transaction)
        if outcome == "stored":
            write(database, transaction)
        raise errors.InvalidArgument("refused") if outcome == "refused" else KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(pynori.limits, "PUT_MANY_DOCUMENTS", 1)
        patch.setattr(type(memory.connected), "write", fail_at_second_row)
        with pytest.raises((errors.InvalidArgument, KeyboardInterrupt)):
            rows.put_many(frame, id="id", original=results)
    if outcome == "refused":
        rows.increment(2, stock=-2)
        with pytest.raises(errors.ConcurrencyError, match="'rows/2'"):
            rows.put_many(frame, id="id", original=results)
    else:
        rows.put_many(frame, id="id", original=results)
        assert read(rows) == [{"stock": 7}] * 3


@pytest.mark.parametrize("library", FRAMES)
def test_conversions_are_not_edits(memory, library):
    rows = store(memory, *AWKWARD)
    results = read(rows)
    frame = FRAMES[library](results)
    rows.put_many(frame.assign(new=1), id="id", original=results)
    assert [stored(memory, 1), stored(memory, 2)] == [text + ',"new":1' for text in AWKWARD]
    store(memory, '"other":1')
    rows.put_many(frame, id="id", original=results)
    assert stored(memory) == '"other":1'


def test_edited_cells_keep_their_types_and_their_other_parts(memory, original_of):
    rows = store(memory, *AWKWARD, '"mixed":{"p":19.90,"n":1},"code":"1"', '"a":1')
    results = read(rows)
    frame = results.to_pandas().assign(mixed=["word", "2.50", '{"p":19.9,"n":2}', "[1]"])
    frame["big"] = frame.big.astype(float).fillna({1: 5})
    frame.at[0, "lines"] = [*frame.lines[0][::-1], {"p": 3.5}]
    frame.loc[0, "money"] = None
    frame.loc[2, "code"] = "2"
    original = original_of(results)
    for _ in range(2):
        rows.put_many(frame, id="id", original=original)
        assert stored(memory).startswith('"big":9007199254740993,"money":null,"mixed":"word","none":null')
        assert '[{"p":1234567890123456.78},{"n":9007199254740993,"p":1.10},{"p":3.5}]' in stored(memory)
        assert stored(memory, 2) == '"mixed":2.50,"lines":[],"big":5'
        assert stored(memory, 3) == '"mixed":{"p":19.90,"n":2},"code":"2"'
        assert stored(memory, 4) == '"a":1,"mixed":[1]'


def test_nanoseconds_are_compared(memory, original_of):
    time = '"2026-01-02T03:04:05.1234567Z"'
    nested = f'"list":[{time}],"s":{{"at":{time}}},"both":[{{"at":{time}}}]'
    rows = store(memory, f'"at":{time},{nested}')
    results = read(rows)
    frame = results.to_pandas()
    rows.put_many(frame.assign(at=frame["at"] + pd.Timedelta(1)), id="id", original=original_of(results))
    assert stored(memory) == f'"at":"2026-01-02T03:04:05.123456701Z",{nested}'


def test_projections_and_named_columns_leave_other_fields(db):
    rows = store(db, '"price":2,"stock":9,"money":19.90')
    results = db.query("from Rows select price, stock as units")
    rows.put_many(results.to_pandas().assign(price=3), id="id", original=results)
    with pytest.raises(errors.ConcurrencyError, match="'units'"):
        rows.put_many(results.to_pandas().assign(units=3), id="id", original=results)
    frame = pl.DataFrame({"key": [1], "price": 0, "stock": 1})
    rows.put_many(frame, id="key", columns=["stock"])
    assert stored(db) == '"price":3,"stock":1,"money":19.90'
    with pytest.raises(errors.DocumentDoesNotExist):
        rows.put_many(frame.with_columns(key=7), id="key", columns=["stock"])
    assert rows.get_many(rows.put_many(frame, columns=["price"])) == [{"price": 0}]


@dataclass
class Line:
    price: Decimal
    count: int = 1
    weight: float = 0.0


@dataclass
class Order:
    lines: list[Line] = field(default_factory=list)
    rank: int = 5
    due: datetime | None = None
    embedding: pynori.Vector[2] | None = None


def test_a_class_keeps_defaults_and_unknown_parts(memory, original_of):
    text = '"lines":[{"price":1234567890123456.78,"count":%d,"weight":1.10,"note":"x"},{"price":1.5}]'
    store(memory, text % 1, '"due":"2026-01-02T00:00:00"')
    orders = memory.collection(Order, "Rows")
    results = read(orders)
    frame = results.to_pandas().assign(rank=[5, 6], due=None, embedding=[None, [0.1, 2]])
    frame.lines[0][0]["count"] = 2
    original = original_of(results)
    for _ in range(2):
        orders.put_many(frame, id="id", original=original)
        assert stored(memory) == text % 2
        assert (orders[2].rank, orders[2].due, orders[2].embedding[1]) == (6, None, 2)


def test_a_write_under_a_former_name_conflicts(memory):
    class Page(BaseModel):
        hits: int = Field(0, validation_alias=AliasChoices("hits", "visits"))

    rows = store(memory, *['"visits":10'] * 3)
    pages = memory.collection(Page, "Rows")
    results = read(pages)
    frame = results.to_pandas().assign(hits=20)
    rows.increment(2, visits=1)
    pages.put_many(frame[:1], id="id", original=results)
    with pytest.raises(errors.ConcurrencyError):
        pages.put_many(frame, id="id", original=results)
    pages.put_many(pl.DataFrame({"id": ["rows/3"], "hits": 10}), id="id", overwrite=True)
    assert read(rows) == [{"hits": 20}, {"visits": 11}, {"hits": 10}]


def test_a_write_between_the_check_and_the_commit_survives(memory):
    rows = store(memory, '"price":2,"stock":9')
    amounts = [-1]

    @dataclass
    class Product:
        price: int

        def __post_init__(self):
            if self.price == 3 and amounts:
                rows.increment(1, stock=amounts.pop())

    results = read(rows)
    memory.collection(Product, "Rows").put_many(results.to_pandas().assign(price=3), id="id", original=results)
    assert rows[1] == {"price": 3, "stock": 8}


def test_a_table_alone_warns_before_it_undoes_a_write(memory):
    rows = store(memory, *['"stock":9'] * 2)
    frame = read(rows).to_pandas()
    rows.put_many(frame, id="id")
    rows.increment(1, stock=-2)
    with pytest.raises(RuntimeWarning, match="'stock' of the document 'rows/1'"):
        rows.put_many(frame, id="id")
    assert rows[1] == {"stock": 7}
    rows.put_many(frame, id="id", overwrite=True)
    rows.delete(2)
    with pytest.warns(RuntimeWarning, match="creates the document 'rows/2'") as caught:
        rows.put_many(frame, id="id")
    assert caught[0].filename == __file__


def test_a_useless_original_is_reported(memory):
    rows = store(memory, '"s":{"a":1}')
    frame = read(rows).to_pandas()
    for options in ({"original": frame}, {"original": rows}, {"columns": "s"}, {"columns": ["t"]}):
        with pytest.raises(errors.InvalidArgument):
            rows.put_many(frame, id="id", **options)
    copy = frame.copy()
    frame.s[0]["a"] = 2
    with pytest.warns(RuntimeWarning, match="edited them in place"):
        rows.put_many(frame, id="id", original=copy)


def test_a_dict_keeps_the_numbers_that_it_did_not_change(db):
    def edit(row):
        row["list"].reverse()
        row.update(moved={"to": row.pop("total")}, copy=row["price"], new=1.0, typed=Decimal("2.5"))

    def put_with(put):
        row = pickle.loads(pickle.dumps(rows[1]))
        edit(row)
        put(row)

    writes = (
        lambda: put_with(rows.put),
        lambda: put_with(lambda row: db.put(row.id, row)),
        lambda: put_with(lambda row: rows.put_many([row])),
    )
    kept = '"price":19.90,"one":1.000000000000000001'
    for write in writes:
        rows = store(db, kept + ',"total":1234567890123456.78,"typed":2.50,"list":[[1,0.10],[2,0.100]]')
        write()
        assert stored(db) == kept + (
            ',"typed":2.5,"list":[[2,0.100],[1,0.10]],"moved":{"to":1234567890123456.78},"copy":19.90,"new":1.0'
        )
    rows.update(1, lambda row: row.update(cost=row.pop("price")))
    assert stored(db).endswith('"cost":19.90')


def test_asyncio_takes_an_original():
    async def main():
        async with pynori.aopen("mem://") as db:
            rows = db.collection("Rows")
            await rows.put({"price": 2, "stock": 9}, id=1)
            results = await rows.query()
            await rows.increment(1, stock=-2)
            await rows.put_many(results.to_pandas().assign(price=3), id="id", original=results)
            return await rows.get(1)

    assert asyncio.run(main()) == {"price": 3, "stock": 7}


LONG = "1.123456789012345678"


@pytest.mark.parametrize("library", FRAMES)
def test_moved_and_copied_values_keep_their_text(memory, library):
    time = '"2020-01-01T00:30:00+02:00"'
    kept = f'"p":{LONG},"t":{time},"v":1'
    items = f'{{"k":1,"q":1,"p":{LONG}1}},{{"k":2,"q":2,"p":{LONG}2,"t":{time}}}'
    rows = store(memory, f'{kept},"l":[{items}]', '"v":"a"')
    results = read(rows)
    frame = FRAMES[library](results)
    frame["l"] = [[frame.l[0][1] | {"q": 9}], None]
    rows.put_many(frame.assign(p2=frame.p, t2=frame.t, v2=frame.v), id="id", original=results)
    assert stored(memory) == f'{kept},"l":[{{"k":2,"q":9,"p":{LONG}2,"t":{time}}}],"p2":{LONG},"t2":{time},"v2":1'
    assert rows[2] == {"v": "a", "v2": "a"}


def test_a_selected_path_is_written_where_it_was_read(db, original_of):
    rows = store(db, '"o":{"x":1,"p":1.10}', '"n":1')
    results = db.query("from Rows order by id() select o.x")
    rows.put_many(results.to_pandas().assign(**{"o.x": 5}), id="id", original=original_of(results))
    assert [stored(db), stored(db, 2)] == ['"o":{"x":5,"p":1.10}', '"n":1,"o":{"x":5}']
    frame = pl.DataFrame({"id": [2], "o.x": 6, "No.": 7, "o.x.y": 8, "o": 9})
    rows.put_many(frame, id="id", columns=["o.x", "No."])
    for columns in (["o.x.y"], ["o", "o.x.y"]):
        with pytest.raises(errors.InvalidArgument):
            rows.put_many(frame, id="id", columns=columns)
    assert rows[2] == {"n": 1, "o": {"x": 6}, "No.": 7}


def test_a_column_may_have_a_former_name(memory):
    @dataclass
    class Inner:
        b: Annotated[int, pynori.Formerly("a")]

    @dataclass
    class Outer:
        b: Annotated[int, pynori.Formerly("a")]
        o: Inner

    rows = store(memory, '"a":1,"o":{"a":1}', '"b":1,"o":{"b":1}')
    frame = pl.DataFrame({"id": [1, 2], "a": 9, "o.a": 8})
    memory.collection(Outer, "Rows").put_many(frame, id="id", columns=["a", "o.a"])
    assert read(rows) == [{"b": 9, "o": {"b": 8}}] * 2


def test_a_former_name_may_be_the_field_of_a_sibling(memory):
    @dataclass
    class Base:
        u: int

    @dataclass
    class Renamed(Base):
        p: Annotated[int, pynori.Formerly("q")] = 0

    @dataclass
    class Sibling(Base):
        q: int = 0

    store(memory, '"@class":"Renamed","u":1,"q":5', '"@class":"Sibling","u":1,"q":7')
    rows = memory.collection(Base, "Rows")
    rows.put_many(read(rows).to_pandas(), id="id")
    assert read(rows) == [Renamed(1, 5), Sibling(1, 7)]


def test_copies_have_the_digits_but_not_the_id(memory):
    rows = store(memory, f'"price":{LONG},"password":"hunter2"', '"price":1.5')
    lines = memory.collection(Line, "Rows")
    row = rows[1]
    del row["password"]
    assert b"hunter2" not in pickle.dumps([row, row.copy()])
    for copy in (row.copy().copy(), row | {"count": 2}, {"count": 2} | row, pickle.loads(pickle.dumps(row.copy()))):
        for id in (rows.put(copy), lines.put(copy), *rows.put_many([copy])):
            assert id != row.id
            assert lines[id].price == Decimal(LONG)
    assert lines[lines.put(row)].price == Decimal(LONG)
    assert type(rows[2].copy()) is dict


def test_an_increment_does_not_round_a_long_number(db):
    rows = store(db, f'"p":{LONG},"f":0.1')
    rows.increment(1, p=1)
    rows.increment(1, f=0.2)
    with db.session() as session:
        session.get("Rows", 1)
        session.increment("Rows", 1, p=1)
    assert stored(db) == f'"p":3{LONG[1:]},"f":{0.1 + 0.2}'
