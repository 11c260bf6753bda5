"""Generates untidy orders and reports over them. Each report is written in RQL, in plain Python and in DuckDB's SQL."""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Callable, Iterable
from datetime import datetime
from decimal import Decimal
from fractions import Fraction
from typing import Any, NamedTuple

ABSENT = object()
CUSTOMERS = {
    f"customers/{number}": {"tier": tier} for number, tier in enumerate(["gold", "basic", "basic", None, "Gold"])
}
TIMES = ["2024-01-31T23:30:00-02:00", "2024-02-01T00:10:00Z", "2024-02-29T12:00:00.5Z", "2023-12-31T08:00:00+05:30"]


def random_orders(rng: random.Random, count: int) -> list[dict[str, Any]]:
    def untidy(**fields: Any) -> dict[str, Any]:
        chosen = {name: rng.choice([value] * 12 + [None, ABSENT, "n/a", True, 7]) for name, value in fields.items()}
        return {name: value for name, value in chosen.items() if value is not ABSENT}

    def money() -> Decimal:
        return Decimal(rng.randint(-300, 3000)).scaleb(-rng.randint(0, 2))

    def line() -> dict[str, Any]:
        return untidy(sku=rng.choice("abc"), price=money(), units=rng.randint(0, 3))

    return [
        untidy(
            state=rng.choice(["new", "New", "paid", "Überfällig", ""]),
            ship=untidy(city=rng.choice(["Oslo", "Örebro", "Rome"])),
            at=rng.choice(TIMES),
            total=money(),
            rank=rng.choice([1, Decimal("1.0"), 2, 30]),
            big=rng.choice([2**63 - 1, 2**53 + 1, -(10**25) - 1]),
            customer=f"customers/{rng.randrange(6)}",
            lines=[line() for _ in range(rng.randrange(4))],
        )
        for _ in range(count)
    ]


class Term(NamedTuple):
    """`python` gets a row, which has the order's fields, `line` and `c`. That of an aggregate gets a list of rows."""

    rql: str
    python: Callable[[Any], Any]
    sql: str


def field(path: str, is_number: bool) -> Term:
    """A field, which is null for Python and SQL unless it has the wanted type."""
    names = path.removeprefix("o.").replace("lines[]", "line").split(".")

    def read(value: Any) -> Any:
        for name in names:
            value = value.get(name) if isinstance(value, dict) else None
        if is_number:
            return Fraction(value) if type(value) in (int, Decimal) else None
        return value if isinstance(value, str) else None

    column, *rest = names if names[0] in ("line", "c") else ["o", *names]
    at = f"{column}, '$.{'.'.join(rest)}'"
    if not is_number:
        return Term(path, read, f"if(json_type({at}) = 'VARCHAR', json_extract_string({at}), null)")
    return Term(path, read, f"try_cast(json_extract({at})::varchar as decimal({30 if 'big' in path else 9}, 2))")


def applied(rql: str, python: Callable[..., Any], sql: str, *terms: Term) -> Term:
    def compute(row: Any) -> Any:
        values = [term.python(row) for term in terms]
        return None if None in values else python(*values)

    return Term(rql.format(*(term.rql for term in terms)), compute, sql.format(*(term.sql for term in terms)))


TOTAL, RANK, BIG, PRICE, UNITS = (
    field(f"o.{name}", True) for name in ("total", "rank", "big", "lines[].price", "lines[].units")
)
STATE, CITY, AT, SKU, TIER = (field(path, False) for path in ("state", "ship.city", "at", "lines[].sku", "c.tier"))
SKU_KEY = applied("substring({}, 0)", str, "{}", SKU)
# fmt: off
KEYS = [
    *(applied("substring({}, 0, 3)", lambda text: text[:3], "left({}, 3)", term) for term in (STATE, CITY, TIER)),
    applied("month({})", lambda at: int(at[5:7]) if at in TIMES else None, "try_cast(({})[6:7] as int)", AT),
    applied("length({})", len, "length({})", STATE),
    applied("floor({} * 0.01)", lambda total: math.floor(total / 100), "floor({} * 0.01)", TOTAL),
    applied("({} + 0)", Fraction, "{}", RANK),
]
NUMBERS = [TOTAL, BIG, applied("{} - 2 * {}", lambda total, rank: total - 2 * rank, "{} - 2 * {}", TOTAL, RANK)]
LINE_NUMBERS = [UNITS, applied("{} * {}", lambda price, units: price * units, "{} * {}", PRICE, UNITS)]
TESTS = [
    applied("{} > 10.5", lambda total: total > 10.5, "{} > 10.5", TOTAL),
    applied("{} between 1 and 2", lambda rank: 1 <= rank <= 2, "{} between 1 and 2", RANK),
    applied("({} - 1) * 2 < {}", lambda total, rank: (total - 1) * 2 < rank, "({} - 1) * 2 < {}", TOTAL, RANK),
    applied("{} > 9007199254740992", lambda big: big > 2**53, "{} > 9007199254740992", BIG),
    applied("{} = 'GOLD'", lambda tier: tier.lower() == "gold", "lower({}) = 'gold'", TIER),
    applied("exact({} in ('new', ''))", lambda state: state in ("new", ""), "{} in ('new', '')", STATE),
    applied("startsWith({}, 'ö')", lambda city: city[0] == "Ö", "starts_with({}, 'Ö')", CITY),
    applied("{} >= '2024-02-01T01:00:00Z'",
            lambda at: at in TIMES and datetime.fromisoformat(at) >= datetime.fromisoformat("2024-02-01T01:00:00Z"),
            "try_cast({} as timestamptz) >= '2024-02-01T01:00:00Z'", AT),
]
AGGREGATES = [
    ("sum({})", sum, "coalesce(sum({}), 0)"),
    ("avg({})", lambda numbers: sum(numbers) / len(numbers) if numbers else None, "avg({})"),
    ("min({} + 0)", lambda numbers: min(numbers, default=None), "min({})"),
    ("max({} + 0)", lambda numbers: max(numbers, default=None), "max({})"),
    ("countDistinct({} + 0)", lambda numbers: len(set(numbers)), "count(distinct {})"),
]
# fmt: on


