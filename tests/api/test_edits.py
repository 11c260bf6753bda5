"""An edit in the writer has the result that the client would get, is one request, and is applied once.

`python -m tests.api.test_edits FIRST_SEED LAST_SEED` compares more cases.
"""

import operator
import random
import sys
import time
import warnings
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal, localcontext
from enum import Enum
from functools import partial
from typing import Annotated, Any, Literal, NewType

import msgspec
import pydantic
import pytest
from pydantic.alias_generators import to_camel

import pynori
from pynori.api.document import stored_members
from pynori.client.http import HttpClient, RequestFailed
from pynori.documents.edits import Edit
from pynori.errors import DocumentDoesNotFit, DuplicateValue, InvalidArgument, PynoriError, SchemaViolation


class State(Enum):
    NEW = "new"
    DONE = "done"


@dataclass
class Box:
    size: int = 0


@dataclass
class Row:
    n: int
    x: float = 1.5
    y: float | None = None
    money: Decimal | None = Decimal(1)
    s: str = ""
    flag: bool = False
    state: State = State.NEW
    mode: Literal["a", "b"] = "a"
    at: datetime | None = None
    tags: list[str] = field(default_factory=list)
    box: Box | None = None
    boxes: list[Box] | None = None
    free: Any = None
    serial: int = 0
    id: str | None = None


class BoxModel(pydantic.BaseModel):
    size: int = 0


class RowModel(pydantic.BaseModel):
    n: int
    x: float = 1.5
    y: float | None = None
    money: Decimal | None = Decimal(1)
    s: str = ""
    flag: bool = False
    state: State = State.NEW
    mode: Literal["a", "b"] = "a"
    at: datetime | None = None
    tags: list[str] = []
    box: BoxModel | None = None
    boxes: list[BoxModel] | None = None
    free: Any = None
    serial: int = 0
    id: str | None = None


type Small = Annotated[int, pydantic.Field(lt=3)]


class LimitedBox(pydantic.BaseModel):
    size: NewType("Size", Small) = pydantic.Field(0, ge=0)


class LimitedModel(pydantic.BaseModel, extra="ignore", populate_by_name=True):
    n: int = pydantic.Field(gt=-4, description="a count")
    x: Annotated[float, pydantic.Field(ge=-0.1, le=1000)] = 1.5
    y: pydantic.confloat(gt=0, lt=4) | None = None
    money: Decimal | None = pydantic.Field(Decimal(1), ge=Decimal("-2.25"))
    s: str = pydantic.Field("", max_length=2)
    tags: list[pydantic.constr(min_length=1, max_length=1)] = pydantic.Field([], max_length=2)
    box: LimitedBox | None = None
    flag: bool = False
    state: State = State.NEW
    mode: Literal["a", "b"] = "a"
    at: datetime | None = None
    boxes: list[LimitedBox] | None = None
    free: Any = None
    serial: int = 0
    id: str | None = None


@dataclass
class LimitedRow:
    n: Annotated[int, msgspec.Meta(ge=-3, description="a count")]
    x: Annotated[float, msgspec.Meta(gt=-0.2, le=1000)] = 1.5
    y: Annotated[float, msgspec.Meta(lt=4)] | None = None
    money: Decimal | None = Decimal(1)
    s: Annotated[str, msgspec.Meta(max_length=2), "a note"] = ""
    flag: bool = False
    state: State = State.NEW
    mode: Literal["a", "b"] = "a"
    at: datetime | None = None
    tags: Annotated[list[str], msgspec.Meta(max_length=2)] = field(default_factory=list)
    box: Box | None = None
    boxes: list[Box] | None = None
    free: Any = None
    serial: int = 0
    id: str | None = None


