"""Transfers, index output, conflicts from outside and encryption leave all members of a strong database equal."""

import json
from contextlib import ExitStack, closing
from dataclasses import dataclass
from datetime import datetime

import pytest
import ravendb
from ravendb.json.metadata_as_dictionary import MetadataAsDictionary

import pynori
from pynori.drill.launcher import LaunchedServer
from pynori.security.files import write_private
from tests.api import test_renaming
from tests.dumps import every_kind
from tests.dumps.remote import Remote
from tests.encrypted import KEY, MARKER, files_with
from tests.secured import call
from tests.sharding import test_transfer
from tests.sharding.databases import Db
from tests.sharding.test_tasks import replicate
from tests.sharding.test_transfer import OpenInsert, dump, load
from tests.strong.clusters import STRONG, strong_database
from tests.strong.conversions import assert_members_equal, convert, wait_for_members
from tests.waiting import wait_until


@dataclass
class Thing:
    number: int


def remote_of(database):
    return closing(Remote(database.url, existing_name=database.name))


def exported(database):
    """Return the export of one member, once its indexes have written their output."""
    wait_until(lambda: not any(index["IsStale"] for index in database.ask("GET", "/stats")["Indexes"]))
    return test_transfer.exported(database)


def assert_all_export(cluster, database, expected):
    expected_documents, expected_others = expected
    for node in cluster.nodes:
        documents, others = exported(database.through(node))
        assert documents == expected_documents
        assert others == expected_others
    assert_members_equal(database)


@pytest.fixture(scope="module")
def origin(cluster):
    """A database of one instance that has imported every kind of item."""
    with closing(Remote(cluster.nodes[0].url, "A")) as remote, cluster.database() as database:
        every_kind.fill(remote, 5)
        file, _ = dump(Db(remote.url, remote.name))
        load(database, file)
        yield database


def test_every_kind_of_write_reaches_all_members(cluster):
    database = cluster.create(0, 3, Settings=STRONG)
    with remote_of(database.through(cluster.nodes[1])) as remote:
        every_kind.fill(remote, 5)
        assert_members_equal(database)
        every_kind.change(remote)
        assert_all_export(cluster, database, exported(database))


def test_every_kind_of_item_survives_both_conversions(cluster):
    database = cluster.create(0, 3)
    with remote_of(database) as remote:
        every_kind.fill(remote, 5)
        every_kind.change(remote)
        database.store({"half-gone": {}})
        expected = exported(database)
        for mode in ("Strong", "Eventual"):
            convert(database, mode)
            assert_all_export(cluster, database, expected)


def test_a_dump_is_imported_through_one_member_and_exported_by_another(cluster, db, origin):
    file, counts = dump(origin)
    load(db.through(cluster.nodes[1]), file)
    assert dump(db.through(cluster.nodes[2]))[1] == counts
    assert_all_export(cluster, db, exported(origin))


def test_exported_lines_are_imported(cluster, db, origin):
    assert db.through(cluster.nodes[2]).send("POST", "/import", origin.send("GET", "/export").body).status < 300
    assert_all_export(cluster, db, exported(origin))


def test_external_replication_carries_every_kind_in_and_out(cluster, origin):
    with strong_database(cluster) as database, cluster.database() as target:
        replicate(origin, database)
        replicate(database, target)
        expected = exported(origin)
        wait_until(lambda: exported(target) == expected)
        assert_all_export(cluster, database, expected)


def test_a_conflict_with_an_external_source_is_resolved_on_all_members(cluster):
    solver = {"ResolveByCollection": {"Things": {"Script": "return {n: docs[0].n + docs[1].n}"}}}
    with strong_database(cluster, ConflictSolverConfig=solver) as database, cluster.database() as source:
        database.store({"things/1": {"n": 1}})
        source.store({"things/1": {"n": 2}})
        replicate(source, database)
        wait_until(lambda: b'"n":3' in database.through(cluster.nodes[2]).send("GET", "/docs", id="things/1").body)
        assert_members_equal(database)


