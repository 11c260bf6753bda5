"""Indexes over the sample database, and a query of every kind. Each query has one right result, in one order."""

PARAMETERS = {"company": "companies/7-A", "country": "Spain", "least": 100, "word": "tea", "near": [3, 40]}
POINT = "spatial.point(Address.Location.Latitude, Address.Location.Longitude)"
BY_COUNTRY = "group r by r.Country into g select new { Country = g.Key, Count = g.Sum(x => x.Count) }"

# In a map, @ stands for a number that changes the definition but not the entries.
INDEXES = {
    "Products/Words": {
        "Maps": [
            "from p in docs.Products where p.UnitsInStock < @ select new "
            '{ p.Name, p.PricePerUnit, Category = LoadDocument(p.Category, "Categories").Name }'
        ],
        "Fields": {"Name": {"Indexing": "Search", "Storage": "Yes", "TermVector": "Yes", "Suggestions": True}},
    },
    "Companies/Stems": {
        "Maps": ["from c in docs.Companies where c.PaymentDays < @ select new { c.Notes }"],
        "Fields": {"Notes": {"Indexing": "Search", "Analyzer": "SnowballAnalyzer"}},
    },
    "Orders/ByCountry": {
        "Maps": ["from o in docs.Orders where o.Freight < @ select new { o.ShipTo.Country, Count = 1 }"],
        "Reduce": f"from r in results {BY_COUNTRY}",
    },
    "Companies/Scripted": {
        "Maps": ["map('Companies', c => c.PaymentDays < @ ? { Initial: c.Name[0], Days: c.PaymentDays } : null)"],
    },
}

QUERIES = {
    "collection": "from Categories",
    "ids": "from Orders where id() in ('orders/1-A', 'orders/9-A')",
    "id prefix": "from Orders where startsWith(id(), 'orders/10') limit 5",
    "equality": "from Orders where Company = $company order by id()",
    "range and order": "from Orders where Freight > $least order by Freight desc, id() limit 3, 10",
    "count": "from Orders where ShipTo.Country = $country and Freight > 20 limit 0",
    "negation and list": "from Companies where Address.Country in ('UK', $country) and PaymentDays != 30 order by id()",
    "array items": "from Orders where Lines[].Product = 'products/70-A' order by id() limit 5",
    "regular expression": "from Products where regex(Name, '^river .*a') order by id()",
    "regular expression of a script": r"from Products where regex(Name, '\\briver\\b(?= )') order by id()",
    "search": "from Products where search(Name, $word) order by score(), id()",
    "fuzzy": "from Products where fuzzy(Name = 'river rooibus', 0.7) order by id()",
    "highlight": "from Companies where search(Notes, 'delivers') order by id() include highlight(Notes, 35, 1) limit 4",
    "suggestion": "from Companies select suggest(Address.Country, 'germny')",
    "facets": "from Orders where Freight > $least select facet(ShipVia), facet(Freight < 120, Freight >= 120)",
    "circle": f"from Companies where spatial.within({POINT}, spatial.circle(900, 48, 8)) order by id() limit 5",
    "vectors": "from Readings where vector.search(Position, $near, 0, 3)",
    "grouping": "from Orders group by ShipVia order by ShipVia select key(), count(), sum(Lines[].Quantity)",
    "distinct": "from Companies order by Address.Country select distinct Address.Country",
    "fields": "from Orders where Company = $company order by id() select id(), Freight, Lines[].Product as Products",
    "includes": "from Orders where Company = $company order by id() include Company, Lines[].Product limit 3",
    "filter": "from Companies as c filter c.Name.length > 18 and c.PaymentDays = 30 limit 4",
    "simple script": "from Orders as o where o.Company = $company order by id() select { Double: o.Freight * 2 }",
    "script with load": (
        "from Orders as o where o.Company = $company order by id() load o.Company as c "
        "select { Name: c.Name, Sum: o.Lines.reduce((a, l) => a + l.PricePerUnit * l.Quantity, 0) }"
    ),
    "declared function": (
        "declare function total(order) { var sum = 0; for (var line of order.Lines) sum += line.Quantity; return sum }"
        "from Orders as o select { Company: load(o.Company).Name, Total: total(o) } limit 5"
    ),
    "counters": "from Readings as r select counter(r, 'views') include counters('views') limit 2",
    "time series": "from Readings select timeseries(from Heat group by '1 hour' select min(), max()) limit 2",
    "compare-exchange value": "from Readings as r select { Limit: cmpxchg('limit') } limit 1",
    "static index": "from index 'Products/Words' where search(Name, $word) order by id() select Name",
    "stemmed words": "from index 'Companies/Stems' where search(Notes, 'delivering') order by id() limit 5",
    "similar documents": "from index 'Products/Words' where moreLikeThis(id() = 'products/1-A') order by id()",
    "map-reduce index": "from index 'Orders/ByCountry' order by Count as long desc, Country limit 5",
    "JavaScript index": "from index 'Companies/Scripted' where Days > 30 order by Initial, id() limit 5",
}


def index_definition(name, version):
    """Return a definition that differs for each version, and always gives the same entries."""
    maps = [text.replace("@", str(1_000 + version)) for text in INDEXES[name]["Maps"]]
    return INDEXES[name] | {"Name": name, "Maps": maps}


def parameters_of(text):
    return {name: value for name, value in PARAMETERS.items() if f"${name}" in text}
