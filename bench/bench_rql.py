"""The RQL parser on queries as clients send them. Goal: a typical query is parsed in under 60 µs."""

import pytest

from pynori.rql.format import format_query
from pynori.rql.parser import parse, parse_text

QUERIES = {
    "collection": "from Users",
    "equality": "from 'Users' where name = $p0",
    "builder": "from 'Orders' where company = $p0 and (freight >= $p1 or exists(shippedAt)) order by orderedAt desc, "
    "freight as double limit $p2, $p3",
    "full text": "from index 'Articles/Search' where search(title, $p0) and boost(search(body, $p1, and), 2) "
    "order by score() include highlight(title,128,2,$p2)",
    "grouping": "from Orders group by lines[].product, company select key() as product, sum(total) as total, "
    "count() as count order by total as double desc limit 10",
    "facets": "from index 'Cameras/ByCost' where cost > $p0 select facet(manufacturer), "
    "facet(cost < $p1, cost >= $p1 and cost < $p2, cost >= $p2, sum(cost), avg(megapixels)) as byCost",
    "projection": "declare function full(u) { return `${u.firstName} ${u.lastName}`; } from Users as u "
    "where u.age between $p0 and $p1 load u.company as c select { name: full(u), company: c.name, age: u.age / 2 }",
    "spatial": "from Places where spatial.within(spatial.point(lat, lng), spatial.circle($p0, $p1, $p2, 'Kilometers')) "
    "order by spatial.distance(spatial.point(lat, lng), spatial.point($p1, $p2)) limit 10",
    "time series": "from Users as u where age < $p0 select timeseries(from u.HeartRate between $p1 and $p2 "
    "where Tag = 'watches/fitbit' group by '1 month' select min(), max(), avg()) as rates",
    "1000 in": "from Users where id() in (" + ", ".join(f"'users/{n}'" for n in range(1000)) + ")",
}


@pytest.mark.parametrize("name", QUERIES)
def test_parse(measure, name: str) -> None:
    measure(lambda: parse_text(QUERIES[name]))


def test_parse_from_the_cache(measure) -> None:
    measure(lambda: parse(QUERIES["builder"]))


def test_format(measure) -> None:
    trees = [parse_text(text) for text in QUERIES.values()]
    measure(lambda: [format_query(tree) for tree in trees], len(trees))
