"""The cluster's commands for strong databases keep their fields and their effects, since logs outlive versions."""

import json
from pathlib import Path

import pytest

from pynori.cluster.commands.table import COMMANDS
from pynori.cluster.commands.view import View
from pynori.cluster.consensus.store import LARGE_TABLES, SMALL_TABLES
from pynori.cluster.model import strong
from pynori.cluster.recovery.peer_notes import read_notes
from pynori.upgrade.cluster.commands import stored_commands

GOLDEN = Path(__file__).parents[1] / "compat" / "levels" / "5-strong.json"
FIRST_INDEX = 10


def apply_entries(golden, commands):
    """Yield the changes that each entry makes. Those of a record are cut down to the fields concerned."""
    tables = {table: {} for table in (*SMALL_TABLES, *LARGE_TABLES)}
    state = {("cluster", "topology"): golden["topology"]}
    for index, entry in enumerate(golden["entries"], FIRST_INDEX):
        view = View(tables, state, None, 1)
        commands[entry["name"], entry["version"]].apply(view, entry["fields"], index)
        state |= view.changes
        changes = {f"{table} {key}": value for (table, key), value in view.changes.items()}
        for key, record in changes.items():
            if key.startswith("records ") and record:
                changes[key] = {field: record[field] for field in (*strong.OWN_FIELDS, "Shard") if field in record}
                changes[key] |= {role: record["Topology"][role] for role in ("Members", "Rehabs")}
        yield json.loads(json.dumps(changes, default=bytes.hex))


@pytest.mark.parametrize("name", [GOLDEN.name, "5-strong-shards.json"])
def test_the_golden_commands_have_their_effects(name):
    golden = json.loads(GOLDEN.with_name(name).read_text())
    for entry, changes in zip(golden["entries"], apply_entries(golden, stored_commands(0)), strict=True):
        assert changes == entry["changes"], entry["name"]


def test_the_commands_of_unsharded_databases_still_have_those_effects():
    golden = json.loads(GOLDEN.read_text())
    for entry, changes in zip(golden["entries"], apply_entries(golden, COMMANDS), strict=True):
        entry["changes"].pop("cluster level", None)
        assert changes.pop("cluster held_names", {}) == {}  # The first deletion stores that no name is held.
        assert changes == entry["changes"], entry["name"]


def test_a_slow_author_gets_its_decision_after_that_of_another():
    golden = json.loads(GOLDEN.read_text())
    creation, first, _, second = golden["entries"][:4]
    tables = {table: {} for table in (*SMALL_TABLES, *LARGE_TABLES)}
    state = {("cluster", "topology"): golden["topology"]}
    third = second | {"fields": first["fields"] | {"pending": 3}}
    results = []
    for index, entry in enumerate([creation, first, second, first, third, first], FIRST_INDEX):
        view = View(tables, state, None, 1)
        results.append(COMMANDS[entry["name"], entry["version"]].apply(view, entry["fields"], index))
        state |= view.changes
    _, decision, _, late_decision, _, replaced_decision = results
    assert late_decision == decision
    assert decision["violations"] == []
    assert replaced_decision is None


def test_every_command_of_strong_databases_is_golden():
    golden = {(entry["name"], entry["version"]) for entry in json.loads(GOLDEN.read_text())["entries"]}
    commands = {(name, version) for name, version in COMMANDS if name.startswith("strong.")}
    assert commands | {("compare_exchange.decide", 1), ("database.create", 3)} <= golden


def test_the_golden_notes_have_their_incarnations(tmp_path):
    (tmp_path / "peers.json").write_text(json.dumps(json.loads(GOLDEN.read_text())["peers.json"]))
    assert read_notes(tmp_path, 1).incarnations == {1: 70, 2: 900}
