"""The data that all callers of a server read and none changes, and a scenario for every request that reads."""

import json
from functools import partial

import msgspec

from pynori.documents.catalog import change_adding
from pynori.documents.unique_rules import UniqueRule
from tests.concurrency.http_caller import stable, waiting_query
from tests.concurrency.queries import INDEXES, QUERIES, index_definition, parameters_of

READING = "readings/1"
REVISIONS = {"Collections": {"Readings": {}, "Drafts": {"MinimumRevisionsToKeep": 3}}}
UNIQUE_RULE = UniqueRule("Logins", (("Name",),))


def prepare(caller):
    """Add to the sample database what it lacks: extensions, vectors, a compare-exchange value and indexes."""
    caller.call("POST", "admin/revisions/config", REVISIONS)
    caller.call("PUT", "cmpxchg", {"Object": 7}, key="limit", index=0)
    for number in range(1, 6):
        id = f"readings/{number}"
        caller.call("PUT", "docs", {"Position": [number, 10], "@metadata": {"@collection": "Readings"}}, id=id)
        caller.call("PUT", "attachments", bytes(range(256)) * 400, id=id, name="raw")
        caller.call("POST", "counters", {"Documents": [increment(id, number)]})
        caller.call("POST", "timeseries", appends(200), docId=id)
    caller.call("PUT", "admin/indexes", {"Indexes": [index_definition(name, 0) for name in INDEXES]})
    caller.call("POST", "admin/catalog", msgspec.to_builtins(change_adding(UNIQUE_RULE)))
    for text in QUERIES.values():
        caller.query(text, **parameters_of(text))


def increment(id, amount):
    return {"DocumentId": id, "Operations": [{"Type": "Increment", "CounterName": "views", "Delta": amount}]}


def appends(count):
    times = (f"2026-01-01T{minute // 60:02}:{minute % 60:02}:00Z" for minute in range(count))
    return {"Name": "Heat", "Appends": [{"Timestamp": time, "Values": [len(time) + n]} for n, time in enumerate(times)]}


def run_query(text, caller):
    """A static index is queried without waiting, because its replacement must not show."""
    if text.startswith("from index"):
        return stable(caller.call("POST", "queries", {"Query": text, "QueryParameters": parameters_of(text)}))
    return stable(caller.query(text, **parameters_of(text)))


def loads(caller):
    ids = [f"orders/{number}-A" for number in range(1, 40)]
    return stable(
        [
            caller.get("docs", id="orders/1-A"),
            caller.get("docs", id="orders/0-A"),
            caller.get("docs", id=ids[:3], include=["Company", "Lines[].Product"]),
            caller.get("docs", id=READING, counter="views", timeseries="Heat", cmpxchg="limit"),
            caller.call("POST", "docs", {"Ids": ids}),
            caller.send("HEAD", "docs", id="orders/2-A"),
            caller.get("docs/size", id="orders/2-A"),
            caller.call("POST", "docs/versions", ids[:2]),
        ]
    )


def listings(caller):
    return stable(
        [
            caller.get("docs", startsWith="companies/", pageSize=30),
            caller.get("collections/docs", name="Categories"),
            caller.get("collections/export", name="Suppliers", pageSize=5),
            caller.get("collections/preview", name="Suppliers", pageSize=5),
            caller.get("streams/docs", startsWith="products/"),
        ]
    )


def changes_after_a_posted_position(caller):
    position = caller.get("changes/page", now="true")["Position"]
    return sorted(caller.call("POST", "changes/page", {"Position": position}))


def lazy_requests(caller):
    prefix = f"/databases/{caller.database}"
    query = waiting_query(QUERIES["script with load"], parameters_of("$company"))
    requests = [
        {"Url": f"{prefix}/docs", "Query": "?id=companies/3-A"},
        {"Url": f"{prefix}/queries", "Query": "", "Method": "POST", "Content": query},
    ]
    responses = caller.call("POST", "multi_get", {"Requests": requests})["Results"]
    return stable([(response["StatusCode"], response["Result"]) for response in responses])


def streams(caller):
    scripted = {"Query": QUERIES["declared function"]}
    lines = caller.send("POST", "streams/queries", scripted, format="jsonl").splitlines()[1:]
    return stable(
        [
            [json.loads(line) for line in lines],
            caller.send("GET", "streams/queries", query="from Categories select Name", format="csv"),
            caller.get("queries", query="from Suppliers select Name"),
        ]
    )


def attachments(caller):
    named = {"Attachments": [{"DocumentId": READING, "Name": "raw"}], "AttachmentType": "Document"}
    return [
        caller.send("GET", "attachments", id=READING, name="raw"),
        caller.send("POST", "attachments", {"Type": "Document"}, id=READING, name="raw"),
        caller.send("POST", "attachments/bulk", named),
    ]


