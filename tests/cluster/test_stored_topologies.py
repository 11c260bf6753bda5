"""Tests how a topology is read from records of any age, and that changes leave the rest of its JSON as it is."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from pynori.cluster.model import database_topology
from pynori.cluster.model.database_topology import Departure, Topology
from tests.cluster.cluster_of_nodes import Cluster, run

STORED: dict[str, Any] = {
    "Future": {"b": 1, "a": None},
    "Rehabs": ["D"],
    "Members": ["B", "A"],
    "Promotables": ["C"],
    "PredefinedMentors": {"C": "A"},
    "DemotionReasons": {"D": "it leaves"},
    "PromotablesStatus": {"D": "Retired", "C": "WaitingForMentor"},
    "Stamp": {"Index": 7, "Term": 1, "LeadersTicks": -2},
    "DynamicNodesDistribution": True,
    "ReplicationFactor": 3,
    "DatabaseTopologyIdBase64": "group",
    "ClusterTransactionIdBase64": "transactions",
    "PriorityOrder": ["A", "B"],
    "Moves": {"B": "C"},
    "PausedReplication": ["A"],
    "Silent": ["B"],
    "Leaving": {"D": {"Shrinks": False, "Future": 1, "KeepsFiles": True}},
    "Last": [],
}
ODD_VALUES = (None, "", "text", 0, 2.5, True, [], {}, {"D": None}, {"Index": "7"})
CHANGES: dict[str, Callable[[Topology], Topology]] = {
    "add": lambda known: database_topology.add(known, "E", "A"),
    "move": lambda known: database_topology.move(known, "A", "E"),
    "remove": lambda known: database_topology.remove(known, "A"),
    "hand over": lambda known: database_topology.hand_over(known, "A", "B", True),
    "promote": lambda known: database_topology.promote(known, "C"),
    "drain": lambda known: database_topology.drain(known, "A"),
    "retire": lambda known: database_topology.retire(known, "A"),
    "reorder": lambda known: database_topology.reorder(known, ["A", "B"]),
    "by hand": lambda known: database_topology.given(known, {"Members": ["A", "B"]}, "ABCD"),
    "stamp": lambda known: database_topology.stamped(known, 8),
}


def test_each_field_is_read() -> None:
    known = Topology.of_record({"Topology": STORED})
    assert (known.members, known.promotables, known.rehabs) == (["B", "A"], ["C"], ["D"])
    assert (known.group_id, known.transactions_id, known.stamp) == ("group", "transactions", 7)
    assert (known.replication_factor, known.is_dynamic, known.priority_order) == (3, True, ["A", "B"])
    assert (known.moves, known.paused, known.silent) == ({"B": "C"}, ["A"], ["B"])
    assert known.leaving == {"D": Departure(keeps_files=True, shrinks=False)}
    assert known.reasons == {"D": "it leaves"} and known.mentor("C") == "A" and known.is_move_target("C")
    assert known.complete_copies == ["B", "A"] and known.task_runner("B", 0) == "A"


@pytest.mark.parametrize("record", [{}, {"Topology": None}, {"Topology": "A"}, {"Topology": {"Members": None}}])
def test_a_record_without_a_topology_has_no_instances(record: dict[str, Any]) -> None:
    known = Topology.of_record(record)
    assert known.instances == [] and known.stamp == 0 and known.role("A") is None


@pytest.mark.parametrize("field", [field for field in STORED if field != "Members"])
def test_a_missing_or_odd_field_does_not_stop_a_command(field: str) -> None:
    missing = {name: value for name, value in STORED.items() if name != field}
    for stored in (missing, *({**STORED, field: odd} for odd in ODD_VALUES)):
        known = Topology(stored)
        assert known.stamp in (0, 7) and set(known.leaving) <= {"D"} and "A" in known.destinations("B")
        assert database_topology.remove(known, "A").members == ["B"]
        assert database_topology.hand_over(known, "B", "A", True).members == ["A"]


def test_notes_of_any_type_that_the_first_release_stored_are_kept() -> None:
    notes = {"PredefinedMentors": {"C": ["A"]}, "DemotionReasons": {"D": {"Why": 1}}, "PromotablesStatus": {"C": 5}}
    changed = database_topology.remove(Topology(STORED | notes), "A")
    assert {field: changed.stored[field] for field in notes} == notes
    assert changed.mentor("C") == "B"


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_a_change_keeps_unknown_fields_and_the_order_of_keys(change: Callable[[Topology], Topology]) -> None:
    before = msgspec.json.encode(STORED)
    changed = change(Topology(STORED)).stored
    assert list(changed) == list(STORED)
    for field in ("Future", "Leaving", "Last"):
        assert msgspec.json.encode(changed[field]) == msgspec.json.encode(STORED[field])
    assert msgspec.json.encode(STORED) == before


def test_a_topology_cannot_be_encoded_in_the_place_of_its_json() -> None:
    with pytest.raises(TypeError):
        msgspec.json.encode(Topology(STORED))


def test_a_topology_is_read_once_for_each_change(tmp_path: Path) -> None:
    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        records = node.state.records
        await node.server.databases.create({"DatabaseName": "Shop"}, 1)
        first = records.topology("Shop")
        assert records.topology("SHOP") is first
        index = await records.change_topology("shop", lambda known: database_topology.with_dynamic(known, True))
        assert records.topology("Shop").is_dynamic and records.topology("Shop").stamp == index
        await node.server.databases.delete(["Shop"], True)
        await node.server.databases.create({"DatabaseName": "Shop"}, 1)
        assert records.topology("Shop").group_id != first.group_id

    run(tmp_path, steps)
