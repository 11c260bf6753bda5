"""A database that names no consistency has no log while it has one copy, and is strong from its second copy on."""

import asyncio
from functools import partial

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import Verbs
from pynori.cluster.model import strong
from pynori.cluster.model.records import instances
from tests.cluster import cluster_of_nodes
from tests.encrypted import KEY
from tests.security.test_encrypted_server import MASTER
from tests.sharding.databases import EVENTUAL, Db, put, running_cluster
from tests.waiting import until, wait_until


def run(*words, env=None):
    result = CliRunner().invoke(Verbs(), list(map(str, words)), env=env)
    assert result.exit_code == 0, result.output
    return result.output


def status_of(database):
    return database.server.ask("GET", "/admin/databases/consistency", name=database.name)


def record_of(database):
    return database.server.ask("GET", "/admin/databases", name=database.name)


def wait_for_members(database, count):
    wait_until(lambda: len(record_of(database)["Topology"]["Members"]) == count)


@pytest.fixture
def unmade(cluster, request):
    """A name that no database has yet."""
    database = Db(cluster.nodes[0].url, f"default{abs(hash(request.node.name))}")
    yield database
    database.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [database.name], "HardDelete": True})


@pytest.mark.parametrize("way", ["http", "create", "open", "import", "copy", "restore", "snapshot of one copy", "dump"])
def test_a_database_gets_three_strong_copies_however_it_is_made(cluster, unmade, tmp_path, way):
    address = f"{unmade.url}/{unmade.name}"
    with pynori.open(tmp_path / "folder") as folder:
        folder.collection("Things").put({"n": 1})
    if way == "http":
        unmade.server.ask("PUT", "/admin/databases", {}, name=unmade.name)
    elif way == "create":
        assert "it is strong" in run("database", "create", unmade.name, "--url", unmade.url)
    elif way == "open":
        pynori.open(address).close()
    elif way == "import":
        (tmp_path / "things.jsonl").write_text('{"@metadata": {"@collection": "Things", "@id": "things/1"}}\n')
        run("import", tmp_path / "things.jsonl", "--url", unmade.url, "--database", unmade.name, "--create")
    elif way == "dump":
        dump = tmp_path / "things.ravendbdump"
        run("export", "--folder", tmp_path / "folder", "--output", dump)
        run("import", dump, "--url", unmade.url, "--database", unmade.name, "--create")
    elif way == "copy":
        run("copy", tmp_path / "folder", address)
    elif way == "restore":
        run("backup", tmp_path / "folder", tmp_path / "backups")
        run("restore", tmp_path / "backups", address)
    else:
        with cluster.database() as original:
            run("backup", f"{original.url}/{original.name}", tmp_path / "backups", "--snapshot")
        run("restore", tmp_path / "backups", address)
    status = status_of(unmade)
    assert (status["Consistency"], len(status["Members"]), status["HasFailover"]) == ("Strong", 3, True)
    assert not strong.setting_of(record_of(unmade))


@pytest.mark.parametrize("way", ["create", "http", "divide", "restore", "copy"])
def test_each_shard_gets_three_strong_copies_however_it_is_made(cluster, unmade, tmp_path, way):
    address = f"{unmade.url}/{unmade.name}"
    if way == "create":
        run("database", "create", unmade.name, "--shards", 2, "--url", unmade.url)
    elif way == "http":
        unmade.server.ask("PUT", "/admin/databases", {"Sharding": {"Shards": {"0": {}, "1": {}}}}, name=unmade.name)
    elif way == "divide":
        pynori.open(address).close()
        run("database", "shard", "divide", unmade.name, 2, "--url", unmade.url)
    else:
        with cluster.database(2) as original:
            original.store({"things/1": {"n": 1}})
            source = f"{original.url}/{original.name}"
            if way == "restore":
                run("backup", source, tmp_path / "backups")
            run(way, tmp_path / "backups" if way == "restore" else source, address)
    shards = status_of(unmade)["Shards"]
    assert [(shard["Consistency"], len(shard["Members"]), shard["HasFailover"]) for shard in shards] == [
        ("Strong", 3, True)
    ] * 2


