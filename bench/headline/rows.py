"""The rows of the benchmark: their data, and the operations that every product gets.

The results of a round, taken together, do not depend on how its callers interleave, so products can be compared.
Callers compete for documents in order entry and in the job queue. Elsewhere each writes its own share of the keys.
"""

from __future__ import annotations

import base64
import itertools
import random
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, make_dataclass
from functools import cache, partial
from typing import Any, NamedTuple

import numpy

import pynori
from bench.headline.store import DIMENSIONS, NEIGHBOUR_COUNT, Client, Fields, Style, Table, VectorClient, fields_of

Operation = Callable[[Any], Awaitable[Any]]  # It takes a `Client`.
RECORD_FIELDS = [f"field{number}" for number in range(10)]
SCAN_MAX = 100
GROUP_COUNT = 10
LINE_COUNT = 5  # of an order

Record = make_dataclass("Record", [(name, str) for name in RECORD_FIELDS])


@dataclass
class User:
    key: str
    email: str
    name: str
    group: int
    score: int
    tags: list[str]


@dataclass
class Account:
    name: str
    balance: int
    order_count: int


@dataclass
class Product:
    name: str
    price: int
    stock: int


@dataclass
class Line:
    product: str
    price: int


@dataclass
class Order:
    customer: str
    total: int
    lines: list[Line]


@dataclass
class Job:
    state: str
    number: int
    task: str


@dataclass
class Photo:
    number: int
    group: int
    embedding: pynori.Vector[DIMENSIONS]


class Sizes(NamedTuple):
    document_count: int
    vector_count: int
    operation_count: int  # in a round of a row with the weight 1
    task_count: int


class Row(ABC):
    weight = 1.0  # A round has that many times fewer operations.
    unit_count = 1  # An operation counts as that many in the rate and the CPU time.
    is_concurrent = True  # With asyncio, it has several callers.

    def __init__(self, sizes: Sizes) -> None:
        self.sizes = sizes
        self.dice = random.Random(1)
        self.serials = itertools.count(sizes.document_count)

    @abstractmethod
    def contents(self) -> dict[Table, dict[str, Fields]]:
        """Return the documents with which the row begins."""

    @abstractmethod
    def operation(self, style: Style, share: range) -> Operation:
        """Return a caller's next operation. `share` has the numbers of the documents that it may write."""

    async def audit(self, client: Client) -> Any:
        """Return what must be equal in all products afterwards, apart from the results of the operations."""
        return None

    def filled(self, table: Table, fields: Callable[[int], Fields]) -> dict[Table, dict[str, Fields]]:
        return {table: {table.id(number): fields(number) for number in range(self.sizes.document_count)}}


@cache
def zipfian_weights(count: int) -> list[float]:
    return list(itertools.accumulate(rank**-0.99 for rank in range(1, count + 1)))


class Ycsb(Row):
    """Records of ten fields with 100 characters each. `mix` has the percentage of each kind of operation."""

    def __init__(self, letter: str, sizes: Sizes, **mix: int) -> None:
        super().__init__(sizes)
        self.weight = 2 if "scan" in mix else 0.5
        self._table = Table(f"records_{letter}", Record)
        self._mix = mix
        self._numbers: dict[range, list[int]] = {}  # of each share, the most popular first

    def contents(self) -> dict[Table, dict[str, Fields]]:
        return self.filled(self._table, lambda _: self._record())

    def _string(self) -> str:
        return base64.b64encode(self.dice.randbytes(75)).decode()

    def _record(self) -> Fields:
        return {name: self._string() for name in RECORD_FIELDS}

    def operation(self, style: Style, share: range) -> Operation:
        table = self._table
        if share not in self._numbers:
            self._numbers[share] = self.dice.sample(share, len(share))
        numbers = self._numbers[share]
        (kind,) = self.dice.choices(list(self._mix), list(self._mix.values()))
        if kind == "insert":
            numbers.insert(0, next(self.serials))
            new_id = table.id(numbers[0])
            record = style.value(table, self._record())
            return lambda client: client.insert(table, new_id, record)
        (rank,) = self.dice.choices(range(len(share)), cum_weights=zipfian_weights(len(share)))
        if kind == "scan":  # It ends before the records that other callers are inserting.
            after_id = table.id(numbers[rank] % (self.sizes.document_count - SCAN_MAX))
            limit = self.dice.randint(1, SCAN_MAX)
            return lambda client: client.scan(table, after_id, limit)
        id = table.id(numbers[rank])
        if kind == "read":
            return lambda client: client.get(table, id)
        name = self.dice.choice(RECORD_FIELDS)
        string = self._string()

        async def update(client: Client) -> Any:
            record = await client.get(table, id) if kind == "read_and_update" else None
            await client.set_field(table, id, name, string)
            return record

        return update


