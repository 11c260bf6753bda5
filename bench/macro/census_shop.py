"""The data of the census: a seeded shop with orders, customers, products and their extensions, and its indexes.

Every document is a function of its number, so a request can be drawn without keeping the shop in memory. The numbers of
customers and stores grow with the number of orders. A query therefore has about as many matches in a small shop as in a
large one, unless it asks for a status or a word.
"""

from __future__ import annotations

import random
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

Json = dict[str, Any]
Step = tuple[str, str, Json | bytes]  # method, path below the database, body

PRODUCTS = 2_000
CARTS = 2_000
EXTENDED = 200  # how many products, contracts and customers have extensions, revisions and compare-exchange values
ORDERS_OF_CUSTOMER = 6
ORDERS_OF_STORE = 140
SERIES_ENTRIES = 1_152  # four days
SERIES_STEP = timedelta(minutes=5)
REVISIONS = 2  # the most that RavenDB keeps without a licence key
ATTACHMENT_BYTES = 20_000
VECTOR_DIMENSIONS = 32
BATCH_COMMANDS = 500
FIRST_DAY = datetime(2025, 1, 1)
STATUSES = ("New", "Paid", "Packed", "Shipped", "Delivered", "Returned")
COUNTERS = ("Views", "Likes", "Sales")


def invent_words(count: int, seed: str) -> list[str]:
    dice = random.Random(seed)
    syllables = [consonant + vowel for consonant in "bdfgklmnprstvz" for vowel in "aeiou"]
    words: dict[str, None] = {}
    while len(words) < count:
        words["".join(dice.choices(syllables, k=dice.randint(3, 4)))] = None
    return list(words)


WORDS = invent_words(3_000, "words")
WORD_WEIGHTS = [1 / (rank + 10) for rank in range(len(WORDS))]  # Zipf's law, without stop words
COMMON_WORDS = WORDS[20:300]
CITIES = [word.title() for word in invent_words(200, "cities")]
COUNTRIES = [word.title() for word in invent_words(20, "countries")]
CATEGORIES = [word.title() for word in invent_words(25, "categories")]
TAGS = invent_words(40, "tags")
TEXT = random.Random("text").choices(WORDS, WORD_WEIGHTS, k=200_000)

INDEXES: list[Json] = [
    {
        "Name": "Orders/Search",
        "Maps": [
            "from o in docs.Orders select new { o.Customer, o.Store, o.Status, o.OrderedAt, o.Total, o.Freight,"
            " o.Number, Country = o.ShipTo.Country, Products = o.Lines.Select(l => l.Product) }"
        ],
        "Fields": {"Total": {"Storage": "Yes"}, "Status": {"Storage": "Yes"}},
    },
    {
        "Name": "Products/Search",
        "Maps": ["from p in docs.Products select new { p.Name, p.Description, p.Category, p.Price, p.Tags }"],
        "Fields": {
            "Name": {"Indexing": "Search", "Suggestions": True},
            "Description": {"Indexing": "Search", "Storage": "Yes", "TermVector": "WithPositionsAndOffsets"},
        },
        # RavenDB's default engine, Corax, lacks some of the functions.
        "Configuration": {"Indexing.Static.SearchEngineType": "Lucene"},
    },
    {
        "Name": "Sales/ByProduct",
        "Maps": [
            "from o in docs.Orders from l in o.Lines"
            " select new { l.Product, l.Quantity, Revenue = l.Quantity * l.Price }"
        ],
        "Reduce": "from r in results group r by r.Product into g"
        " select new { Product = g.Key, Quantity = g.Sum(x => x.Quantity), Revenue = g.Sum(x => x.Revenue) }",
    },
    {
        "Name": "Products/Words",
        "Maps": ["from p in docs.Products select new { p.Name, p.Description, p.Category }"],
        "Fields": {"Name": {"Indexing": "Search"}, "Description": {"Indexing": "Search"}},
    },
    {
        "Name": "Customers/ByLocation",
        "Maps": [
            "from c in docs.Customers"
            " select new { Location = CreateSpatialField(c.Address.Location.Latitude, c.Address.Location.Longitude) }"
        ],
    },
    {
        "Name": "Customers/ByCity",
        "Maps": ["map('Customers', c => ({ City: c.Address.City, Name: c.FirstName + ' ' + c.LastName }))"],
    },
]


