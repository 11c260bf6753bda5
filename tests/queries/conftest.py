"""A server in memory behind its real routes, and short ways to fill it and to ask it."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import quote

import pytest
import uvloop

from tests.http.conftest import Answer, opened_api

IN_PYTHON = "nativeStages=false"
# Merging this into two responses hides the fields that differ from run to run.
TIMES = {"DurationInMs": 0, "IndexTimestamp": "", "LastQueryTime": ""}


def comparable(answer: Answer) -> list[Any]:
    """Return the lines of a response or a stream, without the times in the first."""
    first, *rest = map(json.loads, answer.body.split(b"\n")[:-1] if answer.body.endswith(b"\n") else [answer.body])
    return [first.get("Stats", first) | TIMES | {"Timings": None}, *rest]


class Desk:
    """One database to fill and to ask. Each query that succeeds is sent again for Python stages, which must agree."""

    def __init__(self, api: Any) -> None:
        self.api = api
        self.compares_stages = True  # a test that counts or intercepts the runs of queries turns this off
        self._compared: set[tuple[str, int]] = set()  # by target and by the hash of a response

    async def put(self, id: str, collection: str | None = None, **fields: Any) -> None:
        document = {**fields, **({"@metadata": {"@collection": collection}} if collection else {})}
        await self.api.json("PUT", f"/databases/db/docs?id={quote(id)}", document, 201)

    async def delete(self, id: str) -> None:
        await self.api.json("DELETE", f"/databases/db/docs?id={quote(id)}", None, 204)

    async def define(self, name: str, *maps: str, **more: Any) -> None:
        """Deploy an index."""
        definition = {"Name": name, "Maps": list(maps), **more}
        await self.api.json("PUT", "/databases/db/admin/indexes", {"Indexes": [definition]}, 201)

    async def ask(self, text: str, status: int = 200, flags: str = "", **body: Any) -> Any:
        """The answer to a query. Further arguments are further fields of the body; parameters as `p={...}`."""
        body = {"Query": text, "QueryParameters": body.pop("p", None), **body}
        return json.loads((await self._query(f"/databases/db/queries?{flags}", body, status)).body)

    async def ids(self, text: str, **body: Any) -> list[str]:
        """The ids of the results."""
        return [each["@metadata"]["@id"] for each in (await self.ask(text, **body))["Results"]]

    async def results(self, text: str, **body: Any) -> list[Any]:
        """The results without their metadata."""
        answer = await self.ask(text, **body)
        return [{name: value for name, value in each.items() if name != "@metadata"} for each in answer["Results"]]

    async def lines(self, text: str, **parameters: Any) -> list[Any]:
        """What a streamed query sends, line by line."""
        body = {"Query": text, "QueryParameters": parameters}
        answer = await self._query("/databases/db/streams/queries?format=jsonl", body, 200)
        return [json.loads(line) for line in answer.body.splitlines()]

    async def _query(self, target: str, body: dict[str, Any], status: int) -> Answer:
        answer = await self.api.call("POST", target, body)
        assert answer.status == status, (target, body, answer)
        is_volatile = answer.fields.get("cache-control") == "no-cache"
        if self.compares_stages and status == 200 and IN_PYTHON not in target and not is_volatile:
            await self._compare_stages(target, body, comparable(answer))
        return answer

    async def _compare_stages(self, target: str, body: dict[str, Any], native: list[Any]) -> None:
        """Fail if Python stages give another response for the same data."""
        key = (target, hash(repr(native)))
        if native[0].get("IsStale") or key in self._compared:
            return
        self._compared.add(key)
        answer = await self.api.call("POST", f"{target}&{IN_PYTHON}", body)
        in_python = comparable(answer)
        if in_python == native:
            return
        # The etag changes with each commit of the documents or of the index, and with the time that a query reads.
        again = comparable(await self.api.call("POST", target, body))
        if again[0].get("ResultEtag") == native[0].get("ResultEtag"):
            assert in_python == native, (target, body)


@asynccontextmanager
async def opened_desk() -> AsyncIterator[Desk]:
    async with opened_api() as api:
        yield Desk(api)


@pytest.fixture
def desk() -> Callable[[Callable[[Desk], Awaitable[None]]], None]:
    """`desk(test)`: run an asynchronous function with a new Desk."""

    def run(test: Callable[[Desk], Awaitable[None]]) -> None:
        async def main() -> None:
            async with opened_desk() as opened:
                await test(opened)  # each request has its deadline. One for their sum would time the machine.

        uvloop.run(main())

    return run