def test_an_only_instance_becomes_strong_with_its_conflicts_and_passes_them_on(cluster):
    with cluster.database() as database, cluster.database() as source:
        database.store({"things/1": {"n": 1}})
        source.store({"things/1": {"n": 2}})
        replicate(source, database)
        wait_until(lambda: database.send("GET", "/docs", id="things/1").status == 409)
        database.server.ask("PUT", "/admin/databases/node", name=database.name, node="B")
        added = database.through(cluster.nodes[1])
        wait_for_members(database, 2)
        wait_until(lambda: added.send("GET", "/docs", id="things/1").status == 409)
        added.store({"things/1": {"n": 3}})
        assert database.load("things/1")["n"] == 3
        assert_members_equal(database)


def test_a_bulk_insert_with_extensions(cluster, db):
    with cluster.database() as plain:
        for database in (plain, db):
            with closing(ravendb.DocumentStore(database.url, database.name)) as store:
                store.initialize()
                with store.bulk_insert() as insert:
                    for number in range(10):
                        id = f"things/{number}"
                        insert.store_as(Thing(number), id, MetadataAsDictionary())
                        insert.counters_for(id).increment("Likes", number + 1)
                        with insert.time_series_for(id, "Beats") as series:
                            series.append(datetime(2026, 1, 1), [number])
                        insert.attachments_for(id).store("photo", bytes([number]) * (600_000 if number < 3 else 9))
        assert_all_export(cluster, db, exported(plain))


def test_a_bulk_insert_goes_on_through_both_conversions(cluster, db):
    with closing(OpenInsert(db.through(cluster.nodes[1]))) as insert:
        for step, mode in enumerate(("Eventual", "Strong")):
            insert.store(range(50 * step, 50 * step + 50))
            insert.wait_for(50 * step + 50)
            convert(db, mode)
        insert.store(range(100, 150))
        assert insert.end() == 201
    assert sorted(document["Number"] for document in exported(db)[0]) == list(range(150))
    assert_members_equal(db)


def test_no_file_of_a_member_or_a_witness_has_the_plain_text_of_an_encrypted_database(certificates, tmp_path):
    context = certificates.context(certificates.server)
    write_private(tmp_path / "master.key", bytes(32))
    options = (*certificates.arguments, "--master-key-file", tmp_path / "master.key")

    def ask(node, method, target, body=None):
        status, response = call(node.url, context, method, target, body)
        assert status < 300, response
        return response

    with ExitStack() as stack:
        nodes = [stack.enter_context(LaunchedServer(*options, "--data-dir", tmp_path / tag)) for tag in "ABC"]
        first, second, _ = nodes
        for node in nodes[1:]:
            ask(first, "PUT", f"/admin/cluster/node?url={node.url}")
        wait_until(lambda: len(json.loads(ask(first, "GET", "/cluster/topology"))["Topology"]["Members"]) == 3)
        ask(first, "POST", "/admin/secrets?name=vault", KEY.text().encode())
        for name, text in (("vault", MARKER), ("open", "qwertzuiop")):
            record = {"DatabaseName": name, "Settings": STRONG, "Topology": {"Members": ["A", "B"]}}
            ask(first, "PUT", "/admin/databases", {**record, "Encrypted": name == "vault"})
            ask(second, "PUT", f"/databases/{name}/docs?id={text}", {text: text * 200_000})
            attachment = f"/databases/{name}/attachments?id={text}&name={text}"
            ask(first, "PUT", attachment, text.encode())
            assert ask(second, "GET", attachment) == text.encode()
        second.kill()
        ask(first, "PUT", "/databases/vault/docs?id=witnessed", {"text": MARKER})
    assert any((tmp_path / "C" / "StrongLogs").iterdir())
    assert files_with(tmp_path, b"qwertzuiop"), "the search does not find plain text"
    assert files_with(tmp_path) == []


def test_all_members_have_a_renamed_collection(db):
    with pynori.open(f"{db.url}/{db.name}", consistency="strong") as client:
        assert test_renaming.fill(client).rename("Items") == 4
        test_renaming.assert_moved(client)
        assert_members_equal(db)
        assert client.collection("Items").drop() == 4
        test_renaming.assert_batch_spares(client)
