"""The sample database: a small trading house. It is generated from a fixed seed, so it is the same everywhere.

Categories, suppliers, products, cities, companies (its customers), employees and orders refer to one another by id, as
documents of a real application do. Their names and texts come from the word lists in `words.py`.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date, timedelta
from math import isqrt
from typing import Any

import msgspec

from pynori.documents.database import Database
from pynori.documents.export.lookups import count_documents
from pynori.errors import OperationFailed
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.system.rand import SeededRand
from pynori.server.databases.databases import Databases
from pynori.server.sample import words

NAME = "Sample"
SEED = 20_261
COUNTS = {"Suppliers": 24, "Products": 140, "Companies": 180, "Employees": 16, "Orders": 2_400}
_ORDER_DAYS = 720
# Stands for a photograph, and shows a text.
PICTURE = (
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 240 160"><rect width="240" height="160" fill="teal"/>'
    '<text x="120" y="85" fill="white" text-anchor="middle">{}</text></svg>'
)

Document = dict[str, Any]


async def load_sample(databases: Databases) -> None:
    """Make the sample database if there is none, and fill it in one transaction if it is empty."""
    if NAME.lower() not in (to_lower(name) for name in databases.names()):
        await databases.create({"DatabaseName": NAME}, 1)
    await databases.loading.load(NAME)
    database = databases.find(NAME).database
    if not database.statistics().documents:
        log.info("sample", f"database {NAME} has {await fill_sample(database)} documents")


async def fill_sample(database: Database) -> int:
    """Write the documents in one transaction, and return their number. Raises: as `check_empty`."""
    await check_empty(database)
    batch = database.batch()
    for id, document in sample_documents():
        batch.put(id, msgspec.json.encode(document))
    await database.submit(batch)
    return len(batch)


async def check_empty(database: Database) -> None:
    """Raise OperationFailed if the database has documents."""
    if await count_documents(database):
        raise OperationFailed("You cannot create sample data in a database that already contains documents")


def sample_documents(seed: int = SEED) -> Iterator[tuple[str, Document]]:
    """Yield the id and content of each document of the sample. A document comes after those that it refers to."""
    return SampleMaker(seed).documents()


class SampleMaker:
    """Makes the documents of one seed."""

    counts = COUNTS
    first_order = date(2024, 1, 2)

    def __init__(self, seed: int) -> None:
        self._rand = SeededRand(seed)
        self._products: list[Document] = []
        self._companies: list[Document] = []

    def documents(self) -> Iterator[tuple[str, Document]]:
        for number, (name, description, _, _) in enumerate(words.CATEGORIES, 1):
            yield entry("Categories", number, {"Name": name, "Description": description})
        for number, (name, country, region, latitude, longitude) in enumerate(words.CITIES, 1):
            location = {"Latitude": latitude, "Longitude": longitude}
            yield entry("Cities", number, {"Name": name, "Country": country, "Region": region, "Location": location})
        for number in range(1, self.counts["Suppliers"] + 1):
            yield entry("Suppliers", number, self._supplier(number))
        for number in range(1, self.counts["Products"] + 1):
            self._products.append(self._product(number))
            yield entry("Products", number, self._products[-1])
        for number in range(1, self.counts["Companies"] + 1):
            self._companies.append(self._company(number))
            yield entry("Companies", number, self._companies[-1])
        for number in range(1, self.counts["Employees"] + 1):
            yield entry("Employees", number, self._employee(number))
        for number in range(1, self.counts["Orders"] + 1):
            yield entry("Orders", number, self._order(number))

    def _supplier(self, number: int) -> Document:
        name = f"{words.COMPANY_FIRST[-number]} {self._rand.pick(words.SUPPLIER_KINDS)}"
        return {
            "Name": name,
            "Contact": self._contact(words.TITLES),
            "Address": self._address(),
            "Phone": self._phone(),
            "HomePage": f"https://{to_lower(name).replace(' ', '-')}.example",
        }

    def _product(self, number: int) -> Document:
        category = (number - 1) % len(words.CATEGORIES)
        _, _, nouns, units = words.CATEGORIES[category]
        price_cents = self._rand.between(180, 9_900)
        is_discontinued = self._rand.between(1, 14) == 1
        return {
            "Name": f"{words.PRODUCT_FIRST[(number * 7) % len(words.PRODUCT_FIRST)]} {self._rand.pick(nouns)}",
            "Category": id_of("Categories", category + 1),
            "Supplier": id_of("Suppliers", self._rand.between(1, self.counts["Suppliers"])),
            "QuantityPerUnit": self._rand.pick(units),
            "PricePerUnit": price_cents / 100,
            "UnitsInStock": 0 if is_discontinued else self._rand.between(0, 160),
            "ReorderLevel": self._rand.between(1, 6) * 5,
            "Discontinued": is_discontinued,
            "Tags": self._rand.sample(words.TAGS, self._rand.between(0, 3)),
        }

    def _company(self, number: int) -> Document:
        first = words.COMPANY_FIRST[number % len(words.COMPANY_FIRST)]
        kind = words.COMPANY_KINDS[number // len(words.COMPANY_FIRST) % len(words.COMPANY_KINDS)]
        return {
            "Name": f"{first} {kind}",
            "ExternalId": f"{first[:3].upper()}{number:03d}",
            "Contact": self._contact(words.TITLES),
            "Address": self._address(),
            "Phone": self._phone(),
            "PaymentDays": self._rand.pick([14, 30, 30, 30, 45, 60]),
            "Notes": [self._rand.pick(words.NOTES) for _ in range(self._rand.between(0, 2))],
        }

    def _employee(self, number: int) -> Document:
        first = self._rand.pick(words.FIRST_NAMES)
        last = words.LAST_NAMES[number * 3 % len(words.LAST_NAMES)]
        hired = self.first_order - timedelta(days=self._rand.between(30, 4_000))
        return {
            "FirstName": first,
            "LastName": last,
            "Title": "Head of sales" if number == 1 else self._rand.pick(words.EMPLOYEE_TITLES),
            # The first reports to nobody, the next three to her, all others to one of the three.
            "ReportsTo": None if number == 1 else id_of("Employees", 1 if number <= 4 else 2 + number % 3),
            "HiredAt": _timestamp(hired, 9, 0),
            "Birthday": _timestamp(hired - timedelta(days=self._rand.between(7_500, 15_000)), 0, 0),
            "Address": self._address(),
            "Email": to_lower(f"{first}.{last}@sample.example"),
            "Languages": ["English", *self._rand.sample(words.LANGUAGES, self._rand.between(0, 2))],
        }

    def _order(self, number: int) -> Document:
        company = self._rand.between(1, self.counts["Companies"])
        # The square root makes later days busier: business grows.
        ordered = self.first_order + timedelta(days=isqrt(number * _ORDER_DAYS * _ORDER_DAYS // self.counts["Orders"]))
        shipped = ordered + timedelta(days=self._rand.between(1, 12))
        is_open = number > self.counts["Orders"] - 60 and self._rand.between(1, 2) == 1
        lines = [self._order_line(product) for product in self._product_numbers()]
        return {
            "Company": id_of("Companies", company),
            "Employee": id_of("Employees", self._rand.between(2, self.counts["Employees"])),
            "OrderedAt": _timestamp(ordered, self._rand.between(8, 18), self._rand.between(0, 59)),
            "RequireAt": _timestamp(ordered + timedelta(days=28), 0, 0),
            "ShippedAt": None if is_open else _timestamp(shipped, self._rand.between(6, 20), 30),
            "ShipTo": self._companies[company - 1]["Address"],
            "ShipVia": self._rand.pick(words.CARRIERS),
            "Freight": self._rand.between(350, 16_000) / 100,
            "Lines": lines,
        }

    def _product_numbers(self) -> list[int]:
        """Different products of one order; the first of the list sell best."""
        numbers: list[int] = []
        for _ in range(self._rand.between(1, 5)):
            product = min(self._rand.between(1, self.counts["Products"]) for _ in range(2))
            if product not in numbers:
                numbers.append(product)
        return numbers

    def _order_line(self, product: int) -> Document:
        return {
            "Product": id_of("Products", product),
            "ProductName": self._products[product - 1]["Name"],
            "PricePerUnit": self._products[product - 1]["PricePerUnit"],
            "Quantity": self._rand.between(1, 40),
            "Discount": self._rand.pick([0, 0, 0, 0, 0.05, 0.1, 0.15]),
        }

    def _contact(self, titles: list[str]) -> Document:
        name = f"{self._rand.pick(words.FIRST_NAMES)} {self._rand.pick(words.LAST_NAMES)}"
        return {"Name": name, "Title": self._rand.pick(titles)}

    def _address(self) -> Document:
        number = self._rand.between(1, len(words.CITIES))
        name, country, region, latitude, longitude = words.CITIES[number - 1]
        # Somewhere within a few kilometres of the centre.
        offsets = [self._rand.between(-400, 400) / 10_000 for _ in range(2)]
        return {
            "Line1": f"{self._rand.between(1, 180)} {self._rand.pick(words.STREETS)}",
            "Line2": None,
            "City": name,
            "CityId": id_of("Cities", number),
            "Region": region,
            "PostalCode": f"{self._rand.between(10_000, 99_999)}",
            "Country": country,
            "Location": {
                "Latitude": round(latitude + offsets[0], 4),
                "Longitude": round(longitude + offsets[1], 4),
            },
        }

    def _phone(self) -> str:
        return f"+{self._rand.between(20, 98)} 555 {self._rand.between(1_000, 9_999)}"


def id_of(collection: str, number: int) -> str:
    return f"{to_lower(collection)}/{number}-A"


def entry(collection: str, number: int, document: Document) -> tuple[str, Document]:
    """Return the id of a document, and the document with its metadata."""
    return id_of(collection, number), {**document, "@metadata": {"@collection": collection}}


def _timestamp(day: date, hour: int, minute: int) -> str:
    return f"{day.isoformat()}T{hour:02d}:{minute:02d}:00.0000000"
