"""A write of our client whose response is lost is applied once, whichever node is left to ask."""

from dataclasses import dataclass

import pytest

import pynori
from pynori import errors
from pynori.client import writes
from tests.api.relay import Relay
from tests.client.databases import has, made_on
from tests.waiting import wait_until


def test_another_member_repeats_the_first_result(relays: list[Relay]) -> None:
    """The node that has stored the write is cut off, and the server has chosen the id."""
    a, b, _ = relays
    with pynori.open(made_on(b, "AB")) as db:
        wait_until(lambda: db.put("users/1", {}) and a.count(b"/bulk_docs"))
        a.lose, a.on_loss = "answer", lambda: setattr(a, "is_cut", True)
        written = db.put("pays/", {"sum": 100})
        assert written.id.endswith("-A") and written.change_vector.startswith("A:")
        assert [each.id for each in db.scan(prefix="pays/")] == [written.id]


def test_a_lost_request_is_sent_again_to_the_same_node(relays: list[Relay]) -> None:
    """Another one may lack the client's earlier writes."""
    a, b, _ = relays
    with pynori.open(made_on(b, "AB")) as db:
        wait_until(lambda: db.put("users/1", {}) and a.count(b"/bulk_docs"))
        a.lose = "request"
        assert db.put("pays/", {}).id.endswith("-A")


def test_nothing_is_guessed_when_no_member_can_know(relays: list[Relay]) -> None:
    a, b, _ = relays
    with pynori.open(made_on(b, "AB"), timeout=5) as db:
        wait_until(lambda: db.put("users/1", {}) and a.count(b"/bulk_docs"))
        a.lose, a.on_loss = "request", lambda: setattr(a, "is_cut", True)
        with pytest.raises(errors.OutcomeNotKnown):
            db.put("pays/", {"sum": 100})
        assert not has(b, db, b"pays/")


def test_a_member_asks_the_node_that_the_client_cannot_reach(relays: list[Relay]) -> None:
    a, b, _ = relays
    with pynori.open(made_on(b, "AB")) as db:
        wait_until(lambda: db.put("users/1", {}) and a.count(b"/bulk_docs"))
        node = db.backend.router.nodes[0]
        a.lose, a.on_loss = "request", lambda: setattr(node, "_connection", refuse)
        assert db.put("pays/", {"sum": 100}).id.endswith("-B")
        assert a.count(b"here=true") == 1 and len(db.collection("Pays")) == 1


def refuse(timeout_ms: int) -> None:
    raise pynori.client.node.NoAnswer("no route", was_sent=False)


def test_a_ticket_of_another_instance_is_replaced(relays: list[Relay]) -> None:
    a = relays[0]
    with pynori.open(made_on(a, "A")) as db:
        db.put("users/1", {})
        db.backend.router.nodes[0].ticket = f"A.{'x' * 22}.{0:016x}"
        assert db.put("users/2", {}).change_vector.startswith("A:2-") and a.count(b" 409") == 1


def test_a_server_without_request_ids_is_asked_for_its_documents(relays: list[Relay]) -> None:
    a = relays[0]
    with pynori.open(made_on(a, "A")) as db:
        db.put("users/1", {})
        db.backend.router.nodes[0].ticket = ""
        a.lose = "answer"
        assert db.put("users/2", {}).change_vector.startswith("A:2-")
        a.lose = "answer"
        with pytest.raises(errors.OutcomeNotKnown):
            db.put("pays/", {})
        assert a.count(b"/outcome") == 0 and len(db.collection("Pays")) == 1


@pytest.mark.parametrize("has_request_ids", [True, False])
def test_a_put_with_a_short_key_is_one_request_that_can_be_repeated(relays: list[Relay], has_request_ids: bool) -> None:
    a = relays[0]
    with pynori.open(made_on(a, "A")) as db:
        users = db.collection("Users")
        users.put({}, id="ada")
        assert a.count(b"/bulk_docs") == 1 and a.count(b"/docs") == 0
        if not has_request_ids:
            db.backend.router.nodes[0].ticket = ""
        a.lose = "answer"
        assert users.put({}, id=7) == "users/7" and users[7].change_vector.startswith("A:2-")


def test_an_upsert_whose_response_is_lost_is_recognised_by_its_document(relays: list[Relay], monkeypatch) -> None:
    a = relays[0]
    with pynori.open(made_on(a, "A")) as db:
        users = db.collection("Users", unique=["email"])
        id = users.put({"email": "ada@example.com"})
        send = writes._send

        def send_without_request_id(router, *arguments):
            if arguments[-1][0].id != id:  # the attempt under a new id, which the writer refuses
                return send(router, *arguments)
            monkeypatch.undo()
            router.nodes[0].ticket = ""
            a.lose = "answer"
            return send(router, *arguments)

        monkeypatch.setattr(db.backend, "upsert", lambda request: None)  # as a database with replicas declines it
        monkeypatch.setattr(writes, "_send", send_without_request_id)
        assert users.upsert({"email": "ada@example.com", "visits": 1}, on="email") == id
        assert [user["visits"] for user in users] == [1]


@pytest.mark.parametrize("lost", ["request", "answer"])
def test_an_upsert_whose_response_is_lost_counts_once(relays: list[Relay], lost: str) -> None:
    @dataclass
    class User:
        id: int
        email: str

    a = relays[0]
    with pynori.open(made_on(a, "A")) as db:
        users = db.collection(User, unique=["email"])
        users.put(User(9, "bob"))
        for number in (1, 2):
            user = User(number, "ada")
            a.lose = lost
            assert users.upsert(user, on="email") == "users/1" and user.id == 1
            assert db.get("users/1").change_vector.startswith(f"A:{number + 1}-")
        assert a.count(b"/bulk_docs/upsert") >= 2


@pytest.mark.parametrize("lost", ["request", "answer"])
def test_an_edit_whose_response_is_lost_counts_once(relays: list[Relay], lost: str) -> None:
    a = relays[0]
    with pynori.open(made_on(a, "A")) as db:
        jobs = db.collection("Jobs")
        jobs.put_many({"n": number, "runs": 0} for number in range(2))
        fields = jobs.fields
        for number in range(2):  # The second claim leaves no candidate for its repetition.
            a.lose = lost
            assert jobs.where(fields.runs == 0).order_by(fields.n).claim(runs=1) == {"n": number, "runs": 1}
        a.lose = lost
        assert jobs.where(fields.runs > 0).update(runs=fields.runs + 1) == 2
        a.lose = lost
        assert jobs.where(fields.runs == 2).delete() == 2
        assert a.count(b"/bulk_docs/edit") >= 4