def random_condition(rng: random.Random, tests: list[Term], depth: int = 2) -> Term:
    if depth == 0 or rng.random() < 0.4:
        test = rng.choice(tests)
        return test._replace(python=lambda row: bool(test.python(row)), sql=f"coalesce({test.sql}, false)")
    text, combine = rng.choice([("({} and {})", min), ("({} or {})", max), ("({} and not {})", bool.__gt__)])
    return applied(text, combine, text, *(random_condition(rng, tests, depth - 1) for _ in range(2)))


def random_aggregate(rng: random.Random, term: Term) -> Term:
    rql, fold, sql = rng.choice(AGGREGATES)
    return Term(
        rql.format(term.rql),
        lambda rows: fold([number for number in map(term.python, rows) if number is not None]),
        sql.format(term.sql),
    )


class RandomReport:
    def __init__(self, rng: random.Random) -> None:
        self._is_unnested = rng.random() < 0.4
        self._keys = rng.sample(KEYS, rng.randrange(3)) + [SKU_KEY] * self._is_unnested
        line_tests = [applied("{} >= 2", lambda units: units >= 2, "{} >= 2", UNITS)] * 2 * self._is_unnested
        self._where = random_condition(rng, TESTS + line_tests)
        numbers = rng.choices(NUMBERS + LINE_NUMBERS * self._is_unnested, k=3)
        self._aggregates = [Term("count()", len, "count(*)"), *(random_aggregate(rng, term) for term in numbers)]
        self._count_min = rng.choice([0, 0, 3])
        self._columns = self._keys + self._aggregates

    @property
    def rql(self) -> str:
        group_by = "group by " + ", ".join(key.rql for key in self._keys) if self._keys else ""
        select = ", ".join(f"{term.rql} as c{position}" for position, term in enumerate(self._columns))
        where = f"{self._where.rql} and count() >= {self._count_min}"
        for term in (TOTAL, BIG, UNITS):  # By itself, a summed field would be ambiguous.
            if self._keys and f"sum({term.rql})" in select:
                where = where.replace(f"{term.rql} >", f"{term.rql} + 0 >")
        return f"from Orders as o {group_by} where {where} load o.customer as c select {select}"

    @property
    def sql(self) -> str:
        lines = ", unnest(if(json_type(o, '$.lines') = 'ARRAY', json_extract(o, '$.lines[*]'), [null])) items(line)"
        return (
            f"select {', '.join(term.sql for term in self._columns)} "
            f"from orders left join customers on id = (o->>'customer'){lines * self._is_unnested} "
            f"where {self._where.sql} group by all having count(*) >= {self._count_min}"
        )

    def in_python(self, orders: list[dict[str, Any]]) -> list[list[Any]]:
        groups: dict[tuple[Any, ...], list[Any]] = {} if self._keys else {(): []}
        for order in orders:
            has_lines = self._is_unnested and isinstance(order.get("lines"), list)
            for line in order["lines"] if has_lines else [None]:
                row = order | {"line": line, "c": CUSTOMERS.get(order.get("customer"))}
                if self._where.python(row):
                    groups.setdefault(tuple(key.python(row) for key in self._keys), []).append(row)
        kept = {keys: rows for keys, rows in groups.items() if len(rows) >= self._count_min}
        return [[*keys, *(term.python(rows) for term in self._aggregates)] for keys, rows in kept.items()]

    def check(self, found: Iterable[Iterable[Any]], expected: Iterable[Iterable[Any]], is_exact: bool = True) -> None:
        """Compare rows in any order. Means may be rounded, and without `is_exact` all fractions."""
        key_count = len(self._keys)
        found_rows = list(map(tuple, found))
        expected_rows = {row[:key_count]: row for row in map(tuple, expected)}
        assert Counter(row[:key_count] for row in found_rows) == Counter(list(expected_rows)), self.rql
        for row in found_rows:
            for term, value, wanted in zip(self._columns, row, expected_rows[row[:key_count]], strict=True):
                is_rounded = term.rql.startswith("avg") or (not is_exact and type(value) is float)
                assert value == wanted or (is_rounded and math.isclose(value, wanted, rel_tol=1e-12)), (self.rql, row)
