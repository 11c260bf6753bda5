"""Each route of the official clients works, or is refused with the name of the missing feature.

`testdata/client_routes.txt` has the paths in version 7.2 of the .NET, Python and Node clients, and those that Akka,
NServiceBus, ServiceControl and test containers call beside them, with RavenDB's methods. `~` is the path of a database.
"""

import asyncio
import re
from collections.abc import Callable
from pathlib import Path

import pytest
import ravendb

from pynori.errors import RouteNotFound
from pynori.http.core.missing_features import FEATURES
from pynori.http.core.router import Router
from pynori.http.routes import ROUTES
from tests.http.conftest import opened_api

LISTED = dict(
    line.split()[::-1] for line in (Path(__file__).parent / "testdata/client_routes.txt").read_text().splitlines()
)
DB = "/databases/db"


def test_no_listed_route_is_unknown() -> None:
    router, unknown = Router(ROUTES), []
    for path, methods in LISTED.items():
        for method in methods.split(","):
            try:
                router.find(method, path.replace("~", DB))
            except RouteNotFound as error:
                if not any(f"does not support {feature}" in str(error) for feature in FEATURES):
                    unknown.append(f"{method} {path}")
    assert not unknown


def test_the_list_has_the_paths_of_the_installed_python_client() -> None:
    source = "".join(path.read_text() for path in Path(ravendb.__file__).parent.rglob("*.py"))
    paths = set(re.findall(r'\{(?:server_)?node\.(?:url|database)\}(/[a-z][a-z/_-]+[a-z])["?]', source))
    paths.discard("/admin/timeseries")  # the beginning of a path
    assert len(paths) > 60 and not {path for path in paths if path not in LISTED and f"~{path}" not in LISTED}


@pytest.mark.parametrize(
    ("method", "target", "body", "feature"),
    [
        ("POST", f"{DB}/admin/etl/snowflake/test", {}, "Snowflake"),
        ("GET", "/Databases/db/ETL/performance", None, "ETL performance"),
    ],
)
def test_a_missing_feature_is_named(method: str, target: str, body: object, feature: str, run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:
            response = await api.call(method, target, body)
            assert response.status in (400, 500) and feature.encode() in response.body

    run(main())


def test_a_wait_for_a_raft_index_ends_when_it_is_applied(run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:
            index = api.server.state.raft_index
            await api.json("GET", f"/rachis/waitfor?index={index}")
            waiting = asyncio.ensure_future(api.json("GET", f"/rachis/waitfor?index={index + 50}"))
            while api.server.state.raft_index < index + 50:
                assert not waiting.done()
                await api.json("POST", f"{DB}/identity/next?name=users")
            await waiting
            await api.json("GET", "/rachis/waitfor", status=400)

    run(main())


def test_what_libraries_ask_at_their_start(run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await api.json("GET", "/setup/alive", status=204)
            await api.json("POST", "/admin/cluster/bootstrap", status=204)
            assert [(await api.json("GET", f"/debug/is-loaded?name={n}"))["IsLoaded"] for n in ("DB", "x")] == [1, 0]
            memory = (await api.json("GET", "/admin/debug/memory/stats?includeThreads=false"))["MemoryInformation"]
            assert memory["IsHighDirty"] is False and memory["DirtyMemory"].endswith("Bytes")
            licence = await api.json("GET", "/license/status")
            assert licence["Id"] and licence["LicensedTo"] and not licence["Expired"]
            began = api.server.clock.monotonic_ms()
            await api.json("GET", "/admin/test/delay?value=60")
            assert api.server.clock.monotonic_ms() - began >= 55

    run(main())


def test_an_update_of_the_record_disables_and_enables(run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:
            for disabled, status in ((True, 503), (False, 200)):
                record = await api.json("GET", "/admin/databases?name=db") | {"Disabled": disabled}
                await api.json("PUT", "/admin/databases?name=db", record, 201, etag=str(record["Etag"]))
                await api.json("GET", f"{DB}/stats", status=status)

    run(main())


def test_a_counter_without_a_name_is_missing(run: Callable) -> None:
    async def main() -> None:
        async with opened_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", {}, 201)
            nameless, add = {"Type": "Get", "CounterName": None}, {"Type": "Increment", "CounterName": "x"}
            for operations, values in (([nameless, add, {"Type": "Get"}], [None, 1, None]), ([nameless], [None])):
                told = await api.json(
                    "POST", f"{DB}/counters", {"Documents": [{"DocumentId": "a", "Operations": operations}]}
                )
                assert [each and each["TotalValue"] for each in told["Counters"]] == values
            body = {"Documents": [{"DocumentId": "a", "Operations": [{"Type": "Increment"}]}]}
            await api.json("POST", f"{DB}/counters", body, 400)

    run(main())
