"""Dispatches the calls that are made on this node's instances of shards.

A caller is another shard or an *orchestrator*, which is the node that handles a client's request for a whole sharded
database. Each call has a name, and a registered handler that gets the open database and the arguments. A handler
returns a value that MessagePack can encode, an awaitable for one, or `Streamed`.

The arguments and results of a local call are encoded and decoded just like those of a remote one. That way, no handler
can work on a single server and then fail in a cluster.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from enum import Enum
from functools import partial
from typing import Any, NamedTuple

from pynori_core.documents import key_of

from pynori.errors import DatabaseClosed, DatabaseLoadFailure, DatabaseNotRelevant, ShardMoved
from pynori.letters import to_lower
from pynori.runtime.net.calls import Items, Streamed, close_items, decode, encode
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.databases.open_databases import OpenDatabases
from pynori.sharding import inherited_receipts
from pynori.sharding.instance import COORDINATE_CALL, ShardInstance
from pynori.sharding.strong import calls

Handler = Callable[..., Any]


class Needs(Enum):
    """The state that an instance must be in to accept a call, from the strictest to the most lenient."""

    SERVING = "it serves its buckets now, and has passed a read barrier if it has a log"
    ADMITTED = "it serves them; the handler or the writer consults the other members"
    CURRENT = "it could serve them, though it may lag behind a sibling; a task runs on one node, and needs no more"
    OPEN = "it is open, whatever the state of its group, and even while it is being removed from the group"


# Looking up a member of an enum is slow, and every call needs these.
_SERVING = Needs.SERVING
_OPEN = Needs.OPEN


class _Registered(NamedTuple):
    handler: Handler
    needs: Needs
    takes_input: bool
    settles: bool


class ShardCalls:
    """The handlers of one node. Belongs to one event loop."""

    def __init__(self, databases: OpenDatabases) -> None:
        self.is_stopping = False  # While set, calls from other nodes are refused, except those with Needs.OPEN.
        self.unfinished: set[asyncio.Event] = set()  # of the calls that delay a stop
        self._databases = databases
        self._handlers: dict[str, _Registered] = {}
        self._node_handlers: dict[str, Handler] = {}
        for name, method, needs in _CALLS_OF_INSTANCES:
            self.register(name, _of_instance(method), needs, settles=name in _SETTLING_CALLS)

    @contextmanager
    def delaying_stop(self) -> Iterator[None]:
        """Have a server that stops wait for the call which runs in this context."""
        finished = asyncio.Event()
        self.unfinished.add(finished)
        try:
            yield
        finally:
            self.unfinished.remove(finished)
            finished.set()

    def register(
        self,
        name: str,
        handler: Handler,
        needs: Needs = Needs.SERVING,
        takes_input: bool = False,
        settles: bool = False,
    ) -> None:
        """Add a call. With `takes_input`, the handler gets the caller's stream, or None, after the open database.

        A call that `settles` begins a client's read or write on this shard, so expired documents are deleted before it.
        """
        self._handlers[name] = _Registered(handler, needs, takes_input, settles)

    def register_for_node(self, name: str, handler: Handler) -> None:
        """Add a call that needs no open instance. Its handler gets the group's name and id, and the caller's stream."""
        self._node_handlers[name] = handler

    def find(self, name: str, group_id: str, needs: Needs = Needs.SERVING) -> OpenDatabase:
        """Return this node's instance of a group, if it is in the state that `needs` asks for.

        Otherwise raise a subclass of Unavailable, which tells the caller that the call has had no effect.
        """
        databases = self._databases
        try:
            opened = databases.find_for_siblings(name) if needs is _OPEN else databases.find(name)
        except DatabaseLoadFailure as error:
            if databases.look_up(to_lower(name)) == (None, None):  # it is being opened or closed
                raise DatabaseClosed(error.message) from error
            raise
        if opened.group_id != group_id:
            raise DatabaseNotRelevant(f"'{name}' on this node belongs to another database of that name")
        instance = opened.shard.instance
        if instance is None:
            raise ShardMoved(f"database '{name}' is not sharded on this node")
        if needs is not _OPEN:
            instance.admit()
        return opened

    def serve_peer(self, name: str, addressed: Sequence[Any], input: Items | None) -> Any:
        """Run a call that another node has sent, or that `serve_here` passes on.

        `addressed` holds the name and id of the group, the *stamp* (version) of its topology as the caller knows it,
        and the arguments. For a local call, the stamp is None.
        """
        group_name, group_id, stamp, arguments = addressed
        if name in self._node_handlers:
            return self._node_handlers[name](group_name, group_id, input, *arguments)
        if name not in self._handlers:
            # Most calls are registered when the server begins to listen, which is after its databases have opened.
            raise DatabaseClosed(f"this server does not take the call '{name[:40]}' yet")
        handler, needs, takes_input, settles = self._handlers[name]
        is_from_other_node = stamp is not None
        if self.is_stopping and is_from_other_node and needs is not Needs.OPEN:
            raise ShardMoved("the server is stopping")
        opened = self.find(group_name, group_id, needs)
        instance = opened.shard.instance
        given = (opened, input, *arguments) if takes_input else (opened, *arguments)
        if settles:
            handler = partial(_run_settled, handler, needs is _SERVING)
        if needs is _SERVING and instance is not None and instance.shard.has_log:
            return _run_after_barrier(opened, instance, partial(handler, *given))
        return handler(*given)

    async def serve_here(
        self, group_name: str, group_id: str, name: str, arguments: Sequence[Any], input: Items | None
    ) -> Any:
        """Run a call of this node."""
        result = self.serve_peer(name, (group_name, group_id, None, _as_sent(arguments)), input)
        if inspect.isawaitable(result):
            result = await result
        if type(result) is Streamed:
            return Streamed(_as_sent(result.value), _SentItems(result.items))
        return _as_sent(result)


def _run_settled(handler: Handler, is_read: bool, opened: OpenDatabase, *arguments: Any) -> Any:
    run = partial(handler, opened, *arguments)
    return _run_after_deletions(opened, run, is_read) if opened.time_rules.is_due() else run()


async def _run_after_deletions(opened: OpenDatabase, run: Callable[[], Any], is_read: bool) -> Any:
    """The call may be a part of a batch that has locks, so it waits for no lock. Nor does a write wait for reads."""
    instance = opened.shard.instance
    assert instance is not None
    await opened.time_rules.settle(lambda head: bool(instance.notes.lock_names([key_of(head.id)])), is_read)
    if opened.shard.instance is not instance:
        raise ShardMoved(f"database '{opened.name}' is not sharded any more")
    instance.admit()  # Otherwise the deletions may have gone to its successors.
    result = run()
    return await result if inspect.isawaitable(result) else result


async def _run_after_barrier(opened: OpenDatabase, instance: ShardInstance, run: Callable[[], Any]) -> Any:
    await instance.notes.catch_up()
    if opened.shard.instance is not instance:  # Its division was cancelled meanwhile.
        raise ShardMoved(f"database '{opened.name}' is not sharded any more")
    instance.admit()
    result = run()
    return await result if inspect.isawaitable(result) else result


def _as_sent(value: Any) -> Any:
    """Return a value as it would arrive over the network."""
    return decode(encode(value))


class _SentItems(AsyncIterator[Any]):
    """A local stream whose items look as if they had come over the network."""

    def __init__(self, items: Items) -> None:
        self._items = items

    async def __anext__(self) -> Any:
        return _as_sent(await anext(self._items))

    async def aclose(self) -> None:
        await close_items(self._items)


def _of_instance(method: Handler) -> Handler:
    """Turn a method of `ShardInstance` into a handler, which gets the open database instead."""
    return lambda opened, *arguments: method(opened.shard.instance, *arguments)


_SETTLING_CALLS = ("write", COORDINATE_CALL, calls.PREPARE, "fetch", "question")
_CALLS_OF_INSTANCES: tuple[tuple[str, Handler, Needs], ...] = (
    ("write", ShardInstance.serve_write, Needs.ADMITTED),
    (COORDINATE_CALL, ShardInstance.serve_coordinate, Needs.ADMITTED),
    (calls.PREPARE, ShardInstance.serve_prepare, Needs.ADMITTED),
    (calls.APPLY, ShardInstance.serve_apply, Needs.OPEN),
    (calls.DROP, ShardInstance.serve_drop, Needs.OPEN),
    (calls.SETTLE, ShardInstance.serve_settle, Needs.OPEN),
    (calls.IS_RUNNING, ShardInstance.serve_is_running, Needs.OPEN),
    ("copy pause", ShardInstance.serve_copy_pause, Needs.OPEN),
    ("chunk", ShardInstance.serve_chunk, Needs.OPEN),
    ("departures", ShardInstance.serve_departures, Needs.OPEN),
    (inherited_receipts.CALL, ShardInstance.serve_receipts, Needs.OPEN),
    (inherited_receipts.FIND_CALL, ShardInstance.serve_find_receipt, Needs.OPEN),
    ("adopt departures", ShardInstance.serve_adopt_departures, Needs.OPEN),
    ("fetch", lambda instance, *arguments: instance.serve_fetch(*arguments), Needs.SERVING),
    ("question", ShardInstance.serve_question, Needs.SERVING),
    ("has prefix", ShardInstance.serve_has_prefix, Needs.SERVING),
    ("last taken", ShardInstance.serve_last_taken, Needs.SERVING),
    ("read rows", lambda instance, *arguments: instance.imports.serve_rows(*arguments), Needs.SERVING),
    ("store items", lambda instance, *arguments: instance.imports.serve_items(*arguments), Needs.SERVING),
    ("stored contents", lambda instance, named: instance.imports.serve_stored(named), Needs.SERVING),
    ("count documents", lambda instance: instance.imports.serve_count(), Needs.SERVING),
)
