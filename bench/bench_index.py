"""The engine's index: how fast it takes documents in on one thread, and what the parts of a query cost.

Documents are 200,000 users of about 200 bytes. The index has a name with many values and a number with few.
"""

import json
import random
from collections.abc import Callable
from contextlib import closing

import pytest
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore
from pynori_core.index import FieldPaths, IndexSnapshot, IndexStore
from pynori_core.writer import DocumentWriter

DOCUMENTS = 200_000
BATCH_DOCUMENTS = 500
FIRST = ["Ada", "Bob", "Cleo", "Dan", "Eve", "Finn", "Gus", "Hal", "Ida", "Jon", "Kay", "Liv", "Max", "Nia", "Ole"]


def user(dice: random.Random, number: int) -> bytes:
    """About 200 bytes."""
    return json.dumps(
        {
            "Name": f"{dice.choice(FIRST)} {dice.randrange(20_000)}",
            "Age": dice.randrange(100),
            "City": f"City {dice.randrange(1000)}",
            "Email": f"user{number}@example.org",
            "Tags": ["a", "b", "c"],
            "Address": {"Street": f"Street {dice.randrange(500)}", "Zip": dice.randrange(10_000)},
            "@metadata": {"@collection": "Users"},
        }
    ).encode()


def some_name(dice: random.Random) -> str:
    return f"{dice.choice(FIRST)} {dice.randrange(20_000)}"


@pytest.fixture(scope="module")
def documents(tmp_path_factory):
    dice, batches = random.Random(0), []
    for first in range(0, DOCUMENTS, BATCH_DOCUMENTS):
        batches.append(Batch())
        for number in range(first, first + BATCH_DOCUMENTS):
            batches[-1].put(f"users/{number}-A", user(dice, number))
    with closing(DocumentStore.create(str(tmp_path_factory.mktemp("db") / "documents"), bytes(16), "A")) as store:
        with closing(DocumentWriter(store)) as writer:
            writer.execute_all(batches)
        with closing(DocumentSnapshot(store)) as snapshot:
            yield snapshot


def feed(documents: DocumentSnapshot, store: IndexStore) -> tuple[int, int]:
    """Index all documents; returns the numbers of the two fields."""
    with store.write() as writer:
        name, age = writer.field("Name"), writer.field("Age")
    program, since, more = FieldPaths([(name, "Name"), (age, "Age")]), 0, True
    while more:
        with store.write() as writer:
            fed = writer.feed(documents, "Users", since, program)
        since, more = fed.last_etag, fed.more
    return name, age


def test_feed(measure, documents, tmp_path_factory) -> None:
    stores: list[IndexStore] = []
    measure(
        lambda: feed(documents, stores[0]),
        DOCUMENTS,
        before=lambda: stores.append(IndexStore.create(tmp_path_factory.mktemp("feed") / "index")),
        after=lambda: stores.pop().close(),
    )


@pytest.fixture(scope="module")
def index(documents, tmp_path_factory):
    with IndexStore.create(tmp_path_factory.mktemp("index") / "index") as store:
        fields = feed(documents, store)
        with store.read() as snapshot:
            yield snapshot, *fields


def first_ten(index: IndexSnapshot, field: int, within: object) -> object:
    return index.documents(index.ordered(field, within=within, limit=10))


STEPS: dict[str, Callable[[IndexSnapshot, int, int, random.Random], object]] = {
    "equal, few": lambda index, name, age, dice: index.equal(name, some_name(dice)),
    "equal, 1 %": lambda index, name, age, dice: index.equal(age, dice.randrange(100)),
    "few, range, order": lambda index, name, age, dice: first_ten(
        index, age, index.range(age, 20, 60, within=index.equal(name, some_name(dice)))
    ),
    "1 %, range, order": lambda index, name, age, dice: first_ten(
        index, name, index.range(name, "c", "f", within=index.equal(age, dice.randrange(100)))
    ),
    "range of 40 %": lambda index, name, age, dice: index.range(age, 20, 59),
    "order of all": lambda index, name, age, dice: index.ordered(name, limit=10, descending=True),
    "prefix": lambda index, name, age, dice: index.prefix(name, "ada 19"),
    "all": lambda index, name, age, dice: index.all(),
    "facets of 1 %": lambda index, name, age, dice: index.term_counts(age, index.equal(age, 7)),
}


@pytest.mark.parametrize("name", STEPS)
def test_step(measure, index, name: str) -> None:
    dice, step = random.Random(5), STEPS[name]
    measure(lambda: step(*index, dice))
