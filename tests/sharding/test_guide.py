"""Runs the commands of docs/sharding.md on the cluster that the tests of this package share."""

from tests.sharding.databases import Db
from tests.system.e2e.test_manual import EXAMPLE, page, perform


def test_the_commands_of_the_page_about_sharding_work(cluster, tmp_path):
    commands = [block for kind, block, _ in EXAMPLE.findall(page("sharding")) if kind == "sh"]
    shop = Db(cluster.nodes[0].url, "shop")
    try:
        perform("\n".join(commands), shop.url, tmp_path)
        shop.store({"things/1": {"Name": "Tea"}})
        assert shop.shard_of("things/1") > 8, "the last resharding has replaced all shards that the page names"
    finally:
        shop.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [shop.name], "HardDelete": True})