def timestamp(time: datetime) -> str:
    return f"{time:%Y-%m-%dT%H:%M:%S}.0000000Z"


def sentence(dice: random.Random, words: int) -> str:
    start = dice.randrange(len(TEXT) - words)
    return " ".join(TEXT[start : start + words]).capitalize()


def address(dice: random.Random) -> Json:
    return {
        "Street": f"{dice.randint(1, 200)} {dice.choice(WORDS).title()} Street",
        "City": dice.choice(CITIES),
        "PostalCode": str(dice.randint(10_000, 99_999)),
        "Country": dice.choice(COUNTRIES),
        "Location": {"Latitude": round(dice.uniform(40, 55), 5), "Longitude": round(dice.uniform(0, 20), 5)},
    }


def order_line(dice: random.Random) -> Json:
    return {
        "Product": f"products/{dice.randrange(PRODUCTS)}",
        "ProductName": sentence(dice, 4),
        "Price": dice.randint(100, 20_000) / 100,
        "Quantity": dice.randint(1, 9),
        "Discount": dice.choice((0, 0, 0.05, 0.1)),
        "Options": {"Size": dice.choice("SML"), "Colour": dice.choice(TAGS), "IsGift": dice.random() < 0.1},
    }


def vector(dice: random.Random) -> list[float]:
    return [round(dice.gauss(0, 1), 4) for _ in range(VECTOR_DIMENSIONS)]


def put(id: str, document: Json) -> Json:
    return {"Id": id, "ChangeVector": None, "Document": document, "Type": "PUT"}


def in_batches(commands: list[Json], size: int = BATCH_COMMANDS) -> Iterator[Step]:
    for start in range(0, len(commands), size):
        yield "POST", "/bulk_docs", {"Commands": commands[start : start + size]}


