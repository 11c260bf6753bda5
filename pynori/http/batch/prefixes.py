"""Lists the documents that a deletion by prefix covers: stored ones, and those named earlier in the batch."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from contextlib import closing

from pynori.documents.database import Database
from pynori.documents.patch import DeletePrefixCommand
from pynori.documents.view import key
from pynori.http.batch.batch_command import BatchCommand
from pynori.limits import BATCH_COMMANDS_MAX

RUN_KEYS_MAX = 16_384  # Longer runs are not merged, because a merge holds the GIL.


class NamedIds:
    """An index of the ids in a batch's commands, for searches by prefix.

    The ids are added as the searches advance through the batch. They are kept in sorted runs, and two runs of equal
    length are merged, so that many deletions by prefix do not each scan the whole batch.
    """

    def __init__(self, commands: Sequence[BatchCommand]) -> None:
        self._commands = commands
        self._seen = 0  # the number of commands that have been indexed
        self._ids: dict[bytes, tuple[int, str]] = {}  # by key: its first position, and its last spelling
        self._runs: list[list[bytes]] = []  # of sorted keys; two of one length are merged

    def before(self, position: int, prefix: str) -> list[str]:
        """Return the ids with a prefix that the commands before `position` name, in the order of the batch.

        `position` must not decrease from one call to the next.
        """
        for index in range(self._seen, position):
            if id := self._commands[index].id:
                self._add(index, id)
        self._seen = position
        low = key(prefix)
        high = low + b"\xff"  # sorts after every key with the prefix
        matching = (id_key for run in self._runs for id_key in run[bisect_left(run, low) : bisect_left(run, high)])
        return [id for _, id in sorted(self._ids[id_key] for id_key in matching)]

    def _add(self, position: int, id: str) -> None:
        id_key = key(id)
        earlier = self._ids.get(id_key)
        first_position = position if earlier is None else earlier[0]
        self._ids[id_key] = (first_position, id)
        if earlier is None:
            run = [id_key]
            while self._runs and len(self._runs[-1]) == len(run) < RUN_KEYS_MAX:
                run = sorted(self._runs.pop() + run)
            self._runs.append(run)


def prefix_deletion(database: Database, prefix: str, named: NamedIds, position: int) -> DeletePrefixCommand:
    """Return the command for the deletion by prefix at `position` in its batch. Raises what the engine raises."""
    with closing(database.snapshot()) as snapshot:
        ids = [head.id for head in iter(snapshot.by_prefix(prefix, count=BATCH_COMMANDS_MAX + 1).next_head, None)]
    ids += named.before(position, prefix)
    return DeletePrefixCommand(prefix, list({key(id): id for id in ids}.values()))
