"""Runs the edits of an embedded database in the caller's thread."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from pynori_core.documents import Batch, CommandResult

from pynori.api.backend import Edited
from pynori.documents.editing import Candidates, Editor, FindCandidates
from pynori.documents.edits import Edit, EditDeclined, NothingMatched, Outcome
from pynori.embed.steps import result_of

if TYPE_CHECKING:
    from pynori.documents.database import Database

Execute = Callable[[Batch], Sequence[CommandResult]]


def edited_by(outcome: Outcome) -> Edited:
    """Convert what an edit has done to the result of `Backend.edit`."""
    return Edited(outcome.match_count, outcome.last, b"" if outcome.last is None else outcome.last.payload)


class EmbeddedEditor(Editor):
    def __init__(self, execute: Execute, load_database: Callable[[], Database]) -> None:
        self._load_database = load_database
        self._execute = execute

    def run_now(self, edit: Edit) -> Edited | None:
        """Implement `Backend.edit`."""
        try:
            return edited_by(result_of(self.run(edit)))
        except NothingMatched:
            return Edited()
        except EditDeclined:
            return None

    def _database(self) -> Database:
        return self._load_database()

    async def _run_find(self, find: FindCandidates) -> Candidates:
        return find(lambda: None)

    async def _write(self, batch: Batch) -> Sequence[CommandResult]:
        return self._execute(batch)
