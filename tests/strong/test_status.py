"""What operators see of a strong database."""

import json

import pytest

from tests.api.test_verbs import run
from tests.sharding.databases import Refused
from tests.strong.clusters import STRONG
from tests.strong.conversions import status_of
from tests.waiting import wait_until


def health_of(database):
    return database.server.send("GET", "/health").json


def problem_keys(database):
    return [problem["key"] for problem in health_of(database)["details"] if problem["database"] == database.name]


def stated(database):
    """Return the state and the text of a database's condition, if `/health` and the list of databases agree on them."""
    listed = database.server.ask("GET", "/databases", name=database.name)
    condition = health_of(database).get("conditions", {}).get(database.name, {"state": "online", "text": None})
    agrees = (listed["State"], listed["Condition"]) == (condition["state"], condition["text"])
    return (listed["State"], listed["Condition"]) if agrees else None


def metric_lines(database):
    lines = database.server.send("GET", "/metrics").body.decode().splitlines()
    return [line.replace(f'{{database="{database.name}"}}', "") for line in lines if f'"{database.name}"' in line]


def test_a_converted_database_shows_its_leader_and_no_links(cluster):
    with cluster.database(0, 3) as database:
        name = database.name

        def output(*words, code=0):
            return run(*words, "--url", database.url, code=code).stdout

        database.store({"things/1": {}})
        assert output("database", "consistency", name, "strong").startswith(f"{name} is strong\nleader: ")
        database.store({"things/2": {}})
        wait_until(lambda: [member["Lag"] for member in status_of(database)["Members"]] == [0, 0, 0])
        wait_until(lambda: f"{name} (leader A, lag in commits: A 0, B 0, C 0)" in output("checklist", "--json", code=7))
        assert json.loads(output("database", "consistency", name, "--json"))["Leader"] == "A"
        assert any(
            line.startswith(name) and line.endswith("strong") for line in output("database", "list").splitlines()
        )
        output("database", "verify", name)
        output("database", "verify", name, "--repair", code=1)
        for member in map(database.through, cluster.nodes):
            assert health_of(member)["strong_databases"][name]["leader"] == "A"
            assert problem_keys(member) == []
            assert member.ask("GET", "/replication/active-connections")["OutgoingConnections"] == []
        wait_until(lambda: not any("replication_lag" in line for line in metric_lines(database)))
        assert {"pynori_strong_leader 1.0", "pynori_strong_majority 1.0"} <= set(metric_lines(database))
        with pytest.raises(Refused, match="cannot be paused"):
            database.ask("POST", "/admin/replication/pause")


def test_the_lag_of_an_absent_member_and_a_lost_majority_are_reported(own_cluster):
    _, second, third = own_cluster.nodes
    database = own_cluster.create(0, 3, Settings=STRONG)
    database.store({"things/1": {}})
    third.kill()
    for _ in range(3):
        database.store({"things/1": {}})
    wait_until(lambda: status_of(database)["Members"][2]["Lag"])
    assert status_of(database)["Members"][2]["State"] == "Unavailable"
    assert "strong-majority" not in problem_keys(database)
    wait_until(lambda: stated(database) == ("degraded", "node C is unreachable"))
    second.kill()
    wait_until(lambda: "strong-majority" in problem_keys(database))
    assert "pynori_strong_majority 0.0" in metric_lines(database)
    assert "it has no majority" in run("database", "consistency", database.name, "--url", database.url).stdout
    state, text = stated(database)
    assert state == "unavailable" and "refuses requests because it has no majority without node B, C" in text
    assert state in run("database", "list", "--url", database.url).stdout
    assert status_of(database)["Members"][0]["Lag"] is None
    second.start()
    third.start()
    wait_until(lambda: "strong-majority" not in problem_keys(database))
