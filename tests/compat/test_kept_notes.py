"""The commands about kept files keep their fields and their effects, since logs and notes outlive versions.

The golden file has the notes after each entry: those of the present protocol, and those that 0.4.0 itself has made.
"""

import json
from pathlib import Path

import pytest

from pynori.cluster.commands import held_names, kept_files
from pynori.cluster.commands.table import COMMANDS
from pynori.cluster.commands.view import View
from pynori.cluster.consensus.store import LARGE_TABLES, SMALL_TABLES
from pynori.upgrade.cluster.commands import stored_commands

GOLDEN = json.loads((Path(__file__).parent / "cluster_state" / "kept-files.json").read_text())
FIRST_INDEX = 10


def apply(state, command, fields, index):
    """Apply a command to a state in which all nodes have closed their deleted instances, and return its result."""
    state |= {("cluster", "topology"): GOLDEN["topology"], ("cluster", held_names.KEY): {}}
    view = View({table: {} for table in (*SMALL_TABLES, *LARGE_TABLES)}, state, None, 1)
    result = command.apply(view, fields, index)
    state |= view.changes
    return result


@pytest.mark.parametrize(("commands", "expected"), [(COMMANDS, "notes"), (stored_commands(0), "notes in 0.4.0")])
def test_the_golden_commands_leave_their_notes(commands, expected):
    state = {}
    for index, entry in enumerate(GOLDEN["entries"], FIRST_INDEX):
        apply(state, commands[entry["name"], entry["version"]], entry["fields"], index)
        prefixes = (kept_files.PREFIX, kept_files.COPIES_PREFIX, kept_files.COVERED_PREFIX)
        notes = {key: note for (_, key), note in state.items() if key.startswith(prefixes) and note is not None}
        assert notes == entry[expected], (index, entry["name"])


def test_a_golden_shard_names_the_folders_that_it_takes_over():
    state = {}
    apply(state, COMMANDS["sharding.create", 1], GOLDEN["sharding.create"], FIRST_INDEX)
    assert state["records", "db$0"]["Shard"]["KeptOn"] == ["A", "B"]


@pytest.mark.parametrize(("group", "is_deleted"), [("first", True), ("earlier", False)])
def test_the_rollback_of_a_creation_deletes_no_other_database(group, is_deleted):
    state = {}
    apply(state, COMMANDS["database.create", 2], GOLDEN["entries"][0]["fields"], FIRST_INDEX)
    rollback = {"name": "db", "nodes": None, "hard": True, "spared": [], "keeps_permissions": True, "group": group}
    assert apply(state, COMMANDS["database.delete", 2], rollback, FIRST_INDEX + 1) is is_deleted
    assert (state["records", "db"] is None) is is_deleted


@pytest.mark.parametrize(("group", "deleted"), [("AAAAAAAAAAAAAAAAAAAAAQ", ["db$0"]), ("earlier", [])])
def test_the_rollback_of_shards_deletes_no_other_database(group, deleted):
    state = {}
    apply(state, COMMANDS["sharding.create", 1], GOLDEN["sharding.create"], FIRST_INDEX)
    rollback = {"name": "db", "hard": True, "spared": [], "keeps_permissions": True, "group": group}
    assert apply(state, COMMANDS["sharding.delete", 1], rollback, FIRST_INDEX + 1) == deleted
    assert (state["records", "db$0"] is None) is bool(deleted)
