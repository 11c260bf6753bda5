"""A misspelt name in the definition of a task is refused before the task writes anything."""

from contextlib import closing

import pytest
from click.testing import CliRunner

from pynori.cli.etl import command
from pynori.client.http import RequestFailed
from tests.etl.conftest import Db
from tests.waiting import wait_until

KEEPING = "function deleteDocumentsOfOrdersBehavior(id) { return false }"
MISSPELT = KEEPING.replace("Orders", "Order")


def etl(*words, script=None):
    return CliRunner().invoke(command, [*words, *(("--script", "-") if script else ())], input=script)


@pytest.mark.parametrize(
    "name",
    [
        "deleteDocumentsOfOrderBehavior",
        "loadCountersOfOrderBehavior",
        "loadTimeSeriesOfUsersBehavior",
        "deleteDocumentOfOrdersBehavior",
        "deleteDocumentsBehaviour",
    ],
)
def test_a_behavior_function_that_would_never_be_called(db, new_db, name):
    target = new_db()
    string = {"Type": "Raven", "Database": target.name, "TopologyDiscoveryUrls": [target.server_url]}
    with pytest.raises(RequestFailed, match=f"{name} would never be called"):
        db.define(string, f"loadToOrders(this); function {name}(id) {{ return false }}")
    db.define(string, f"loadToOrders(loadBehavior(this)); function loadBehavior(it) {{ return it }} {KEEPING}")


@pytest.mark.parametrize("reading", [("--collection", "orders"), ()])
def test_a_misspelt_delete_behavior_does_not_empty_an_archive(db, new_db, reading):
    archive = new_db()
    db.put("orders/1", n=1)
    create = ("create", db.url, "task", "--to", archive.url, *reading)
    refused = etl(*create, script=MISSPELT)
    assert refused.exit_code and "'Order'" in refused.output
    assert etl(*create, script=KEEPING).exit_code == 0
    db.settle()
    refused = etl("update", db.url, "task", "--keep-position", script=MISSPELT)
    assert refused.exit_code and "'Order'" in refused.output
    db.delete("orders/1")
    db.settle()
    assert archive.documents() == {"orders/1": {"n": 1}}


def test_a_target_database_that_does_not_exist(db):
    db.put("orders/1", n=1)
    later = f"{db.url}-later"
    for options in ((), ("--replace",)):
        refused = etl("create", db.url, "task", "--to", later, *options)
        assert refused.exit_code and f"there is no database {later}" in refused.output
    assert etl("create", db.url, "task", "--to", later, "--allow-empty").exit_code == 0
    assert "was not found" in db.error()
    refused = etl("update", db.url, "task", "--to", f"{db.url}-other", "--restart")
    assert refused.exit_code and "--allow-empty" in refused.output
    with closing(Db(db.server_url, f"{db.name}-later")) as target:
        wait_until(target.documents)