class OrderEntry(Row):
    """A transaction reads and changes one of ten districts, a customer and five products, and stores an order."""

    weight = 6
    _districts = Table("districts", Account)
    _customers = Table("customers", Account)
    _products = Table("products", Product)
    _orders = Table("orders", Order)

    def contents(self) -> dict[Table, dict[str, Fields]]:
        def account(number: int) -> Fields:
            return {"name": f"Account {number}", "balance": 0, "order_count": 0}

        def product(number: int) -> Fields:
            return {"name": f"Product {number}", "price": 1 + number % 97, "stock": 1_000_000}

        return {
            self._districts: {self._districts.id(number): account(number) for number in range(GROUP_COUNT)},
            **self.filled(self._customers, account),
            **self.filled(self._products, product),
            self._orders: {},
        }

    def operation(self, style: Style, share: range) -> Operation:
        numbers = range(self.sizes.document_count)
        reads = {
            self._districts: [self._districts.id(self.dice.randrange(GROUP_COUNT))],
            self._customers: [self._customers.id(self.dice.choice(numbers))],
            self._products: sorted(map(self._products.id, self.dice.sample(numbers, LINE_COUNT))),
        }
        id = self._orders.id(next(self.serials))

        def enter(districts: list[Any], customers: list[Any], products: list[Any]) -> tuple[Table, str, Any]:
            lines = []
            for product in map(fields_of, products):
                product["stock"] -= 1
                lines.append({"product": product["name"], "price": product["price"]})
            total = sum(line["price"] for line in lines)
            for account in map(fields_of, districts + customers):
                account["balance"] += total
                account["order_count"] += 1
            order = {"customer": fields_of(customers[0])["name"], "total": total, "lines": lines}
            return self._orders, id, style.value(self._orders, order)

        return lambda client: client.transact(reads, enter)

    async def audit(self, client: Client) -> Any:
        tables = (self._districts, self._customers, self._products)
        return [await client.scan(table, "", SCAN_MAX) for table in tables], await client.count(self._orders)


class UserRow(Row):
    """A row with one table of small documents."""

    table: Table

    def contents(self) -> dict[Table, dict[str, Fields]]:
        return self.filled(self.table, self.user)

    def user(self, number: int) -> Fields:
        return {
            "key": self.table.id(number),
            "email": f"user{number}@example.org",
            "name": f"User {number}",
            "group": number % GROUP_COUNT,
            "score": number * 7_919_993 % 100_000_007,  # No two are equal.
            "tags": ["new", "newsletter"],
        }

    async def audit(self, client: Client) -> Any:
        return await client.count(self.table)


class Lookup(UserRow):
    table = Table("readers", User, ("email",))

    def operation(self, style: Style, share: range) -> Operation:
        email = self.user(self.dice.choice(share))["email"]
        return lambda client: client.find(self.table, email)


class QueryAfterWrite(UserRow):
    weight = 2
    table = Table("writers", User, ("email",))

    def operation(self, style: Style, share: range) -> Operation:
        id = self.table.id(self.dice.choice(share))
        fields = self.user(next(self.serials))
        user = style.value(self.table, fields)

        async def put_and_find(client: Client) -> list[Any]:
            await client.put(self.table, id, user)
            return await client.find(self.table, fields["email"])

        return put_and_find


class SortedPage(UserRow):
    weight = 2
    table = Table("players", User, ("group", "score"))

    def operation(self, style: Style, share: range) -> Operation:
        group = self.dice.randrange(GROUP_COUNT)
        return lambda client: client.page(self.table, group)


class UniqueField(UserRow):
    """One in ten of the new users has an address that is taken."""

    table = Table("members", User, ("email",), is_unique=True)

    def operation(self, style: Style, share: range) -> Operation:
        number = next(self.serials)
        id = self.table.id(number)
        user = style.value(self.table, self.user(number if number % 10 else self.dice.choice(share)))
        return lambda client: client.insert(self.table, id, user)


