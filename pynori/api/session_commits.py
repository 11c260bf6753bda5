"""Writes the changes of a session together with the guards of what it has read."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from pynori.api import twins
from pynori.api.backend import Command, Query, Transaction
from pynori.api.connected import Connected
from pynori.api.names import folded
from pynori.api.precedence import Precedence
from pynori.api.queries import unchecked_request
from pynori.api.query_guards import QueryGuards, guard_of
from pynori.api.records import Written, metadata_of
from pynori.api.results import read_answer
from pynori.documents.guards import ANY_CHANGE, SCRIPT_FAILS, Guards, QueryGuard, versions_digest
from pynori.errors import ConcurrencyError, Forbidden

_VERSIONS_QUERY = "from @all_docs where id() in ($ids) select id()"


class SessionCommits:
    """The commits of one session. `queries` is None unless the session is that of a transaction."""

    def __init__(self, database: Connected, queries: QueryGuards | None, precedence: Precedence) -> None:
        self._database = database
        self._queries = queries
        self.precedence = precedence

    def commit(self, commands: Sequence[Command], versions: dict[str, str]) -> Sequence[Written]:
        """Write some commands, or none, if the documents have these `versions` and the queries their results."""
        try:
            results = self._write(self._transaction_of(commands, versions))
            self.precedence.id = ""
            return results
        except ConcurrencyError:
            self._note_loss(commands, versions)
            raise
        finally:
            self.precedence.end()

    def _transaction_of(self, commands: Sequence[Command], versions: dict[str, str]) -> Transaction:
        guards = Guards() if self._queries is None else self._queries.for_commit()
        guards = msgspec.structs.replace(guards, precedence=self.precedence.id)
        return Transaction(commands, dict(versions), guards=None if guards == Guards() else guards)

    def _write(self, transaction: Transaction) -> Sequence[Written]:
        if transaction.commands:
            return twins.write(self._database, transaction)
        try:
            return self._database.backend.write(transaction)
        except Forbidden:
            self._confirm_by_reading(transaction.guards or Guards(), transaction.checks)
            return []

    def _confirm_by_reading(self, guards: Guards, checks: dict[str, str]) -> None:
        """For a client that may only read, raise ConcurrencyError unless all reads hold on one snapshot."""
        from pynori.api.querying.one_moment import OneMoment

        moment = OneMoment(self._database.backend, is_latest=True)
        comparable = [guard for guard in guards.queries if guard.digest not in (ANY_CHANGE, SCRIPT_FAILS)]

        def has_result(guard: QueryGuard) -> bool:
            query = Query(guard.query.encode())
            text = msgspec.json.decode(query.body)["Query"]
            present = guard_of(query, moment.ask(text, query), "")
            return present.digest == guard.digest and guard.total in (None, present.total)

        def have_versions(keys: list[str], digest: str) -> bool:
            if not keys:
                return True
            query = unchecked_request(_VERSIONS_QUERY, {"ids": keys}, self._database.options, None, 0)
            heads = map(metadata_of, read_answer(moment.ask(_VERSIONS_QUERY, query)).results)
            present = {folded(head.id or ""): head.change_vector for head in heads}
            return versions_digest(present.get(key) or "" for key in keys) == digest

        def all_hold() -> bool:
            return (
                have_versions(list(checks), versions_digest(checks.values()))
                and have_versions(guards.ids, guards.versions)
                and all(map(has_result, comparable))
            )

        if not moment.run(all_hold):
            raise ConcurrencyError("a document or the result of a query has changed since the transaction read it")

    def _note_loss(self, commands: Sequence[Command], read_ids: Iterable[str]) -> None:
        replaced_ids = [command.id for command in commands if command.expected]
        writes = {command.id: _collection_of(command) for command in commands}
        bodies = () if self._queries is None else self._queries.bodies
        more_ids = () if self._queries is None else self._queries.ids
        self.precedence.note_loss(bodies, [*read_ids, *more_ids, *replaced_ids], writes)


def _collection_of(command: Command) -> str:
    return "" if command.body is None else metadata_of(command.body).collection or ""
