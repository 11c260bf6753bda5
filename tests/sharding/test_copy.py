"""`pynori copy` and `pynori restore` with shards and with several copies."""

import pynori
from pynori.backup.streams import Received
from tests.backup.test_commands import run
from tests.sharding.databases import Db
from tests.sharding.test_backups import back_up
from tests.sharding.test_indexes import BY_KIND
from tests.sharding.test_transfer import exported, filled  # noqa: F401  (a fixture)


def address(db):
    return f"{db.url}/{db.name}"


def member_counts(db):
    """Return the number of members of a database, or of each of its shards."""
    record = db.server.ask("GET", "/admin/databases", name=db.name)
    groups = (record.get("Sharding") or {}).get("Shards") or {0: record["Topology"]}
    return [len(group["Members"]) for group in groups.values()]


def test_every_kind_of_item_survives_a_folder_and_other_shards(filled, tmp_path):  # noqa: F811
    source = filled[1]
    source.ask("PUT", "/admin/indexes", {"Indexes": [BY_KIND]})
    direct, through_folder = (Db(source.url, f"{source.name}-{name}") for name in ("direct", "folder"))
    run("copy", address(source), address(direct))
    run("copy", address(source), tmp_path / "copy", "--allow-partial")
    run("check", tmp_path / "copy")
    run("copy", tmp_path / "copy", address(through_folder), "--replication-factor", 1)
    assert member_counts(direct) == [3] * len(member_counts(source))
    for target in (direct, through_folder):
        assert exported(target) == exported(source)
        assert target.load("things/5") == source.load("things/5")
        target.query("from index ByKind")
        run("database", "delete", target.name, "--url", source.url)


def test_a_source_that_splits_during_its_copy_is_whole(db, tmp_path, monkeypatch):
    db.store({f"things/{n}": {"Serial": n} for n in range(60)})
    receive = Received.receive

    def split_first(*arguments):
        db.reshard("split", shard=0)
        return receive(*arguments)

    monkeypatch.setattr(Received, "receive", split_first)
    run("copy", address(db), tmp_path / "copy")
    with pynori.open(tmp_path / "copy") as copy:
        assert sorted(thing["Serial"] for thing in copy.collection("Things")) == list(range(60))


def test_a_restore_makes_three_copies_unless_it_is_given_a_number(own_cluster, tmp_path):
    """The new ids of each copy differ from those that the original has given out since."""
    for shard_count, factor in ((0, 3), (0, 2), (2, 3)):
        db = own_cluster.create(shard_count, factor)
        db.store({f"things/{n}": {"Serial": n} for n in range(20)})
        file = back_up(db, tmp_path / db.name)
        again, single = Db(db.url, f"{db.name}-again"), Db(db.url, f"{db.name}-single")
        assert "It has 3 copies" in run("restore", file, address(again)).stderr
        assert member_counts(again) == [3] * (shard_count or 1)
        run("restore", file, address(single), "--replication-factor", 1)
        assert member_counts(single) == [1] * (shard_count or 1)
        for node in own_cluster.nodes:
            assert len(again.through(node).ask("GET", "/hilo/next", tag="things")["ServerTag"]) == 4


def test_a_folder_gets_three_copies_and_the_consistency_that_is_asked_for(own_cluster, tmp_path):
    with pynori.open(tmp_path / "shop") as shop:
        shop.collection("Users", unique=["name"]).put({"name": "Ada"})
    target = Db(own_cluster.nodes[0].url, "Shop")
    run("copy", tmp_path / "shop", address(target), "--consistency", "strong")
    assert member_counts(target) == [3]
    with pynori.open(address(target), consistency="strong", topology_cache=False) as shop:
        assert shop.collection("Users").put({"name": "Bob"}) == "users/2-A"
    run("copy", address(target), tmp_path / "back")


def test_the_folder_of_one_shard_is_not_taken_for_the_database(own_cluster, tmp_path):
    own_cluster.create(3).store({f"things/{n}": {} for n in range(20)})
    for node in own_cluster.nodes:
        node.kill()
    folder = next(tmp_path.rglob("Databases/*$*"))
    output = tmp_path / "part.jsonl"
    for words in (
        ("export", "--folder", folder, "-o", output),
        ("query", folder, "from Things"),
        ("copy", folder, output),
    ):
        assert "one shard" in run(*words, code=1).stderr
    assert not output.exists()
    for node in own_cluster.nodes:
        node.start()


def test_the_numbers_of_a_folder_survive_an_export_and_a_division_of_its_copy(own_cluster, tmp_path):
    with pynori.open(tmp_path / "shop") as shop:
        for users in map(shop.collection, ["Users", "İLLER"]):
            users.delete(users.put_many([{}, {}, {}])[-1])
    for factor in 1, 3:
        copy = Db(own_cluster.nodes[0].url, f"numbered{factor}")
        run("copy", tmp_path / "shop", address(copy), "--replication-factor", factor)
        targets = [tmp_path / f"all{factor}", tmp_path / f"one{factor}"]
        for target, options in zip(targets, [(), ("--collection", "Users")], strict=True):
            file = target.with_suffix(".jsonl")
            run("export", "--url", copy.url, "--database", copy.name, "--output", file, *options)
            run("import", file, "--folder", target, "--create")
        run("database", "shard", "divide", copy.name, 2, "--url", copy.url)
        for target in (*targets, address(copy)):
            with pynori.open(target) as db:
                assert db.collection("Users").put({}).startswith("users/4-")
        with pynori.open(address(copy)) as db:
            assert db.collection("İLLER").put({}).startswith("İLLER/4-")
