"""A subscription worker of the official Python client, which must reconnect by itself while nodes fail and return."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from ravendb import DocumentStore
from ravendb.documents.subscriptions.options import SubscriptionOpeningStrategy, SubscriptionWorkerOptions

from tests.system.scenarios.scenario import Scenario


class Subscriber:
    """Creates a subscription and consumes it until the scenario ends. `mentor` is the tag of the node to serve it.

    `seen` has the last delivered version of each document, by id.
    """

    def __init__(self, scenario: Scenario, database: str, name: str, query: str, mentor: str | None = None) -> None:
        self.seen: dict[str, dict[str, Any]] = {}
        definition = {"Name": name, "Query": query, "MentorNode": mentor}
        scenario.ask(1, "PUT", f"/databases/{database}/subscriptions", definition)
        self._store = DocumentStore([scenario.url(node) for node in scenario.running], database)
        self._store.initialize()
        options = SubscriptionWorkerOptions(
            name, SubscriptionOpeningStrategy.WAIT_FOR_FREE, time_to_wait_before_connection_retry=timedelta(seconds=0.3)
        )
        self._worker = self._store.subscriptions.get_subscription_worker(options, dict)
        self._worker.run(lambda batch: self.seen.update({item.key: item.raw_result for item in batch.items}))
        scenario.closers.callback(self._store.close)
        scenario.closers.callback(self._worker.close)
