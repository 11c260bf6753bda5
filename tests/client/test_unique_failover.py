"""A stored write keeps its unique value until it is replicated or its instance is removed, and no longer."""

import asyncio
from datetime import timedelta

import pytest

import pynori
from pynori import errors
from pynori.client import reservations, writes
from pynori.client.http import HttpClient, RequestFailed
from pynori.replication.outgoing import OutgoingLink
from pynori.runtime.time.clock import SystemClock
from tests.client.databases import call, made_on
from tests.cluster.cluster_of_nodes import run
from tests.waiting import wait_until

ADA = {"email": "ada@example.com"}


class ClockAfterLeases(SystemClock):
    def now(self):
        return super().now() + timedelta(hours=1)


@pytest.fixture
def no_replication(monkeypatch):
    async def never_send(link, *arguments):
        await asyncio.Event().wait()

    return lambda: monkeypatch.setattr(OutgoingLink, "_send", never_send)


def put_without_result(users, monkeypatch, is_stored):
    """Leave the reservation of a put unreleased, and let its lease end."""
    write = writes.write

    def write_and_lose(*arguments):
        if is_stored:
            write(*arguments)
        raise errors.OutcomeNotKnown("lost")

    with monkeypatch.context() as patch, pytest.raises(errors.OutcomeNotKnown):
        patch.setattr(writes, "write", write_and_lose)
        users.put(ADA, id="users/first")
    monkeypatch.setattr(reservations, "_clock", ClockAfterLeases())


def prefer(db, url):
    router = db.backend.router
    router.nodes = sorted(router.nodes, key=lambda node: node.url != url)


def declare_on_both(db):
    """Return the collection once both instances are known to be complete."""
    users = db.collection("Users", unique=["email"])
    for node in reversed(db.backend.router.nodes):
        prefer(db, node.url)
        with pynori.open(db.backend.location, wait_for_replicas=1) as waiting:
            prefer(waiting, node.url)
            waiting.put("marks/", {})
    return users


@pytest.mark.parametrize("is_stored", [False, True])
def test_an_unreleased_value_is_taken_only_if_an_instance_has_it(relays, monkeypatch, no_replication, is_stored):
    a, b, _ = relays
    with pynori.open(made_on(a, "AB")) as db:
        users = declare_on_both(db)
        no_replication()
        put_without_result(users, monkeypatch, is_stored)
        prefer(db, b.url)
        if is_stored:
            with pytest.raises(errors.DuplicateValue, match="users/first"):
                users.put(ADA)
        else:
            assert users.put(ADA)
    call(a, "DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": True})


@pytest.mark.parametrize("is_released", [False, True])
def test_a_silent_instance_keeps_its_value_until_it_is_removed(tmp_path, monkeypatch, no_replication, is_released):
    def write_on_c(urls):
        with HttpClient(urls[0]) as client:
            client.call("PUT", "/admin/databases", {"DatabaseName": "db", "Topology": {"Members": ["C", "A"]}})
        with pynori.open(f"{urls[2]}/db") as db:
            users = declare_on_both(db)
            no_replication()
            prefer(db, urls[2])
            if is_released:
                users.put(ADA, id="users/first")
            else:
                put_without_result(users, monkeypatch, is_stored=True)

    def take_on_a(urls):
        with pynori.open(f"{urls[0]}/db") as db, HttpClient(urls[0]) as client:
            users = db.collection("Users")
            with pytest.raises(errors.DuplicateValue, match=r"users/first.*node C, which does not respond"):
                users.put(ADA)
            client.call("PUT", "/admin/databases/node?name=db&node=B")
            client.call("DELETE", "/admin/cluster/node?nodeTag=C&force=true")
            wait_until(lambda: users.put(ADA), ignore=(errors.DuplicateValue,))
            assert len(users) == 1

    async def steps(cluster):
        nodes = await cluster.of(3)
        urls = [f"http://127.0.0.1:{node.port}" for node in nodes]
        await asyncio.to_thread(write_on_c, urls)
        await cluster.stop(nodes[2])
        await asyncio.to_thread(take_on_a, urls)

    run(tmp_path, steps)


def test_an_instance_that_is_not_filled_takes_no_value(relays, no_replication):
    a, b, _ = relays
    with pynori.open(url := made_on(a, "A")) as db:
        db.collection("Users", unique=["email"]).put(ADA, id="users/first")
    no_replication()
    call(a, "PUT", f"/admin/databases/node?name={db.name}&node=B")
    call(a, "POST", f"/admin/databases/promote?name={db.name}&node=B")
    with HttpClient(b.url) as client:
        wait_until(lambda: client.get_json(f"/databases/{db.name}/indexes")["Results"], ignore=(RequestFailed,))
    with pynori.open(url) as db:
        wait_until(lambda: "users/first" in db and len(db.backend.router.nodes) == 2)
        prefer(db, b.url)
        with pytest.raises(errors.DuplicateValue, match="users/first"):
            db.put("users/second", ADA)
    assert b.count(b"-r&") == 1  # the put, with the mark of reserved values
    call(a, "DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": True})
