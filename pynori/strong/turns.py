"""Lets members that write at the same time take turns. This affects only progress.

A busy member near the leader would win every race for the next commit. So a member that has lost *claims* a turn, and
the others hold back their offers until its commit is agreed, or its patience has ended.

Those who read documents together with compare-exchange values claim turns too, when commits keep disturbing them. A
`READER` holds back only the commits that have a condition, and a `BACKUP` all.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from pynori.strong.messages import ClaimTurn

_PATIENCE_MS_MIN: Final = 20  # It doubles with each loss, since a large batch takes long to execute again.
_DOUBLINGS_MAX: Final = 9

# These stand for the author of a claim.
READER: Final = "reader"
BACKUP: Final = "backup"


def patience_ms(loss_count: int) -> int:
    return _PATIENCE_MS_MIN << min(loss_count, _DOUBLINGS_MAX)


class Turns:
    """The claims of the other members, as the member `author` knows them."""

    def __init__(self, author: str) -> None:
        self._author = author
        self._loop = asyncio.get_running_loop()
        self._claims: dict[str, tuple[int, float]] = {}  # by author: its losses, and when its patience ends
        self._committed = asyncio.Event()
        self._readers_until_s = 0.0

    def note_claim(self, claim: ClaimTurn) -> None:
        if claim.author == READER:
            self._readers_until_s = max(self._readers_until_s, self._loop.time() + claim.patience_ms / 1_000)
        elif claim.author != self._author:
            self._claims[claim.author] = claim.loss_count, self._loop.time() + claim.patience_ms / 1_000

    def note_commit(self, author: str) -> None:
        self._claims.pop(author, None)
        self._committed.set()

    async def give_way(self, loss_count: int) -> None:
        """Wait for the next commit if another member has lost more often than this one."""
        if not self._claims:
            return
        now = self._loop.time()
        self._claims = {author: claim for author, claim in self._claims.items() if claim[1] > now}
        if deadlines := [deadline for losses, deadline in self._claims.values() if losses > loss_count]:
            self._committed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(max(deadlines)):
                    await self._committed.wait()

    async def give_way_to_readers(self) -> None:
        """Wait for the readers that have claimed a turn by now. Later ones cannot prolong the wait."""
        if (wait_s := self._readers_until_s - self._loop.time()) > 0:
            await asyncio.sleep(wait_s)