KINDS = [dict, Row, RowModel, LimitedRow, LimitedModel]
NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
STORED = {
    "n": "0 1 2 -3 7 9007199254740993 9223372036854775807",
    "x": "0.0 1.5 1.50 2 -0.1 0.30000000000000004 1e3",
    "y": "null 0.5 3",
    "money": "null 0 0.00 1.5 1.50 -2.25 0.000001 99999999999999999.9 3",
    "s": '"" "a" "ab" "B" "ä" "Ä" "\\u212a" "\\uffff" "😀" "{"',
    "flag": "true false",
    "state": '"new" "done"',
    "mode": '"a" "b"',
    "at": 'null "2026-03-01T12:00:00Z" "2026-03-01T13:30:00.5+02:00" "2026-03-01T12:00:00.000001"',
    "tags": '[] ["a"] ["b","a"]',
    "box": 'null {"size":1} {"size":2,"hidden":1.10} {"size":0}',
    "boxes": 'null [] [{"size":1}] [{"size":2},{"size":0}] [{"size":0},{}]',
    "free": 'null 1 1.0 true "a" 0 2.5',
}
ODD = """null true "7" 1.0 -0 -0.0 1E2 1e-9 [1] ["a"] [[1]] {} {"size":"x"} [{"size":1}] 123456789012345678901234567890
    "2026-03-01" "2026-03-01T12:00Z" "2026-03-01T12:00:00.0000009Z" "2026-03-01T12:00:00+0200" "x"
""".split()  # noqa: SIM905
VALUES = {
    "n": [0, 1, 2, 1.5, 9007199254740992.0, 2**63, True],
    "x": [0.0, 1.5, 2, 0.1, 1e22, 1e-7, float("inf")],
    "money": [None, 3, 1.5, *map(Decimal, ["1.5", "1.500", "0.00", "-2.25", "1E+2", "1E-7", "-0"])],
    "y": [None, 0.5, 3],
    "s": ["", "a", "b", "\uffff", "2026-03-01"],
    "flag": [True, False, 1],
    "state": [State.NEW, State.DONE, "done", "other"],
    "mode": ["a", "b", "c"],
    "at": [
        None,
        NOON,
        NOON.replace(tzinfo=None, microsecond=1000),
        date(2026, 3, 1),
        NOON.astimezone(timezone(timedelta(hours=1))),
    ],
    "tags": ["a", [], ["a"], [1], None],
    "box.size": [0, 1, 2, None],
    "free": [None, 1, 1.0, True, "a", {"k": [1]}, 2**70],
}
NUMBERS = ["n", "x", "y", "money", "free", "box.size"]


def random_document(rand, serial):
    members = {name: rand.choice(texts.split()) for name, texts in STORED.items()}
    if rand.random() < 0.1:
        members[rand.choice([*members, "box.size", "@class", "id"])] = rand.choice(ODD)
    if rand.random() < 0.1:
        del members[rand.choice(list(STORED))]
    members["serial"] = serial  # breaks ties, whose order is not defined
    members["@metadata"] = '{"@collection":"Rows","own":1.10}'
    return "{" + ",".join(f'"{name}":{text}' for name, text in members.items()) + "}"


def random_special_condition(rand, fields):
    """Return a test of the items of a list, of a string in any case, or of the id."""
    size = rand.choice(VALUES["box.size"])
    match rand.randrange(5):
        case 0:
            return fields.boxes.size == size
        case 1:
            return fields.boxes.any(lambda box: (box.size != size) & (box.size < 2))
        case 2:
            return fields.tags.any(lambda tag: tag > "a")
        case 3:
            return fields.s.equals_ignoring_case(rand.choice(["b", "AB", "Ä", "k", ""]))
    return fields.id.is_in(rand.sample(["1", "ROWS/2", "rows/0", "rows/", "x"], 2))


def random_condition(rand, fields):
    if rand.random() < 0.15:
        return ~random_condition(rand, fields)
    if rand.random() < 0.2:
        return rand.choice([operator.and_, operator.or_])(
            random_condition(rand, fields), random_condition(rand, fields)
        )
    if rand.random() < 0.2:
        return random_special_condition(rand, fields)
    name = rand.choice(list(VALUES))
    path = operator.attrgetter(name)(fields)
    value = rand.choice(VALUES[name])
    if name == "tags":
        return path.contains("a")
    if name == "s" and rand.random() < 0.4:
        return rand.choice([path.startswith, path.endswith])(value)
    if rand.random() < 0.2:
        return path.is_in(rand.sample(VALUES[name], 2))
    return getattr(operator, rand.choice(["eq", "ne", "lt", "le", "gt", "ge"]))(path, value)


