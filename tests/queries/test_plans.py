"""A native plan gives the entries, order, scores, distances and total of Python's matching, while the index changes."""

from __future__ import annotations

import random
from collections import Counter
from datetime import UTC, datetime

import pytest
from pynori_core.index import IndexStore, Matches
from pynori_core.plans import lift_literals

from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.view import IndexView
from pynori.queries.plan.planner import plan
from pynori.queries.request import QueryRequest
from pynori.queries.values import Values
from pynori.rql.parser import parse
from pynori.spatial.options import SpatialOptions
from pynori.spatial.shapes import point
from pynori.spatial.stored import stored_values
from pynori.text.analyzers import STANDARD
from tests.queries.test_best import no_documents

WORDS = ["red", "green", "grey", "blue", "black", "the"]
TIMES = ["2024-05-01", "2024-05-01T00:00:00", "2024-05-01T10:00:00Z", "2025-01-01T00:00:00.0000001", "00:00:07"]
MIDDLES = [(48.4, 10.0), (-17.0, 179.99), (89.9, 0.0), (0.0, 0.0)]
VALUES = {
    "town": lambda dice: dice.choice(["Ulm", "ulm", "Bonn", "Bonn", "a long name 1", "a long name 2", "7", None]),
    "sold": lambda dice: dice.random() < 0.3,
    "price": lambda dice: dice.choice([dice.randrange(-5, 40), dice.random() * 40, 1 + dice.randrange(3) * 2**-50]),
    "name": lambda dice: dice.choice([f"n{dice.randrange(999)}", f"a long name {dice.randrange(30)}"]),
    "mixed": lambda dice: dice.choice([None, True, "true", 7, "7", 70_000_000, 7.5, "", "ada", *TIMES]),
    "time": lambda dice: dice.choice(TIMES[:4]),
    "tags": lambda dice: dice.choice([*WORDS, 3]),
}


def place(dice):
    (y, x), reach = dice.choice(MIDDLES), dice.choice([0, 1e-6, 0.1, 0.1, 30])
    return max(-90, min(90, y + dice.uniform(-reach, reach))), (x + dice.uniform(-reach, reach) + 180) % 360 - 180


def write(store, dice, numbers):
    """Neighbours mostly share their town, so that its blocks have every encoding."""
    with store.write() as writer:
        fields = {name: writer.field(name, typed=True) for name in VALUES}
        analyzer = STANDARD.for_index()
        texts = [writer.field(name, text=True, analyzer=analyzer) for name in ("text", "title")]
        for number in numbers:
            entry = {fields[name]: value(dice) for name, value in VALUES.items() if dice.random() < 0.95}
            entry[fields["tags"]] = [VALUES["tags"](dice) for _ in range(dice.randrange(3))]
            entry |= {field: " ".join(dice.choices(WORDS, k=dice.randrange(5))) for field in texts}
            if number % 1000 < 300:
                entry[fields["town"]] = "Ulm"
            for suffix, value in stored_values(point(*reversed(place(dice))), SpatialOptions()).items():
                entry |= {writer.field("at" + suffix, exact=True): value} if number % 50 else {}
            if dice.random() < 0.05:
                writer.delete(f"goods/{number}")
            else:
                writer.put(f"goods/{number}", [entry])


