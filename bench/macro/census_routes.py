"""The rows of the census for routes: each one that the official clients call on data, or the reason why it has none.

A field of a URL such as `{order}` is the value of that name in a `Draw`. `SERIAL` becomes a number that is never used
twice.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from urllib.parse import quote

from census_queries import ORDERS
from census_rows import DATABASE, Draw, Request, Row, query, query_body, read, write
from census_shop import ATTACHMENT_BYTES, INDEXES, Json, put
from replay import SERIAL

SIX_ORDERS = f"{ORDERS} where Customer = $customer"
RAFT_ID = f"raft-request-id=census-{SERIAL}"
CONDITIONAL_PATCH = "if (this.Total > args.least) { this.Checks = (this.Checks || 0) + 1; this.CheckedAt = new Date() }"
LOOP_PATCH = "var items = 0; for (var line of this.Lines) items += line.Quantity; this.Items = items + args.extra;"
JSON_PATCH = {"Operations": [{"op": "add", "path": "/Checks", "value": SERIAL}]}


def get(path: str) -> Row:
    return read("GET", path)


def save(commands: Callable[[Draw], list[Json]], **options: object) -> Row:
    """Return a row that saves the changes of a session."""
    return write("POST", "/bulk_docs", lambda draw: {"Commands": commands(draw), **options})


def writes(operation: Callable[[Draw], list[Request]]) -> Row:
    return Row(operation, is_write=True)


def in_collection(collection: str, document: Json) -> Json:
    return document | {"@metadata": {"@collection": collection}}


def changed_order(draw: Draw) -> Json:
    return draw.shop.order(draw.number) | {"Checks": draw.amount}


def put_order(draw: Draw) -> Json:
    return put(draw.order, changed_order(draw))


def cart(draw: Draw) -> Json:
    return draw.shop.cart(draw.number)


def script(text: str, **values: object) -> Json:
    return {"Script": text, "Values": values}


def patch(id: str, text: str, **values: object) -> Json:
    return {"Id": id, "ChangeVector": None, "Type": "PATCH", "Patch": script(text, **values)}


def increment(draw: Draw) -> Json:
    return {"DocumentId": draw.featured, "Operations": [{"Type": "Increment", "CounterName": "Views", "Delta": 1}]}


def counters_to_read(draw: Draw) -> Json:
    operations = [{"Type": "Get", "CounterName": "Views"}]
    return {"Documents": [{"DocumentId": id, "Operations": operations} for id in draw["featured_x10"]]}


def appends(draw: Draw, count: int) -> Json:
    entries = [{"Timestamp": draw.another().ordered_at, "Values": [draw.total], "Tag": None} for _ in range(count)]
    return {"Name": "Visits", "Appends": entries}


def series_increment(draw: Draw) -> Json:
    operation = {"Name": "INC:Clicks", "Increments": [{"Timestamp": draw.start, "Values": [1]}]}
    return {"Id": draw.cart, "Type": "TimeSeriesWithIncrements", "TimeSeries": operation}


def cluster_wide_save(draw: Draw) -> Json:
    account = put(f"accounts/{SERIAL}", in_collection("Accounts", draw.shop.customer(draw.number)))
    name = {"Id": f"names/{SERIAL}", "Index": 0, "Type": "CompareExchangePUT", "Document": {"Object": account["Id"]}}
    return {"Commands": [account, name], "TransactionMode": "ClusterWide"}


def lazy_requests(draw: Draw) -> Json:
    path = f"/databases/{DATABASE}"
    load = {"Url": f"{path}/docs", "Query": f"?id={draw.order}", "Method": "GET", "Headers": {}, "Content": None}
    search = load | {"Url": f"{path}/queries", "Query": "", "Method": "POST", "Content": query_body(SIX_ORDERS, draw)}
    return {"Requests": [load, search]}


def unchanged_load(draw: Draw) -> list[Request]:
    return [Request("GET", f"/docs?id={draw.featured}", headers={"If-None-Match": f'"{draw.change_vector}"'})]


def query_in_url(path: str) -> Row:
    def operation(draw: Draw) -> list[Request]:
        parameters = json.dumps({"customer": draw.customer})
        return [Request("GET", f"{path}?query={quote(SIX_ORDERS)}&parameters={quote(parameters)}")]

    return Row(operation)


def put_and_delete(draw: Draw) -> list[Request]:
    return [Request("PUT", f"/docs?id=carts/{SERIAL}", cart(draw)), Request("DELETE", f"/docs?id=carts/{SERIAL}")]


def attach(draw: Draw, name: str) -> Request:
    return Request("PUT", f"/attachments?id={draw.cart}&name={name}", draw.dice.randbytes(ATTACHMENT_BYTES))


def attach_and_delete(draw: Draw) -> list[Request]:
    return [attach(draw, SERIAL), Request("DELETE", f"/attachments?id={draw.cart}&name={SERIAL}")]


def attach_and_delete_in_bulk(draw: Draw) -> list[Request]:
    named = {"Attachments": [{"DocumentId": draw.cart, "Name": SERIAL}]}
    return [attach(draw, SERIAL), Request("DELETE", "/attachments/bulk", named)]


def photos(draw: Draw) -> Json:
    named = [{"DocumentId": id, "Name": "photo.jpg"} for id in draw["featured_x3"]]
    return {"AttachmentType": "Document", "Attachments": named}


def copy_and_delete_photo(draw: Draw) -> list[Json]:
    destination = {"DestinationId": draw.cart, "DestinationName": SERIAL}
    return [
        {"Id": draw.featured, "Name": "photo.jpg", **destination, "Type": "AttachmentCOPY"},
        {"Id": draw.cart, "Name": SERIAL, "Type": "AttachmentDELETE"},
    ]


def bulk_insert(draw: Draw, prefix: str, document: Callable[[Draw], Json]) -> Request:
    commands = [{"Id": f"{prefix}{index}", "Type": "PUT", "Document": document(draw.another())} for index in range(50)]
    return Request("POST", f"/bulk_insert?id={SERIAL}", commands)


def patch_by_query(draw: Draw) -> list[Request]:
    text = f"{ORDERS} where Store = $store update {{ this.Checks = (this.Checks || 0) + 1 }}"
    return [Request("PATCH", "/queries?allowStale=true", {"Query": query_body(text, draw)})]


def insert_and_delete_by_query(draw: Draw) -> list[Request]:
    prefix = f"carts/{SERIAL}/"
    body = {"Query": "from Carts where startsWith(id(), $prefix)", "QueryParameters": {"prefix": prefix}}
    return [bulk_insert(draw, prefix, cart), Request("DELETE", "/queries", body)]


# fmt: off
READS = {
    "load, order": get("/docs?id={order}"),
    "load, small document": get("/docs?id={event}"),
    "load, unchanged": Row(unchanged_load),
    "load, metadata only": get("/docs?id={order}&metadataOnly=true"),
    "load, five orders": get("/docs?id={order}&id={order2}&id={order3}&id={order4}&id={order5}"),
    "load, 100 small documents": read("POST", "/docs", lambda d: {"Ids": sorted(set(d["event_x100"]))}),
    "load with a dozen includes": get("/docs?id={order}&include=Lines[].Product&include=Customer"),
    "load with counters": get("/docs?id={featured}&counter=@all_counters"),
    "load with a time series": get("/docs?id={featured}&timeseries=Prices&from={start}&to={end}"),
    "load with a compare-exchange value": get("/docs?id={member}&cmpxchg=Email"),
    "load with a revision": get("/docs?id={contract}&revisionsBefore=2100-01-01T00:00:00.0000000Z"),
    "load by prefix": get("/docs?startsWith={order_prefix}&pageSize=10"),
    "load by prefix and pattern": get("/docs?startsWith={order_prefix}&matches=*5&pageSize=10"),
    "load the newest documents": get("/docs?start={shallow}&pageSize=10&metadataOnly=true"),
    "load and query lazily": read("POST", "/multi_get", lazy_requests),
    "exists": read("HEAD", "/docs?id={order}"),
    "size of a document": get("/docs/size?id={order}"),
    "query in a URL": query_in_url("/queries"),
    "query, metadata only": query(SIX_ORDERS, "/queries?metadataOnly=true"),
    "query, index entries": query(SIX_ORDERS, "/queries?debug=entries"),
    "stream of a query, six orders": query(SIX_ORDERS, "/streams/queries"),
    "stream of a query, 140 orders": query(f"{ORDERS} where Store = $store", "/streams/queries"),
    "stream of a projection, 140 results": query(
        f"{ORDERS} where Store = $store select Number, ShipTo.City", "/streams/queries"),
    "stream of a query in a URL": query_in_url("/streams/queries"),
    "stream by prefix": get("/streams/docs?startsWith={order_prefix}&pageSize=100"),
    "stream of a time series": get("/streams/timeseries?docId={featured}&name=Prices&from={start}&to={end}"),
    "attachment of 20 KB": get("/attachments?id={featured}&name=photo.jpg"),
    "attachment of a revision": read(
        "POST", "/attachments?id={contract}&name=scan.pdf", lambda d: {"Type": "Revision", "ChangeVector": d.revision}),
    "attachments, three": read("POST", "/attachments/bulk", photos),
    "counter": get("/counters?docId={featured}&counter=Views"),
    "counters of a document": get("/counters?docId={featured}"),
    "counters of ten documents": read("POST", "/counters", counters_to_read),
    "time series, a day": get("/timeseries?docId={featured}&name=Prices&from={start}&to={end}"),
    "time series, two ranges": get(
        "/timeseries/ranges?docId={featured}&name=Prices&from=2025-01-01T00:00:00Z&to=2025-01-01T06:00:00Z"
        "&name=Prices&from={end}&to=2025-01-06T00:00:00Z&pageSize=200"),
    "time series, statistics": get("/timeseries/stats?docId={featured}"),
    "revisions of a document": get("/revisions?id={contract}&start=0&pageSize=25"),
    "revisions, metadata only": get("/revisions?id={contract}&start=0&pageSize=25&metadataOnly=true"),
    "revision by change vector": Row(lambda d: [Request("GET", f"/revisions?changeVector={quote(d.revision, '')}")]),
    "revision by time": get("/revisions?id={contract}&before=2100-01-01T00:00:00.0000000Z"),
    "revisions, count": get("/revisions/count?id={contract}"),
    "revisions bin": get("/revisions/bin?start={shallow}&pageSize=10"),
    "compare-exchange, get": get("/cmpxchg?key={email}"),
    "compare-exchange, by prefix": get("/cmpxchg?startsWith=customer&start={shallow}&pageSize=25"),
    "conflicts of a document": replace(get("/replication/conflicts?docId={order}"), may_be_empty=True),
    "terms of an index": get("/indexes/terms?name=Orders/Search&field=Customer&fromValue={customer}&pageSize=25"),
}
STATE = {
    "collection statistics": get("/collections/stats"),
    "collection statistics, detailed": get("/collections/stats/detailed"),
    "database statistics": get("/stats"),
    "database statistics, detailed": get("/stats/detailed"),
    "database statistics, essential": get("/stats/essential"),
    "health check": get("/healthcheck"),
    "client configuration": get("/configuration/client"),
    "identities": get("/debug/identities"),
    "index definition": get("/indexes?name=Orders/Search"),
    "index names": get("/indexes?namesOnly=true&start=0&pageSize=4"),
    "index has changed": read("POST", "/indexes/has-changed", lambda d: d.dice.choice(INDEXES)),
    "index errors": get("/indexes/errors?name=Orders/Search"),
    "index statistics": get("/indexes/stats?name=Orders/Search"),
    "index status": get("/indexes/status"),
    "next operation id": get("/operations/next-operation-id"),
    "subscriptions": get("/subscriptions?start=0&pageSize=10"),
    "subscription state": get("/subscriptions/state?name=Paid"),
}
WRITES = {
    "put, order": write("PUT", "/docs?id={order}", changed_order),
    "put and delete": writes(put_and_delete),
    "save, order": save(lambda d: [put_order(d)]),
    "save, ten orders": save(lambda d: [put_order(d.another()) for _ in range(10)]),
    "save, new small document": save(lambda d: [put(f"carts/{SERIAL}", cart(d)) | {"ChangeVector": ""}]),
    "save with an id from the server": save(lambda d: [put("carts/", cart(d))]),
    "save with an identity": write("POST", f"/bulk_docs?{RAFT_ID}", lambda d: {"Commands": [put("bills|", cart(d))]}),
    "save with a revision": save(
        lambda d: [put(f"drafts/{d.shallow}", in_collection("Drafts", changed_order(d) | {"Version": SERIAL}))]),
    "save, waiting for indexes": write(
        "POST", "/bulk_docs?waitForIndexesTimeout=00:01:00&waitForIndexThrow=true",
        lambda d: {"Commands": [put_order(d)]}),
    "cluster-wide save": write("POST", f"/bulk_docs?{RAFT_ID}", cluster_wide_save),
    "bulk insert, 50 small documents": writes(lambda d: [bulk_insert(d, f"carts/{d.shallow}/", cart)]),
    "patch one field": save(lambda d: [patch(d.order, "this.Checks = args.val_0;", val_0=SERIAL)]),
    "patch with a condition and a date": save(lambda d: [patch(d.order, CONDITIONAL_PATCH, least=d.amount * 100)]),
    "patch with a loop": save(lambda d: [patch(d.order, LOOP_PATCH, extra=SERIAL)]),
    "patch that loads": save(lambda d: [patch(d.cart, "this.Email = load(this.Customer).Email + args.n", n=SERIAL)]),
    "patch operation": write(
        "PATCH", "/docs?id={order}", lambda d: {"Patch": script("this.Checks = args.n;", n=SERIAL)}),
    "JSON patch in a save": save(lambda d: [{"Id": d.order, "Type": "JsonPatch", "JsonPatch": JSON_PATCH}]),
    "JSON patch operation": write("PATCH", "/json-patch?id={order}", lambda _: JSON_PATCH),
    "patch by query, 140 orders": Row(patch_by_query, is_write=True, is_awaited=True),
    "insert and delete by query, 50 documents": Row(insert_and_delete_by_query, is_write=True, is_awaited=True),
    "attachment, put": writes(lambda d: [attach(d, "receipt.pdf")]),
    "attachment, put and delete": writes(attach_and_delete),
    "attachment, put and delete in bulk": writes(attach_and_delete_in_bulk),
    "attachment, copy and delete": save(copy_and_delete_photo),
    "counter, increment in a save": save(lambda d: [{"Id": d.featured, "Type": "Counters", "Counters": increment(d)}]),
    "counters, increment ten": write(
        "POST", "/counters", lambda d: {"Documents": [increment(d.another()) for _ in range(10)]}),
    "time series, append in a save": save(
        lambda d: [{"Id": d.cart, "Type": "TimeSeries", "TimeSeries": appends(d, 1)}]),
    "time series, append 20": write("POST", "/timeseries?docId={cart}", lambda d: appends(d, 20)),
    "time series, increment": save(lambda d: [series_increment(d)]),
    "compare-exchange, put": write(
        "PUT", f"/cmpxchg?key=locks/{SERIAL}&index=0&{RAFT_ID}", lambda d: {"Object": d.order}),
    "compare-exchange, outdated delete": write("DELETE", f"/cmpxchg?key={{email}}&index=1&{RAFT_ID}"),
    "HiLo range": write("GET", "/hilo/next?tag={status}&lastBatchSize=0&identityPartsSeparator=/&lastMax=0"),
    "HiLo return": write("PUT", "/hilo/return?tag={status}&end=64&last={amount}"),
    "identity, next": write("POST", f"/identity/next?name={{status}}&{RAFT_ID}"),
    "identity, seed": write("POST", f"/identity/seed?name={{tag}}&value={{number}}&{RAFT_ID}"),
}
# fmt: on

ROWS: dict[str, Row] = READS | STATE | WRITES

ADMINISTRATION = "It changes a definition, which applications do at their start and not for each user's request."
# The routes without a row, by method and path below the database.
REASONS = {
    "GET /changes": "It opens a WebSocket, which has no rate of requests.",
    "GET /operations/state": "The rows that start an operation poll it.",
    "POST /operations/kill": "It needs a running operation for each request, whose start would be what is measured.",
    "GET /indexes/performance": "Its response lists each server's own batches, so the work is not comparable.",
    "POST /revisions/revert/docs": "It is a repair by an operator, and costs what a save with a revision costs.",
    "POST /smuggler/export": "It moves a whole database, which dumps.py measures.",
    "POST /smuggler/import": "It moves a whole database, which dumps.py measures.",
    "POST /studio/sample-data": "It works once, on an empty database.",
    "GET /info/tcp": "A subscription's worker calls it once, and subscriptions.py measures those.",
    "GET /schema-validation/config": "It returns a configuration, not data.",
    "POST /schema-validation/validate": "It is a check of a whole collection that an operator starts.",
    "GET /task": "It returns the definition of a task, not data.",
    "PUT /indexes": ADMINISTRATION,
    "DELETE /indexes": ADMINISTRATION,
    "RESET /indexes": ADMINISTRATION,
    "DELETE /indexes/errors": ADMINISTRATION,
    "POST /indexes/set-lock": ADMINISTRATION,
    "POST /indexes/set-priority": ADMINISTRATION,
    "PUT /subscriptions": ADMINISTRATION,
    "DELETE /subscriptions": ADMINISTRATION,
    "POST /subscriptions/update": ADMINISTRATION,
    "POST /subscriptions/drop": ADMINISTRATION,
    "POST /timeseries/names/config": ADMINISTRATION,
}
