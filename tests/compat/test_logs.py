"""A node that applies a release's Raft entries only after the upgrade reaches the same state as the release."""

import json
from pathlib import Path

import msgspec
import pytest

from pynori.cluster.commands.table import COMMANDS
from pynori.cluster.consensus.store import SMALL_TABLES, Round, Store
from pynori.cluster.model import database_topology, records
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.raft.types import EntryKind, Membership
from pynori.errors import StorageFailed
from pynori.protocol.hello import PROTOCOL
from pynori.upgrade.cluster.commands import stored_commands
from tests.compat.make_logs import GROUP, PROPOSER, apply_log

LOGS = json.loads((Path(__file__).parent / "logs" / "0.4.0.json").read_text())


def entries_of(name, protocol=None):
    """Return the entries of a golden log, as they are or as a proposer with a protocol number would write them."""
    entries = [(step["kind"], bytes.fromhex(step["data"])) for step in LOGS[name]]
    if protocol is None:
        return entries
    return [
        (kind, msgspec.msgpack.encode([*msgspec.msgpack.decode(data), protocol]) if kind == EntryKind.NORMAL else data)
        for kind, data in entries
    ]


def closing_of(entries):
    """Return the entry with which node A confirms the deletion of `db`, which is the last of these entries."""
    fields = {"name": "db", "node": "A", "removal": apply_log(entries)[-1]["changes"]["deleting db"]["nodes"]["A"]}
    return EntryKind.NORMAL, msgspec.msgpack.encode([PROPOSER, 1, 0, "database.closed", 1, fields, PROTOCOL])


@pytest.mark.parametrize("name", LOGS)
def test_each_entry_has_the_effects_that_it_had_in_the_release(name):
    for step, effects in zip(LOGS[name], apply_log(entries_of(name)), strict=True):
        assert effects == {"changes": step["changes"], "errors": step["errors"]}


@pytest.mark.parametrize(("nodes", "errors"), [(["A"], []), (["A", "B"], ["OperationFailed"])])
def test_a_new_division_waits_only_for_a_database_that_needs_a_log(nodes, errors):
    given = {"DatabaseName": "db", "Settings": {"Replication.Consistency": "Strong"}}
    record = records.new_record(given, nodes, (GROUP, "TRANSACTIONS"))
    fields = {"record": record, "factor": len(nodes), "candidates": nodes, "away": []}
    creation = EntryKind.NORMAL, msgspec.msgpack.encode([PROPOSER, 1, 0, "database.create", 2, fields])
    *before, _, division = entries_of("sharding during a conversion below level 5", PROTOCOL)
    joining = entries_of("two spellings below level 5")[len(before)]  # of node B
    assert [effects["errors"] for effects in apply_log([*before, joining, creation, division])[-2:]] == [[], errors]


def test_a_new_entry_has_the_present_meaning_whatever_the_level():
    story = "two spellings"
    low, high = LOGS[f"{story} below level 5"][-1], LOGS[f"{story} at level 5"][-1]
    *first_life, creation, deletion = entries_of(f"{story} below level 5", PROTOCOL)
    effects = apply_log([*first_life, closing_of(first_life), creation, deletion])

    def outcome(step):
        return step["errors"], (step["changes"].get("deleting db") or {}).get("folders")

    assert outcome(effects[-1]) == outcome(high) != outcome(low)
    assert not any("cluster level" in step["changes"] for step in effects)


def test_a_deletion_that_a_release_has_left_unconfirmed_holds_its_name():
    story = "two spellings below level 5"
    first_life = entries_of(story)[:-2]
    creation = entries_of(story, PROTOCOL)[-2]
    effects = apply_log([*first_life, creation, closing_of(first_life), creation])
    assert [step["errors"] for step in effects[-3:]] == [["OperationFailed"], [], []]


@pytest.mark.parametrize(("protocol", "instances"), [(None, ["A", "B"]), (PROTOCOL, ["A"])])
def test_only_a_new_entry_delays_the_second_copy_of_a_database_without_a_consistency(protocol, instances):
    def command(name, version, /, **fields):
        return EntryKind.NORMAL, msgspec.msgpack.encode(
            [PROPOSER, 1, 0, name, version, fields, *filter(None, [protocol])]
        )

    record = records.new_record({"DatabaseName": "db"}, ["A"], (GROUP, "TRANSACTIONS"))
    grown = database_topology.add(Topology.of_record(record), "B")
    entries = [
        *entries_of("two spellings below level 5", protocol)[:2],  # They make a cluster of A and B.
        command("database.create", 2, record=record, factor=1, candidates=["A"], away=[]),
        command("database.topology", 1, name="db", topology=grown.stored, expected_index=4),
    ]
    changes = apply_log(entries)[-1]["changes"]
    assert records.instances(changes["records db"]) == instances
    assert protocol or changes["creating db"] == {"nodes": ["A", "B"]}  # as on the nodes that applied it in 0.4.0


def test_a_command_that_is_no_longer_proposed_counts_only_in_a_stored_entry():
    assert stored_commands(0).keys() > COMMANDS.keys()
    with pytest.raises(StorageFailed, match=r"'shards\.upgrade' 1"):
        apply_log(entries_of("commands that are no longer proposed", PROTOCOL))


def test_an_entry_of_a_later_protocol_stops_the_node():
    with pytest.raises(StorageFailed, match="does not support"):
        apply_log(entries_of("kept files", PROTOCOL + 1))


def test_the_first_forms_of_notes_about_files_are_read():
    changes = {
        ("records", "new"): {"DatabaseName": "New", "Topology": {"Members": ["A"]}},
        ("creating", "new"): True,
        ("deleting", "old"): {"name": "Old", "nodes": ["A"]},
    }
    store = Store.open(None, None)
    try:
        store.load(SMALL_TABLES)
        store.begin({"id": 1}, Membership(), 1)
        store.write(Round(applied=2, applied_term=1, changes=changes))
        tables = store.load(SMALL_TABLES).tables
    finally:
        store.close()
    assert tables["creating"] == {"new": {"nodes": ["A"]}}
    assert tables["deleting"] == {"old": {"name": "Old", "nodes": {"A": 0}}}
