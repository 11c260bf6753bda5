"""The lag of a subscription stays exact although it is not counted again for each request."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from pynori.subscriptions import definitions, part
from tests.http.conftest import opened_api
from tests.subscriptions.test_wire import DB, run  # noqa: F401

QUERIES = {"users": "from Users", "all": "from @all_docs", "late": "from Späte", "deletions": "from Users"}


def test_the_lag_follows_writes_and_a_new_position(run: Callable, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    counted_names = []
    backlog_of = part.backlog_of

    def counting_backlog_of(entry, *arguments):
        counted_names.append(entry["SubscriptionName"])
        return backlog_of(entry, *arguments)

    async def main() -> None:
        dice = random.Random(1)
        collections: dict[str, str] = {}  # by the id of each document
        deleted_users: set[str] = set()
        async with opened_api() as api:
            for name, query in QUERIES.items():
                options = {"Name": name, "Query": query, "IncludeDeletions": name == "deletions"}
                await api.json("PUT", f"{DB}/subscriptions", options, 201)

            async def lags() -> dict[str, int]:
                statuses = (await api.json("GET", f"{DB}/subscriptions"))["Results"]
                return {status["SubscriptionName"]: status["LagDocuments"] for status in statuses}

            for _ in range(60):
                collection = dice.choice(("Users", "Users", "Späte", "Others"))
                id = f"{collection.encode().hex()}/{dice.randrange(4)}"
                if id in collections and dice.random() < 0.5:
                    await api.json("DELETE", f"{DB}/docs?id={id}", None, 204)
                    if collections.pop(id) == "Users":
                        deleted_users.add(id)
                else:
                    await api.json("PUT", f"{DB}/docs?id={id}", {"@metadata": {"@collection": collection}}, 201)
                    collections[id] = collection
                    deleted_users.discard(id)
                names = list(collections.values())
                users = names.count("Users")
                expected = {"users": users, "all": len(names), "late": names.count("Späte")}
                assert await lags() == expected | {"deletions": users + len(deleted_users)}

            monkeypatch.setattr(part, "backlog_of", counting_backlog_of)
            await api.json("PUT", f"{DB}/docs?id=other", {}, 201)
            await lags()
            await lags()
            assert [name for name in counted_names if name != "deletions"] == ["all"]
            await api.json("POST", f"{DB}/subscriptions/update", {"Name": "users", "ChangeVector": "LastDocument"}, 201)
            assert (await lags())["users"] == 0

    run(main())


def test_clients_are_shown_every_setting() -> None:
    entry = {field: field for field in (*definitions.DEFAULTS, "Query", "SubscriptionId", "SubscriptionName")}
    expected = {field: field for field in entry if field not in ("Seen", "Etags")}
    assert definitions.shown(entry) == expected | {"ChangeVectorForNextBatchStartingPoint": "Seen"}
