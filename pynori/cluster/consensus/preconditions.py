"""A condition that must still hold when the change of a request is applied, as `If-Match` asks for.

A request reaches its command through layers that know nothing of conditions, such as the compilation of an index. So
the condition travels in a context variable, and `Driver.propose`, which every change passes, enforces it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeVar

from pynori import limits
from pynori.cluster.commands.conditions import digest
from pynori.cluster.commands.view import Fields
from pynori.cluster.consensus.proposals import Agreed
from pynori.errors import RaftConcurrency

Result = TypeVar("Result")
Propose = Callable[[str, Fields, int], Awaitable[Agreed]]
Tables = Mapping[str, Mapping[str, Any]]

CURRENT: ContextVar[Precondition | None] = ContextVar("precondition", default=None)


class Row(NamedTuple):
    """A value of the cluster's state, or some of its members."""

    table: str
    key: str
    members: tuple[str, ...] | None = None


@dataclass(slots=True)
class Precondition:
    """The condition of one request. It applies to the first of `commands` that the request gets applied."""

    check: Callable[[], None]  # raises if the condition does not hold in this node's state
    commands: tuple[str, ...]
    # The value that `check` reads. The command is wrapped in `if_unchanged`, so it is applied only while that value is
    # unchanged. With None it is not wrapped: either it makes such a comparison itself, or some nodes do not know
    # `if_unchanged`.
    row: Row | None
    is_spent: bool = False  # tasks that the request has started inherit the context, and must not be guarded

    async def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Run a request's work under this condition."""
        context = copy_context()
        context.run(CURRENT.set, self)
        try:
            return await asyncio.create_task(work, context=context)
        finally:
            self.is_spent = True

    def guards(self, name: str, fields: Fields) -> bool:
        """Return whether the condition applies to a command, which may be wrapped in `once`."""
        return not self.is_spent and (fields["name"] if name == "once" else name) in self.commands

    async def propose(self, tables: Tables, propose: Propose, name: str, fields: Fields, version: int) -> Agreed:
        """Have a command applied if the condition holds. Raise what `check` or the command raises."""
        # The row may hold more than the condition is about, so its change alone is no reason to refuse.
        tries_left = limits.RECORD_UPDATE_TRIES_MAX
        while True:
            self.check()
            try:
                agreed = await propose(*self._wrap(tables, name, fields, version))
            except RaftConcurrency:
                tries_left -= 1
                if self.row is None or not tries_left:
                    raise
            else:
                self.is_spent = True
                return agreed

    def _wrap(self, tables: Tables, name: str, fields: Fields, version: int) -> tuple[str, Fields, int]:
        if self.row is None:
            return name, fields, version
        stored = digest(tables[self.row.table].get(self.row.key), self.row.members)
        command = {"name": name, "version": version, "fields": fields}
        return "if_unchanged", {**self.row._asdict(), "digest": stored, **command}, 1
