"""Random documents, conditions and orders for value indexes, with what plain Python makes of them."""

import operator
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pynori_core import tools
from pynori_core.storage import Env

import pynori
from pynori import limits
from pynori.documents.value_indexes import IndexState, ValueIndexes

RUNS_UNTIL_INDEXED = limits.QUERY_SHAPE_SCANS_MAX + 2
LONG = "x" * 300
NUMBERS = [
    0,
    1,
    2,
    3,
    -1,
    1.0,
    2.5,
    -0.0,
    True,
    False,
    2**53,
    2**53 + 1,
    float(2**53),
    -(2**60),
    10**30,
    10**30 + 1,
    1e30,
]
STRINGS = ["", "a", "A", "ab", "b", "é", "😀", "a\0", LONG, LONG + "a", LONG + "b", LONG[:256], LONG[:257]]
SCALARS = [*NUMBERS, *STRINGS, None]
MISSING = object()
SIGNS = [operator.lt, operator.le, operator.gt, operator.ge]


def value_indexes(db: pynori.Database) -> ValueIndexes:
    """Return those of a database that this process holds."""
    return db.backend.parts().database.value_indexes


def check(folder) -> list[str]:
    """Return the findings about the files of a closed folder, its documents and its value indexes."""
    findings = tools.check(folder)
    with Env.open(str(folder), read_only=True) as env, env.read() as txn:
        return findings + tools.check_documents(txn)


def built_count(db: pynori.Database) -> int:
    return sum(index.state == IndexState.BUILT and not index.rule_id for index in value_indexes(db).stored())


def new_document(rand: random.Random) -> dict[str, Any]:
    def scalar():
        return rand.choice(SCALARS)

    document = {
        "few": rand.choice([0, 1, 2, "a", None, MISSING]),
        "any": rand.choice([scalar(), scalar(), scalar(), scalar(), MISSING, [1, "a"], {"k": 1}]),
        "rank": rand.choice([rand.randrange(20), rand.randrange(20), scalar(), MISSING]),
        "tags": rand.choice([[scalar() for _ in range(rand.randrange(4))], ["a", "a"], "a", None, MISSING]),
        "box": rand.choice([{"n": scalar()}, {"n": scalar()}, {}, None, [{"n": scalar()}, {"n": scalar()}], [], 5]),
    }
    return {name: value for name, value in document.items() if value is not MISSING}


@dataclass
class Question:
    condition: Any
    holds: Callable[[dict[str, Any]], bool]


def values_in_box(document):
    box = document.get("box")
    return [
        holder.get("n") if isinstance(holder, dict) else None for holder in (box if isinstance(box, list) else [box])
    ]


def is_ordered(sign, value, operand):
    try:
        return sign(value, operand)
    except TypeError:
        return False


def new_test(rand: random.Random, fields) -> Question:
    name = rand.choice(["few", "few", "any", "rank", "box"])
    field = fields.box.n if name == "box" else fields[name]
    values_of = values_in_box if name == "box" else lambda document: [document.get(name)]
    operand = rand.choice([0, 1, 2, "a"] if name == "few" else NUMBERS + STRINGS)
    operands = rand.sample(SCALARS, rand.randrange(4))
    sign = rand.choice(SIGNS)
    prefix = rand.choice(STRINGS)

    def holds_for_one(test):
        return lambda document: any(map(test, values_of(document)))

    def starts(value):
        return (
            any(map(starts, value)) if isinstance(value, list) else isinstance(value, str) and value.startswith(prefix)
        )

    def ends(value):
        return any(map(ends, value)) if isinstance(value, list) else isinstance(value, str) and value.endswith("a")

    is_equal = holds_for_one(lambda value: value == operand)
    return rand.choice(
        [
            Question(field == operand, is_equal),
            Question(field == operand, is_equal),
            Question(field != operand, lambda document: not is_equal(document)),
            Question(field.is_in(operands), holds_for_one(lambda value: value in operands)),
            Question(sign(field, operand), holds_for_one(lambda value: is_ordered(sign, value, operand))),
            Question(sign(field, operand), holds_for_one(lambda value: is_ordered(sign, value, operand))),
            Question(field.startswith(prefix), holds_for_one(starts)),
            Question(field.endswith("a"), holds_for_one(ends)),
            Question(fields.tags.contains(operand), lambda d: isinstance(d.get("tags"), list) and operand in d["tags"]),
        ]
    )


def new_question(rand: random.Random, fields, depth: int = 2) -> Question:
    if depth == 0 or rand.random() < 0.4:
        return new_test(rand, fields)
    first = new_question(rand, fields, depth - 1)
    second = new_question(rand, fields, depth - 1)
    if rand.random() < 0.7:
        return Question(first.condition & second.condition, lambda d: first.holds(d) and second.holds(d))
    return Question(first.condition | second.condition, lambda d: first.holds(d) or second.holds(d))


def rank_of(value):
    if value is None:
        return (0,)
    if isinstance(value, list):
        return 3, [rank_of(item) for item in value]
    return (4,) if isinstance(value, dict) else (2 if isinstance(value, str) else 1, value)


def sorted_ids(documents: dict[str, dict[str, Any]], order: list[tuple[str, bool]]) -> list[str]:
    ids = sorted(documents, key=lambda id: (len(id), id.lower()))
    for name, is_descending in reversed(order):
        ids.sort(key=lambda id: rank_of(id if name == "id" else documents[id].get(name)), reverse=is_descending)
    return ids


def new_order(rand: random.Random) -> list[tuple[str, bool]]:
    return [
        (name, rand.random() < 0.5) for name in rand.sample(["few", "any", "rank", "id"], rand.choice([0, 1, 1, 2]))
    ]


def write_some(rand, things, stored, count):
    for _ in range(count):
        id = f"things/{rand.choice('aB')}{rand.randrange(120)}"
        if id in stored and rand.random() < 0.25:
            things.delete(id)
            del stored[id]
        else:
            stored[id] = (
                stored[id] | {"note": rand.random()} if id in stored and rand.random() < 0.3 else new_document(rand)
            )
            things.put(stored[id], id=id)


def compare_question(rand, things, stored, context):
    """Ask one question until it has its indexes, with writes in between."""
    question = new_question(rand, things.fields)
    order = new_order(rand)
    keys = [-things.fields[name] if is_descending else things.fields[name] for name, is_descending in order]
    selection = things.where(question.condition).order_by(*keys)
    offset, limit = rand.choice([(0, 1), (0, 5), (3, 4), (0, 40)])
    for _ in range(RUNS_UNTIL_INDEXED + 1):
        expected = sorted_ids({id: document for id, document in stored.items() if question.holds(document)}, order)
        page = selection.offset(offset).limit(limit).all()
        shown = f"{context}: {selection}, offset {offset}, limit {limit}"
        if page.index.startswith("find/"):
            assert [document.id for document in page] == expected[offset : offset + limit], shown
            assert [document.id for document in selection] == expected, shown
        assert page.total == selection.count() == len(expected), shown
        write_some(rand, things, stored, 3)