class Loading(UserRow):
    """A round is one call, with as many documents as the other rows begin with."""

    is_concurrent = False

    def __init__(self, table: Table, sizes: Sizes) -> None:
        super().__init__(sizes)
        self.table = table
        self.weight = sizes.operation_count
        self.unit_count = sizes.document_count

    def contents(self) -> dict[Table, dict[str, Fields]]:
        return {self.table: {}}

    def operation(self, style: Style, share: range) -> Operation:
        users = [style.value(self.table, self.user(next(self.serials))) for _ in range(self.unit_count)]
        return lambda client: client.load(self.table, users)


class JobQueue(Row):
    """A worker adds a job, claims the oldest one, and deletes that."""

    weight = 4
    _table = Table("jobs", Job, ("state", "number"))

    def contents(self) -> dict[Table, dict[str, Fields]]:
        return self.filled(self._table, self._job)

    def _job(self, number: int) -> Fields:
        return {"state": "new", "number": number, "task": "send mail"}

    def operation(self, style: Style, share: range) -> Operation:
        table = self._table
        number = next(self.serials)
        new_job = style.value(table, self._job(number))

        async def work(client: Client) -> Any:
            await client.insert(table, table.id(number), new_job)
            job = await client.claim(table)
            await client.delete(table, table.id(fields_of(job)["number"]))
            return job

        return work

    async def audit(self, client: Client) -> Any:
        return await client.count(self._table)


class Nearest(Row):
    """The result of an operation is its recall. A filter passes a tenth of the documents."""

    weight = 6
    _table = Table("photos", Photo, ("group",), has_vectors=True)
    _LATENT_DIMENSIONS = 16  # Like real embeddings, the vectors are close to a space of far fewer dimensions.

    def __init__(self, sizes: Sizes, is_filtered: bool) -> None:
        super().__init__(sizes)
        self._is_filtered = is_filtered
        self._normal = partial(numpy.random.default_rng(1).standard_normal, dtype="float32")
        self._basis = self._normal((self._LATENT_DIMENSIONS, DIMENSIONS))
        self._vectors = self._draw(sizes.vector_count)

    def _draw(self, count: int) -> Any:
        # Unlike `@`, einsum starts no threads, whose spinning would count as the client's CPU time.
        vectors = numpy.einsum("ij,jk", self._normal((count, self._LATENT_DIMENSIONS)), self._basis)
        vectors += self._normal((count, DIMENSIONS))
        return vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)

    def contents(self) -> dict[Table, dict[str, Fields]]:
        photos = {
            self._table.id(number): {"number": number, "group": number % GROUP_COUNT, "embedding": vector}
            for number, vector in enumerate(self._vectors)
        }
        return {self._table: photos}

    def operation(self, style: Style, share: range) -> Operation:
        (vector,) = self._draw(1)
        group = self.dice.randrange(GROUP_COUNT) if self._is_filtered else None
        candidates = slice(None) if group is None else slice(group, None, GROUP_COUNT)
        scores = numpy.einsum("ij,j", self._vectors[candidates], vector)
        numbers = range(len(self._vectors))[candidates]
        exact = {numbers[position] for position in scores.argpartition(-NEIGHBOUR_COUNT)[-NEIGHBOUR_COUNT:]}

        async def search(client: VectorClient) -> float:
            return len(exact.intersection(await client.nearest(self._table, vector, group))) / NEIGHBOUR_COUNT

        return search


ROWS: dict[str, Callable[[Sizes], Row]] = {
    "ycsb-a": partial(Ycsb, "a", read=50, update=50),
    "ycsb-b": partial(Ycsb, "b", read=95, update=5),
    "ycsb-c": partial(Ycsb, "c", read=100),
    "ycsb-d": partial(Ycsb, "d", read=95, insert=5),
    "ycsb-e": partial(Ycsb, "e", scan=95, insert=5),
    "ycsb-f": partial(Ycsb, "f", read=50, read_and_update=50),
    "order-entry": OrderEntry,
    "query-at-rest": Lookup,
    "query-after-write": QueryAfterWrite,
    "sorted-page": SortedPage,
    "unique-field": UniqueField,
    "job-queue": JobQueue,
    "nearest-all": partial(Nearest, is_filtered=False),
    "nearest-filtered": partial(Nearest, is_filtered=True),
    "load-new-ids": partial(Loading, Table("visitors", User, generates_ids=True)),
    "load-own-ids": partial(Loading, Table("guests", User)),
}
