"""A sample database in the shape of the shop that the examples in RavenDB's documentation query.

It has that shop's collections, ids, fields, years and indexes. The values are invented, by the generator of
`trading_house.py`.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from html import escape

import msgspec

from pynori.documents.attachments import put_attachment
from pynori.documents.revisions import force_revision
from pynori.documents.uploads import Upload
from pynori.letters import to_lower
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sample import words
from pynori.server.sample.trading_house import PICTURE, SEED, Document, SampleMaker, check_empty, entry, id_of

COUNTS = {
    "Categories": 8, "Companies": 91, "Employees": 9, "Orders": 830, "Products": 77, "Regions": 4, "Shippers": 3,
    "Suppliers": 29,
}  # fmt: skip
REGIONS = ("Eastern", "Western", "Northern", "Southern")
TERRITORIES = [
    {"Code": f"{number * 1_301:05d}", "Name": name, "Area": area}
    for number, (name, _, area, _, _) in enumerate(words.CITIES, 1)
]
SAMPLE_ONLY_FIELDS = frozenset(("Tags", "PaymentDays", "Notes", "Email", "Languages", "CityId"))
# By collection: the name of the attachment, and the text that its picture shows.
PICTURES = {"Categories": ("image.svg", "{Name}"), "Employees": ("photo.svg", "{FirstName} {LastName}")}

_TOTAL = "Total = o.Lines.Sum(line => line.PricePerUnit * line.Quantity * (1 - line.Discount))"
INDEXES: tuple[Document, ...] = (
    {"Name": "Orders/Totals", "Maps": [f"docs.Orders.Select(o => new {{ o.Company, o.Employee, {_TOTAL} }})"]},
    {
        "Name": "Orders/ByCompany",
        "Maps": [f"docs.Orders.Select(o => new {{ o.Company, Count = 1, {_TOTAL} }})"],
        "Reduce": "results.GroupBy(r => r.Company)"
        ".Select(g => new { Company = g.Key, Count = g.Sum(r => r.Count), Total = g.Sum(r => r.Total) })",
    },
    {
        "Name": "Orders/ByShipment/Location",
        "Maps": [
            "from o in docs.Orders let place = o.ShipTo.Location where place != null select new "
            "{ o.Company, o.Employee, ShipmentLocation = CreateSpatialField(place.Latitude, place.Longitude) }"
        ],
    },
    {
        "Name": "Product/Search",
        "Maps": ["docs.Products.Select(p => new { p.Category, p.Name, p.PricePerUnit, p.Supplier })"],
        "Fields": {"Name": {"Indexing": "Search", "Suggestions": True, "TermVector": "Yes"}},
    },
)


async def load_shop(
    opened: OpenDatabase, with_indexes: bool, with_pictures: bool = False, with_revisions: bool = False
) -> None:
    """Write the documents in one transaction. Raises: OperationFailed when the database has documents."""
    database = opened.database
    await check_empty(database)
    batch = database.batch()
    for id, document in ShopMaker(SEED).documents():
        collection = document["@metadata"]["@collection"]
        # An order that was shipped has a revision from before that.
        is_revised = with_revisions and collection == "Orders"
        versions = [document | {"ShippedAt": None}, document] if is_revised and document["ShippedAt"] else [document]
        for version in versions:
            batch.put(id, msgspec.json.encode(version), "" if version is versions[0] else None)
            if is_revised:
                force_revision(id).add(batch)
        if with_pictures and collection in PICTURES:
            name, label = PICTURES[collection]
            picture = PICTURE.format(escape(label.format_map(document)))
            put_attachment(id, name, "image/svg+xml", Upload.of(picture.encode())).add(batch)
    await database.submit(batch)
    if with_indexes and (
        missing := [definition for definition in INDEXES if opened.indexes.get(definition["Name"]) is None]
    ):
        await opened.indexes.put(*missing)


class ShopMaker(SampleMaker):
    """Makes the documents of the sample database in the shape of that shop."""

    counts = COUNTS
    first_order = date(1996, 6, 10)

    def documents(self) -> Iterator[tuple[str, Document]]:
        for collection, count in COUNTS.items():  # the ids that clients make begin behind those of the shop
            yield f"Raven/Hilo/{to_lower(collection)}", {"Max": count, "@metadata": {"@collection": "@hilo"}}
        for number, name in enumerate(words.CARRIERS[: COUNTS["Shippers"]], 1):
            yield entry("Shippers", number, {"Name": name, "Phone": self._phone()})
        for number, name in enumerate(REGIONS, 1):
            yield entry("Regions", number, {"Name": name, "Territories": TERRITORIES[number - 1 :: len(REGIONS)]})
        for id, document in super().documents():
            if document["@metadata"]["@collection"] in COUNTS:
                yield id, document

    def _supplier(self, number: int) -> Document:
        return _in_shop_shape(super()._supplier(number), Fax=self._phone())

    def _product(self, number: int) -> Document:
        return _in_shop_shape(super()._product(number), UnitsOnOrder=self._rand.between(0, 8) * 10)

    def _company(self, number: int) -> Document:
        return _in_shop_shape(super()._company(number), Fax=self._phone())

    def _employee(self, number: int) -> Document:
        employee = super()._employee(number)
        return _in_shop_shape(
            employee,
            HomePhone=self._phone(),
            Extension=str(400 + number),
            Notes=[f"{employee['FirstName']} is fluent in {' and '.join(employee['Languages'])}."],
            Territories=[territory["Code"] for territory in TERRITORIES[number - 1 :: COUNTS["Employees"]]],
        )

    def _order(self, number: int) -> Document:
        return _in_shop_shape(
            super()._order(number),
            Employee=id_of("Employees", self._rand.between(1, COUNTS["Employees"])),
            ShipVia=id_of("Shippers", self._rand.between(1, COUNTS["Shippers"])),
        )

    def _address(self) -> Document:
        return _in_shop_shape(super()._address())


def _in_shop_shape(document: Document, **more: object) -> Document:
    """Return a document without the fields that the shop lacks, and with some `more` that it has."""
    return {name: value for name, value in document.items() if name not in SAMPLE_ONLY_FIELDS} | more