class Writer:
    """Writes a random query, with parameters for its values."""

    def __init__(self, dice):
        self.dice, self.parameters = dice, {}

    def given(self, value):
        self.parameters[name := f"p{len(self.parameters)}"] = value
        return f"${name}"

    def leaf(self):
        dice, given = self.dice, self.given
        name = dice.choice(list(VALUES))
        one, other = VALUES[name](dice), VALUES[name](dice)
        listed = [VALUES[name](dice) for _ in range(dice.randrange(7))]
        operator = dice.choice(["<", "<=", ">", ">="])
        return dice.choice([
            f"{name} = {given(one)}", f"{name} = {given(one)}", f"{name} != {given(one)}",
            f"{name} {operator} {given(one)}", f"{name} between {given(one)} and {given(other)}",
            f"({name} >= {given(one)} and {name} < {given(other)})", f"exists({name})",
            f"{name} {dice.choice(['', '', 'all'])} in ({given(listed)})",
            f"startsWith({name}, {given(str(one)[: dice.randrange(12)])})", self.circle(), self.search(),
            f"endsWith({dice.choice([name, 'text'])}, {given(str(one)[-dice.randrange(3) :])})", self.ids(),
            self.words(), self.boosted(),
        ])  # fmt: skip

    def ids(self):
        dice, given = self.dice, self.given
        ids = [dice.choice([f"GOODS/{dice.randrange(70)}"] * 5 + [None, 7, ""]) for _ in range(dice.randrange(1, 30))]
        return dice.choice([
            f"id() = {given(ids[0])}", f"id() != {given(ids[0])}", f"id() in ({given(ids)})",
            f"startsWith(id(), {given(str(ids[0])[: dice.randrange(5, 9)])})",
        ])  # fmt: skip

    def words(self):
        dice, field = self.dice, self.dice.choice(["text", "title"])
        text = self.given(dice.choice([*WORDS, "Red blue", "red red", "GRE", "b", "7", "", "gr*", 'a"b', None]))
        return dice.choice([f"{field} = {text}", f"{field} != {text}", f"startsWith({field}, {text})"])

    def boosted(self):
        inner = self.dice.choice([self.search, self.search, self.words, self.leaf, lambda: self.tree(1)])()
        return f"boost({inner}, {self.given(self.dice.choice([0.1, 0.7, 2, 3, 10, 0]))})"

    def ranked_query(self):
        dice = self.dice
        terms = [dice.choice([self.boosted, self.boosted, self.search, self.words])() for _ in range(dice.randrange(3))]
        ranked = f"({dice.choice([' or ', ' or ', ' and ']).join([*terms, dice.choice([self.boosted, self.words])()])})"
        beside = dice.choice(["", "", "town = 'Ulm' and ", "sold = true and ", f"{self.ids()} and "])
        key = dice.choice(list(VALUES)) + dice.choice(["", " desc", " as string", " as double desc"])
        return f"where {beside}{ranked} {dice.choice(['', 'order by score()', f'order by score(), {key}'])}"

    def fuzzy(self):
        dice = self.dice
        word = dice.choice([*WORDS, "gren", "Blak", "rde", "b", "grëy", "red blue", "7", "", "x" * 40, None])
        similarity = dice.choice([0, 0.2, 0.25, 0.4, 0.5, 0.6, 0.75, 0.8, 1])
        return f"fuzzy({dice.choice(['text', 'title'])} = {self.given(word)}, {self.given(similarity)})"

    def proximity(self):
        dice = self.dice
        text = " ".join(dice.choices([*WORDS, *WORDS, '"red', "Grey-blue", "gre?n", "7"], k=dice.randrange(1, 4)))
        slop = dice.choice([None, 0, 1, 2, 3, 4, 5, 20, 8_192, 10**6])
        return f"proximity(search({dice.choice(['text', 'title'])}, {self.given(text)}), {self.given(slop)})"

    def lucene_clauses(self, depth):
        dice = self.dice
        clauses = []
        for _ in range(dice.randrange(1, 4)):
            usual = [*WORDS, "gr*", "B*", "x*", '"red blue"', '"the grey red"', "Red-red"]
            clause = dice.choice([*usual * 5, '"red blue"~2', "7", "g*y*", "gre?"])
            if depth and dice.random() < 0.25:
                clause = f"({self.lucene_clauses(depth - 1)})"
            operator = dice.choice(["", "", "", "+", "-", *(["AND ", "OR ", "AND NOT "] if clauses else [])])
            field = dice.choice(["", "", "", "title:", "text:"])
            clauses.append(operator + field + clause + dice.choice(["", "", "", "^2", "^0.3"]))
        return " ".join(clauses)

    def lucene(self):
        return f"lucene({self.dice.choice(['text', 'title'])}, {self.given(self.lucene_clauses(2))})"

    def full_text_query(self):
        """Has fuzzy words, proximity or Lucene's syntax, beside other conditions."""
        dice = self.dice
        kinds = [self.fuzzy, self.proximity, self.lucene]
        condition = dice.choice(kinds)()
        if dice.random() < 0.2:
            condition = f"boost({condition}, {dice.choice([0.7, 3])})"
        for _ in range(dice.choice([0, 0, 1, 1, 2])):
            other = dice.choice([*kinds, self.search, self.leaf, self.leaf, self.boosted])()
            left, right = dice.sample([condition, other], 2)
            condition = f"{left} {dice.choice(['and', 'or', 'and not'])} {right}"
            if dice.random() < 0.5:
                condition = f"({condition})"
        return f"where {condition} {dice.choice(['', '', 'order by score(), name', self.order()])}"

    def random_query(self):
        where = self.dice.choice(["", f"where {self.leaf()}", f"where {self.search()}"])
        seed = self.dice.choice(["", "a", "é", str(self.dice.random())])
        return f"{where} order by random({self.given(seed)}) {self.dice.choice(['', 'desc'])}"

    def circle(self):
        radius, (y, x) = self.dice.choice([0, 0.0001, 3, 10, 2_000, 19_000, 30_000]), place(self.dice)
        units = self.dice.choice(["", ", 'Miles'"])
        return f"spatial.within(at, spatial.circle({self.given(radius)}, {self.given(y)}, {self.given(x)}{units}))"

    def search(self):
        text = " ".join(self.dice.choices([*WORDS, "gre*", "bl*", "x*", '"red blue"'], k=self.dice.randrange(1, 4)))
        return f"search({self.dice.choice(['text', 'title'])}, {self.given(text)}, {self.dice.choice(['and', 'or'])})"

    def tree(self, depth):
        if depth == 0 or self.dice.random() < 0.3:
            return self.leaf()
        joint = self.dice.choice([" and ", " and ", " or ", " and not "])
        return f"({joint.join(self.tree(depth - 1) for _ in range(self.dice.randrange(2, 4)))})"

    def order(self):
        dice = self.dice
        kinds = ["", "", "", " as string", " as double"]
        keys = [name + dice.choice(kinds) + dice.choice(["", " desc"]) for name in dice.sample(list(VALUES), 3)]
        distance = f"spatial.distance(at, spatial.point({', '.join(map(self.given, place(dice)))}))"
        chosen = dice.choice([[], [], keys[:1], keys[:1], keys[:2], keys, [distance + dice.choice(["", " desc"])]])
        return f"order by {', '.join(chosen)}" if chosen else ""

    def any_query(self):
        searches = f"({self.search()} {self.dice.choice(['and', 'or'])} {self.search()})"
        beside = f"town = {self.given(VALUES['town'](self.dice))} and {self.dice.choice([searches, self.search()])}"
        if self.dice.random() < 0.15:
            name = self.dice.choice(["price", "name", "time"])
            bound = f"{name} {self.dice.choice('<>')} {self.given(VALUES[name](self.dice))}"
            return f"where {bound} and {self.leaf()} order by {name} {self.dice.choice(['', 'desc', 'desc, town'])}"
        return f"where {self.dice.choice([self.tree(2), self.tree(2), self.tree(1), beside])} {self.order()}"

    def compound_query(self):
        """Of few shapes, so that their runs are used again."""
        dice = self.dice
        more = ["sold = true", f"price > {self.given(dice.randrange(30))}", f"name < {self.given('a long name 2')}"]
        conditions = [f"town = {self.given(dice.choice(['ulm', 'Bonn']))}", *dice.sample(more, dice.randrange(2))]
        return f"where {' and '.join(conditions)} order by {dice.choice(['name', 'price desc', 'time, name desc'])}"


