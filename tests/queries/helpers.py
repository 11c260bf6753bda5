"""Ways to ask a desk that several files of tests share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from tests.queries.conftest import Desk

Run = Callable[[Callable[[Desk], Awaitable[None]]], None]


async def repeated(desk: Desk, text: str, **body: Any) -> list[Any]:
    """The results of a query: ids, or projections. Its cached shape must give the same as its first call."""
    ask = desk.results if " select " in text else desk.ids
    first = await ask(text, WaitForNonStaleResults=True, **body)
    assert await ask(text, WaitForNonStaleResults=True, **body) == first, text
    return first


async def refusal(desk: Desk, text: str, **body: Any) -> str:
    return (await desk.ask(text, 400, WaitForNonStaleResults=True, **body))["Message"]


async def put_json(desk: Desk, id: str, collection: str, members: str) -> None:
    """Store a document whose numbers have exactly these digits."""
    body = f'{{{members}, "@metadata": {{"@collection": "{collection}"}}}}'
    await desk.api.json("PUT", f"/databases/db/docs?id={id}", body.encode(), 201)
