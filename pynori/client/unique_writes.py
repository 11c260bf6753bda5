"""Reads and declares the unique rules of a database on a server, which enforces them."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from pynori import limits
from pynori.api import unique
from pynori.api.backend import Backend
from pynori.client.http import database_path
from pynori.client.node import Call, NoAnswer
from pynori.client.router import Router
from pynori.documents.unique_rules import UniqueRule, UniqueState
from pynori.errors import RouteNotFound
from pynori.runtime.scheduling import threads

_WAITS_MS: Final = (0, 10, 30, 100, 300, 1_000, 3_000)  # between attempts, while a node opens the index of a rule


class UniqueWrites:
    """The unique rules of a client's database. Any thread may use it."""

    def __init__(self, router: Router, backend: Backend) -> None:
        self._router = router
        self._database = backend.name
        self._backend = backend

    def read_rules(self) -> list[UniqueRule]:
        reply, _ = self._router.send(Call("GET", database_path(self._database, "/unique")))
        if reply.status != 200:
            raise RouteNotFound("unique rules need GET /databases/{db}/unique, which a proxy does not pass")
        return msgspec.json.decode(reply.body, type=UniqueState).rules

    def read_suspects(self, rule_name: str) -> list[str] | None:
        """Implement `Backend.suspected_duplicates`."""
        call = Call("GET", database_path(self._database, "/unique/suspects", {"rule": rule_name}))
        reply, _ = self._router.send(call)
        ids: list[str] | None = reply.json()["Ids"] if reply.status == 200 else None
        return ids

    def declare(self, rule: UniqueRule) -> None:
        """Create the index of a rule, and wait until all nodes that respond have it."""
        if (name := unique.declare(self._backend, rule)) is None:
            return
        call = Call("GET", database_path(self._database, "/indexes", {"name": name}))
        for node in [node for node in self._router.nodes if not node.has_failed]:
            with suppress(NoAnswer):
                for wait_ms in _WAITS_MS:
                    threads.sleep(wait_ms)
                    if node.send(call, limits.NODE_CONNECT_MS).status != 404:
                        break
