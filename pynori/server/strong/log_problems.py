"""Describes what is wrong with this node's replicas of the strong databases' logs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori.cluster.model import topology
from pynori.cluster.state import ClusterState
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.server.strong.groups import GroupTable

if TYPE_CHECKING:
    from pynori.keyvalue.host import Host


def problems_of_logs(host: Host, table: GroupTable, state: ClusterState) -> list[Problem]:
    """Return at most one problem for each database, or else the failure of the disk."""
    if host.failure is not None:
        text = f"the logs of this node's strong databases cannot be written: {host.failure}"
        return [Problem("strong-logs", text, severity=Severity.CRITICAL)]
    summary = host.summary()
    by_group: dict[int, Problem] = {}
    for number in summary.in_doubt:
        text = "this node's log may be old or lost, so it does not vote until it has heard from all other voters"
        command = "pynori cluster resume-voting" if host.is_guarded_after_reboot else "pynori database recover"
        advice = f"Start them. If one is lost and the database has no majority, run: {command}"
        by_group[number] = Problem("strong-logs", text, advice)
    own_ids = [state.driver.node_id]
    for number, entry in table.entries.items():
        is_only_voter = entry.get("joined") == own_ids and number not in table.unsettled
        if is_only_voter and number not in by_group and len(host.voters_of(number)) > 1:
            text = "this node's log is older than the removal of the other voters, so the database has no majority"
            advice = "Start the node on its latest directory, or run: pynori database recover"
            by_group[number] = Problem("strong-logs", text, advice, severity=Severity.CRITICAL)
    for number in summary.lost:
        advice = "Put the folders StrongLogs back, or run: pynori database recover"
        by_group[number] = Problem(
            "strong-logs", "most voters have lost their logs", advice, severity=Severity.CRITICAL
        )
    for number, failure in summary.failures.items():
        advice = "Stop the node, move its folder StrongLogs away, and start it."
        by_group[number] = Problem("strong-logs", f"this node's log cannot be used: {failure}", advice)
    for number, node_id in table.survivors.items():
        text = f"it serves nothing until node {topology.tag_of(state.topology, node_id)} has finished its recovery"
        by_group[number] = Problem("strong-logs", text, "Make sure that the database is open there.")
    keys = {number: table.entries.get(number, {}).get("database") for number in by_group}
    records = state.tables["records"]
    return [by_group[number].of(records[key]["DatabaseName"]) for number, key in keys.items() if key in records]
