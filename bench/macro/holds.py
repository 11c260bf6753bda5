"""Requests that are large in one way each, and how long they hold up another connection.

    python bench/macro/holds.py [--documents 1000000] [WORD...]

The database has the people of steps.py with an index, and a document of 10 MB with 230,000 small objects. Words choose
the requests whose names hold one of them. Printed: seconds of the request, and the longest read beside it in ms.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Any

from container import status_of
from neighbours import Request
from queries import Pynori
from steps import QUERIES, WATCHED, ask, load, measured, people

INDEX = "Auto/People/ByAgeAndSearch(Mail)"
PATCH = {"Script": "this.Count = (this.Count || 0) + 1"}


def sent(path: str, body: Any, method: str = "POST") -> Request:
    return method, path, json.dumps(body).encode()


def query(text: str, **parameters: Any) -> Request:
    return sent("queries", {"Query": text, "QueryParameters": parameters, "WaitForNonStaleResults": True})


def over_many() -> dict[str, Request]:
    ids = [f"people/{number}" for number in range(100_000)]
    patches = [{"Type": "PATCH", "Id": id, "Patch": PATCH} for id in ids[:20_000]]
    counts = [{"DocumentId": id, "Operations": [{"Type": "Increment", "CounterName": "a"}]} for id in ids[:20_000]]
    agreed = [{"Type": "PUT", "Id": f"agreed/{number}", "Document": {}} for number in range(50_000)]
    prefixed = {"Type": "DELETE", "Id": "agreed/", "IdPrefixed": True}
    return {
        "all in order": query("from People order by Mail desc"),
        "distinct": query("from People where Age < 30 select distinct Mail limit 250000, 10"),
        "`in` with 100,000 values": query("from People where Mail in ($ids)", ids=ids),
        "`in` with 100,000 ids": query("from People where id() in ($ids)", ids=ids),
        "a regular expression that all match": query("from People where regex(Mail, 'e') limit 10"),
        "wildcards that all match": query("from People where lucene(Mail, '*a* AND -b*') limit 10"),
        "fuzzy": query("from People where fuzzy(Mail = 'ada.ada1@example.org', 0.5) limit 10"),
        "a facet of 80,000 terms": query("from People where Age < 9 select facet(Mail)"),
        "250,000 terms": ("GET", f"indexes/terms?name={INDEX}&field=Mail&pageSize=250000", None),
        "ids by a pattern": ("GET", "docs?startsWith=people/&matches=*x", None),
        "a load of 50,000 with includes": sent("docs?include=Mail", {"Ids": ids[:50_000]}),
        "a dump": sent("smuggler/export", {}),
        "20,000 patches": sent("bulk_docs", {"Commands": patches}),
        "20,000 counters": sent("counters", {"Documents": counts}),
        "50,000 puts, cluster-wide": sent("bulk_docs", {"Commands": agreed, "TransactionMode": "ClusterWide"}),
        "their deletion by a prefix": sent("bulk_docs", {"Commands": [prefixed]}),
    }


def over_large(large: dict[str, Any]) -> dict[str, Request]:
    returned = {"Type": "PATCH", "Id": "large", "Patch": PATCH, "ReturnDocument": True}
    added = {"op": "add", "path": "/Lines/5/Note", "value": 1}
    huge = {"Text": "é" * 4_000_000, "Lines": large["Lines"]}
    script = {"Script": "this.Huge = args.Huge", "Values": {"Huge": huge}}
    argument = {"Type": "PATCH", "Id": "given", "Patch": PATCH, "PatchIfMissing": script}
    operations = {"Operations": [{"op": "add", "path": "/Huge", "value": huge}, {"op": "remove", "path": "/Huge/Text"}]}
    operation = {"Type": "JsonPatch", "Id": "people/1", "JsonPatch": operations}
    making = {"Script": "this.Text = 'x'.repeat(10000000)"}
    maps = {
        "JavaScript": "map('Lists', list => list.Lines.map(line => ({Person: line.Person, Count: line.Count})))",
        "C#": "from list in docs.Lists from line in list.Lines select new { line.Person, line.Count }",
    }
    return {
        "large: load with includes": ("GET", "docs?id=large&include=Lines[].Person&cmpxchg=Key", None),
        "large: insert if changed": sent(
            "bulk_insert?skipOverwriteIfUnchanged=true", [{"Type": "PUT", "Id": "large", "Document": large}]
        ),
        "large: revision": ("GET", "revisions?id=large", None),
        "large: patch": sent("bulk_docs", {"Commands": [returned]}),
        "large: JSON Patch": sent("json-patch?id=large", {"Operations": [added]}, "PATCH"),
        "large: query": query("from Lists where Lines[].Count = 5"),
        "large: projection": query("from Lists select Lines[].Count"),
        "large: projection by a script": query("from Lists as l select { Counts: l.Lines.map(line => line.Count) }"),
        "large: arguments of a patch": sent("docs?id=watched", {"Patch": {**PATCH, "Values": large}}, "PATCH"),
        "huge value: argument of a script": sent("bulk_docs", {"Commands": [argument]}),
        "huge value: of a JSON Patch": sent("bulk_docs", {"Commands": [operation]}),
        "huge value: made by a script": sent("docs?id=made", {"Patch": PATCH, "PatchIfMissing": making}, "PATCH"),
        "large: parameters of a query": query("from People limit 1", large=large),
    } | {
        f"large: an entry for each line, in {language}": sent(
            "admin/indexes", {"Indexes": [{"Name": f"Lines/{language[0]}", "Maps": [text]}]}, "PUT"
        )
        for language, text in maps.items()
    }


def succeed(server: Pynori, request: Request) -> None:
    """Also waits for the indexes, whose work belongs to the request."""
    assert status_of(server.url, request) < 300, request[:2]
    while any(each["IsStale"] for each in server.call("GET", "/databases/Shop/stats", b"")["Indexes"]):
        time.sleep(0.02)


def run(server: Pynori, documents: int, words: list[str]) -> None:
    lines = [{"Person": f"people/{number}", "Count": number} for number in range(230_000)]
    large = {"Lines": lines, "@metadata": {"@collection": "Lists"}}
    server.call("PUT", WATCHED, {})
    server.call("POST", "/databases/Shop/admin/revisions/config", {"Collections": {"Lists": {}}})
    server.call("PUT", "/databases/Shop/docs?id=large", large)
    load(server, people(documents))
    ask(server, QUERIES["index of three fields"])
    for name, request in (over_many() | over_large(large)).items():
        if any(word in name for word in words):
            seconds, _, waited_ms = measured(server, partial(succeed, server, request))
            print(f"| {name} | {seconds:.1f} s | {waited_ms:.0f} ms |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", default=[""])
    parser.add_argument("--documents", type=int, default=1_000_000)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        server = Pynori(Path(folder), "--log-level=warn")
        try:
            run(server, given.documents, given.words)
        finally:
            server.close()


if __name__ == "__main__":
    main()
