"""Lists the collections that the tasks and subscriptions of a database name, for its renames and drops.

Disabled tasks count too, since they continue from their position. Their definitions may be malformed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from pynori.cluster.model.stored_json import as_list
from pynori.cluster.state import ClusterState
from pynori.parts.collections.dependants import ALL_DOCUMENTS, Dependant, subscription_dependants
from pynori.server.tasks.etl.kinds import CDC_SINK, etl_tasks
from pynori.subscriptions.definitions import Store


def list_dependants(state: ClusterState, name: str, subscriptions: Store) -> Iterator[Dependant]:
    yield from subscription_dependants(subscriptions.all())
    for kind, task in etl_tasks(state.records.shared(name)):
        title = f"the {kind.title} task '{task.name}'"
        if kind is CDC_SINK:
            for table in _objects_in(task.stored.get("Tables")):
                mapping = msgspec.json.encode(table).decode()
                yield Dependant(title, writes=[str(table.get("CollectionName"))], source=mapping)
        else:
            for script in _objects_in(task.stored.get("Transforms")):
                collections = [ALL_DOCUMENTS] if script.get("ApplyToAllDocuments") else script.get("Collections")
                yield Dependant(title, list(map(str, as_list(collections))), source=str(script.get("Script") or ""))


def _objects_in(value: object) -> list[Mapping[str, Any]]:
    return [item for item in as_list(value) if isinstance(item, Mapping)]
