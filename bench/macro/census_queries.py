"""The rows of the census for RQL: every clause and function, or the reason why it has no row.

A parameter such as `$customer` is the value of that name in a `Draw`.
"""

from __future__ import annotations

from dataclasses import replace

from census_rows import Row, query

ORDERS = "from index 'Orders/Search'"
PRODUCTS = "from index 'Products/Search'"
WORDS = "from index 'Products/Words'"
LOCATIONS = "from index 'Customers/ByLocation'"
SALES = "from index 'Sales/ByProduct'"
FEATURED = "from Products as p where id() = $featured"
POINT = "spatial.point(Address.Location.Latitude, Address.Location.Longitude)"
CIRCLE = "spatial.circle(100, $latitude, $longitude)"
LIKE_OPTIONS = '{"Fields": ["Description"], "MinimumTermFrequency": 1}'
LOOP = (
    "declare function summary(o) { var total = 0, items = 0;"
    " for (var i = 0; i < o.Lines.length; i++) { total += o.Lines[i].Price * o.Lines[i].Quantity;"
    " items += o.Lines[i].Quantity; } return { Number: o.Number, Total: total, Items: items }; }"
)

# fmt: off
CONDITIONS = {
    "query, six orders": query(f"{ORDERS} where Customer = $customer"),
    "query, six small documents": query("from Events where Customer = $customer"),
    "query, 140 orders": query(f"{ORDERS} where Store = $store"),
    "query, count": replace(
        query(f"{ORDERS} where Status = $status and Country = $country limit 0, 0"), may_be_empty=True),
    "query, one order by a number": query("from Orders where Number = $number"),
    "query by id": query("from Orders where id() = $order"),
    "query by ten ids": query("from Orders where id() in ($order_x10)"),
    "query by a prefix of ids": query("from Orders where startsWith(id(), $order_prefix) limit 10"),
    "query of all documents": query("from @all_docs where startsWith(id(), $order_prefix) limit 10"),
    "query of a JavaScript index": query("from index 'Customers/ByCity' where City = $city limit 10"),
    "query of a nested field": query("from Orders where ShipTo.City = $city limit 10"),
    "query of a field in an array": query("from Orders where Lines[].Product = $product limit 10"),
    "query with `!=`": query(f"{ORDERS} where Store = $store and Status != $status limit 10"),
    "query with `or`": query(f"{ORDERS} where Customer = $customer or Products = $product limit 10"),
    "query with `not`": query(f"{ORDERS} where Store = $store and not (Status = $status or Total > $total) limit 10"),
    "query with `in`": query(f"{ORDERS} where Customer in ($customer_x20) limit 10"),
    "query with `all in`": query("from Orders where Tags all in ($tag, $tag2) limit 10"),
    "query with `between`": query(f"{ORDERS} where Total between $total and $higher_total limit 10"),
    "query of a range of dates": query(
        f"{ORDERS} where OrderedAt >= $ordered_at and OrderedAt < $day_after_order limit 10"),
    "query of an open range": query(f"{ORDERS} where Total > $total limit 10"),
    "exists()": query("from Customers where exists(Phone) and Age > $amount limit 10"),
    "startsWith()": query("from Customers where startsWith(Email, $email_prefix) limit 10"),
    "endsWith()": query("from Customers where endsWith(Email, $email_suffix) limit 10"),
    "exact()": query("from Customers where exact(Address.City = $city) limit 10"),
    "regex()": query("from Customers where regex(Email, $pattern) limit 10"),
    "intersect()": query(f"{PRODUCTS} where intersect(Category = $category, Tags = $tag) limit 10"),
    "when()": query(f"{ORDERS} where Store = $store and when($total > 0, Total > $total) limit 10"),
    "now()": query(f"{ORDERS} where Store = $store and OrderedAt < now() limit 10"),
    "today()": query(f"{ORDERS} where Store = $store and OrderedAt < today() limit 10"),
    "cmpxchg() in where": query(f"{ORDERS} where Customer = cmpxchg($email)"),
}
TEXT = {
    "search, one word": query(f"{WORDS} where search(Description, $word) limit 10"),
    "search, both words": query(f"{WORDS} where search(Description, $words, and) limit 10"),
    "search, a phrase": query(f"{WORDS} where search(Description, $phrase) limit 10"),
    "search, a prefix": query(f"{WORDS} where search(Description, $word_prefix) limit 10"),
    "search, boosted and by score": query(
        f"{WORDS} where boost(search(Name, $words), 5) or search(Description, $words) order by score() limit 10"),
    "search with highlighting": query(
        f"{PRODUCTS} where search(Description, $word) include highlight(Description, 100, 2) limit 10"),
    "search with explanations": query(f"{PRODUCTS} where search(Description, $word) include explanations() limit 10"),
    "lucene()": query(f"{PRODUCTS} where lucene(Description, $lucene) limit 10"),
    "fuzzy()": query(f"{PRODUCTS} where fuzzy(Name = $misspelt, 0.7) limit 10"),
    "proximity()": query(f"{PRODUCTS} where proximity(search(Description, $words), 20) limit 10"),
    "moreLikeThis()": query(
        f"{PRODUCTS} where moreLikeThis(id() = $product, '{LIKE_OPTIONS}') limit 10", is_approximate=True),
    "suggest()": query(f"{PRODUCTS} select suggest(Name, $misspelt)", is_approximate=True),
}
LOCATIONS_AND_VECTORS = {
    "spatial.within(), a circle": query(f"{LOCATIONS} where spatial.within(Location, {CIRCLE}) limit 10"),
    "spatial.within(), a polygon": query(f"{LOCATIONS} where spatial.within(Location, spatial.wkt($polygon)) limit 10"),
    "spatial.intersects()": query(f"from Customers where spatial.intersects({POINT}, {CIRCLE}) limit 10"),
    "spatial.disjoint()": query(f"{LOCATIONS} where spatial.disjoint(Location, {CIRCLE}) limit 10"),
    "spatial.distance()": query(
        f"{LOCATIONS} where spatial.within(Location, {CIRCLE})"
        " order by spatial.distance(Location, spatial.point($latitude, $longitude)) limit 10"),
    "vector.search()": query("from Products where vector.search(Embedding, $vector) limit 10"),
    "vector.search(), exact and filtered": query(
        "from Products where Category = $category and exact(vector.search(Embedding, $vector)) limit 5",
        is_approximate=True),
    "vector.search(), 8 bits": query(
        "from Products where vector.search(embedding.f32_i8(Embedding), $vector) limit 10"),
    "vector.search(), like a document": query(
        "from Products where vector.search(Embedding, embedding.forDoc($product)) limit 10"),
}
ORDERS_AND_PAGES = {
    "order by a date": query(f"{ORDERS} where Status = $status order by OrderedAt desc limit 10"),
    "order by two fields": query(f"{ORDERS} where Country = $country order by Status, Total as double desc limit 10"),
    "order by an integer": query(f"{ORDERS} where Store = $store order by Number as long desc limit 10"),
    "order by a string": query("from Customers where Age > $amount order by LastName as string limit 10"),
    "order by alphaNumeric": query("from Products where Category = $category order by Sku as alphaNumeric limit 10"),
    "order by with nulls last": query("from Customers where Age > $amount order by Phone nulls last limit 10"),
    "order by random()": query(f"{ORDERS} where Country = $country order by random() limit 10"),
    "page 5,000 deep": query(f"{ORDERS} order by OrderedAt desc limit $deep, 10"),
    "page of a collection": query("from Orders limit $shallow, 25"),
    "page of a collection of small documents": query("from Events limit $shallow, 25"),
    "page of a collection, 5,000 deep": query("from Orders limit $deep, 10"),
    "filter on one field, 140 matches": query(f"{ORDERS} where Store = $store filter BillTo.Country = $country"),
    "filter of a collection, with a limit": query("from Events filter Value > $amount limit 10 filter_limit 500"),
    "filter by a function": query(
        "declare function isLarge(o, least) { return o.Lines.some(l => l.Quantity * l.Price > least * 45); }"
        f" {ORDERS} as o where o.Store = $store filter isLarge(o, $amount) limit 10"),
    "filter by a function that is not simple": query(
        "declare function isLarge(o, least) { return !!o.Lines.findLast(l => l.Quantity * l.Price > least * 45); }"
        f" {ORDERS} as o where o.Store = $store filter isLarge(o, $amount) limit 10"),
}
GROUPS = {
    "top ten of a map-reduce index": query(
        f"{SALES} where Quantity > $amount order by Revenue as double desc limit 10"),
    "one group of a map-reduce index": query(f"{SALES} where Product = $product"),
    "group by, one group": query(
        "from Orders group by Store where Store = $store select key() as Store, count() as Count, sum(Total) as Total"),
    "group by, the largest groups": query(
        "from Orders group by ShipTo.City as City order by count() as long desc"
        " select City, count() as Count limit $shallow, 10"),
    "group by an array": query(
        "from Products group by array(Tags) select key() as Tags, count() as Count limit $shallow, 10"),
    "facet of terms": query(f"{ORDERS} where Store = $store select facet(Status), facet(Country)"),
    "facet of all documents": query(f"{PRODUCTS} select facet(Category), facet(Tags)"),
    "facet of ranges": query(
        f"{ORDERS} where Status = $status select facet(Total < 4000, Total between 4000 and 7000, Total > 7000)"),
    "facets with sums": query(
        f"{ORDERS} where Country = $country select facet(Status, sum(Total), avg(Freight)),"
        " facet(Total < 4000, Total between 4000 and 7000, Total > 7000, sum(Total))"),
    "facet with min() and max()": query(
        f"{PRODUCTS} where Tags = $tag select facet(Category, min(Price), max(Price))"),
}
PROJECTIONS = {
    "select fields": query(f"{ORDERS} where Store = $store select id() as Id, Number, ShipTo.City as City limit 25"),
    "select stored fields": query(f"{ORDERS} where Store = $store select Status, Total limit 25"),
    "select from an array": query(f"{ORDERS} where Store = $store select Lines[].Product as Products limit 25"),
    "select distinct": query(f"{ORDERS} where Store = $store select distinct Status"),
    "select fields of a loaded document": query(
        f"{ORDERS} as o where o.Store = $store load o.Customer as c select o.Number, c.Email limit 10"),
    "select getMetadata()": query(
        f"{ORDERS} as o where o.Customer = $customer select o.Number, getMetadata(o) as Metadata"),
    "select counter()": query(f"{FEATURED} select p.Name, counter(p, 'Views') as Views"),
    "select counterRaw()": query(f"{FEATURED} select p.Name, counterRaw(p, 'Views') as Views"),
    "projection by an object literal": query(
        f"{ORDERS} as o where o.Store = $store"
        " select { Label: o.Status + ' ' + o.Number, Due: o.Total + o.Freight, Lines: o.Lines.length } limit 10"),
    "projection by a declared function with a loop": query(
        f"{LOOP} {ORDERS} as o where o.Store = $store select summary(o) limit 10"),
    "projection with load and reduce": query(
        f"{ORDERS} as o where o.Customer = $customer load o.Customer as c"
        " select { Name: c.FirstName + ' ' + c.LastName,"
        " Total: o.Lines.reduce((s, l) => s + l.Price * l.Quantity, 0) }"),
    "projection that loads in a script": query(
        "from Orders as o where id() = $order select { Names: o.Lines.map(l => load(l.Product).Name) }"),
    "projection with an array of loaded documents": query(
        "from Orders as o where id() = $order load o.Lines[].Product as products[]"
        " select { Names: products.map(p => p.Name) }"),
}
INCLUDES = {
    "include a document": query(f"{ORDERS} where Customer = $customer include Customer"),
    "include a dozen documents": query(f"{ORDERS} where Number = $number include Lines[].Product"),
    "include counters()": query("from Products where id() in ($featured_x10) include counters('Views')"),
    "include timeseries()": query("from Products where id() = $featured include timeseries('Prices', $start, $end)"),
    "include cmpxchg()": query("from Customers where Email = $email include cmpxchg('Email')"),
    "include revisions()": query("from Contracts where id() = $contract include revisions('2100-01-01T00:00:00Z')"),
    "include timings()": query(f"{ORDERS} where Customer = $customer include timings()"),
}
SERIES = {
    "time series grouped by hour": query(
        f"{FEATURED} select timeseries(from Prices group by '1 hour' select min(), max(), avg())"),
    "time series grouped by day and tag": query(
        f"{FEATURED} select timeseries(from Prices group by '1 day', tag select first(), last(), sum(), count())"),
    "time series query of a day": query(f"{FEATURED} select timeseries(from Prices between $start and $end)"),
    "time series query of the last hours": query(
        f"{FEATURED} select timeseries(from Prices last 6 hours scale 0.01 offset '02:00')"),
    "time series query with a condition": query(
        f"{FEATURED} select timeseries(from Prices between $start and $end where Values[0] < $amount)"),
    "time series query with loaded tags": query(
        "declare timeseries highest(p) { from p.Prices between $start and $end load Tag as c where c.Age > 30"
        f" group by '6 hours' select max() }} {FEATURED} select highest(p)"),
    "time series query with interpolation": query(
        f"{FEATURED} select timeseries(from Prices between $start and $end"
        " group by '4 minutes' with interpolation(linear) select avg())"),
    "time series query with a percentile": query(
        f"{FEATURED} select timeseries(from Prices group by '1 day' select percentile(90), stddev(), slope())"),
}
# fmt: on