def random_values(rand, fields):
    values = {}
    for name in rand.sample(list(VALUES), rand.randint(1, 2)):
        values[name] = rand.choice(VALUES[name])
        if name in NUMBERS and rand.random() < 0.6:
            other = rand.choice([0, 1, -2, 0.1, 3.0, operator.attrgetter(rand.choice(NUMBERS))(fields)])
            other = rand.choice(VALUES["money"]) if name == "money" and rand.random() < 0.6 else other
            operands = rand.sample([operator.attrgetter(name)(fields), other], 2)
            values[name] = rand.choice([operator.add, operator.sub, operator.mul, operator.truediv])(*operands)
    if rand.random() < 0.15:
        name = rand.choice(["tags", "tags", "boxes"])
        items = rand.sample(["a", "b", "c", "a", 1, None, {"size": 1}], rand.randrange(3))
        values[name] = rand.choice([fields[name].appending, fields[name].removing])(*items)
    return values


def random_call(rand, rows):
    fields = rows.fields
    match rand.randrange(8):
        case 0 | 1:
            return rows.update(rand.randrange(4), random_values(rand, fields))
        case 2:
            return rows.increment(
                rand.randrange(4), **{rand.choice(NUMBERS[:-1]): rand.choice([1, -1, 0.5, 0, Decimal("0.10")])}
            )
        case 3:
            return rows.delete(str(rand.randrange(4)))
        case 4:
            return rows.where(random_condition(rand, fields)).delete()
        case 5:
            key = operator.attrgetter(rand.choice(["n", "x", "s", "at", "free"]))(fields)
            selection = rows.where(random_condition(rand, fields)).order_by(rand.choice([key, -key]), fields.serial)
            return selection.claim(random_values(rand, fields))
    return rows.where(random_condition(rand, fields)).update(random_values(rand, fields))


def run_case(db, kind, seed):
    """Return the result of a random call, and for each document its exact content and whether it was written."""
    rand = random.Random(seed)
    vectors = {
        f"rows/{number}": db.put(f"rows/{number}", random_document(rand, number)).change_vector for number in range(3)
    }
    try:
        result = repr(random_call(rand, db.collection(kind, "Rows")))
    except InvalidArgument:  # Which kind it is depends on the first document that fails, in an undefined order.
        result = InvalidArgument
    except PynoriError as error:
        result = type(error)
    versions = filter(None, map(db.backend.read, vectors))
    return result, [
        (stored.id, msgspec.json.encode(stored_members(stored.json)), stored.change_vector != vectors[stored.id])
        for stored in versions
    ]


def compare(db, kind, seeds):
    """Return how many edits the writer has carried out."""
    edit = db.backend.edit
    results = []

    def counted(*arguments):
        results.append(edit(*arguments))
        return results[-1]

    with pynori.open("mem://") as reference, pytest.MonkeyPatch.context() as patch, warnings.catch_warnings():
        warnings.simplefilter("ignore")
        patch.setattr(reference.backend, "edit", lambda edit: None)
        patch.setattr(db.backend, "edit", counted)
        for seed in seeds:
            actual = run_case(db, kind, seed)
            expected = run_case(reference, kind, seed)
            assert actual == expected, f"seed {seed}:\n{actual}\n{expected}"
    return sum(result is not None for result in results)


@pytest.mark.parametrize("kind", KINDS)
def test_an_edit_has_the_result_of_the_client(memory, kind):
    assert compare(memory, kind, range(600)) > 200


@pytest.mark.parametrize("kind", [dict, Row, RowModel])
def test_each_call_is_one_request(url, requests_of, kind):
    with pynori.open(url) as db:
        rows = db.collection(kind, "Rows")
        ids = rows.put_many({"n": number, "s": "new", "box": {"size": 1}, "tags": ["a"]} for number in range(6))
        fields = rows.fields
        sent = requests_of(db)
        rows.update(ids[0], s="first", at=NOON)
        rows.update(ids[0], {"box.size": fields.n + 5})
        rows.increment(ids[0], n=1)
        assert rows.delete(ids[1]) and not rows.delete(ids[1])
        assert rows.where(fields.s == "new").order_by(-fields.n).claim(s="claimed")
        assert rows.where(fields.s == "none").claim(s="claimed") is None
        assert rows.where(fields.s == "new", fields.n != 3).update(n=fields.n * 10) == 2
        assert rows.where(fields.n > 30).delete() == 1
        rows.update(ids[0], tags=fields.tags.appending("b"))
        rows.update(ids[0], tags=fields.tags.removing("a"))
        assert sent == ["bulk_docs/edit"] * 11 and db.get(ids[0])["tags"] == ["b"]
        stored = [(row["n"], row["s"], row["box"]["size"]) for row in db.scan(prefix="rows/")]
        assert stored == [(1, "first", 5), (20, "new", 1), (3, "new", 1), (5, "claimed", 1)]


