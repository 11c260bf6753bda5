"""Keeps the commands of a request from reaching another database than the one that its client has opened.

Commands name their database, and the name may have passed on by the time at which they are applied: the proposer may
lag, or the request may have waited. So the id travels in a context variable, as a precondition does. The driver adds it
to each command that is about that database, and the state machine compares it before it applies the command.
"""

from __future__ import annotations

from collections.abc import Awaitable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import values_id
from pynori.cluster.model.sharding import plain_name
from pynori.errors import DatabaseDoesNotExist
from pynori.letters import to_lower

FIELD: Final = "for_database"  # [name, id], beside the fields of the outermost command
_ADMINISTRATION_PREFIXES: Final = ("database.", "sharding.", "strong.")  # of the commands whose `name` is a database's


@dataclass(slots=True)
class _Binding:
    """The database for which a request is meant."""

    key: str  # its name in lower case, without the number of a shard
    database_id: str
    is_over: bool = False  # Tasks that the request has started inherit the context, and may outlive it.


_current: ContextVar[_Binding | None] = ContextVar("binding", default=None)


async def run_bound[T](name: str, database_id: str, work: Awaitable[T]) -> T:
    """Await the work of a request whose commands must reach only the database with this id."""
    binding = _Binding(to_lower(plain_name(name)), database_id)
    token = _current.set(binding)
    try:
        return await work
    finally:
        binding.is_over = True
        _current.reset(token)


def with_binding(name: str, fields: Fields) -> Fields:
    """Return the fields of a command that is being proposed, with the id if it is about the request's database."""
    binding = _current.get()
    if binding is None or binding.is_over or to_lower(plain_name(_database_of(name, fields))) != binding.key:
        return fields
    return {**fields, FIELD: [binding.key, binding.database_id]}


def _database_of(name: str, fields: Fields) -> str:
    """Return the name of the database that a command changes, or ""."""
    if name in ("once", "if_unchanged"):
        return _database_of(fields["name"], fields["fields"])
    named = fields.get("name") if name.startswith(_ADMINISTRATION_PREFIXES) else None
    return str(fields.get("database") or named or "")


def check_binding(view: View, fields: Fields) -> Fields:
    """Return the command's own fields. Raises DatabaseDoesNotExist if it is bound to a database that was replaced."""
    if FIELD not in fields:
        return fields
    key, database_id = fields[FIELD]
    record = view.get("records", key) or next(iter(view.groups(key)), None)
    if record is not None and values_id(record) != database_id:
        raise replaced_error(record["DatabaseName"])
    return {field: value for field, value in fields.items() if field != FIELD}


def replaced_error(name: str) -> DatabaseDoesNotExist:
    """Return the refusal of a request whose database has given its name to another one."""
    reason = "the one that was opened has been deleted, and another one has its name. Open the database again."
    return DatabaseDoesNotExist(plain_name(name), reason)
