"""When a stopping node cannot tell the outcome of a write, the client asks the members for it."""

from typing import Any

import pytest

import pynori
from pynori.errors import OutcomeNotKnown
from pynori.http.core.response import settle
from pynori.http.handlers import request_ids
from tests.api.relay import Relay
from tests.client.databases import made_on


@pytest.mark.parametrize("is_stored", [True, False])
def test_the_write_is_applied_once(relays: list[Relay], monkeypatch: pytest.MonkeyPatch, is_stored: bool) -> None:
    once = request_ids.once

    async def give_up(*arguments: Any) -> None:
        monkeypatch.setattr(request_ids, "once", once)
        if is_stored:
            await settle(once(*arguments))
        raise OutcomeNotKnown("the node is stopping")

    with pynori.open(made_on(relays[0], "AB")) as db:
        monkeypatch.setattr(request_ids, "once", give_up)
        written = db.put("pays/", {"sum": 100})
        assert [each.id for each in db.scan(prefix="pays/")] == [written.id]