def test_an_encrypted_database_gets_three_strong_copies_when_it_is_created_or_restored(tmp_path, certificates):
    (master_key_path := tmp_path / "master.key").write_text(MASTER.text())
    (key_path := tmp_path / "db.key").write_text(KEY.text())
    env = {
        "PYNORI_CLIENT_CERTIFICATE": str(certificates.server_path),
        "PYNORI_CLIENT_AUTHORITY": str(certificates.authority_path),
    }

    def make(url):
        key = ("--key-file", key_path)
        run("database", "create", "made", *key, "--url", url, env=env)
        run("backup", f"{url}/made", tmp_path / "backups", "--snapshot", env=env)
        run("restore", tmp_path / "backups", f"{url}/restored", *key, env=env)

    async def steps(cluster):
        node, _, _ = await cluster.of(3)
        await asyncio.to_thread(make, node.server.url)
        for record in map(node.state.records.get, ("made", "restored")):
            assert record["Encrypted"] and strong.is_strong(record) and len(record["Topology"]["Members"]) == 3

    settings = {"master_key_path": master_key_path, "consistency": "Strong", **certificates.settings}
    cluster_of_nodes.run(tmp_path, steps, **settings)


@pytest.mark.parametrize("way", ["add-node", "modify", "spread"])
def test_the_log_comes_before_the_second_copy_and_goes_after_it(cluster, way):
    with cluster.database() as database:
        database.store({"things/1": {"n": 1}})
        assert status_of(database)["Consistency"] == "Single"
        if way == "add-node":
            assert "it is strong" in run("database", "add-node", database.name, "B", "--url", database.url)
        elif way == "modify":
            database.server.ask("POST", "/admin/databases/topology/modify", {"Members": ["A", "B"]}, name=database.name)
        else:
            run("database", "set-replication-factor", database.name, 2, "--url", database.url)
            run("cluster", "spread", "--url", database.url)

        def has_two_members():
            record = record_of(database)
            assert strong.is_strong(record) or instances(record) == ["A"]
            return len(record["Topology"]["Members"]) == 2 and not record["Topology"]["Rehabs"]

        wait_until(has_two_members)
        database.store({"things/2": {"n": 2}})
        run("database", "remove-node", database.name, "A", "--url", database.url)
        wait_until(lambda: status_of(database)["Consistency"] == "Single" and not status_of(database)["IsConverting"])
        (tag,) = record_of(database)["Topology"]["Members"]
        remaining = database.through(cluster.nodes[cluster.tags.index(tag)])
        remaining.save(put("things/3", {"n": 3}))
        assert [remaining.load(f"things/{n}")["n"] for n in (1, 2, 3)] == [1, 2, 3]


def test_a_conversion_that_cannot_begin_delays_the_copies(cluster):
    with cluster.database() as database:
        database.store({"things/1": {"n": 1}})
        database.server.ask("POST", "/admin/databases/disable", {"DatabaseNames": [database.name]})
        modify = partial(database.server.ask, "POST", "/admin/databases/topology/modify", name=database.name)
        modify({"Members": ["A", "B", "C"]})
        wait_until(lambda: status_of(database)["WaitsFor"] == "the database is disabled")
        assert "it is then copied to B, C" in run("database", "consistency", database.name, "--url", database.url)
        assert [member["NodeTag"] for member in status_of(database)["Members"]] == ["A"]

        modify({"ReplicationFactor": 1})
        wait_until(lambda: not status_of(database)["IsConverting"])
        assert status_of(database)["Awaited"] == []

        modify({"Members": ["A", "B", "C"]})
        database.server.ask("POST", "/admin/databases/enable", {"DatabaseNames": [database.name]})
        wait_for_members(database, 3)
        assert status_of(database)["Consistency"] == "Strong"
        assert database.through(cluster.nodes[2]).load("things/1")["n"] == 1


def test_the_choice_of_multi_master_releases_awaited_copies_and_survives_a_record_without_it(cluster):
    with cluster.database(Disabled=True) as database:
        database.server.ask("POST", "/admin/databases/topology/modify", {"Members": ["A", "B"]}, name=database.name)
        database.server.ask("POST", "/admin/databases/consistency", name=database.name, mode="eventual")
        database.server.ask("POST", "/admin/databases/enable", {"DatabaseNames": [database.name]})
        wait_for_members(database, 2)
        database.ask("PUT", "/admin/configuration/settings", {})
        sent_back = {**record_of(database), "Settings": {}}
        reply = database.server.send("PUT", "/admin/databases", sent_back, {"ETag": str(sent_back["Etag"])})
        assert reply.status == 201
        assert record_of(database)["Settings"] == EVENTUAL
        assert (status_of(database)["Consistency"], status_of(database)["Wanted"]) == ("Eventual", "Eventual")