@dataclass(frozen=True)
class Shop:
    orders: int

    @property
    def customers(self) -> int:
        return self.orders // ORDERS_OF_CUSTOMER

    @property
    def stores(self) -> int:
        return self.orders // ORDERS_OF_STORE

    def order(self, number: int) -> Json:
        """Return an order of about 3 KB."""
        dice = random.Random(f"order {number}")
        lines = [order_line(dice) for _ in range(dice.randint(9, 15))]
        return {
            "Number": number,
            "Customer": f"customers/{number % self.customers}",
            "Store": f"stores/{number % self.stores}",
            "Status": dice.choice(STATUSES),
            "OrderedAt": timestamp(FIRST_DAY + timedelta(minutes=10 * number)),
            "ShipTo": address(dice),
            "BillTo": address(dice),
            "Lines": lines,
            "Total": round(sum(line["Price"] * line["Quantity"] for line in lines), 2),
            "Freight": dice.randint(0, 5_000) / 100,
            "Tags": dice.sample(TAGS, 3),
            "Note": sentence(dice, 20),
            "@metadata": {"@collection": "Orders", "Raven-Clr-Type": "Shop.Order, Shop"},
        }

    def customer(self, number: int) -> Json:
        dice = random.Random(f"customer {number}")
        return {
            "FirstName": dice.choice(WORDS).title(),
            "LastName": dice.choice(WORDS).title(),
            "Email": f"customer{number}@example.com",
            "Address": address(dice),
            "Age": dice.randint(18, 90),
            **({"Phone": f"+{dice.randrange(10**11)}"} if dice.random() < 0.3 else {}),
            "@metadata": {"@collection": "Customers", "Raven-Clr-Type": "Shop.Customer, Shop"},
        }

    def product(self, number: int) -> Json:
        dice = random.Random(f"product {number}")
        return {
            "Name": sentence(dice, 3),
            "Sku": f"SKU-{number}",
            "Description": ". ".join(sentence(dice, 12) for _ in range(6)) + ".",
            "Category": dice.choice(CATEGORIES),
            "Price": dice.randint(100, 20_000) / 100,
            "Tags": dice.sample(TAGS, 4),
            "Embedding": vector(dice),
            "@metadata": {"@collection": "Products", "Raven-Clr-Type": "Shop.Product, Shop"},
        }

    def event(self, number: int) -> Json:
        """Return a small, flat document."""
        dice = random.Random(f"event {number}")
        return {
            "Customer": f"customers/{number % self.customers}",
            "Kind": dice.choice(TAGS),
            "At": timestamp(FIRST_DAY + timedelta(minutes=number)),
            "Value": dice.randrange(1_000),
            "@metadata": {"@collection": "Events"},
        }

    def cart(self, number: int) -> Json:
        """Return a small document that no index holds and no query finds, for rows that write."""
        return self.event(number) | {"@metadata": {"@collection": "Carts"}}

    def contract(self, number: int, version: int) -> Json:
        """Return one version of a document whose collection keeps revisions."""
        metadata = {"@collection": "Contracts"}
        return self.order(number) | {"Version": version, "@metadata": metadata}

    def steps(self) -> Iterator[Step]:
        """Yield the requests that fill an empty database."""
        kept = {"Disabled": False, "MinimumRevisionsToKeep": REVISIONS}
        yield "POST", "/admin/revisions/config", {"Collections": {"Contracts": kept, "Drafts": kept}}
        for prefix, count, document in (
            ("products", PRODUCTS, self.product),
            ("customers", self.customers, self.customer),
            ("carts", CARTS, self.cart),
            ("events", self.orders, self.event),
            ("orders", self.orders, self.order),
        ):
            for start in range(0, count, BATCH_COMMANDS):
                numbers = range(start, min(start + BATCH_COMMANDS, count))
                yield from in_batches([put(f"{prefix}/{number}", document(number)) for number in numbers])
        yield from self.revision_steps()
        for number in range(EXTENDED):
            yield from self.extension_steps(number)
        yield "PUT", "/admin/indexes", {"Indexes": INDEXES}
        yield (
            "PUT",
            f"/subscriptions?raft-request-id={uuid.uuid4()}",
            {"Name": "Paid", "Query": "from Orders where Status = 'Paid'"},
        )

    def revision_steps(self) -> Iterator[Step]:
        """Yield the requests that write contracts several times, attach a file to half of them, and delete the rest."""
        numbers = range(2 * EXTENDED)
        for version in range(REVISIONS):
            yield from in_batches([put(f"contracts/{number}", self.contract(number, version)) for number in numbers])
        for number in range(EXTENDED):
            yield "PUT", f"/attachments?id=contracts/{number}&name=scan.pdf", random.Random(number).randbytes(2_000)
        yield from in_batches([{"Id": f"contracts/{number}", "Type": "DELETE"} for number in numbers[EXTENDED:]])

    def extension_steps(self, number: int) -> Iterator[Step]:
        """Yield the requests for the counters, time series and attachment of a product, and for a unique email."""
        dice = random.Random(f"extensions {number}")
        id = f"products/{number}"
        increments = [{"Type": "Increment", "CounterName": name, "Delta": dice.randint(1, 999)} for name in COUNTERS]
        appends = [
            {
                "Timestamp": timestamp(FIRST_DAY + index * SERIES_STEP),
                "Values": [dice.randint(100, 20_000) / 100, dice.randrange(50)],
                "Tag": f"customers/{index % 4}",
            }
            for index in range(SERIES_ENTRIES)
        ]
        yield from in_batches(
            [
                {"Id": id, "Type": "Counters", "Counters": {"DocumentId": id, "Operations": increments}},
                {"Id": id, "Type": "TimeSeries", "TimeSeries": {"Name": "Prices", "Appends": appends}},
            ]
        )
        yield "PUT", f"/attachments?id={id}&name=photo.jpg&contentType=image/jpeg", dice.randbytes(ATTACHMENT_BYTES)
        key = f"customer{number}@example.com"
        yield "PUT", f"/cmpxchg?key={key}&index=0&raft-request-id={uuid.uuid4()}", {"Object": f"customers/{number}"}
