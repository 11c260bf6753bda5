"""The tag of an answer changes with everything that the answer depends on."""

from __future__ import annotations

from typing import Any

import pytest

from tests.queries.conftest import Desk

Run = Any


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("from Calls where At < '2030'", 304),
        ("from Calls where At < today()", 304),
        ("from Calls where At < now()", 200),
        ("from Calls order by random()", 200),
        ("from Calls select now() as Now", 200),
        ("from Calls as c select { Age: Date.now() - Date.parse(c.At) }", 200),
        ("declare function age(c) { return { Age: new Date() - c.At } } from Calls as c select age(c)", 200),
        ("from Calls as c select { Dice: Math.random() }", 200),
        ("declare function at() { var D = Date; return { At: new D() } } from Calls select at()", 200),
        ("from Calls as c select { Id: crypto.randomUUID() }", 200),
        ("from Calls as c select { At: new Date(c.At) /* not new Date() */ }", 304),
    ],
)
def test_an_answer_that_moves_by_itself_is_given_again(desk: Run, text: str, status: int) -> None:
    """Who knows an answer gets 304, unless the query asks for the time or for chance."""

    async def test(desk: Desk) -> None:
        await desk.put("calls/1", "Calls", At="2024-05-01T00:00:00.0000000Z")
        first = await desk.api.call("POST", "/databases/db/queries", {"Query": text})
        assert first.status == 200, first
        known = first.fields["etag"]
        again = await desk.api.call("POST", "/databases/db/queries", {"Query": text}, if_none_match=known)
        assert again.status == status

    desk(test)