@pytest.mark.parametrize("kind", [Row, RowModel])
def test_decimals_are_computed_exactly_in_one_request(url, requests_of, kind):
    with pynori.open(url) as db:
        rows = db.collection(kind, "Rows")
        id = rows.put(kind(n=3, money=Decimal("0.10")))
        fields = rows.fields
        sent = requests_of(db)
        assert str(rows.increment(id, money=Decimal("0.2")).money) == "0.30"
        funded = rows.where(fields.id == id, fields.money >= Decimal("0.3"))
        assert [funded.update(money=fields.money - fields.n * Decimal("0.125")) for _ in range(2)] == [1, 0]
        assert sent == ["bulk_docs/edit"] * 3 and str(rows[id].money) == "-0.075"
        with localcontext(prec=2):
            assert str(rows.increment(id, money=10).money) == "9.9"


def test_a_decimal_sum_that_a_field_of_any_type_cannot_hold_is_refused(memory):
    rows = memory.collection(Row)
    with pytest.raises(DocumentDoesNotFit, match="exactly"):
        rows.increment(rows.put(Row(1, free=0.1)), free=Decimal("0.2"))


def test_workers_claim_each_job_once_and_in_order(db):
    jobs = db.collection(Row)
    jobs.put_many(Row(number) for number in reversed(range(300)))
    waiting = jobs.where(jobs.fields.state == State.NEW).order_by(jobs.fields.n)

    def work(_):
        return [job.n for job in iter(lambda: waiting.claim(state=State.DONE), None)]

    with ThreadPoolExecutor(16) as pool:
        claimed = list(pool.map(work, range(16)))
    assert all(numbers == sorted(numbers) for numbers in claimed)
    assert sorted(number for numbers in claimed for number in numbers) == list(range(300))


def test_the_client_writes_only_the_part_that_the_writer_declines(db):
    rows = db.collection("Rows")
    rows.put_many({"n": 2**70 if number == 1_500 else 1} for number in range(2_500))
    assert rows.where(rows.fields.n > 0).update(n=rows.fields.n + 1) == 2_500
    assert Counter(row["n"] for row in rows) == {2: 2_499, 2**70 + 1: 1}
    assert rows.where(rows.fields.n == 2).delete() == 2_499 and len(rows) == 1


def test_an_edit_obeys_rules_and_schemas_and_keeps_extensions(db):
    rows = db.collection("Rows", unique=["n"])
    first, _ = rows.put_many([{"n": 1}, {"n": 2}])
    rows.attachments(first).put("a.txt", b"content")
    with pytest.raises(DuplicateValue):
        rows.increment(first, n=1)
    assert rows.where().update(n=rows.fields.n + 1) == 2
    assert [attachment["Name"] for attachment in rows[first].metadata["@attachments"]] == ["a.txt"]
    rows.set_schema({"properties": {"n": {"maximum": 5}}})
    with pytest.raises(SchemaViolation):
        rows.update(first, n=6)
    assert rows.update(first, n=5) == {"n": 5}


def test_no_match_is_reported_only_from_durable_documents(tmp_path):
    """A large transaction is synced while the writer goes on. What it has deleted is not gone until then."""
    large = {"text": random.Random(0).randbytes(1_000_000).hex()}
    with pynori.open(tmp_path) as db, ThreadPoolExecutor(10) as pool:
        rows = db.collection("Rows")

        def delete_and_get(id, delay_ms):
            time.sleep(delay_ms / 1_000)  # spreads the calls over the two commits
            rows.delete(id)
            return rows.get(id)

        for _ in range(30):
            id = rows.put({})
            batches = [db.batch(), db.batch()]
            for batch in batches:
                batch.put("large/1", large)
            batches[1].delete(id)
            commits = [pool.submit(batch.commit) for batch in batches]
            assert list(pool.map(partial(delete_and_get, id), range(2, 18, 2))) == [None] * 8
            assert all(commit.result() for commit in commits)


