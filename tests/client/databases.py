"""Makes and inspects the databases of a cluster whose nodes are behind relays."""

import itertools

import pynori
from pynori.client.http import HttpClient
from tests.api.relay import Relay

NAMES = (f"db{number}" for number in itertools.count())


def call(relay: Relay, method: str, path: str, value: object = None) -> None:
    with HttpClient(relay.url) as client:
        client.call(method, path, value)


def made_on(relay: Relay, members: str) -> str:
    """The address of a new database on some nodes, in a fixed order."""
    name = next(NAMES)
    call(relay, "PUT", f"/admin/databases?name={name}", {"DatabaseName": name, "Topology": {"Members": list(members)}})
    return f"{relay.url}/{name}"


def has(relay: Relay, db: pynori.Database, text: bytes) -> bool:
    with HttpClient(relay.url) as client:
        return text in client.request("GET", f"/databases/{db.name}/streams/docs")
