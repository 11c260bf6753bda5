"""Updates and deletes the documents that match a condition. Each is written only if it still matches at that moment.

The ids of the candidates are found first. They are then loaded in chunks, the condition is tested on the loaded
versions, and a transaction writes them, expecting those versions. If another write has intervened, the documents are
loaded and tested again.

A `NewBody` is the function that says what to write for one match.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from pynori import limits
from pynori.api.backend import Command, Transaction, pause_ms
from pynori.api.document import METADATA, Members, body_of, members_of, stored_members
from pynori.api.mapping.identities import holds_objects
from pynori.api.mapping.marks import CLASS
from pynori.api.querying import ordering
from pynori.api.querying.assignments import Assignments
from pynori.api.querying.matching import LOAD_DOCUMENTS_MIN, Matching, next_count
from pynori.api.querying.needed_fields import require_fields, tested_paths
from pynori.api.querying.rows import Row
from pynori.api.querying.sort_keys import SortKey
from pynori.api.records import ReceivedDocument, Stored, Written
from pynori.errors import ConcurrencyError
from pynori.runtime.scheduling.threads import sleep

TRIES_WITHOUT_PAUSE = 8
# Returns the new JSON of a match. None deletes the document, and the very object `row.stored.json` leaves it unchanged.
NewBody = Callable[[Row[Any]], bytes | None]


class Change(NamedTuple):
    id: str
    written: Stored | Written
    body: bytes | None  # None after a delete

    @property
    def version(self) -> Stored:
        """The document after an update."""
        assert self.body is not None
        return ReceivedDocument.written(self.written, self.body)


class Update:
    """The `NewBody` of an update.

    If the update sets constants in fields that the class neither checks nor converts, their JSON is the same in every
    valid document. Only the first document then goes through the class, and its JSON for those fields is reused for the
    others.
    """

    def __init__(self, matching: Matching[Any], change: Assignments | None, fields: Mapping[str, Any]) -> None:
        self._documents = documents = matching.documents
        self._condition = matching.condition
        self._change = change
        self._fields = fields
        is_uniform = change is None and METADATA not in fields and all(map(documents.model.is_plain, fields))
        is_uniform = is_uniform and not any(map(holds_objects, fields.values()))
        self._names = [documents.model.field(name).name for name in fields] if is_uniform else []
        self._texts: Members = {}  # The JSON of the new values, once the first document has shown it.

    def __call__(self, row: Row[Any]) -> bytes:
        require_fields(row, tested_paths(self._condition, self._documents.root))
        stored = row.stored
        if self._texts and row.fits and stored.json.find(CLASS.encode()) < 0:
            members, metadata = stored_members(stored.json)
            if self._texts.items() <= members.items():
                return stored.json
            return body_of({**members, **self._texts, METADATA: metadata}, stored.collection)
        body = self._documents.changed(stored, None, self._fields, assignments=self._change)
        if self._names and not self._texts and body.find(CLASS.encode()) < 0:
            self._learn(members_of(body))
        return stored.json if body == self._documents.changed(stored, None, {}) else body

    def _learn(self, members: Members) -> None:
        """Remember the JSON of the new values from the first updated document, if it has all of them."""
        if all(name in members for name in self._names):
            self._texts = {name: members[name] for name in self._names}


class Claim(Update):
    """The `NewBody` of an update whose object is returned."""

    def __call__(self, row: Row[Any]) -> bytes:
        return self._documents.with_renewed_defaults(row.stored, super().__call__(row))


def write_matches(
    matching: Matching[Any], new_body: NewBody, keys: Sequence[SortKey], offset: int, limit: int | None
) -> Iterator[Change]:
    """Write the matches within `offset` and `limit`, and yield a `Change` for each.

    With a limit and no offset, a new query replaces those that no longer match when their turn comes. A later result of
    the same query will not do, because another document may have come before it.
    """
    if offset or limit == 0:
        ids = [row.stored.id for row in ordering.page(matching, keys, offset, limit)]
        yield from write_ids(matching, new_body, ids, len(ids))
        return
    if limit is None:
        ids = matching.candidate_ids()
        yield from write_ids(matching, new_body, ids, len(ids))
        return
    written: set[str] = set()
    for attempt in range(limits.UPDATE_TRIES_MAX):
        rows = matching.at_one_moment(partial(ordering.page, matching, keys, 0, limit))
        ids = [row.stored.id for row in rows if row.stored.id not in written]
        count_before = len(written)
        for change in write_ids(matching, new_body, ids, limit - len(written)):
            written.add(change.id)
            yield change
        has_written_every_match = len(written) - count_before == len(ids) and len(rows) < limit
        if len(written) == limit or has_written_every_match:
            return
        pause(attempt)
    raise ConcurrencyError(f"other writes took the matching documents in each of {limits.UPDATE_TRIES_MAX} attempts")


def write_ids(matching: Matching[Any], new_body: NewBody, ids: Iterable[str], most: int) -> Iterator[Change]:
    """Write up to `most` of these documents, in order, skipping those that do not match.

    The transactions get smaller after a conflict, and larger otherwise.
    """
    waiting = deque(ids)
    chunk_count = LOAD_DOCUMENTS_MIN
    conflicts = 0
    while waiting and most > 0:
        chunk = [waiting.popleft() for _ in range(min(chunk_count, len(waiting)))]
        rows = matching.load(chunk)
        try:
            changes = _commit(matching, new_body, rows[:most])
        except ConcurrencyError:
            conflicts += 1
            if conflicts == limits.UPDATE_TRIES_MAX:
                raise
            waiting.extendleft(row.stored.id for row in reversed(rows))
            chunk_count = chunk_count if most == 1 else max(1, len(rows) // 2)
            pause(conflicts)
        else:
            yield from changes
            most -= len(changes)
            conflicts = 0
            waiting.extendleft(row.stored.id for row in reversed(rows[len(changes) :]))
            chunk_count = len(changes) if len(changes) < len(rows) else next_count(chunk_count, rows)


def _commit(matching: Matching[Any], new_body: NewBody, rows: Sequence[Row[Any]]) -> list[Change]:
    """Write as many of the first rows as fit into one transaction. A document that would not change is only checked."""
    documents = matching.documents
    commands: list[Command] = []
    unchanged: list[Stored] = []
    size_bytes = 0
    for row in rows:
        body = new_body(row)
        size_bytes += len(body or b"") + len(row.stored.id)
        if size_bytes > documents.database.backend.batch_size_bytes and (commands or unchanged):
            break
        if body is row.stored.json:
            unchanged.append(row.stored)
        else:
            commands.append(Command(row.stored.id, body, row.stored.change_vector))
    if not rows:
        return []
    results = documents.database.write(Transaction(commands, {stored.id: stored.change_vector for stored in unchanged}))
    changes = [Change(stored.id, stored, stored.json) for stored in unchanged]
    changes += [Change(command.id, result, command.body) for command, result in zip(commands, results, strict=True)]
    return changes


def pause(attempt: int) -> None:
    """Wait before another attempt, unless there have been only a few conflicts."""
    if attempt > TRIES_WITHOUT_PAUSE:
        sleep(pause_ms(attempt - TRIES_WITHOUT_PAUSE))
