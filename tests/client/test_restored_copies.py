"""What `pynori restore` says on a cluster."""

import shlex

import pynori
from pynori.client.http import HttpClient
from tests.api.test_verbs import run
from tests.client.databases import made_on
from tests.waiting import wait_until


def test_a_restore_on_a_cluster_names_the_commands_that_add_the_other_copies(relays, tmp_path):
    url = made_on(relays[0], "ABC")
    with pynori.open(url) as db:
        db.put("orders/1", {})
    run("backup", url, str(tmp_path))
    said = run("restore", str(tmp_path), f"{relays[0].url}/Restored").stderr
    for command in said.partition("The database has one copy")[2].splitlines()[1:]:
        run(*shlex.split(command)[1:])
    with HttpClient(relays[0].url) as client:
        wait_until(lambda: len(client.get_json("/topology?name=Restored")["Nodes"]) == 3)
