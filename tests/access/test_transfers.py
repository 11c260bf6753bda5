"""Backups, dumps and replication take a tenant to no other place, and show it no secret."""

from __future__ import annotations

import gzip
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from pynori.security.files import write_private
from pynori.security.keys import Key
from tests.access.conftest import Client, Node, audit_lines, started
from tests.dumps.remote import dump_of
from tests.secured import HOSTS
from tests.waiting import wait_until

OWN = "/databases/own"
LEAP_DAY = "0 0 29 2 *"


@pytest.fixture(scope="module")
def pair(certificates, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Node, Node]]:
    """A cluster of two with the database `own`, and a folder for backups."""
    root, audit = tmp_path_factory.mktemp("backups"), tmp_path_factory.mktemp("audit")
    with (
        started(certificates, backup_root=root, audit_directory=audit) as first,
        started(certificates, backup_root=root, audit_directory=audit / "second") as second,
    ):
        first.root.call("PUT", f"/admin/cluster/node?url={second.url}", status=204)
        first.create("own")
        yield first, second


def test_places_of_backups(pair: tuple[Node, Node], tmp_path: Path, dead_url: str) -> None:
    """A tenant names no bucket and no folder but its own, also not in a task that is switched off."""
    tenant, root = pair[0].user(own="Admin"), pair[0].server.settings.backup_root
    bucket = {"BucketName": "bucket", "CustomServerUrl": dead_url, "AwsAccessKey": "a", "AwsSecretKey": "b"}
    places = [({"LocalSettings": {"FolderPath": path}}, 403) for path in (".", "other", "own2", "own/../other")]
    places += [({"LocalSettings": {"FolderPath": str(tmp_path)}}, 400), ({"S3Settings": bucket}, 403)]
    for place, status in places:
        tenant.call("POST", f"{OWN}/admin/backup", place, status)
        task = place | {"Disabled": True, "FullBackupFrequency": LEAP_DAY}
        tenant.call("POST", f"{OWN}/admin/periodic-backup", task, status)
    assert {path.name for path in (*root.iterdir(), *tmp_path.iterdir())} <= {"own"}


def test_a_backup_on_another_node(pair: tuple[Node, Node]) -> None:
    """A tenant starts an operator's task through any node, and follows it. Its key is in no answer and no log."""
    first, second = pair
    key, tenant = Key.generate().text(), first.user(own="Admin")
    task = {
        "LocalSettings": {"FolderPath": "own"}, "FullBackupFrequency": LEAP_DAY, "MentorNode": "B",
        "PinToMentorNode": True, "BackupEncryptionSettings": {"Key": key},
    }  # fmt: skip
    id = first.root.call("POST", f"{OWN}/admin/periodic-backup", task)["TaskId"]
    wait_until(
        lambda: f'"TaskId": {id}' in json.dumps(second.root.call("GET", f"{OWN}/tasks")), ignore=(AssertionError,)
    )
    begun = tenant.call("POST", f"{OWN}/admin/backup/database?taskId={id}")
    assert begun["OperationNodeTag"] == "B"
    there, state = Client(second, tenant.credential), f"{OWN}/operations/state?id={begun['OperationId']}"
    wait_until(lambda: there.call("GET", state)["Status"] == "Completed")
    second.user(own="ReadWrite").refusal("GET", state)
    paths = (state, f"{OWN}/admin/record", f"{OWN}/tasks", f"/periodic-backup/status?name=own&taskId={id}")
    assert key not in json.dumps([there.call("GET", path) for path in paths])
    assert key not in json.dumps(audit_lines(first.server.settings.audit_directory))
    for each, wanted in ((first, [("begun", "B")]), (second, [("begun", None), ("done", None)])):
        lines = [line for line in audit_lines(each.server.settings.audit_directory) if "/backup/database" in str(line)]
        assert [(line["outcome"], line["details"].get("node")) for line in lines] == wanted
    outsider = first.user(other="Admin")
    outsider.refusal("GET", paths[-1])
    outsider.refusal("POST", f"/admin/backup-task/delay?database=own&taskId={id}&duration=01:00:00")


