"""What sessions of the official clients do, and the requests that the Python client sends for it.

Each workload is a function of a session and some random cities. `recorded` runs it against a server and keeps its last
request, with the client's own headers. The Node and .NET clients differ in patches, which they send as scripts, and in
projections, which LINQ turns into JavaScript; those have rows of their own.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from typing import Any
from unittest import mock

import requests
from ravendb import DocumentStore
from ravendb.documents.commands.batches import PatchCommandData
from ravendb.documents.operations.patch import PatchRequest
from ravendb.documents.session.misc import OrderingType
from replay import http_request

Place = dict[str, Any]
Workload = Callable[[Any, list[Place]], object]
CITIES_DRAWN = 5
POINT = "spatial.point(lat, lng)"


def key(place: Place) -> str:
    return f"cities/{place['number']}"


def word(place: Place) -> str:
    return str(place["name"].split()[0])


def cities(session: Any) -> Any:
    return session.query_collection("Cities", dict)


def raw(session: Any, text: str, *values: object) -> Any:
    query = session.advanced.raw_query(text, dict)
    for index, value in enumerate(values):
        query = query.add_parameter(f"p{index}", value)
    return query


def in_country(session: Any, place: Place) -> Any:
    return cities(session).where_equals("country", place["country"])


def load_lazily(session: Any, places: list[Place]) -> None:
    for place in places[:2]:
        session.advanced.lazily.load(key(place), dict)
    session.advanced.eagerly.execute_all_pending_lazy_operations()


def query_lazily(session: Any, places: list[Place]) -> None:
    cities(session).where_equals("number", places[0]["number"]).lazily()
    in_country(session, places[1]).count_lazily()
    session.advanced.eagerly.execute_all_pending_lazy_operations()


def saving(change: Workload) -> Workload:
    return lambda session, places: (change(session, places), session.save_changes())


def store(session: Any, places: list[Place], count: int = CITIES_DRAWN) -> None:
    """Other values for the indexed fields, so that the indexes have work to do."""
    for place, other in zip(places[:count], [*places[1:], places[0]], strict=False):
        changed = place | {name: other[name] for name in ("name", "lat", "lng")}
        session.store(changed, key(place))
        session.advanced.get_metadata_for(changed)["@collection"] = "Cities"


def store_one(session: Any, places: list[Place]) -> None:
    store(session, places, 1)


def patch_by(script: str) -> Workload:
    def patch(session: Any, places: list[Place]) -> None:
        request = PatchRequest(script=script, values={"val_0": places[1]["number"]})
        session.advanced.defer(PatchCommandData(key(places[0]), None, request, None))

    return saving(patch)


def store_and_count(session: Any, places: list[Place]) -> None:
    store_one(session, places)
    session.counters_for(key(places[0])).increment("visits")


def store_and_wait(session: Any, places: list[Place]) -> None:
    session.advanced.wait_for_indexes_after_save_changes()
    store_one(session, places)


def append(session: Any, places: list[Place]) -> None:
    timestamp = datetime(2025, 1, 1) + timedelta(minutes=places[1]["number"])
    session.time_series_for(key(places[0]), "temperature").append_single(timestamp, places[1]["lat"])


def load_or_save(session: Any, places: list[Place]) -> object:
    return session.load(key(places[0])) if places[2]["number"] % 2 else saving(store_one)(session, places)


# fmt: off
READS: dict[str, Workload] = {
    "load": lambda s, p: s.load(key(p[0])),
    "load, five ids": lambda s, p: s.load([key(each) for each in p]),
    "load with an include": lambda s, p: s.include("near").load(key(p[0]), dict),
    "load with a counter": lambda s, p: s.load(key(p[0]), dict, lambda more: more.include_counter("visits")),
    "load, page of 25 by prefix": lambda s, p: s.load_starting_with(key(p[0])[:10], dict, page_size=25),
    "load, two lazily": load_lazily,
    "exists": lambda s, p: s.advanced.exists(key(p[0])),
    "counter, get": lambda s, p: s.counters_for(key(p[0])).get("visits"),
    "query by a parameter": lambda s, p: list(cities(s).where_equals("number", p[0]["number"])),
    "query with values in its text": lambda s, p: list(raw(s, f"from Cities where number = {p[0]['number']}")),
    "query, count": lambda s, p: in_country(s, p[0]).count(),
    "query, two lazily": query_lazily,
    "query with `!=`": lambda s, p: list(in_country(s, p[0]).where_not_equals("admin1", p[0]["admin1"]).take(10)),
    "query, a range alone": lambda s, p: list(cities(s).where_between("lat", p[0]["lat"], p[0]["lat"] + 1).take(10)),
    "query by prefix": lambda s, p: list(cities(s).where_starts_with("name", p[0]["name"][:3]).take(10)),
    "query with `or`": lambda s, p: list(
        cities(s).where_equals("name", p[0]["name"]).or_else().where_equals("number", p[1]["number"]).take(10)),
    "query, two orders, second page": lambda s, p: list(
        in_country(s, p[0]).order_by("admin1").order_by_descending("lat", OrderingType.FLOAT).skip(10).take(10)),
    "query, a word and a condition": lambda s, p: list(
        in_country(s, p[0]).and_also().search("name", word(p[0])).take(10)),
    "query within a circle": lambda s, p: list(raw(
        s, f"from Cities where spatial.within({POINT}, spatial.circle($p0, $p1, $p2)) limit 10",
        20, p[0]["lat"], p[0]["lng"])),
    "query with an include": lambda s, p: list(cities(s).where_equals("number", p[0]["number"]).include("near")),
    "query, selected fields": lambda s, p: list(in_country(s, p[0]).select_fields(dict, "name", "lat").take(10)),
    "query, script projection": lambda s, p: list(raw(
        s, "from Cities as c where c.number = $p0 select { Label: c.name + ', ' + c.country, North: c.lat > 0 }",
        p[0]["number"])),
    "query, fields of a loaded document": lambda s, p: list(raw(
        s, "from Cities as c where c.number = $p0 load c.near as n select { Name: c.name, Near: n.name }",
        p[0]["number"])),
    "query, distinct": lambda s, p: list(raw(s, "from Cities where name = $p0 select distinct country", p[0]["name"])),
    "query by five ids": lambda s, p: list(raw(s, "from Cities where id() in ($p0)", [key(each) for each in p])),
    "query, boosted words": lambda s, p: list(raw(
        s, "from Cities where boost(search(name, $p0), 3) or search(name, $p1) limit 10", word(p[0]), word(p[1]))),
    "facet under a condition": lambda s, p: raw(
        s, "from index 'Cities/Regions' where country = $p0 select facet(admin1)", p[0]["country"],
    ).execute_aggregation(),
}
WRITES: dict[str, Workload] = {
    "save, one indexed document": saving(store_one),
    "save, five indexed documents": saving(store),
    "half loads, half saves": load_or_save,
    "patch one field, JSON patch": saving(lambda s, p: s.advanced.patch(key(p[0]), "rank", p[1]["number"])),
    "patch one field, script": patch_by("this.rank = args.val_0;"),
    "patch, increment": patch_by("this.total = this.total ? this.total + args.val_0 : args.val_0;"),
    "patch, add to an array and remove": patch_by(
        "this.tags = this.tags || [0];\nthis.tags.push(args.val_0);\nthis.tags.splice(0, 1);"),
    "save with a counter": saving(store_and_count),
    "save, waiting for indexes": saving(store_and_wait),
    "time series, append": saving(append),
    "counter, increment": saving(lambda s, p: s.counters_for(key(p[0])).increment("visits")),
}
# fmt: on


def recorded(url: str, database: str, workload: Workload, places: list[Place], count: int) -> list[bytes]:
    """The last request of each of `count` sessions."""
    dice, found = random.Random(5), []
    with DocumentStore(url, database) as client, listening() as sent:
        client.conventions.max_http_cache_size = 0
        client.initialize()
        for _ in range(count):
            with client.open_session() as session:
                workload(session, [dict(each) for each in dice.sample(places, CITIES_DRAWN)])
            request = next(each for each in reversed(sent) if "topology" not in each.path_url)
            headers = {name: value for name, value in request.headers.items() if name != "If-None-Match"}
            body = request.body.encode() if isinstance(request.body, str) else request.body or b""
            found.append(http_request(str(request.method), request.path_url, headers, body))
    return found


@contextlib.contextmanager
def listening() -> Iterator[list[requests.PreparedRequest]]:
    sent: list[requests.PreparedRequest] = []
    send = requests.Session.send

    def keep(session: requests.Session, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        sent.append(request)
        return send(session, request, **options)

    with mock.patch.object(requests.Session, "send", keep):
        yield sent
