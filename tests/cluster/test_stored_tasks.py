"""Tests how the common fields of ongoing tasks are read from records of any age."""

from __future__ import annotations

import pytest

from pynori.cluster.commands.backups import backup_tasks
from pynori.cluster.model.task_definitions import TaskDefinition, all_tasks, disable
from pynori.server.tasks.etl.kinds import etl_task_named
from pynori.server.tasks.external_replication import destination_of, replication_tasks
from pynori.server.tasks.responsible import responsible_node

ODD_VALUES = [None, "", 0, 5, True, [], ["B"], {"a": 1}]


def test_each_common_field_is_read() -> None:
    stored = {"TaskId": 9, "FirstTaskId": 4, "Name": "n", "Disabled": True, "MentorNode": "B", "PinToMentorNode": True}
    task = TaskDefinition(stored)
    assert (task.id, task.status_id, task.name, task.mentor) == (9, 4, "n", "B")
    assert task.is_disabled and task.is_pinned


def test_only_objects_with_an_integer_id_are_tasks_in_whichever_list() -> None:
    record = {
        "PeriodicBackups": [None, "text", [], {}, {"TaskId": "1"}, {"TaskId": None}, {"TaskId": 2}],
        "RavenEtls": None,
        "SqlEtls": {"TaskId": 3},
        "FutureTasks": [{"TaskId": 4}],
    }
    assert [(task.id, task.status_id) for task in all_tasks(record)] == [(2, 2), (4, 4)]


@pytest.mark.parametrize("odd", ODD_VALUES)
def test_a_task_with_odd_fields_is_assigned_like_one_without_a_mentor(odd: object) -> None:
    task = {"TaskId": 1} | dict.fromkeys(("Name", "Disabled", "MentorNode", "PinToMentorNode", "FirstTaskId"), odd)
    assert responsible_node({"Topology": {"Members": ["B", "A"]}, "QueueEtls": [task]}, 1) == "A"


def test_disabling_keeps_unknown_fields_and_their_order() -> None:
    stored = {"Future": 1, "Disabled": None, "TaskId": 1}
    disable(TaskDefinition(stored))
    assert list(stored.items()) == [("Future", 1), ("Disabled", True), ("TaskId", 1)]


def test_two_readings_of_a_replication_give_equal_destinations() -> None:
    """A link is restarted when its destination differs from the one before."""
    stored = {"TaskId": 3, "Name": "out", "ConnectionStringName": "to", "Database": "copy"}
    record = {
        "ExternalReplications": [stored | {"DelayReplicationFor": "00:00:02"}],
        "RavenConnectionStrings": {"to": {"TopologyDiscoveryUrls": ["http://b"]}},
    }
    first, second = (destination_of(record, replication_tasks(record)[0]) for _ in range(2))
    assert first == second
    assert (first.task_id, first.name, first.database, first.delay_ms) == (3, "out", "copy", 2_000)
    assert first.urls == ("http://b",)


@pytest.mark.parametrize("odd", ODD_VALUES)
def test_a_replication_with_odd_fields_has_no_address_and_no_delay(odd: object) -> None:
    stored = dict.fromkeys(("TaskId", "Name", "ConnectionStringName", "Database", "DelayReplicationFor"), odd)
    record = {"ExternalReplications": [None, stored], "RavenConnectionStrings": {}}
    (task,) = replication_tasks(record)
    destination = destination_of(record, task)
    assert (destination.urls, destination.delay_ms) == ((), 0)


def test_an_etl_task_is_found_by_name_among_odd_ones() -> None:
    odd_tasks = [None, {"Name": "sink"}, *({"TaskId": 1, "Name": odd, "Disabled": True} for odd in ODD_VALUES)]
    record = {"RavenEtls": odd_tasks, "SqlEtls": 5, "CdcSinks": [{"TaskId": 8, "FirstTaskId": 2, "Name": "Sink"}]}
    kind, task = etl_task_named(record, "SINK")
    assert (kind.name, task.id, task.status_id) == ("CdcSink", 8, 2)


def test_a_backup_task_needs_an_id_and_a_name_of_any_type() -> None:
    incomplete = [7, {}, {"TaskId": 0, "Name": "new"}, {"TaskId": "1", "Name": "n"}, {"TaskId": 2, "Name": ""}]
    listed = [*incomplete, {"TaskId": 3, "Name": 5}, {"TaskId": 4, "Name": "all", "ServerWideTaskId": 9}]
    tasks = backup_tasks({"PeriodicBackups": listed})
    assert [(task.id, task.stored_name, task.is_server_wide) for task in tasks] == [(3, 5, False), (4, "all", True)]
