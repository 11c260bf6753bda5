"""Updates through a narrow class keep what wider documents hold, and give it to no other object."""

import copy
import random
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime
from decimal import Decimal
from functools import partial
from operator import attrgetter
from typing import Annotated, Any
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest
from pydantic.alias_generators import to_pascal

import pynori
from pynori import errors

CITIES = "abc"  # few, so that many objects are equal for the class
KEY = "orders/1"
Json = dict[str, Any]


@dataclass
class Address:
    city: str


@dataclass
class Order:
    ship: Address
    bill: Address
    stops: list[Address]
    done: list[Address]
    price: float
    cost: float
    count: int


class AddressModel(pydantic.BaseModel):
    city: str


class OrderModel(pydantic.BaseModel):
    ship: AddressModel
    bill: AddressModel
    stops: list[AddressModel]
    done: list[AddressModel]
    price: float
    cost: float
    count: int


KINDS = {"dataclass": (Order, Address), "pydantic": (OrderModel, AddressModel)}


def stored(db: pynori.Database, id: str = KEY) -> Json:
    document = msgspec.json.Decoder(float_hook=Decimal).decode(db.get_json(id))
    del document["@metadata"]
    return document


def wide_order(dice: random.Random) -> Json:
    def address() -> Json:
        return {"city": dice.choice(CITIES)} | ({"street": dice.randrange(10**9)} if dice.random() < 0.8 else {})

    lists = {name: [address() for _ in range(dice.randrange(6))] for name in ("stops", "done")}
    numbers = {name: Decimal(f"1234567890123456{dice.randrange(10)}.89") for name in ("price", "cost")}
    return {"ship": address(), "bill": address(), **lists, **numbers, "count": 0, "note": "wide"}


def random_update(dice: random.Random, P: Any, address: type, old: Json) -> tuple[dict[str, Any], Json]:
    """The values of an update, and the document after it."""
    city = dice.choice(CITIES)
    given, text = address(city=city), {"city": city}
    choices: list[list[tuple[str, Any, Any]]] = [[("count", P.count + 1, old["count"] + 1)]]
    for name, other in (("ship", "bill"), ("bill", "ship")):
        nested = [(f"{name}.city", city, old[name] | text)]
        whole = [(name, given, text), (name, text | {"junk": 1}, text), (name, P[other], old[other])]
        choices.append(nested + whole)
    for name, other in (("stops", "done"), ("done", "stops")):
        choices.append(
            [
                (name, [given], [next((item for item in old[name] if item["city"] == city), text)]),
                (name, P[other], old[other]),
                (name, P[name].appending(given), [*old[name], text]),
                (name, P[other].removing(given), [item for item in old[other] if item["city"] != city]),
                (name, P[name].removing(given), [item for item in old[name] if item["city"] != city]),
                (name, [given] + P[name], [text, *old[name]]),
                (name, P[name] + P[other], old[name] + old[other]),
            ]
        )
    choices += [[(name, P[other], old[other])] for name, other in (("price", "cost"), ("cost", "price"))]
    chosen = [dice.choice(options) for options in dice.sample(choices, dice.randint(1, 4))]
    values = {name: value for name, value, _ in chosen}
    return values, old | {name.partition(".")[0]: result for name, _, result in chosen}


def in_session(db: pynori.Database, orders: Any, updates: list[dict[str, Any]]) -> None:
    with db.session() as session:
        for values in updates:
            session.where(orders).update(values)


@pytest.mark.parametrize("library", KINDS)
def test_updates_by_fields_mean_the_same_in_every_path(memory: pynori.Database, library: str) -> None:
    kind, address = KINDS[library]
    orders, dice = memory.collection(kind, "Orders"), random.Random(1)
    paths: dict[str, Callable[[list[dict[str, Any]]], object]] = {
        "id": lambda updates: [orders.update(KEY, values) for values in updates],
        "selection": lambda updates: [orders.where().update(values) for values in updates],
        "claim": lambda updates: [orders.where().claim(values) for values in updates],
        "session": partial(in_session, memory, orders),
        "transaction": lambda updates: memory.transaction(
            lambda session: [session.where(orders).claim(values) for values in updates]
        ),
    }
    for _ in range(40):
        expected = original = wide_order(dice)
        updates = []
        for _ in range(dice.randint(1, 3)):
            values, expected = random_update(dice, orders.fields, address, expected)
            updates.append(values)
        for name, path in paths.items():
            memory.put(KEY, original, collection="Orders")
            path(updates)
            assert stored(memory) == expected, (name, original, updates)


