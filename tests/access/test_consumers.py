"""A subscription that names its consumers serves only them, and only they or an admin may change it."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner

import pynori
from pynori import errors
from pynori.cli.main import cli
from pynori.security.tokens import token_id
from pynori.subscriptions.definitions import imported
from tests.access.conftest import Client, Node, audit_lines, started

SHARDS = {"Sharding": {"Shards": {"0": {}, "1": {}}}}


@pytest.fixture(scope="module")
def node(certificates, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("consumers")
    with started(certificates, data_dir=folder) as running:
        running.create("plain")
        running.root.call("PUT", "/admin/databases?name=sharded", SHARDS, 201)
        running.root.call("PUT", "/databases/sharded/docs?id=a", {"@metadata": {"@collection": "Notes"}}, 201)
        running.folder = folder
        yield running


def open_as(node: Node, client: Client, database: str) -> pynori.Database:
    authority = node.certificates.authority_path
    return pynori.open(f"{node.url}/{database}", token=client.token, authority=authority, topology_cache=False)


def consume(node: Node, client: Client, database: str, name: str) -> list[str]:
    with open_as(node, client, database) as db:
        return [item.id for batch in db.subscribe(name, strategy="take_over", timeout=0) for item in batch.items]


def create(node: Node, database: str, name: str, *consumers: str) -> None:
    options = {"Name": name, "Query": "from Notes", "Consumers": consumers}
    node.root.call("PUT", f"/databases/{database}/subscriptions", options, 201)


@pytest.mark.parametrize("database", ["plain", "sharded"])
def test_a_reader_cannot_empty_the_queue_of_another(node: Node, database: str) -> None:
    worker, analyst = node.bearer(**{database: "Read"}), node.bearer(**{database: "Read"})
    create(node, database, "queue", token_id(worker.token))
    node.root.call(
        "POST", f"/databases/{database}/subscriptions/update", {"Name": "queue", "Query": "from 'Notes'"}, 201
    )
    with pytest.raises(errors.Forbidden, match="not among the consumers"):
        consume(node, analyst, database, "queue")
    assert consume(node, worker, database, "queue") == ["a"]
    lines = [line for line in audit_lines(node.folder / "Audit") if line["event"] == "subscription"]
    assert [(line["token"], line["outcome"]) for line in lines if line["database"] == database][-2:] == [
        (token_id(analyst.token), "refused"),
        (token_id(worker.token), "opened"),
    ]


@pytest.mark.parametrize("database", ["plain", "sharded"])
def test_consuming_needs_write_permission_unless_the_reader_is_named(node: Node, database: str) -> None:
    create(node, database, "unnamed")
    with pytest.raises(errors.Forbidden, match=r"'write'.*--consumer"):
        consume(node, node.bearer(**{database: "Read"}), database, "unnamed")
    assert consume(node, node.bearer(**{database: "ReadWrite"}), database, "unnamed") == ["a"]


@pytest.mark.parametrize("database", ["plain", "sharded"])
def test_a_connected_worker_loses_the_subscription(node: Node, database: str) -> None:
    """The batch that it has at that time is not acknowledged."""
    first, second = node.bearer(**{database: "ReadWrite"}), node.bearer(**{database: "Read"})
    create(node, database, "moved")
    change = {"Name": "moved", "Consumers": [token_id(second.token)]}
    with open_as(node, first, database) as db, pytest.raises(errors.Forbidden):
        for _ in db.subscribe("moved", timeout=30):
            node.root.call("POST", f"/databases/{database}/subscriptions/update", change, 201)
    assert consume(node, second, database, "moved") == ["a"]


@pytest.mark.parametrize("database", ["plain", "sharded"])
def test_other_writers_cannot_change_it(node: Node, database: str) -> None:
    owner, other = node.user(**{database: "ReadWrite"}), node.bearer(**{database: "ReadWrite"})
    create(node, database, "owned", owner.thumbprint)
    base = f"/databases/{database}"
    other.refusal("POST", f"{base}/subscriptions/update", {"Name": "owned", "Consumers": []})
    other.refusal("POST", f"{base}/subscriptions/update", {"Name": "owned", "ChangeVector": "LastDocument"})
    other.refusal("POST", f"{base}/subscriptions/drop?name=owned")
    other.refusal("DELETE", f"{base}/subscriptions?taskName=owned")
    other.refusal("POST", f"{base}/subscription-tasks/state?taskName=owned&type=Subscription&disable=true")
    other.refusal("DELETE", f"{base}/subscription-tasks?taskName=owned&type=Subscription")
    owner.call("POST", f"{base}/subscriptions/drop?name=owned", status=204)
    node.bearer(**{database: "Admin"}).call("DELETE", f"{base}/subscriptions?taskName=owned", status=204)


def test_a_certificate_is_checked_in_ravendbs_protocol(node: Node) -> None:
    def status_for(client: Client) -> dict[str, Any]:
        client.connection.connect()
        connection = client.connection.sock
        connection.sendall(b'{"DatabaseName": "plain", "Operation": "Subscription", "OperationVersion": 53000}')
        assert json.loads(connection.recv(4_096))["Status"] == "Ok"
        connection.sendall(b'{"SubscriptionName": "wire"}')
        return json.JSONDecoder().raw_decode(connection.recv(4_096).decode().lstrip())[0]

    create(node, "plain", "wire")
    assert status_for(node.user(plain="Read"))["Status"] == "Closed"
    node.root.call("POST", "/databases/plain/subscriptions/update", {"Name": "wire", "Consumers": ["mailer"]}, 201)
    refusal = status_for(node.user(plain="Read"))
    assert (refusal["Status"], refusal["Data"]["CanReconnect"]) == ("Closed", False)
    assert status_for(node.user(credential=node.certificates.client("mailer"), plain="Read"))["Status"] == "Accepted"


def test_the_definition_in_a_dump_has_the_consumers(node: Node) -> None:
    create(node, "plain", "dumped", "mailer")
    assert imported(node.root.call("GET", "/databases/plain/subscriptions/state?name=dumped"))["Consumers"] == [
        "mailer"
    ]


def test_python_sets_consumers(node: Node) -> None:
    """A worker that does not name them keeps them."""
    admin = node.bearer(plain="Admin")
    with open_as(node, admin, "plain") as db:
        db.subscribe("python", "Notes", consumers=["mailer"])
        with pytest.raises(errors.Forbidden):
            list(db.subscribe("python", "Notes", timeout=0))
        with pytest.raises(errors.InvalidArgument):
            db.subscribe("python", consumers="mailer")
        assert len(list(db.subscribe("python", consumers=[], timeout=0))) == 1


def test_the_command_line_sets_consumers(tmp_path) -> None:
    """A folder keeps them."""
    folder = str(tmp_path / "shop")

    def consumers_after(*options: str) -> list[str]:
        assert CliRunner().invoke(cli, ["subscription", "update", folder, "mails", *options]).exit_code == 0
        with pynori.open(folder) as db:
            return db.subscriptions()[0].consumers

    with pynori.open(folder) as db:
        db.put("a", {}, collection="Mails")
        db.subscribe("mails", "Mails")
    assert consumers_after("--consumer", "mailer") == ["mailer"]
    assert consumers_after("--start", "now") == ["mailer"]
    assert consumers_after("--consumer", "a", "--consumer", "b") == ["a", "b"]
    assert consumers_after("--any-consumer") == []


def import_errors(node: Node, database: str, name: str, consumers: Any) -> str:
    """Import a dump with one subscription, and return the result of the operation as text."""
    subscription = {"SubscriptionName": name, "Query": "from Notes", "Consumers": consumers}
    dump = {"BuildVersion": 60, "Subscriptions": [subscription]}
    return node.root.send("POST", f"/databases/{database}/smuggler/import", dump).read().decode()


@pytest.mark.parametrize("database", ["plain", "sharded"])
def test_a_secret_is_neither_stored_nor_repeated(node: Node, database: str) -> None:
    admin = node.bearer(**{database: "Admin"})
    token, base = admin.token, f"/databases/{database}/subscriptions"
    answers = []
    for consumers in ([token], ["a", f"Bearer {token}\n"], [token.upper()], [token[:-1]], token, [[token]]):
        options = {"Name": "secret", "Query": "from Notes", "Consumers": consumers, "CreateNew": True}
        answers.append(admin.call("PUT", base, options, 400)["Message"])
        answers.append(admin.call("POST", f"{base}/update", options, 400)["Message"])
        answers.append(import_errors(node, database, "secret", consumers))
    with open_as(node, admin, database) as db:
        for consumers in ([token], token):
            with pytest.raises(errors.InvalidArgument) as refusal:
                db.subscribe("secret", "Notes", consumers=consumers)
            answers.append(str(refusal.value))
        assert "secret" not in [state.name for state in db.subscriptions()]
    assert [answer for answer in answers if "name or id" not in answer] == []
    assert token[-64:-48] not in f"{answers} {audit_lines(node.folder / 'Audit')}".lower()


def test_the_command_line_refuses_a_secret(node: Node, tmp_path) -> None:
    folder, token = str(tmp_path / "shop"), node.bearer(plain="Read").token
    with pynori.open(folder) as db:
        db.put("a", {}, collection="Mails")
    result = CliRunner().invoke(cli, ["subscription", "create", folder, "mails", "from Mails", "--consumer", token])
    said = f"{result.output} {result.exception}"
    assert "name or id" in said
    assert token[-64:-48] not in said


def test_names_are_case_insensitive(node: Node) -> None:
    rights = {"Name": "Postman", "SecurityClearance": "ValidUser", "Permissions": {"sharded": "Read"}}
    token = node.root.call("POST", "/admin/tokens", rights, 201)["Token"]
    create(node, "sharded", "cased", "pOSTMAN")
    authority = node.certificates.authority_path
    with pynori.open(f"{node.url}/sharded", token=token, authority=authority, topology_cache=False) as db:
        assert [item.id for batch in db.subscribe("cased", timeout=0) for item in batch.items] == ["a"]


@pytest.mark.parametrize("database", ["plain", "sharded"])
def test_an_import_reports_the_consumers_that_it_leaves_out(node: Node, database: str) -> None:
    create(node, database, "present")
    assert "left out" in import_errors(node, database, "present", ["mailer"])
    assert "Consumers" not in node.root.call("GET", f"/databases/{database}/subscriptions/state?name=present")
    create(node, database, "equal", "a", "b")
    assert "left out" not in import_errors(node, database, "equal", ["B", "a"])


def test_a_reader_may_repeat_the_definition_in_other_words(node: Node) -> None:
    worker = node.bearer(sharded="Read")
    id = token_id(worker.token)
    create(node, "sharded", "repeated", id, "mailer")
    with open_as(node, worker, "sharded") as db:
        assert len(list(db.subscribe("repeated", "Notes", consumers=["Mailer", id.upper(), id], timeout=0))) == 1
        for condition in ("size > 1", db.collection("Notes").fields.size > 1):
            with pytest.raises(errors.Forbidden, match="write"):
                db.subscribe("repeated", "Notes", condition)
        with pytest.raises(errors.Forbidden, match="write"):
            db.subscribe("repeated", consumers=[id])