def compare(store, dice, count, write_query):
    """Returns how many queries had a native plan."""
    native = 0
    with store.read() as snapshot, no_documents() as documents:
        view = IndexView("Goods", snapshot, False, False, None, lambda field: STANDARD)
        for _ in range(count):
            writer = Writer(dice)
            page = f"limit {dice.choice([0, 0, 0, 7, 200])}, {dice.choice([0, 1, 10, 10, 70])}"
            text = f"from index Goods {write_query(writer)} {page}"
            values = Values(writer.parameters, datetime(2026, 1, 1, tzinfo=UTC))
            planned = plan(parse(text), QueryRequest(text, writer.parameters), values)
            fast, general = (IndexedQuery(planned, view, documents, values, None, once=True) for _ in range(2))
            general._found_natively = lambda page: None
            if (found := fast._found_natively(planned.page)) is not None:
                expected = general.found(planned.page)
                rows = [[(row.id, row.score, row.distance) for row in each.rows] for each in (found, expected)]
                assert (found.total, rows[0]) == (expected.total, rows[1]), (text, writer.parameters)
                native += 1
    return native


@pytest.mark.parametrize(("seed", "entries"), [(1, 60), (2, 3_000), (3, 12_000)])
def test_random_plans_give_what_python_gives(seed, entries):
    dice = random.Random(seed)
    with IndexStore.create(None) as store:
        for numbers in (range(entries), dice.sample(range(entries + 50), 50)):
            write(store, dice, numbers)
            assert compare(store, dice, 250, Writer.any_query) > 80
            assert compare(store, dice, 150, Writer.ranked_query) > 40
            assert compare(store, dice, 150, Writer.full_text_query) > 40
            assert compare(store, dice, 30, Writer.random_query) > 15