def test_two_voters_say_that_there_is_no_failover_and_one_copy_is_not_harmed(tmp_path):
    with running_cluster(tmp_path, 2, "--consistency", "strong") as cluster:
        first, second = cluster.nodes
        lone = cluster.create(Settings={strong.SETTING: strong.STRONG})
        assert "needs no log" in run("database", "consistency", lone.name, "strong", "--url", first.url)
        assert "without a log" in run("database", "consistency", cluster.create(2).name, "--url", first.url)
        lone.store({"things/1": {"n": 1}})
        assert "notes" not in lone.server.ask("GET", "/health")
        assert "no failover yet" in run("database", "create", "Pair", "--url", first.url)
        assert "no failover yet" in run("database", "add-node", cluster.create().name, "--url", first.url)
        assert "no failover yet" in run("database", "consistency", "Pair", "--url", first.url)
        (tmp_path / "things.jsonl").write_text('{"@metadata": {"@collection": "Things", "@id": "things/1"}}\n')
        at_first = ("--url", first.url)
        assert "no failover yet" in run("import", tmp_path / "things.jsonl", *at_first, "--database", "In", "--create")
        assert "no failover yet" in run("copy", f"{first.url}/In", f"{first.url}/Copy")
        assert "no failover yet" in run("database", "create", "Split", "--shards", 2, *at_first)
        run("database", "set-replication-factor", cluster.create().name, 2, *at_first)
        assert "no failover yet" in run("cluster", "spread", *at_first)
        (note,) = lone.server.ask("GET", "/health")["notes"]
        assert "Pair" in note and "no failover yet" in note

        second.kill()
        lone.store({"things/2": {"n": 2}})
        second.start()


def test_a_copy_is_not_reported_on_a_node_that_is_down(cluster):
    first, _, last = cluster.nodes
    source = cluster.create(0, 1, Topology={"Members": ["A"]})
    source.store({"things/1": {"n": 1}})
    last.kill()
    try:
        wait_until(lambda: b"node C" in source.server.send("GET", "/health").body)
        output = run("copy", f"{first.url}/{source.name}", f"{first.url}/Partial")
    finally:
        last.start()
    assert "It has 2 of 3 copies. Node C gets its copy" in output
    assert "no failover yet, because node C does not respond" in output


def test_a_unique_rule_keeps_a_database_from_the_multi_master_default_of_its_server(tmp_path):
    def declare_rule(url):
        with pynori.open(f"{url}/db") as db:
            db.collection("Users", unique=["mail"]).put({"mail": "ada"})

    async def steps(cluster):
        a, _ = await cluster.of(2)
        await a.state.records.create({"DatabaseName": "db", "Topology": {"Members": ["A"]}}, 1)  # without a setting
        await a.server.databases.until_made("db")
        await asyncio.to_thread(declare_rule, a.server.url)
        await a.server.databases.add_instance("db", "B", None)
        await until(lambda: len(a.state.records.instances("db")) == 2)
        assert strong.is_strong(a.state.records.shared("db"))

    cluster_of_nodes.run(tmp_path, steps, consistency="Eventual")


@pytest.mark.parametrize("server_mode", ["Strong", "Eventual"])
def test_replicas_that_never_chose_follow_the_server_and_their_conflicts_lose_nothing(tmp_path, server_mode):
    async def steps(cluster):
        a, b = await cluster.of(2)
        record = {"DatabaseName": "db", "Settings": EVENTUAL, "Topology": {"Members": ["A", "B"]}}
        await a.server.databases.create(record, 2)
        databases = [Db(node.server.url, "db") for node in (a, b)]
        await asyncio.to_thread(make_conflict, databases)
        stored = a.state.records.get("db")
        fields = {"name": "db", "record": {**stored, "Settings": {}}, "expected_index": stored["Etag"]}
        await a.state.driver.propose("database.update", fields)  # as a release without the rule has left it
        if server_mode == "Eventual":
            await until(lambda: a.state.records.get("db")["Settings"] == EVENTUAL)
            assert not strong.is_strong(a.state.records.get("db"))
            return
        await until(lambda: any("in conflict" in problem.text for problem in b.server.problems() if is_ours(problem)))
        await asyncio.to_thread(resolve_conflict, databases)
        await until(lambda: strong.is_strong(a.state.records.get("db")))

    def is_ours(problem):
        return problem.kind == "conversion"

    def make_conflict(databases):
        databases[0].ask("POST", "/admin/replication/pause")
        wait_until(lambda: record_of(databases[1])["Topology"].get("PausedReplication"))
        for number, database in enumerate(databases):
            database.save(put("things/1", {"n": number}))
        databases[0].ask("POST", "/admin/replication/pause", value="false")
        wait_until(lambda: all(database.send("GET", "/docs", id="things/1").status == 409 for database in databases))

    def resolve_conflict(databases):
        versions = databases[0].ask("GET", "/replication/conflicts", docId="things/1")["Results"]
        assert sorted(version["Doc"]["n"] for version in versions) == [0, 1]
        databases[0].save(put("things/1", {"n": 2}))

    cluster_of_nodes.run(tmp_path, steps, consistency=server_mode)
