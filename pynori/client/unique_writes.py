"""Decides whether the writes of a client can leave unique rules to the database's writer, or have to reserve values.

The client first assumes that they can. Each write says in its *marks* what it has assumed, and a node refuses it if
that is not enough. The client then reads the rules again. A database without rules, or without shards, thus needs no
further request.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, TypeVar

import msgspec

from pynori.api.backend import Backend, Transaction
from pynori.api.records import ReceivedResult
from pynori.client.http import database_path
from pynori.client.node import Call
from pynori.client.router import Router
from pynori.documents.unique_rules import UniqueRule, UniqueState
from pynori.documents.wire import WRITER_MARK
from pynori.errors import IndexDoesNotExist, PreconditionFailed, RouteNotFound
from pynori.runtime.scheduling import threads

T = TypeVar("T")
_WAITS_MS: Final = (0, 10, 30, 100, 300, 1_000, 3_000)  # between attempts, while a node opens the index of a rule


class Duties(NamedTuple):
    """The rules under which the client reserves values, and the marks that say so."""

    rules: Sequence[UniqueRule] = ()
    marks: str = WRITER_MARK


class UniqueWrites:
    """What one client knows of the unique rules of its database. Any thread may use it."""

    def __init__(self, router: Router, backend: Backend) -> None:
        self._router = router
        self._database = backend.name
        self._backend = backend
        self._duties = Duties()

    def read_rules(self) -> list[UniqueRule]:
        state = self._read_state()
        marks = "-".join([WRITER_MARK, *state.marks])
        self._duties = Duties(state.rules, marks) if state.needs_reservations else Duties()
        return state.rules

    def forget_rules(self) -> None:
        """Begin again as a new client does, since a rule may be gone."""
        self._duties = Duties()

    def _read_state(self) -> UniqueState:
        reply, _ = self._router.send(Call("GET", database_path(self._database, "/unique")))
        if reply.status != 200:
            raise RouteNotFound("unique rules need GET /databases/{db}/unique, which a proxy does not pass")
        return msgspec.json.decode(reply.body, type=UniqueState)

    def read_suspects(self, rule_name: str) -> list[str] | None:
        """Implement `Backend.suspected_duplicates`."""
        call = Call("GET", database_path(self._database, "/unique/suspects", {"rule": rule_name}))
        reply, _ = self._router.send(call)
        ids: list[str] | None = reply.json()["Ids"] if reply.status == 200 else None
        return ids

    def with_duties(self, attempt: Callable[[Duties], T]) -> T:
        """Call `attempt`, and again with new duties for as long as the node finds them outdated."""
        for wait_ms in _WAITS_MS:
            try:
                return attempt(self._duties)
            except PreconditionFailed, IndexDoesNotExist:
                threads.sleep(wait_ms)
            self.read_rules()
        return attempt(self._duties)

    def write(self, transaction: Transaction, send: Callable[[str], list[ReceivedResult]]) -> list[ReceivedResult]:
        """Call `send` with the marks for a transaction, while its values are reserved if they need to be."""

        def attempt(duties: Duties) -> list[ReceivedResult]:
            if not duties.rules:
                return send(duties.marks)
            from pynori.client.reservations import write_reserved
            from pynori.client.unique_checks import claims_of

            if not (claims := claims_of(self._backend, duties.rules, transaction)):
                return send(duties.marks)
            return write_reserved(self._router, self._backend, transaction, claims, lambda: send(duties.marks))

        return self.with_duties(attempt)
