"""What a row of the census is, and the random values that its requests are made of.

A row makes the requests of one operation from a `Draw`. Rows that write leave unchanged everything that other rows ask
for, so that one copy of the data serves many runs.
"""

from __future__ import annotations

import json
import random
import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import cached_property
from typing import Any, NamedTuple

import census_shop as data
from census_shop import EXTENDED, FIRST_DAY, SERIES_STEP, Json, Shop, timestamp
from replay import http_request

DATABASE = "Shop"
HEADERS = {
    "Accept": "*/*",
    "Accept-Encoding": "gzip, deflate, zstd",
    "Raven-Client-Version": "7.2.7",
    "Client-Configuration-Etag": '"0"',
}


class Request(NamedTuple):
    method: str
    path: str  # below the database
    body: Json | list[Json] | bytes | None = None
    headers: dict[str, str] | None = None  # beside those of every request

    def encode(self) -> bytes:
        headers = HEADERS | (self.headers or {})
        body = self.body or b""
        if not isinstance(body, bytes):
            body = json.dumps(body, separators=(",", ":")).encode()
            headers["Content-Type"] = "application/json"
        if not body and self.method in ("POST", "PUT"):
            headers["Content-Length"] = "0"
        return http_request(self.method, f"/databases/{DATABASE}{self.path}", headers, body)


@dataclass(frozen=True)
class Row:
    operation: Callable[[Draw], list[Request]]  # the requests that one connection sends one after the other
    is_write: bool = False
    is_awaited: bool = False  # The last request starts an operation of the server, whose end counts as the response.
    is_approximate: bool = False  # The servers may rightly return different numbers of results.
    may_be_empty: bool = False  # The usual response has no results.


def read(method: str, path: str, body: Callable[[Draw], Any] = lambda _: None) -> Row:
    """Return a row of one request. The fields in the braces of `path` are values of the draw."""
    return Row(lambda draw: [Request(method, path.format_map(draw), body(draw))])


def write(method: str, path: str, body: Callable[[Draw], Any] = lambda _: None) -> Row:
    return Row(read(method, path, body).operation, is_write=True)


def query_body(text: str, draw: Draw) -> Json:
    """Return a query with its parameters, which are values of the draw."""
    return {"Query": text, "QueryParameters": {name: draw[name] for name in re.findall(r"\$(\w+)", text)}}


def query(text: str, path: str = "/queries", is_approximate: bool = False) -> Row:
    return Row(lambda draw: [Request("POST", path, query_body(text, draw))], is_approximate=is_approximate)


class Draw:
    """Random values for one operation, which follow from the number of one order.

    `draw["order"]` is `draw.order`, `draw["order2"]` is that of another draw, and `draw["order_x5"]` is a list of five.
    `fetch` returns the JSON at a path of the database, for values that the server chooses, such as change vectors.
    """

    def __init__(self, shop: Shop, dice: random.Random, fetch: Callable[[str], Any]) -> None:
        self.shop = shop
        self.dice = dice
        self.fetch = fetch
        self.number = dice.randrange(shop.orders)
        self.order = f"orders/{self.number}"
        self.event = f"events/{self.number}"
        self.customer = f"customers/{self.number % shop.customers}"
        self.store = f"stores/{self.number % shop.stores}"
        self.product = f"products/{self.number % data.PRODUCTS}"
        self.featured = f"products/{self.number % EXTENDED}"  # has counters, a time series and an attachment
        self.contract = f"contracts/{self.number % EXTENDED}"  # has revisions
        self.cart = f"carts/{self.number % data.CARTS}"
        self.member = f"customers/{self.number % EXTENDED}"
        self.email = f"customer{self.number % EXTENDED}@example.com"  # of `member`; the key of a compare-exchange value
        self.email_prefix = f"customer{10 + self.number % 20}"
        self.order_prefix = f"orders/{10 + self.number % 10}"
        self.status = dice.choice(data.STATUSES)
        self.country = dice.choice(data.COUNTRIES)
        self.city = dice.choice(data.CITIES)
        self.category = dice.choice(data.CATEGORIES)
        self.tag = dice.choice(data.TAGS)
        self.word = dice.choice(data.COMMON_WORDS)
        self.word_prefix = self.word[:4] + "*"
        self.misspelt = self.word[:-1] + "y"
        self.amount = dice.randint(10, 40)
        self.total = dice.randint(3_000, 8_000)
        self.higher_total = self.total + 100
        self.shallow = dice.randrange(100)  # the start of an early page
        self.deep = min(5_000, shop.orders // 2) + self.shallow
        self.latitude = round(dice.uniform(43, 52), 4)
        self.longitude = round(dice.uniform(3, 17), 4)

    def __getitem__(self, name: str) -> Any:
        listed, _, count = name.partition("_x")
        if count:
            return [self.another()[listed] for _ in range(int(count))]
        if name[-1].isdigit():
            return self.another()[name[:-1]]
        return getattr(self, name)

    def another(self) -> Draw:
        return Draw(self.shop, self.dice, self.fetch)

    @property
    def ordered_at(self) -> str:
        return timestamp(FIRST_DAY + timedelta(minutes=10 * self.number))

    @property
    def day_after_order(self) -> str:
        return timestamp(FIRST_DAY + timedelta(minutes=10 * self.number, days=1))

    @property
    def start(self) -> str:
        """A time within the first three days of the time series."""
        return timestamp(FIRST_DAY + self.number % 864 * SERIES_STEP)

    @property
    def end(self) -> str:
        """One day after `start`."""
        return timestamp(FIRST_DAY + self.number % 864 * SERIES_STEP + timedelta(days=1))

    @property
    def phrase(self) -> str:
        """Two consecutive words of a product's description, in quotes."""
        words = self.shop.product(self.number % data.PRODUCTS)["Description"].split()
        return f'"{words[1]} {words[2]}"'

    @property
    def words(self) -> str:
        return f"{self.word} {self.another().word}"

    @property
    def lucene(self) -> str:
        return f"{self.word} OR {self.another().word_prefix}"

    @property
    def pattern(self) -> str:
        return f"^{self.email_prefix}.*5@"

    @property
    def email_suffix(self) -> str:
        return f"{10 + self.number % 90}@example.com"

    @property
    def polygon(self) -> str:
        """A square of two degrees, as WKT."""
        corners = ((0, 0), (2, 0), (2, 2), (0, 2), (0, 0))
        return f"POLYGON(({', '.join(f'{self.longitude + x:.4f} {self.latitude + y:.4f}' for x, y in corners)}))"

    @cached_property
    def vector(self) -> list[float]:
        return data.vector(self.dice)

    @property
    def revision(self) -> str:
        """The change vector of the newest revision of `contract`."""
        revisions = self.fetch(f"/revisions?id={self.contract}&pageSize=1&metadataOnly=true")["Results"]
        return str(revisions[0]["@metadata"]["@change-vector"])

    @property
    def change_vector(self) -> str:
        """The change vector of `featured`."""
        return str(self.fetch(f"/docs?id={self.featured}")["Results"][0]["@metadata"]["@change-vector"])
