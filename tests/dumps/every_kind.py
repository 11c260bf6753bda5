"""Fills a database with every kind that a dump holds, from a seed, and reads all of it for a comparison.

It stays within what RavenDB allows without a licence.
"""

from __future__ import annotations

import json
import random
from datetime import datetime, timedelta
from typing import Any

from tests.dumps.remote import CONFIGURED, Remote, document, dump_of

ODD = r'{"n":[12.50,1.5E-7,-0.0,123456789012345678901234567890],"t":"ü😀\"\\\n],{","o":{"a":1}}'
REVISED = ("people/1", "people/2", "people/gone")
TAGS = (None, None, "a", 'say "ü"\\\n', "x" * 200, *map(str, range(200)))
INDEXES = (
    {"Name": "People/ByName", "Maps": ["from p in docs.People select new { p.name }"], "Priority": "High",
     "Fields": {"name": {"Indexing": "Search", "Storage": "Yes"}}},
    {"Name": "Things/Script", "Maps": ["map('Things', t => ({ name: t.name }))"], "LockMode": "LockedIgnore"},
    {"Name": "Things/Count", "Maps": ["from t in docs.Things select new { t.size, n = 1 }"],
     "Reduce": "from r in results group r by r.size into g select new { size = g.Key, n = g.Sum(x => x.n) }",
     "OutputReduceToCollection": "Sizes"},
)  # fmt: skip


def moment(ms: int) -> str:
    return f"{datetime(2020, 1, 1) + timedelta(milliseconds=ms):%Y-%m-%dT%H:%M:%S.%f}0Z"


def put(id: str, collection: str = "Things", **fields: Any) -> Any:
    return {"Type": "PUT", "Id": id, "Document": document(id, collection, **fields)}


