"""Keeps a session from building on a save whose outcome it has not learnt, as after Ctrl-C or `OutcomeNotKnown`.

The session still has the changes of that save, which is right only if it is not stored. The next save therefore checks,
in its own transaction, that the documents still have the versions which the earlier one expected. A command that
expects no version can be repeated.
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.api.backend import Command
from pynori.api.names import folded
from pynori.api.records import Written
from pynori.api.session_commits import SessionCommits
from pynori.api.unanswered import is_refusal
from pynori.errors import ConcurrencyError, PynoriError, SaveNotConfirmed

_MAY_BE_STORED = (
    "nothing was written, because an earlier save of this session was not confirmed and may be stored. "
    "Read its documents in a new session."
)


class UnconfirmedSaves:
    """`versions` has the change vectors that they expected, by lower-case id.

    They are noted before a save is sent, and the session clears them when it has taken in the results. So an interrupt
    at any point in between leaves them.
    """

    def __init__(self) -> None:
        self.versions: dict[str, str] = {}

    def commit(self, commits: SessionCommits, commands: Sequence[Command], checks: dict[str, str]) -> Sequence[Written]:
        """As `SessionCommits.commit`, but raise SaveNotConfirmed if an earlier save may be stored."""
        earlier = self.versions
        expected = {folded(command.id): command.expected for command in commands if command.expected is not None}
        unchecked = {key: version for key, version in earlier.items() if expected.get(key) != version}
        self.versions = expected | earlier
        try:
            return commits.commit(commands, checks | unchecked)
        except ConcurrencyError as conflict:
            self.versions = earlier
            if earlier and (not conflict.document_id or folded(conflict.document_id) in earlier):
                raise SaveNotConfirmed(
                    _MAY_BE_STORED, document_id=conflict.document_id, expected=conflict.expected, actual=conflict.actual
                ) from conflict
            raise
        except PynoriError as error:
            if is_refusal(error):
                self.versions = earlier
            raise