def counters_and_series(caller):
    period = {"from": "2026-01-01T01:00:00Z", "to": "2026-01-01T02:00:00Z"}
    return stable(
        [
            caller.get("counters", docId=READING),
            caller.get("timeseries", docId=READING, name="Heat"),
            caller.get("timeseries/ranges", docId=READING, name="Heat", **period),
            caller.get("timeseries/stats", docId=READING),
            caller.get("streams/timeseries", docId=READING, name="Heat"),
            caller.get("cmpxchg", key="limit"),
        ]
    )


def revisions(caller):
    return stable(
        [
            caller.get("revisions", id=READING),
            caller.get("revisions/count", id=READING),
            caller.get("revisions/config"),
            caller.get("revisions/resolved"),
            caller.get("replication/conflicts"),
        ]
    )


def index_tools(caller):
    trial = {"Name": "Trial", "Maps": ["map('Categories', c => ({ Letters: c.Name.split('').reverse().join('') }))"]}
    return stable(
        [
            caller.get("indexes/terms", name="Products/Words", field="Category"),
            caller.get("indexes/fields", name="Products/Words"),
            caller.get("indexes/reduce-tree", name="Orders/ByCountry", documents=20),
            caller.call("POST", "indexes/try", trial),
            caller.call("POST", "indexes/has-changed", trial),
            caller.call("POST", "queries/check", {"Query": "from Orders where"}),
            caller.call("POST", "queries/preview", {"Query": "from Suppliers"}),
            caller.call("POST", "queries/try", {"Query": "from Categories update { this.N = 1 }"}, id="categories/1-A"),
            caller.get("definition", kind="revisions"),
            caller.call("POST", "queries/page", {"Query": "from Suppliers", "PageSize": 5}),
            caller.call("POST", "queries/values", {"Query": "from Suppliers select Name as Value"}),
            caller.call("POST", "subscriptions/try", {"Query": "from Orders as o select { N: o.Lines.length }"}),
        ]
    )


def held_snapshot(caller):
    query = waiting_query("from Suppliers", {})
    id = caller.call("POST", "queries/snapshots", {"Queries": [query]})["Id"]
    response = caller.call("POST", "queries/snapshots/query", query, id=id)
    caller.call("POST", "queries/snapshots/release", id=id)
    return stable(response)


def reports(paths, caller):
    """Their figures change all the time, so only their success is compared."""
    for path in paths:
        caller.send("GET", path)


def named_index_reports(caller):
    for path in ("indexes/history", "indexes/staleness", "indexes/c-sharp-index-definition"):
        caller.send("GET", path, name="Products/Words")


DATABASE_REPORTS = [
    "stats",
    "stats/detailed",
    "stats/essential",
    "collections/stats",
    "collections/stats/detailed",
    "healthcheck",
    "instances",
    "tasks",
    "etl/stats",
    "subscriptions",
    "debug/identities",
    "debug/storage/report",
    "debug/queries/running",
    "replication/active-connections",
    "revisions/bin",
    "operations/next-operation-id",
    "changes/page",
]
INDEX_REPORTS = [
    "indexes",
    "indexes/stats",
    "indexes/status",
    "indexes/errors",
    "indexes/performance",
    "indexes/progress",
]
CONFIGURATION_REPORTS = [
    "analyzers",
    "sorters",
    "configuration/client",
    "data-archival/config",
    "documents-compression/config",
    "expiration/config",
    "refresh/config",
    "timeseries/config",
    "schema-validation/config",
    "revisions/bin-cleaner/config",
    "revisions/conflicts/config",
    "replication/conflicts/solver",
    "indexes/rolling",
    "info/tcp",
]
SERVER_REPORTS = [
    "/databases",
    "/cluster/topology",
    "/cluster/node-info",
    "/build/version",
    "/alerts",
    "/metrics",
    "/livez",
    "/admin/debug/memory/stats",
    "/admin/monitoring/indexes",
    "/admin/monitoring/queries",
    "/admin/monitoring/requests",
    "/admin/monitoring/slow-queries",
    "/admin/monitoring/storage",
    "/admin/monitoring/threads",
    "/admin/monitoring/logs",
    "/admin/monitoring/history",
]

SCENARIOS = {
    **{f"query: {name}": partial(run_query, text) for name, text in QUERIES.items()},
    "loads": loads,
    "listings": listings,
    "changes after a posted position": changes_after_a_posted_position,
    "lazy requests": lazy_requests,
    "streams": streams,
    "attachments": attachments,
    "counters and series": counters_and_series,
    "revisions": revisions,
    "held snapshot": held_snapshot,
    "index tools": index_tools,
    "reports of the database": partial(reports, DATABASE_REPORTS),
    "reports of all indexes": partial(reports, INDEX_REPORTS),
    "reports of one index": named_index_reports,
    "reports of the configuration": partial(reports, CONFIGURATION_REPORTS),
    "reports of the server": partial(reports, SERVER_REPORTS),
}
