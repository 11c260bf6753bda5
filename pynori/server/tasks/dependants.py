"""Lists the collections that the tasks and subscriptions of a database name, for its renames and drops.

Disabled tasks count too, since they continue from their position. Their definitions may be malformed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from pynori.cluster.model.stored_json import as_list
from pynori.cluster.state import ClusterState
from pynori.parts.collections.dependants import Dependant, subscription_dependants
from pynori.server.tasks.etl.kinds import CDC_SINK, etl_tasks
from pynori.subscriptions.definitions import Store


def list_dependants(state: ClusterState, name: str, subscriptions: Store) -> Iterator[Dependant]:
    yield from subscription_dependants(subscriptions.all())
    for kind, task in etl_tasks(state.records.shared(name)):
        title = f"the {kind.title} task '{task.name}'"
        if kind is CDC_SINK:
            tables = _objects_in(task.stored.get("Tables"))
            yield Dependant(title, writes=[str(table.get("CollectionName")) for table in tables])
        else:
            for script in _objects_in(task.stored.get("Transforms")):
                yield Dependant(title, reads=list(map(str, as_list(script.get("Collections")))))


def _objects_in(value: object) -> list[Mapping[str, Any]]:
    return [item for item in as_list(value) if isinstance(item, Mapping)]
