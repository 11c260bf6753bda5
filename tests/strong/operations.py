"""What the tests of copies and disasters do to a strong database, and how they check it."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.sharding.databases import Refused, put
from tests.waiting import wait_until


def record_of(database):
    return database.server.ask("GET", "/admin/databases", name=database.name)


def wait_for_members(database, tags):
    def are_members():
        topology = record_of(database)["Topology"]
        return sorted(topology["Members"]) == list(tags) and not topology["Promotables"] + topology["Rehabs"]

    wait_until(are_members)


def documents_of(database):
    """Return all documents with their metadata, as soon as the node serves them."""
    wait_until(lambda: database.send("GET", "/docs", pageSize=1).status == 200)
    listing = database.ask("GET", "/docs", pageSize=100_000)
    return {document["@metadata"]["@id"]: document for document in listing["Results"]}


def save_when_served(database, id):
    wait_until(lambda: database.save(put(id, {})), ignore=(Refused,))


def recover(database, tag, **query):
    return database.server.ask("POST", "/admin/databases/recover", name=database.name, node=tag, **query)


@contextmanager
def writing(database):
    """Keep adding and replacing documents, and yield the list of the acknowledged ids. No write may fail."""
    acknowledged = []
    is_done = threading.Event()

    def write():
        for number in itertools.count():
            database.save(put(f"load/{number}", {}), put("load/last", {"Number": number}))
            acknowledged.append(f"load/{number}")
            if is_done.wait(0.005):
                return

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield acknowledged
        finally:
            is_done.set()
        writer.result()