def random_tree(rand, depth=0):
    words = (
        "and or not in contains < starts ends field time float value number fields absent + / class list choice n box"
        " any id folds decimal items"
    )
    choice = rand.random()
    if depth > 3 or choice < 0.3:
        return rand.choice([*words.split(), None, True, 0, 1.5, "", [], {}, ["field", ["n"], "json"]])
    children = [random_tree(rand, depth + 1) for _ in range(rand.randrange(4))]
    if choice < 0.85:
        return [rand.choice(words.split()), *children]
    return dict(zip(["n", "box", "@metadata"], children, strict=False))


def test_a_malformed_plan_damages_no_document(memory):
    rand = random.Random(0)
    memory.put("rows/1", {"n": 1, "box": {"n": "a"}, "kept": 1})
    for _ in range(5_000):
        plan = {"Where": ["and"], "Set": {"n": random_tree(rand)}, "Limit": 1}
        plan[rand.choice(["Where", "Set", "Type", "Limit", "WriteId"])] = random_tree(rand)
        memory.backend.edit(Edit("Rows", msgspec.Raw(msgspec.json.encode(plan)), ["rows/1"]))
    assert memory.collection("Rows")[1]["kept"] == 1


@pytest.mark.parametrize("route", ["bulk_docs/edit", "bulk_docs/precedence"])
@pytest.mark.parametrize("body", [[], {}, {"Collection": 1, "DurationMs": "long"}])
def test_a_malformed_body_is_refused(server, url, route, body):
    with HttpClient(server.url) as client, pytest.raises(RequestFailed) as refusal:
        client.call("POST", f"/databases/{url.rpartition('/')[2]}/{route}", body)
    assert refusal.value.status == 400


class Job(pydantic.BaseModel, alias_generator=to_camel, populate_by_name=True):
    id: str | None = None
    run_state: str = pydantic.Field("new", max_length=4)
    tries_left: int = pydantic.Field(ge=0)


def test_a_class_with_limits_and_aliases_needs_one_request_and_keeps_its_limits(url, requests_of):
    with pynori.open(url) as db:
        jobs = db.collection(Job)
        first, second = jobs.put_many([Job(triesLeft=1), Job(triesLeft=2)])
        waiting = jobs.where(jobs.fields.run_state == "new").order_by(jobs.fields.tries_left)
        sent = requests_of(db)
        assert waiting.claim(run_state="äöüß").id == first
        assert jobs.increment(first, tries_left=-1).tries_left == 0
        assert jobs.update(second, tries_left=5).tries_left == 5
        assert sent == ["bulk_docs/edit"] * 3
        for call in partial(jobs.increment, first, tries_left=-1), partial(waiting.claim, run_state="taken"):
            with pytest.raises(DocumentDoesNotFit):
                call()
        assert [(job["runState"], job["triesLeft"]) for job in db.scan(prefix="jobs/")] == [("äöüß", 0), ("new", 5)]


def test_an_increment_in_a_class_with_a_subclass_is_one_request(url, requests_of):
    @dataclass
    class Meter:
        reading: int = 0

    @dataclass
    class CappedMeter(Meter):
        cap: int = 9

    with pynori.open(url) as db:
        meters = db.collection(Meter, subclasses=[CappedMeter])
        plain, capped = meters.put_many([Meter(), CappedMeter()])
        sent = requests_of(db)
        assert meters.increment(plain, reading=2) == Meter(2)
        assert sent == ["bulk_docs/edit"]
        assert meters.increment(capped, reading=2) == CappedMeter(2)


if __name__ == "__main__":
    for compared in KINDS:
        with pynori.open("mem://") as database:
            print(compared.__name__, compare(database, compared, range(*map(int, sys.argv[1:]))), "edits")
