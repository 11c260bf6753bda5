"""Programs of index maps and query conditions over documents of 1 KB, which fit the processor's cache.

Goal: a map of three plain fields takes at most a microsecond a document.
"""

import random

import pytest
from pynori_core.encoding import Document
from shared import native_loops

from pynori.expr.compile import compile
from pynori.linq.lower import parse_map
from pynori.rql.lower import Lowering
from pynori.rql.parser import parse

DOCUMENTS = 500
MAPS = {
    "three fields": "from o in docs.Orders select new { o.Company, o.Freight, City = o.ShipTo.City }",
    "three computed": """from o in docs.Orders where o.Freight > 10 select new {
        Where = o.ShipTo.City + ", " + o.ShipTo.Country, Year = o.OrderedAt.Year, Cost = o.Freight * 2 }""",
    "sum over lines": """from o in docs.Orders select new {
        o.Company, Total = o.Lines.Sum(l => l.PricePerUnit * l.Quantity * (1 - l.Discount)) }""",
    "fan-out": """docs.Orders.SelectMany(o => o.Lines, (o, l) => new { l.Product, l.Quantity, o.Company })""",
}
CONDITIONS = {
    "one condition": "from Orders where ShipTo.City = 'Münster'",
    "three conditions": "from Orders where Freight > 50 and ShipTo.City in ('Reims', 'Köln') or Lines[].Quantity > 45",
}


def order(rand: random.Random) -> Document:
    """An order of about 1 KB with three lines."""
    return Document.from_python(
        {
            "Company": f"companies/{rand.randrange(100)}-A",
            "Employee": f"employees/{rand.randrange(10)}-A",
            "OrderedAt": f"199{rand.randrange(10)}-07-04T00:00:00.0000000",
            "RequireAt": "1996-08-01T00:00:00.0000000",
            "ShipTo": {
                "Line1": rand.choice(["59 rue de l'Abbaye", "Luisenstr. 48"]),
                "Line2": None,
                "City": rand.choice(["Reims", "Münster", "Rio de Janeiro"]),
                "PostalCode": str(rand.randrange(10**5)),
                "Country": "France",
            },
            "Freight": round(rand.random() * 100, 2),
            "Lines": [
                {
                    "Product": f"products/{rand.randrange(80)}-A",
                    "ProductName": rand.choice(["Queso Cabrales", "Tofu"]),
                    "PricePerUnit": rand.randrange(100),
                    "Quantity": rand.randrange(50),
                    "Discount": rand.choice([0, 0.05, 0.15]),
                }
                for _ in range(3)
            ],
            "@metadata": {"@collection": "Orders"},
        }
    )


@pytest.fixture(scope="module")
def evaluate(tmp_path_factory):
    loops, rand = native_loops("expr_loops", tmp_path_factory.mktemp("loops")), random.Random(1)
    documents = [order(rand) for _ in range(DOCUMENTS)]
    return lambda program: loops.run(program, documents, 20)


@pytest.mark.parametrize("name", MAPS)
def test_map(measure, evaluate, name: str) -> None:
    program = parse_map(MAPS[name]).program
    measure(lambda: evaluate(program), 20 * DOCUMENTS)


@pytest.mark.parametrize("name", CONDITIONS)
def test_condition(measure, evaluate, name: str) -> None:
    program = compile(Lowering().condition(parse(CONDITIONS[name]).where))
    measure(lambda: evaluate(program), 20 * DOCUMENTS)