@pytest.mark.parametrize(
    ("change", "streets"),
    [
        (lambda stops: stops[::-1], [3, 2, 1, 0]),
        (lambda stops: copy.deepcopy(stops[1:]), [1, 2, 3]),
        (lambda stops: [Address("z"), *stops], [None, 0, 1, 2, 3]),
        (lambda stops: [*stops[1:], replace(stops[0], city="z")], [1, 2, 3, 0]),
        (lambda stops: [stops[0], replace(stops[1], city="z"), *stops[2:], Address("y")], [0, 1, 2, 3, None]),
        (lambda stops: [replace(stop, city=stop.city + "z") for stop in stops], [0, 1, 2, 3]),
    ],
)
def test_a_function_knows_items_by_their_text_or_their_place(
    memory: pynori.Database, change: Callable[[list[Address]], list[Address]], streets: list[int | None]
) -> None:
    stops = [{"city": city, "street": street} for street, city in enumerate("abcd")]
    original = wide_order(random.Random(1)) | {"stops": stops, "ship": stops[0]}
    memory.put(KEY, original, collection="Orders")
    orders = memory.collection(Order)
    orders.update(KEY, lambda order: replace(order, stops=change(order.stops), ship=replace(order.ship, city="z")))
    assert [stop.get("street") for stop in stored(memory)["stops"]] == streets
    assert stored(memory)["ship"] == {"city": "z", "street": 0}


def test_a_shared_object_takes_no_unknown_property_to_another_document(memory: pynori.Database) -> None:
    orders = memory.collection(Order)
    for number in range(3):
        memory.put(f"orders/{number}", wide_order(random.Random(1)) | {"ship": {"city": "abc"[number], "code": number}})
    with memory.session() as session:
        first, *others = session.get_many(orders, range(3))
        for order in others:
            order.ship = first.ship
            session.save()
    ships = [stored(memory, f"orders/{number}")["ship"] for number in range(3)]
    assert ships == [{"city": "a", "code": number} for number in range(3)]


class Guest(pydantic.BaseModel, frozen=True):
    name: Annotated[str, pydantic.AfterValidator(str.lower)]
    at: datetime
    seats: int = 1


def by_name(guests: list[Guest]) -> list[Guest]:
    return sorted(guests, key=attrgetter("name"))


PARTIES = {
    name: pydantic.create_model("Party", guests=(kind, ...))
    for name, kind in {
        "converted": list[Guest],
        "sorted": Annotated[list[Guest], pydantic.AfterValidator(by_name)],
        "deduplicated": Annotated[list[Guest], pydantic.AfterValidator(lambda guests: list(dict.fromkeys(guests)))],
        "set": set[Guest],
        "serializer": Annotated[list[Guest], pydantic.PlainSerializer(by_name)],
    }.items()
}


def wide_guest(dice: random.Random, name: str) -> Json:
    at = f"2020-01-0{dice.randint(1, 2)}T00:00:00{dice.choice(['.0000000Z', 'Z'])}"
    seats = dice.choice([{}, {"seats": 1}, {"seats": "2"}])
    return {"name": dice.choice([name, name.upper()]), "at": at, **seats, "owner": name}


def remove_guest(party: Any, gone: Guest) -> None:
    party.guests.remove(gone)


@pytest.mark.parametrize("is_paired_wrongly", [False, True])
@pytest.mark.parametrize("party", PARTIES)
def test_a_class_may_rearrange_its_items(
    memory: pynori.Database, monkeypatch: pytest.MonkeyPatch, party: str, is_paired_wrongly: bool
) -> None:
    parties, dice = memory.collection(PARTIES[party], "Orders"), random.Random(3)
    if is_paired_wrongly:
        monkeypatch.setattr(
            "pynori.api.mapping.origins._stored_positions", lambda stored, before, _: list(range(len(before)))[::-1]
        )

    def remove_in_session(gone: Guest) -> None:
        with memory.session() as session:
            remove_guest(session.get(parties, KEY), gone)

    paths: list[Callable[[Guest], object]] = [
        lambda gone: parties.update(KEY, partial(remove_guest, gone=gone)),
        lambda gone: parties.where().update(guests=parties.fields.guests.removing(gone)),
        lambda gone: in_session(memory, parties, [{"guests": parties.fields.guests.removing(gone)}]),
        remove_in_session,
    ]
    for _ in range(15):
        guests = [wide_guest(dice, name) for name in dice.sample("abcdef", dice.randint(2, 5))]
        gone, *others = (Guest.model_validate(guest) for guest in dice.sample(guests, len(guests)))
        if party in ("deduplicated", "set"):
            guests.append(dice.choice(guests))
        for number, path in enumerate(paths):
            memory.put(KEY, {"guests": guests}, collection="Orders")
            path(gone)
            assert by_name(parties[KEY].guests) == by_name(others), (number, guests, gone)
            may_lose = party == "serializer" or number in (0, 3)  # those paths compare only texts
            for guest in () if is_paired_wrongly else stored(memory)["guests"]:
                name = guest["name"].lower()
                assert guest.get("owner", name if may_lose else None) == name, (number, guests, gone)