def test_compound_orders_follow_commits():
    """Small commits bring runs up to date, and a large one ends them."""
    dice = random.Random(4)
    with IndexStore.create(None) as store:
        write(store, dice, range(4_000))
        for changed in (0, 1, 1, 30, 100, 1_000, 5, 200):
            assert compare(store, dice, 100, Writer.compound_query) == 100
            for _ in range(dice.randrange(1, 4)):
                write(store, dice, dice.sample(range(4_100), changed))


def test_a_deep_page_of_all_entries_is_a_slice_of_their_order():
    """Terms before the page are only counted. Some have several blocks, and some entries have no term."""
    dice = random.Random(6)
    values = [dice.choice([None, 7, 7, 7, 9, dice.randrange(20), dice.random() * 20]) for _ in range(9_000)]
    with IndexStore.create(None) as store:
        with store.write() as writer:
            fields = [writer.field(name) for name in ("before", "value", "after")]
            for number, value in enumerate(values):
                writer.put(f"goods/{number}", [{} if value is None else dict.fromkeys(fields, value)])
        with store.read() as snapshot:
            entries = snapshot.all()
            numbers = [int(id.removeprefix("goods/")) for id in snapshot.documents(entries)]
            keys = {entry: -1 if values[n] is None else values[n] for entry, n in zip(entries, numbers, strict=True)}
            for descending in (False, True):
                expected = sorted(keys, key=keys.get, reverse=descending)
                for skip in (1, 8_990, *dice.sample(range(9_000), 100)):
                    page = snapshot.ordered(dice.choice(fields), descending=descending, skip=skip, limit=5)
                    assert list(page) == expected[skip : skip + 5], (descending, skip)


def test_terms_are_counted_alike_from_columns_and_blocks():
    dice = random.Random(5)
    with IndexStore.create(None) as store:
        write(store, dice, range(5_000))
        with store.read() as snapshot:
            for field in (snapshot.field(name).number for name in VALUES):
                for count in (1, 30, 400, 2_200, 4_000):
                    within = Matches.of(dice.sample(list(snapshot.all()), count))
                    expected = Counter(repr(each) for terms in snapshot.values(within, field) for each in terms)
                    found = snapshot.term_counts(field, within)
                    assert {repr(term): count for term, count in found} == expected
                    in_order = [repr(term) for term, _ in snapshot.terms(field, limit=9_999) if repr(term) in expected]
                    assert [repr(term) for term, _ in found] == in_order


@pytest.mark.parametrize(
    ("text", "shape", "values"),
    [
        (
            "from 'A' where b = 1 and 'c d'>=-2.50 limit 3, 4",
            "from 'A' where b = ? and 'c d'>= ? limit ? , ?",
            [1, -2.5, 3, 4],
        ),
        (
            "from A where b between 'é' and \"z\" and 'c' in ('x', 2)",
            "from A where b between ? and ? and 'c' in ( ? , ? )",
            ["é", "z", "x", 2],
        ),
        (
            "from A where search('b', '') select 'c', facet(d < 1.0)",
            "from A where search('b', ? ) select 'c', facet(d < 1.0)",
            [""],
        ),
        (
            "from A where spatial.within(spatial.point('a', 'b'), f(1))",
            "from A where spatial.within(spatial.point('a', 'b'), f( ? ))",
            [1],
        ),
        ("from A where a = 'it''s' or a = 'x\\'' or a[1] = 1e3 or a = 1234567890123456 or a = 1_0", None, []),
        ("from A where a = $__0 and b = 1", None, []),
        ("from A /* where a = 1 */ where b = 'open", None, []),
        ("from A as a select { b: [1, 2], where: a.c == 3 }", None, []),
    ],
)
def test_only_plain_values_are_lifted(text, shape, values):
    parameters = {}
    lifted = lift_literals(text, parameters)
    assert ["?" if shape and word.startswith("$__") else word for word in lifted.split()] == (shape or text).split()
    assert list(map(repr, parameters.values())) == list(map(repr, values))