def test_replication_from_another_cluster(node: Node, certificates) -> None:
    """The sender's certificate needs to be admin of the receiving database, and nothing more."""
    credential = certificates.client("sender", hosts=HOSTS)
    node.create("received")
    node.user(credential=credential, received="Admin")
    with started(certificates, certificate_path=certificates.path(credential)) as sender:
        names = ("received", "other")
        sender.create(
            "sent",
            RavenConnectionStrings={name: {"Database": name, "TopologyDiscoveryUrls": [node.url]} for name in names},
            ExternalReplications=[{"ConnectionStringName": name} for name in names],
        )
        sender.root.call("PUT", "/databases/sent/docs?id=travels", {}, 201)
        wait_until(lambda: b"travels" in node.root.send("GET", "/databases/received/docs?id=travels").read())
        wait_until(lambda: b"lacks the permission" in sender.root.send("GET", "/databases/sent/tasks").read())
    node.root.call("GET", "/databases/other/docs?id=travels", status=404)


def test_the_password_of_a_link(node: Node, dead_url: str) -> None:
    """A reader does not see it, and the error, which is logged too, does not hold it."""
    string = {"Database": "copy", "TopologyDiscoveryUrls": [dead_url.replace("//", "//user:s3cret@")]}
    node.create("linked", RavenConnectionStrings={"a": string}, ExternalReplications=[{"ConnectionStringName": "a"}])
    links = "/databases/linked/replication/active-connections"
    wait_until(lambda: b"was not found" in node.root.send("GET", links).read())
    assert "s3cret" not in node.root.call("GET", links)["OutgoingConnections"][0]["Error"]
    assert "s3cret" not in json.dumps(node.user(linked="Read").call("GET", links))


def test_a_dump_lends_no_permission(node: Node, dead_url: str) -> None:
    """Each part goes in and out only for those who may use its own route."""
    node.create("dumped")
    base = "/databases/dumped"
    record = {
        "Expiration": {"Disabled": False}, "LockMode": "PreventDeletesError",
        "RavenConnectionStrings": {"a": {"Database": "other", "TopologyDiscoveryUrls": [dead_url]}},
        "ExternalReplications": [{"ConnectionStringName": "a", "Disabled": True}],
        "Settings": [{"Limits.MaxSizeInMb": "900"}],
    }  # fmt: skip
    index = {"Type": "Map", "IndexDefinition": {"Name": "I", "Maps": ["from n in docs.Notes select new { n.Place }"]}}
    before, parts = node.root.call("GET", f"{base}/admin/record"), {*record, "Indexes"}
    writer, admin, operator = node.user(dumped="ReadWrite"), node.user(dumped="Admin"), node.user("Operator")
    for client, allowed in ((writer, set()), (admin, {"Expiration", "Indexes"}), (operator, parts - {"Settings"})):
        client.call("POST", f"{base}/smuggler/import", dump_of(DatabaseRecord=record, Indexes=[index]))
        after = node.root.call("GET", f"{base}/admin/record")
        assert {part for part in parts if after.get(part) != before.get(part)} == allowed
    for client, shown in ((writer, (False, False)), (admin, (True, False)), (operator, (True, True))):
        dump = gzip.decompress(client.call("POST", f"{base}/smuggler/export", {"CompressionAlgorithm": "Gzip"}))
        assert (b"Expiration" in dump, dead_url.encode() in dump) == shown


def test_an_encrypted_database(certificates, tmp_path: Path) -> None:
    """Its tenant cannot put it on the server's disk in the clear. Its key is in no answer and no log."""
    master, key = tmp_path / "master.key", Key.generate().text()
    write_private(master, Key.generate().text().encode())
    with started(certificates, data_dir=tmp_path / "data", master_key_path=master, backup_root=tmp_path) as node:
        node.root.call("POST", "/admin/secrets?name=own", key.encode(), 201)
        node.create("own", Encrypted=True)
        tenant = node.user(own="Admin")
        clear = {"LocalSettings": {"FolderPath": "own"}, "BackupEncryptionSettings": {"EncryptionMode": "None"}}
        assert "unencrypted backup" in tenant.refusal("POST", f"{OWN}/admin/backup", clear)
        assert key not in json.dumps(tenant.call("GET", f"{OWN}/admin/record"))
    logged = json.dumps(audit_lines(tmp_path / "data" / "Audit"))
    assert "POST /admin/secrets" in logged and key not in logged