ROWS: dict[str, Row] = (
    CONDITIONS | TEXT | LOCATIONS_AND_VECTORS | ORDERS_AND_PAGES | GROUPS | PROJECTIONS | INCLUDES | SERIES
)

NEEDS_MODEL = "It measures the embedding model, which is another one in each server."
SAME_SEARCH = "It differs from the rows of vector.search() only in the encoding of the numbers."
SPELLING = "It only names something, and changes no work."
ONLY_PYNORI = "RavenDB does not have it."
# The parts of RQL without a row, by the name of a function, or of a class or field in pynori/rql/ast.py.
REASONS = {
    "embedding.text()": NEEDS_MODEL,
    "embedding.text_i8()": NEEDS_MODEL,
    "embedding.text_i1()": NEEDS_MODEL,
    "embedding.f32()": SAME_SEARCH,
    "embedding.f32_i1()": SAME_SEARCH,
    "embedding.i8()": SAME_SEARCH,
    "embedding.i1()": SAME_SEARCH,
    "embedding.Raw()": SAME_SEARCH,
    "hybrid()": ONLY_PYNORI,
    "unaccented()": ONLY_PYNORI,
    "OrderKind.UNACCENTED": ONLY_PYNORI,
    "verbatim()": ONLY_PYNORI,
    "average()": "It is another name of avg().",
    "custom()": "A sorter is C# in RavenDB and JavaScript in Pynori, so no request works on both.",
    "spatial.contains()": "It needs documents with areas. It shares its search with spatial.intersects().",
    "Path.quoted": SPELLING,
    "Named": SPELLING,
    "TimeSeriesQuery.alias": SPELLING,
    "Source.revisions": "Only subscriptions have it, which subscriptions.py measures.",
}
