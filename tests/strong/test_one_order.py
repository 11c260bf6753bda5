"""What needs one order of writes is refused by a multi-master database, with the command that converts it."""

import asyncio

import pytest

import pynori
from pynori import Migration, Rename, errors
from pynori.cluster.model import strong
from pynori.drill.strong_clients import DECLARATION
from tests.cluster import cluster_of_nodes
from tests.sharding.databases import EVENTUAL, Db, Refused, put
from tests.waiting import until, wait_until

CONVERSION = r"pynori database consistency \w+ strong"


def address_of(database):
    return f"{database.url}/{database.name}"


@pytest.mark.parametrize("option", [{"cluster_wide": True}, {"consistency": "strong"}])
def test_a_strong_handle_refuses_a_multi_master_database(cluster, option):
    with cluster.database(0, 3) as database, pytest.raises(errors.InvalidArgument, match=CONVERSION):
        pynori.open(address_of(database), **option)


def test_unique_rules_and_migrations_are_refused(cluster):
    with cluster.database(0, 3) as database, pynori.open(address_of(database)) as db:
        db.put("users/1", {"mail": "ada"}, collection="Users")
        with pytest.raises(errors.InvalidArgument, match=CONVERSION):
            db.migrate([Migration("email", "Users", Rename("mail", "email"))])
        users = db.collection("Users", unique=["mail"])
        with pytest.raises(errors.InvalidArgument, match=CONVERSION):
            users.put({"mail": "bob"})
        assert list(users) == [{"mail": "ada"}]
        assert set(db.collections()) == {"Users"}


def test_a_new_unique_rule_can_be_sent_again_while_the_conversion_waits(cluster):
    with cluster.database(0, 2) as database:
        database.ask("POST", "/admin/replication/pause")
        database.server.ask("POST", "/admin/databases/consistency", name=database.name, mode="strong")
        reply = database.send("POST", "/admin/catalog", DECLARATION)
        assert reply.status == 503 and b"what the conversion waits for" in reply.body
        database.ask("POST", "/admin/replication/pause", value="false")
        wait_until(lambda: database.ask("POST", "/admin/catalog", DECLARATION), ignore=(Refused,))


def test_strong_handles_and_migrations_can_try_again_while_the_conversion_waits(cluster):
    migrations = [Migration("email", "Users", Rename("mail", "email"))]
    with cluster.database(0, 2) as database, pynori.open(address_of(database)) as db:
        db.put("users/1", {"mail": "ada"}, collection="Users")
        database.ask("POST", "/admin/replication/pause")
        database.server.ask("POST", "/admin/databases/consistency", name=database.name, mode="strong")
        with pytest.raises(errors.Unavailable, match="what the conversion waits for"):
            pynori.open(address_of(database), consistency="strong")
        with pytest.raises(errors.Unavailable, match="what the conversion waits for"):
            db.migrate(migrations)
        database.ask("POST", "/admin/replication/pause", value="false")
        wait_until(lambda: db.migrate(migrations) or True, ignore=(errors.Unavailable,))
        assert list(db.collection("Users")) == [{"email": "ada"}]


def test_a_database_with_a_unique_rule_does_not_become_multi_master(cluster, db):
    with cluster.database(Settings=EVENTUAL) as lone:
        for database in (db, lone):
            with pynori.open(address_of(database)) as client:
                client.collection("Users", unique=["email"]).put({"email": "ada"})
        with pytest.raises(Refused, match="cannot be multi-master"):
            db.server.ask("POST", "/admin/databases/consistency", name=db.name, mode="eventual")
        with pytest.raises(Refused, match="cannot be multi-master"):
            lone.server.ask("PUT", "/admin/databases/node", name=lone.name)


def test_an_upgraded_database_takes_no_new_unique_value_until_it_is_strong(tmp_path):
    def store_first(database):
        with pynori.open(address_of(database)) as db:
            db.collection("Users", unique=["email"]).put({"email": "ada"}, id="users/1")

    def use_as_multi_master(first, second):
        for database in (first, second):
            with pytest.raises(Refused, match="takes no new values.*" + CONVERSION):
                database.save(put("users/2", {"email": "bob"}, "Users"))
            with pytest.raises(Refused, match="duplicate_value"):
                database.save(put("users/2", {"email": "ada"}, "Users"))
        first.ask("POST", "/admin/replication/pause")
        wait_until(lambda: second.server.ask("GET", "/admin/databases", name="db")["Topology"].get("PausedReplication"))
        for number, database in enumerate((first, second)):
            database.save(put("users/1", {"email": "ada", "n": number}, "Users"))
        first.ask("POST", "/admin/replication/pause", value="false")
        wait_until(lambda: all(each.send("GET", "/docs", id="users/1").status == 409 for each in (first, second)))

    def end_conflict(first):
        """The conversion waits for the conflict, and a new value may be sent again until then."""
        batch = {"Commands": [put("users/2", {"email": "bob"}, "Users")]}
        wait_until(lambda: (reply := first.send("POST", "/bulk_docs", batch)).status == 503 and b"waits" in reply.body)
        first.save(put("users/1", {"email": "ada", "n": 2}, "Users"))

    async def set_consistency(node, mode):
        await node.state.records.update("db", lambda record: record.update(Settings={strong.SETTING: mode}))

    async def steps(cluster):
        nodes = a, _ = await cluster.of(2)
        await a.server.databases.create({"DatabaseName": "db"}, 2)
        first, second = (Db(node.server.url, "db") for node in nodes)
        await asyncio.to_thread(store_first, first)
        await set_consistency(a, strong.EVENTUAL)
        for node in nodes:
            await until(lambda node=node: "unique-rule" in [problem.kind for problem in node.server.problems()])
            await until(lambda node=node: node.server.databases.find("db").strong is None)
        await asyncio.to_thread(use_as_multi_master, first, second)
        await set_consistency(a, strong.STRONG)
        await asyncio.to_thread(end_conflict, first)
        await until(lambda: all(strong.is_strong(node.state.records.get("db")) for node in nodes))
        await asyncio.to_thread(second.save, put("users/2", {"email": "bob"}, "Users"))

    cluster_of_nodes.run(tmp_path, steps, consistency="Strong")