@dataclass
class Line:
    sku: str
    quantity: int = 1
    token: UUID = field(default_factory=uuid4)


@dataclass
class Cart:
    lines: list[Line]


def test_a_changed_copy_that_moves_keeps_its_properties(memory: pynori.Database) -> None:
    memory.put("carts/1", {"lines": [{"sku": sku, "owner": sku} for sku in "abc"]})
    carts = memory.collection(Cart)
    cart = carts.update(1, lambda cart: Cart([*cart.lines[1:], replace(cart.lines[0], quantity=2)]))
    assert [(line.sku, line.quantity) for line in cart.lines] == [("b", 1), ("c", 1), ("a", 2)]
    assert [line["owner"] for line in stored(memory, "carts/1")["lines"]] == ["b", "c", "a"]


def test_items_that_stay_in_an_assigned_list_are_the_same_objects(memory: pynori.Database) -> None:
    carts = memory.collection(Cart)
    carts.put(Cart([Line("a")]), id=1)
    with memory.session() as session:
        (line,) = session.get(carts, 1).lines
        session.where(carts).update(lines=carts.fields.lines + carts.fields.lines)
        line.quantity = 7
    assert [line.quantity for line in carts[1].lines] == [7, 1]


@dataclass(frozen=True)
class Tag:
    name: str


@dataclass
class Note:
    tags: set[Tag]


def test_a_set_keeps_its_stored_items(memory: pynori.Database) -> None:
    tags = [{"name": name, "by": name} for name in "qwertz"]
    memory.put("notes/1", {"tags": tags})
    notes = memory.collection(Note)
    notes.update(1, tags=notes.fields.tags.removing(Tag("w")))
    notes.update(1, tags=notes.fields.tags.appending(Tag("q"), Tag("n")))
    assert stored(memory, "notes/1") == {"tags": [tags[0], *tags[2:], {"name": "n"}]}


class Post(pydantic.BaseModel, alias_generator=to_pascal):
    ratio: float
    exact: Decimal
    lines: list[dict[str, AddressModel]]
    homes: list[AddressModel] = []


@pytest.mark.filterwarnings("ignore:Pydantic serializer")  # about the float in a Decimal field
def test_aliases_and_fields_of_other_types(memory: pynori.Database) -> None:
    home = {"city": "a", "street": 1}
    ratio = Decimal("0.12345678901234567890123")
    memory.put("posts/1", {"Ratio": ratio, "Exact": 1, "Lines": [{"home": home}]})
    posts = memory.collection(Post)
    P = posts.fields
    posts.update(1, homes=P.lines.home, exact=P.ratio)
    document = stored(memory, "posts/1")
    assert (document["Homes"], document["Ratio"]) == ([home], ratio)
    assert float(document["Exact"]) == float(ratio)


def test_a_dict_moves_all_digits(db: pynori.Database) -> None:
    sums, digits = db.collection("Sums"), Decimal("12345678901234567.89")
    sums.put({"a": digits, "all": [digits, 1]}, id=1)
    P = sums.fields
    sums.where().update(b=P.a, a=None, all=P.all.removing(1))
    assert stored(db, "sums/1") == {"a": None, "b": digits, "all": [digits]}
    with pytest.raises(errors.InvalidArgument, match="collection"):
        sums.update(1, {"@metadata.@collection": "Others"})


@dataclass
class Step:
    token: UUID = field(default_factory=uuid4)


@dataclass
class Job:
    steps: list[Step]
    tries: int = 0
    token: UUID = field(default_factory=uuid4)


def test_the_returned_object_equals_the_next_read(memory: pynori.Database) -> None:
    jobs = memory.collection(Job)
    for update in (
        lambda: jobs.where().claim(tries=1),
        lambda: jobs.where().claim(tries=jobs.fields.tries + 1),
        lambda: jobs.update(1, tries=1),
        lambda: memory.transaction(lambda session: session.where(jobs).claim(token=str(UUID(int=1)))),
        lambda: memory.transaction(lambda session: session.where(jobs).claim(tries=1)),
    ):
        memory.put("jobs/1", {"steps": [{"wide": 1}]})
        assert update() == jobs[1]
        assert stored(memory, "jobs/1")["steps"][0]["wide"] == 1


def test_an_update_calls_no_factory_of_a_stored_field(memory: pynori.Database) -> None:
    @dataclass
    class Invoice:
        number: int = field(default_factory=iter([1]).__next__)
        is_paid: bool = False

    invoices = memory.collection(Invoice)
    assert invoices.update(invoices.put(Invoice()), is_paid=True) == Invoice(1, True)
