"""Sums and lists over the indexes of all shards, such as the number of entries that have a word.

A shard cannot know in advance which *totals* a query needs. So it runs the query, and records its own *share* of each
total that it uses. The orchestrator adds up the shares and runs the query again with those totals, until no shard has a
new share. Each such run is a *round*. Most queries need no totals, and run once. A total that depends on another one
takes a further round.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from copy import copy
from typing import Any, Final

Shares = dict[str, Any]  # numbers and lists, by the names of their totals
OPTIONAL: Final = "?"  # begins the name of a total that is used only together with others, and causes no further round
_ASKED: Final = "asked for "  # begins the name of a total that asks all shards for a fact
# moreLikeThis() with a sorter and hybrid() needs 6 rounds, and asking for a fact adds 3. More are needed only if writes
# keep bringing new words.
ROUNDS_MAX: Final = 11


class Totals:
    """The totals of one round on one shard."""

    __slots__ = ("known", "shard_number", "shares")

    def __init__(self, known: Mapping[str, Any], shard_number: int) -> None:
        self.known = known
        self.shard_number = shard_number
        self.shares: Shares = {}

    def sum(self, name: str, own: int) -> int:
        """Return the sum of a number over all shards, or `own` if it is not known yet."""
        self.shares[name] = own
        return max(own, int(self.known.get(name, 0)))  # the index may have grown since the last round

    def gather(self, name: str, own: list[Any]) -> list[Any] | None:
        """Return the items of all shards, or None if they are not known yet."""
        self.shares[name] = own
        return self.known.get(name)

    def ask(self, fact: str) -> bool:
        """Return whether a fact is known to hold in any shard. They tell it in the next round."""
        self.shares[_ASKED + fact] = 1
        holds = bool(self.known.get(fact))
        if holds:  # the other shares of this shard may change now, which takes a further round
            self.shares[f"heeded {fact}"] = 1
        return holds

    def asked_facts(self) -> list[str]:
        """Return the facts that a shard has asked for, and that each must `tell`."""
        return [name.removeprefix(_ASKED) for name in self.known if name.startswith(_ASKED)]

    def tell(self, fact: str, holds: bool) -> None:
        """Record whether a fact that some shard has asked for holds in this one."""
        self.shares[fact] = int(holds)


def add_up(shares_of_shards: Iterable[Shares]) -> Shares:
    """Combine the shares of all shards into totals: numbers are summed, and lists are concatenated."""
    totals: Shares = {}
    for shares in shares_of_shards:
        for name, share in shares.items():
            if name in totals:
                totals[name] += share
            else:
                totals[name] = copy(share)
    return totals


def needed_names(shares: Shares) -> list[str]:
    """Return the names of the totals that a shard's shares change. They are right only from the next round on."""
    return [name for name, share in shares.items() if share and not name.startswith(OPTIONAL)]
