"""What `pynori restore` says on a cluster."""

import pynori
from tests.api.test_verbs import run
from tests.client.databases import made_on


def test_a_restore_on_a_cluster_says_that_the_database_has_one_copy(relays, tmp_path):
    url = made_on(relays[0], "ABC")
    with pynori.open(url) as db:
        db.put("orders/1", {})
    run("backup", url, str(tmp_path))
    said = run("restore", str(tmp_path), f"{relays[0].url}/Restored").stderr
    assert (
        f"one copy. To add more, run: pynori database set-replication-factor Restored 3 --url {relays[0].url}" in said
    )
