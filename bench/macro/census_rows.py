"""The rows of the census: the requests that the official clients send on data, and the clauses and functions of RQL.

A row makes the requests of one operation from a `Draw`. Rows that write leave unchanged every field that a query asks
for, so that the data can be used for many runs.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from census_shop import Draw, Json, put
from replay import SERIAL, http_request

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
    body: Json | bytes | None = None

    def encode(self) -> bytes:
        body = json.dumps(self.body, separators=(",", ":")).encode() if isinstance(self.body, dict) else self.body
        headers = HEADERS | ({"Content-Type": "application/json"} if isinstance(self.body, dict) else {})
        return http_request(self.method, f"/databases/{DATABASE}{self.path}", headers, body or b"")


@dataclass(frozen=True)
class Row:
    operation: Callable[[Draw], list[Request]]  # the requests that one connection sends one after the other
    is_write: bool = False


def get(path: str) -> Row:
    """Return a row that reads a URL, whose fields in braces are values of the draw."""
    return Row(lambda draw: [Request("GET", path.format_map(draw))])


def query_body(text: str, draw: Draw) -> Json:
    return {"Query": text, "QueryParameters": {name: draw[name] for name in re.findall(r"\$(\w+)", text)}}


def query(text: str, path: str = "/queries") -> Row:
    """Return a row that runs a query, whose parameters are values of the draw."""
    return Row(lambda draw: [Request("POST", path, query_body(text, draw))])


def write(method: str, path: str, body: Callable[[Draw], Any] = lambda _: None) -> Row:
    return Row(lambda draw: [Request(method, path.format_map(draw), body(draw))], is_write=True)


def save(commands: Callable[[Draw], list[Json]]) -> Row:
    """Return a row that saves the changes of a session."""
    return write("POST", "/bulk_docs", lambda draw: {"Commands": commands(draw)})


def patch(id: str, script: str, **values: object) -> Json:
    return {"Id": id, "ChangeVector": None, "Type": "PATCH", "Patch": {"Script": script, "Values": values}}


def cluster_wide_save(draw: Draw) -> Json:
    account = put(f"accounts/{SERIAL}", draw.shop.customer(draw.number) | {"@metadata": {"@collection": "Accounts"}})
    name = {"Id": f"names/{SERIAL}", "Index": 0, "Type": "CompareExchangePUT", "Document": {"Object": account["Id"]}}
    return {"Commands": [account, name], "TransactionMode": "ClusterWide"}


ORDERS = "from index 'Orders/Search'"
PRODUCTS = "from index 'Products/Search'"
LOOP = (
    "declare function summary(o) { var total = 0, items = 0;"
    " for (var i = 0; i < o.Lines.length; i++) { total += o.Lines[i].Price * o.Lines[i].Quantity;"
    " items += o.Lines[i].Quantity; } return { Number: o.Number, Total: total, Items: items }; }"
)
CONDITIONAL_PATCH = (
    "if (this.Total > args.least) { this.Checks = (this.Checks || 0) + 1; this.CheckedAt = new Date(); }"
)

# fmt: off
ROWS: dict[str, Row] = {
    "load, order": get("/docs?id={order}"),
    "load with a dozen includes": get("/docs?id={order}&include=Lines[].Product&include=Customer"),
    "attachment of 20 KB": get("/attachments?id={featured}&name=photo.jpg"),
    "time series, a day": get("/timeseries?docId={featured}&name=Prices&from={start}&to={end}"),
    "collection statistics": get("/collections/stats"),
    "query, six orders": query(f"{ORDERS} where Customer = $customer"),
    "stream of a query, six orders": query(f"{ORDERS} where Customer = $customer", "/streams/queries"),
    "search with highlighting": query(
        f"{PRODUCTS} where search(Description, $word) include highlight(Description, 100, 2) limit 10"),
    "filter on one field, 140 matches": query(f"{ORDERS} where Store = $store filter BillTo.Country = $country"),
    "time series grouped by hour": query(
        "from Products where id() = $featured"
        " select timeseries(from Prices group by '1 hour' select min(), max(), avg())"),
    "projection by a declared function with a loop": query(
        f"{LOOP} {ORDERS} as o where o.Store = $store select summary(o) limit 10"),
    "projection with load and reduce": query(
        f"{ORDERS} as o where o.Customer = $customer load o.Customer as c"
        " select { Name: c.FirstName + ' ' + c.LastName,"
        " Total: o.Lines.reduce((s, l) => s + l.Price * l.Quantity, 0) }"),
    "page 5,000 deep": query(f"{ORDERS} order by OrderedAt desc limit $deep, 10"),
    "page of a collection": query("from Orders limit $shallow, 25"),
    "page of a collection, 5,000 deep": query("from Orders limit $deep, 10"),
    "facets with sums": query(
        f"{ORDERS} where Country = $country select facet(Status, sum(Total), avg(Freight)),"
        " facet(Total < 4000, Total between 4000 and 7000, Total > 7000, sum(Total))"),
    "top ten of a map-reduce index": query(
        "from index 'Sales/ByProduct' where Quantity > $amount order by Revenue as double desc limit 10"),
    "HiLo range": write("GET", "/hilo/next?tag={status}&lastBatchSize=0&identityPartsSeparator=/&lastMax=0"),
    "cluster-wide save": write("POST", f"/bulk_docs?raft-request-id=save-{SERIAL}", cluster_wide_save),
    "patch with a condition and a date": save(lambda d: [patch(d.order, CONDITIONAL_PATCH, least=d.amount * 100)]),
}
# fmt: on