def counters(id: str, **deltas: int) -> Any:
    operations = [{"Type": "Increment", "CounterName": name, "Delta": delta} for name, delta in deltas.items()]
    return {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": operations}}


def series(id: str, name: str, entries: list[Any]) -> Any:
    kind, field = ("TimeSeriesWithIncrements", "Increments") if "INC:" in name else ("TimeSeries", "Appends")
    given = [{"Timestamp": moment(ms), "Values": values, "Tag": tag} for ms, values, tag in entries]
    return {"Type": kind, "Id": id, "TimeSeries": {"Name": name, field: given}}


def conflict(id: str, *names: str | None) -> list[Any]:
    return [
        {"Id": id, "Collection": "Things", "Flags": "None", "ChangeVector": f"{tag}:{len(id)}-{tag * 21}A",
         "Etag": 1, "LastModified": moment(0),
         "Doc": name and {"name": name, "@metadata": {"@collection": "Things"}}}
        for tag, name in zip("XYZ", names, strict=False)
    ]  # fmt: skip


def random_entries(dice: random.Random, count: int, widths: range) -> list[Any]:
    entries, ms, step = [], 0, 1_000
    for _ in range(count):
        step = max(
            1, step % 100_000 + dice.choice([0, 0, 1, 63, 64, 65, 256, 257, 2_048, 2_049, 10**5]) * dice.choice([1, -1])
        )
        ms += dice.randrange(2**32) if dice.random() < 0.02 else step
        values = [dice.choice([0, 1, 1.5, -7, dice.randrange(99), dice.random()]) for _ in range(dice.choice(widths))]
        entries.append((ms, values, dice.choice(TAGS[: dice.choice([2, 4, 300])])))
    return entries


def fill(db: Remote, seed: int) -> None:
    dice = random.Random(seed)
    rule = {"MinimumRevisionsToKeep": 2, "MinimumRevisionAgeToKeep": "30.00:00:00"}
    db.call("POST", "admin/revisions/config", json={"Collections": {"People": rule}})
    db.call("POST", "admin/expiration/config", json={"Disabled": False, "DeleteFrequencyInSec": 200_000})
    solver = {"ResolveToLatest": False, "ResolveByCollection": {"People": {"Script": "return docs[0];"}}}
    db.http.post(f"{db.url}/admin/replication/conflicts/solver?name={db.name}", json=solver).raise_for_status()
    db.batch(*(put(f"Things/{number}", size=number % 3) for number in range(50)), put("numbered|"))
    db.call("PUT", "docs?id=Ödd one", data=ODD.encode())
    db.get("hilo/next", tag="things")
    for age in range(3):
        db.batch(*(put(id, "People", age=age) for id in REVISED))
        db.call("PUT", "attachments?id=people/1&name=Photo&contentType=image/png", data=dice.randbytes(100))
    db.call("DELETE", "docs?id=people/gone")
    for name, data in (
        ("large", dice.randbytes(1_200_000)),
        ("empty", b""),
        ("twin", b'"},]'),
        ("Zwilling ü", b'"},]'),
    ):
        db.call("PUT", "attachments", params={"id": "things/1", "name": name}, data=data)
    db.batch(
        counters("things/2", **{f"Zähler{number}": dice.randrange(-(2**62), 2**62) for number in range(40)}),
        counters("people/2", visits=3),
        series("things/3", "Plain", random_entries(dice, 600, range(1, 2))),
        series("things/3", "Ragged", random_entries(dice, 600, range(1, 5))),
        series("things/3", "Wide", random_entries(dice, 20, range(30, 31))),
        series("things/3", "Flat", [(ms * 1_000, [1], None) for ms in range(5_000)]),
    )
    for _ in range(3):
        db.batch(series("things/4", "INC:Votes", [(ms, [dice.randint(-9, 9), 2], None) for ms in range(9)]))
    for name in ("Plain", "Ragged"):
        times = [each[0] for each in db.entries("things/3", name)]
        ranges = [{"From": times[start], "To": times[start + 3]} for start in range(5, 500, 40)]
        db.call("POST", "timeseries?docId=things/3", json={"Name": name, "Deletes": ranges})
    for key, value in (
        ("Émail", {"Object": [1, None]}),
        ("due", {"Object": 1, "@metadata": {"@expires": moment(3 * 10**12)}}),
    ):
        db.call("PUT", f"cmpxchg?key={key}&index=0", json=value)
    db.call("PUT", "admin/indexes", json={"Indexes": INDEXES})
    for query in ("from Things where size = 1", "from People group by name select sum(age), count()"):
        db.call("POST", "queries", json={"Query": query})
    db.load(dump_of(Conflicts=conflict("disputed", "one", "other") + conflict("half-gone", None, "kept")))


def change(db: Remote) -> None:
    """Changes and deletions of every kind, for an incremental dump."""
    for path in ("docs?id=things/7", "docs?id=things/8", "docs?id=people/2", "attachments?id=things/1&name=twin"):
        db.call("DELETE", path)
    db.call("DELETE", f"cmpxchg?key=due&index={db.get('cmpxchg', key='due')['Results'][0]['Index']}")
    db.call("PUT", "attachments?id=things/1&name=empty", data=b"filled")
    removal = counters("things/2", Zähler1=0, Zähler2=5)
    removal["Counters"]["Operations"][0]["Type"] = "Delete"
    db.batch(put("Things/8", "Others"), put("people/1", "People", age=9), put("disputed"), put("numbered|"), removal)
    db.batch(series("things/4", "INC:Votes", [(1, [5, 5], None)]), series("things/3", "Plain", [(1, [1], None)]))
    for name, ends in (("Wide", {}), ("Flat", {"From": moment(5_000), "To": moment(90_000)})):
        db.call("POST", "timeseries?docId=things/3", json={"Name": name, "Deletes": [ends]})


def everything(db: Remote) -> dict[str, Any]:
    """Without what each server decides: flags, change vectors, and times of documents that carry something."""
    found, record = db.content(), db.record()
    found["revisions"] = {id: db.revisions(id) for id in REVISED}
    for each in found["revisions"]["people/1"]:
        if "@attachments" in each["@metadata"]:
            asked = {"Type": "Revision", "ChangeVector": each["@metadata"]["@change-vector"]}
            each["photo"] = db.call("POST", "attachments?id=people/1&name=photo", json=asked).content.hex()
    for each in [*found["documents"].values(), *(one for some in found["revisions"].values() for one in some)]:
        metadata = each["@metadata"]
        metadata["@flags"] = "DeleteRevision" in metadata.get("@flags", "")
        metadata.pop("@change-vector", None)
        for name in {"@attachments", "@counters", "@timeseries"} & metadata.keys():
            metadata[name] = sorted(json.dumps(one, sort_keys=True) for one in metadata[name])
            metadata.pop("@last-modified", None)
    inner = "from Ragged group by 100 years select first(), last(), min(), max(), count()"
    query = f"from Things where id() = 'things/3' select timeseries({inner})"
    (summary,) = db.call("POST", "queries", json={"Query": query}).json()["Results"][0]["Results"]
    found["summary"] = {name: summary[name] for name in ("First", "Last", "Min", "Max", "Count")}
    found["indexes"] = {
        each["Name"]: None
        if "Auto" in each["Type"]
        else [each[name] for name in ("Maps", "Reduce", "Priority", "LockMode", "OutputReduceToCollection")]
        + [(name, field["Indexing"], field["Storage"]) for name, field in each["Fields"].items()]
        for each in db.get("indexes")["Results"]
    }
    found["record"] = {name: record[name] for name in CONFIGURED}
    found["record"]["Script"] = record["ConflictSolverConfig"]["ResolveByCollection"]["People"]["Script"]
    return found
