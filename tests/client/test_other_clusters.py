"""An address that passes to an unrelated cluster, which has a database of the same name."""

import pickle
from collections.abc import Iterator
from pathlib import Path

import pytest

import pynori
from pynori import errors
from pynori.testing.server import LocalServer
from tests.api.relay import Relay
from tests.client.databases import has, made_on
from tests.waiting import wait_until


@pytest.fixture
def give_away(relays: list[Relay], server: LocalServer) -> Iterator:
    """Return a function that lets the address of a node lead to the unrelated server."""
    ports = [relay.port for relay in relays]

    def give(relay: Relay) -> None:
        relay.port = int(server.url.rpartition(":")[2])

    yield give
    for relay, port in zip(relays, ports, strict=True):
        relay.port = port


def open_stranger(server: LocalServer, url: str) -> pynori.Database:
    stranger = pynori.open(f"{server.url}/{url.rpartition('/')[2]}")
    stranger.put("owners/1", {"name": "stranger"})
    return stranger


def test_a_failover_passes_over_a_database_of_another_cluster(relays, server, give_away):
    first, second, third = relays
    url = made_on(first, "ABC")
    with pynori.open(url) as db, open_stranger(server, url) as stranger:
        db.put("owners/1", {"name": "ours"})
        wait_until(lambda: has(third, db, b"ours"))
        first.is_cut = True
        give_away(second)
        db.backend.router.nodes[1].close()
        db.put("orders/1", {})
        assert db.get("owners/1") == {"name": "ours"}
        assert "orders/1" not in stranger

        third.is_cut = True
        with pytest.raises(errors.DatabaseDoesNotExist, match="another cluster"):
            db.get("owners/1")


def test_one_of_several_given_addresses_does_not_move_a_program(relays, server, give_away):
    first, second, _ = relays
    url = made_on(first, "AB")
    with pynori.open(url, second.url) as db, open_stranger(server, url):
        first.is_cut = True
        give_away(second)
        with pytest.raises(errors.DatabaseDoesNotExist, match="another cluster"):
            db.get("owners/1")


def test_a_remembered_address_does_not_open_another_cluster(relays, server, give_away, tmp_path: Path):
    first, second, _ = relays
    url = made_on(first, "AB")
    pynori.open(url, topology_cache=tmp_path).close()
    open_stranger(server, url).close()
    first.is_cut = True
    give_away(second)
    with pytest.raises(errors.NodesNotReachable):
        pynori.open(url, topology_cache=tmp_path)


@pytest.mark.parametrize("tags", ["A", "AB"])
def test_a_handle_never_follows_the_cluster_that_has_replaced_its_own(relays, server, give_away, tags):
    first, second, _ = relays
    url = made_on(first, tags)
    with pynori.open(url) as db, open_stranger(server, url) as replacement:
        db.put("owners/1", {"name": "ours"})
        second.is_cut = True
        give_away(first)
        for node in db.backend.router.nodes:
            node.close()
        for call in (lambda: db.put("orders/1", {}), lambda: db.get("owners/1")) * 2:
            with pytest.raises(
                (errors.DatabaseDoesNotExist, errors.NodesNotReachable), match="open the database again"
            ):
                call()
        assert "orders/1" not in replacement
    with pynori.open(url, topology_cache=False) as reopened:
        assert reopened.get("owners/1") == {"name": "stranger"}


def test_a_pickled_handle_does_not_open_the_cluster_that_has_replaced_its_own(relays, server, give_away):
    url = made_on(relays[0], "A")
    with pynori.open(url, topology_cache=False) as db, open_stranger(server, url):
        pickled = pickle.dumps(db)
        give_away(relays[0])
        with pytest.raises(errors.DatabaseClosed, match="a different database"):
            pickle.loads(pickled)
