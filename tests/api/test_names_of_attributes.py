"""A pydantic model that also reads the names of its attributes uses value indexes, and still finds such documents."""

import operator
import random

import pydantic
import pytest
from pydantic.alias_generators import to_camel


class Camel(pydantic.BaseModel, alias_generator=to_camel, populate_by_name=True):
    pass


class Address(Camel):
    zip_code: int = 2


class Customer(Camel):
    id: str | None = None
    visit_count: int = 1
    nick_name: str | None = None
    home_address: Address | None = None
    past_addresses: list[Address] = []


def random_document(rand):
    def spelt(**values):
        return {rand.choice([name, to_camel(name)]): value for name, value in values.items() if rand.random() < 0.8}

    return spelt(
        visit_count=rand.randrange(4),
        nick_name=rand.choice([None, "a", "b"]),
        home_address=rand.choice([None, spelt(zip_code=rand.randrange(4))]),
        past_addresses=[spelt(zip_code=rand.randrange(4)) for _ in range(rand.randrange(3))],
    )


def home_zip(customer):
    return customer.home_address and customer.home_address.zip_code


QUESTIONS = [
    (lambda f, n: f.visit_count == n, lambda c, n: c.visit_count == n),
    (lambda f, n: f.visit_count != n, lambda c, n: c.visit_count != n),
    (lambda f, n: f.nick_name == None, lambda c, n: c.nick_name is None),  # noqa: E711
    (lambda f, n: (f.nick_name == "a") | (f.visit_count > n), lambda c, n: c.nick_name == "a" or c.visit_count > n),
    (lambda f, n: f.home_address.zip_code == n, lambda c, n: home_zip(c) == n),
    (lambda f, n: f.home_address.zip_code == None, lambda c, n: home_zip(c) is None),  # noqa: E711
    (lambda f, n: f.past_addresses.zip_code == n, lambda c, n: n in [a.zip_code for a in c.past_addresses]),
    (lambda f, n: f.visit_count + 1 > n, lambda c, n: c.visit_count + 1 > n),
]


@pytest.mark.parametrize("seed", range(2))
def test_a_query_finds_a_field_under_either_name(db, seed):
    rand = random.Random(seed)
    db.collection("Customers").put_many(random_document(rand) for _ in range(60))
    customers = db.collection(Customer, indexes=["visit_count", "home_address.zip_code"], base=Customer)
    everyone = list(customers)
    fields = customers.fields
    for condition, holds in QUESTIONS:
        for number in range(4):
            expected = sorted((c for c in everyone if holds(c, number)), key=operator.attrgetter("visit_count", "id"))
            selection = customers.where(condition(fields, number))
            assert selection.count() == len(expected)
            assert selection.order_by(fields.visit_count, fields.id).limit(7).all() == expected[:7]
            assert selection.sum(fields.visit_count) == sum(c.visit_count for c in expected)


@pytest.mark.parametrize("share_of_odd", [0, 0.05, 0.5])
def test_claims_follow_the_order_of_the_objects(db, share_of_odd):
    rand = random.Random(1)
    for number in rand.sample(range(-20, 20), 40):
        name = rand.choice(["visit_count", "unknown"]) if rand.random() < share_of_odd else "visitCount"
        db.collection("Customers").put({name: number, "nickName": "a"})
    customers = db.collection(Customer)
    expected = sorted(customer.visit_count for customer in customers)
    waiting = customers.where(customers.fields.nick_name == "a").order_by(customers.fields.visit_count)
    assert [waiting.claim(nick_name="b").visit_count for _ in expected] == expected
