"""Companion documents: the application keeps its own data beside documents that a legacy system owns.

    python examples/etl/companion_documents.py

Each import replaces `customers/1` as a whole, so a field that the application adds there would be lost. It goes into
a document of its own instead, whose key is the customer's id. Each then has one writer, and one leads to the other.
"""

import sqlite3
from contextlib import closing
from dataclasses import dataclass

import pynori


@dataclass
class Customer:
    id: str
    name: str


@dataclass
class Preferences:
    wants_newsletter: bool = False


def import_customers(legacy: sqlite3.Connection, db: pynori.Database) -> None:
    """Replace the customers by the rows of the legacy table. A deleted one takes its companion with it."""
    customers = db.collection(Customer)
    preferences = db.collection(Preferences)
    current = [
        Customer(f"customers/{number}", name) for number, name in legacy.execute("SELECT NO, NAME FROM CUSTOMER")
    ]
    customers.put_many(current)
    deleted_ids = {customer.id for customer in customers} - {customer.id for customer in current}
    for customer_id in deleted_ids:
        with db.batch() as batch:
            customers.delete(customer_id, batch=batch)
            preferences.delete(customer_id, batch=batch)


def main() -> None:
    with closing(sqlite3.connect(":memory:")) as legacy, pynori.open("mem://") as db:
        customers = db.collection(Customer)
        preferences = db.collection(Preferences)
        legacy.execute("CREATE TABLE CUSTOMER (NO integer PRIMARY KEY, NAME text)")
        legacy.execute("INSERT INTO CUSTOMER VALUES (1, 'Ada Byron'), (2, 'Otto Old')")
        import_customers(legacy, db)
        for customer in customers:
            preferences.put(Preferences(wants_newsletter=True), id=customer.id)

        legacy.execute("UPDATE CUSTOMER SET NAME = 'Ada Lovelace' WHERE NO = 1")
        legacy.execute("DELETE FROM CUSTOMER WHERE NO = 2")
        import_customers(legacy, db)

        pairs = [(customer.name, preferences[customer.id]) for customer in customers]
        print("after the second import:", pairs)
        assert pairs == [("Ada Lovelace", Preferences(wants_newsletter=True))]
        assert "customers/2" not in preferences


if __name__ == "__main__":
    main()
