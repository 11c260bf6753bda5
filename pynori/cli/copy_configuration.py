"""The part of `pynori copy` that carries the configuration over, and names what a copy leaves out."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from pynori.api.backend import Backend
from pynori.client.backend import ServerBackend
from pynori.cluster.model.task_definitions import all_tasks
from pynori.dumps.catalog import is_set
from pynori.errors import PynoriError, RouteNotFound
from pynori.parts.revisions import CONFLICTS_DEFAULT, checked_rule

# The configurations that both folders and servers follow, by their fields in a database record.
TITLES = {
    "Revisions": "revisions",
    "RevisionsForConflicts": "conflict revisions",
    "RevisionsBin": "revisions bin",
    "TimeSeries": "time series",
    "Expiration": "expiration",
    "Refresh": "refresh",
    "DataArchival": "archival",
    "SchemaValidation": "schemas",
    "DocumentsCompression": "compression",
}
# The fields of a record that only a server follows.
SERVER_TITLES = {
    "Analyzers": "analyzers",
    "Sorters": "sorters",
    "Settings": "database settings",
    "Client": "client configuration",
}


def copy_configurations(source: Backend, target: Backend) -> list[str]:
    """Give the target each configuration of the source that it lacks, and return the lines that report the outcome.

    Call it after the items are copied, so that no rule acts on a partial database. A failure is reported and not
    raised, because the data is complete and the configuration can be set afterwards.
    """
    copied: list[str] = []
    titles_by_reason: defaultdict[str, list[str]] = defaultdict(list)
    for field, title in TITLES.items():
        try:
            wanted = _read_configuration(source, field)
            if wanted is None:
                continue
            existing = _read_configuration(target, field)
            if existing is None:
                target.operations.configure(field, wanted)
                copied.append(title)
            elif existing != wanted:
                titles_by_reason["the target keeps its own, which is different"].append(title)
        except PynoriError as error:
            titles_by_reason[str(error)].append(title)
    lines = [f"Configuration copied: {', '.join(copied)}."] if copied else []
    for reason, titles in titles_by_reason.items():
        lines.append(f"Configuration not copied ({', '.join(titles)}): {reason}")
    return lines


def _read_configuration(backend: Backend, field: str) -> dict[str, Any] | None:
    """Return a configuration, or None if it is not set. A server reports the default for conflict revisions."""
    if field == "DocumentsCompression":
        return _read_compression(backend)
    configuration = backend.operations.configuration(field)
    if field == "RevisionsForConflicts" and configuration == checked_rule(CONFLICTS_DEFAULT):
        return None
    return configuration


def _read_compression(backend: Backend) -> dict[str, Any] | None:
    """Return the setting of compression, or None if it selects no collection."""
    try:
        configuration = backend.operations.configuration("DocumentsCompression")
    except RouteNotFound:  # The server has version 0.3.0.
        return None
    return configuration if is_set("DocumentsCompression", configuration) else None


def describe_omissions(source: Backend) -> list[str]:
    """Return the lines that name what the source has and a copy never gets."""
    omitted: list[str] = []
    failures: list[str] = []
    try:
        if isinstance(source, ServerBackend):
            omitted += _server_omissions(source)
        if source.operations.subscriptions(""):
            omitted.append("subscriptions")
    except PynoriError as error:
        failures.append(f"The source may have configuration or tasks that were not copied: {error}")
    return [f"Not copied: {', '.join(omitted)}.", *failures] if omitted else failures


def _server_omissions(source: ServerBackend) -> list[str]:
    record = source.record()
    statistics = source.detailed_statistics()
    conflict_solver = record.get("ConflictSolverConfig") or {}
    contents = {
        "compare-exchange values": statistics.get("CountOfCompareExchange"),
        "identities": statistics.get("CountOfIdentities"),
        "backup, replication, ETL or CDC tasks": all_tasks(record),
        "conflict resolution": any(conflict_solver.values()),
        **{title: record.get(field) for field, title in SERVER_TITLES.items()},
    }
    return [title for title, content in contents.items() if content]
