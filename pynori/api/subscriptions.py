"""The public classes for data subscriptions, and the functions behind `Database.subscribe`.

A *subscription* is a query that the database stores together with a position. A *worker* consumes it in batches, over a
`Link` (`subscription_link.py`). Each batch is acknowledged when the program's loop asks for the next one, which
advances the position.

A condition in RQL is evaluated by the database. A field expression cannot be, so the database then delivers the whole
collection, and each worker tests the documents itself. An alias in the stored query marks such a subscription and ends
with a digest of the expression, so that a worker with another expression, or with none, can be refused. A comment
after it lists the stored fields that the expression reads, for the check before a field is renamed.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import math
import re
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from datetime import datetime
from functools import cached_property
from typing import Any, Literal, Self, TypeVar

import msgspec

from pynori import limits
from pynori.api.aio_calls import Calls, like
from pynori.api.closing import Closing
from pynori.api.connected import Connected
from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.models import Model
from pynori.api.queries import over
from pynori.api.records import ReceivedDocument, metadata_of
from pynori.api.subscription_link import Link, Message
from pynori.errors import (
    AlreadyExists,
    Forbidden,
    InvalidArgument,
    InvalidQuery,
    JavaScriptError,
    PynoriError,
    SubscriptionInUse,
)
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.system.rand import SystemRand, guid
from pynori.runtime.time.clock import SystemClock
from pynori.security.consumers import consumer_keys

T = TypeVar("T")
_TESTED_BY_WORKERS = " as tested_by_workers"  # this alias marks the query of a subscription with an expression
_EXPRESSION_QUERY = re.compile(rf"(.*{_TESTED_BY_WORKERS})(_[0-9a-f]{{16}})?( /\*.*\*/)?", re.DOTALL)
Strategy = Literal["concurrent", "wait", "exclusive", "take_over"]
OnChange = Literal["keep", "restart"]
STRATEGIES = {"concurrent": "Concurrent", "wait": "WaitForFree", "exclusive": "OpenIfFree", "take_over": "TakeOver"}
STARTS = {"beginning": "BeginningOfTime", "now": "LastDocument"}


class SubscriptionState(msgspec.Struct, frozen=True):
    """The definition and the progress of a subscription.

    Attributes:
        name: Its name.
        query: Its RQL query.
        is_disabled: Whether it refuses workers.
        has_deletions: Whether it delivers deletions.
        node: The tag of the node that serves it.
        lag: The documents that are not yet acknowledged or skipped, before the condition is applied.
        is_lag_exact: `False` if there are more documents than were counted.
        lag_seconds: The age of the oldest of them.
        acknowledged_at: When a batch was last acknowledged.
        workers: The connected workers, each with its `WorkerId`, `ClientUri` and `DocumentsInFlight`.
        held_tombstones: The tombstones that are kept for it.
        last_failure: The last error of its query, with the id of the document.
        consumers: The tokens and certificates that may consume it. If there are none, every writer may.
    """

    name: str = msgspec.field(name="SubscriptionName")
    query: str = msgspec.field(name="Query")
    is_disabled: bool = msgspec.field(name="Disabled")
    has_deletions: bool = msgspec.field(name="IncludeDeletions")
    node: str | None = msgspec.field(name="NodeTag")
    lag: int = msgspec.field(name="LagDocuments")
    is_lag_exact: bool = msgspec.field(name="LagIsExact")
    lag_seconds: float = msgspec.field(name="LagSeconds")
    acknowledged_at: datetime | None = msgspec.field(name="LastBatchAckTime")
    workers: list[dict[str, Any]] = msgspec.field(name="Connections")
    held_tombstones: int = msgspec.field(name="HeldTombstones")
    last_failure: str | None = msgspec.field(name="LastFailure")
    consumers: list[str] = msgspec.field(name="Consumers", default_factory=list)


class _Marks(msgspec.Struct, gc=False):
    is_deleted: Any = msgspec.field(name="@deleted", default=False)


class _Marked(msgspec.Struct, gc=False):
    marks: _Marks = msgspec.field(name="@metadata")


class SubscriptionItem[T]:
    """One document of a batch.

    Attributes:
        id: The document id.
        change_vector: The version that is delivered.
        error: Why the subscription's query failed on this document, or `None`.
    """

    def __init__(self, message: Message, model: Model[T]) -> None:
        self._text, self._model, self._metadata = message.data, model, metadata_of(message.data)
        self.id = self._metadata.id or ""
        self.change_vector = self._metadata.change_vector or ""
        self.error = message.exception

    @cached_property
    def is_deleted(self) -> bool:
        """Whether the document was deleted."""
        # A deletion has no time of modification. Check that too, since a stored document may have `@deleted` in its
        # metadata.
        is_bare = self._metadata.last_modified is None
        return is_bare and msgspec.json.decode(self._text, type=_Marked).marks.is_deleted is True

    @cached_property
    def value(self) -> T | None:
        """The document, or `None` if it was deleted. A projection is a `Document`.

        Raises:
            JavaScriptError: The subscription's query failed on this document.
            DocumentDoesNotFit: The document does not fit the class.
        """
        if self.error is not None:
            raise JavaScriptError(self.error)
        read: Callable[[ReceivedDocument], Any] = Document.of if self._metadata.is_projection else self._model.read
        return None if self.is_deleted else read(ReceivedDocument.of(self._text, self._metadata))

    def __repr__(self) -> str:
        return f"SubscriptionItem({self.id!r})"


class _Items[T]:
    def __init__(self, messages: Sequence[Message], model: Model[T], link: Link) -> None:
        self.items = [SubscriptionItem(each, model) for each in messages]
        self._link = link
        self._is_acknowledged: bool | None = None

    def __iter__(self) -> Iterator[T]:
        return (value for each in self.items if (value := each.value) is not None)

    def __len__(self) -> int:
        return len(self.items) - len(self.deleted)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({len(self.items)} items)"

    @cached_property
    def deleted(self) -> list[str]:
        """The ids of deleted documents, for a subscription with `deletions=True`."""
        return [each.id for each in self.items if each.is_deleted]

    def _acknowledge(self) -> bool:
        if self._is_acknowledged is None:
            self._is_acknowledged = self._link.acknowledge()
        return self._is_acknowledged


class SubscriptionBatch(_Items[T]):
    """The documents that a worker receives at once. Iterating over it yields those that were not deleted.

    Attributes:
        items: A `SubscriptionItem` for each document and each deletion, in the order of the changes.
        deleted: The ids of deleted documents, for a subscription with `deletions=True`.
    """

    def acknowledge(self) -> bool:
        """Acknowledge the batch now, for example before `break`. Returns `False` if it may be delivered again."""
        return self._acknowledge()


class AsyncSubscriptionBatch(_Items[T]):
    """The asyncio form of `SubscriptionBatch`."""

    @like(SubscriptionBatch.acknowledge)
    async def acknowledge(self) -> bool:
        return await asyncio.to_thread(self._acknowledge)


class Subscription[T](Closing):
    """A worker of a data subscription. Iterating over it connects, and yields a `SubscriptionBatch` at a time.

    A batch is acknowledged when the loop asks for the next one. After an exception or a `break` it is delivered again.
    The loop ends when the database is closed.
    """

    def __init__(
        self, database: Connected, name: str, model: Model[T], batch_size: int, strategy: Strategy,
        timeout: float | None, accepts: Callable[[msgspec.Raw], bool] | None = None, query: str = "",
    ) -> None:  # fmt: skip
        """`accepts`, if given, is the worker's own test of each delivered document. `query` stands for that test."""
        if strategy not in STRATEGIES:
            raise InvalidArgument(f"strategy must be one of {', '.join(STRATEGIES)}, got {strategy!r:.40}")
        if not isinstance(batch_size, int) or not 0 < batch_size <= limits.SUBSCRIPTION_BATCH_DOCUMENTS_MAX:
            raise InvalidArgument(
                f"batch_size must be between 1 and {limits.SUBSCRIPTION_BATCH_DOCUMENTS_MAX}, got {batch_size!r:.40}"
            )
        if timeout is not None and not (isinstance(timeout, int | float) and timeout >= 0):
            raise InvalidArgument(f"timeout must be a number of seconds or None, got {timeout!r:.40}")
        if not isinstance(name, str) or not name.strip():
            raise InvalidArgument(f"the name of a subscription must be a non-empty string, got {name!r:.60}")
        self.name = name
        self._database, self._model = database, model
        self._quiet_ms = math.inf if timeout is None else timeout * 1_000
        self._options = {
            "SubscriptionName": name, "Strategy": STRATEGIES[strategy], "MaxDocsPerBatch": batch_size,
            "CloseWhenNoDocsLeft": timeout == 0, "Query": query if accepts else None,
        }  # fmt: skip
        self._accepts = accepts
        self._links: set[Link] = set()
        self._is_closed = False

    def __repr__(self) -> str:
        return f"Subscription({self.name!r})"

    def close(self) -> None:
        """End the iteration without acknowledging the current batch. Any thread may call this."""
        self._is_closed = True
        for link in self._links.copy():
            link.close()

    def __iter__(self) -> Iterator[SubscriptionBatch[T]]:
        with self._linked() as link:
            while (messages := self._next_batch(link)) is not None:
                yield (batch := SubscriptionBatch(messages, self._model, link))
                batch.acknowledge()

    def _next_batch(self, link: Link) -> Sequence[Message] | None:
        """Return the accepted documents and the deletions of the next batch, or None at the end.

        A batch that has none is acknowledged here and skipped. It does not restart the timeout.
        """
        if self._accepts is None:
            return link.next_batch(self._quiet_ms)
        now_ms = SystemClock().monotonic_ms
        deadline_ms, quiet_ms = now_ms() + self._quiet_ms, self._quiet_ms
        while (messages := link.next_batch(quiet_ms)) is not None:
            accepted = [
                message
                for message in messages
                if SubscriptionItem(message, self._model).is_deleted or self._accepts(message.data)
            ]
            if accepted:
                return accepted
            link.acknowledge()
            quiet_ms = self._quiet_ms and max(1, deadline_ms - now_ms())
        return None

    @contextlib.contextmanager
    def _linked(self) -> Iterator[Link]:
        """Yield a new link for one iteration, and close it afterwards.

        Its WorkerId stays the same when it reconnects, so that it replaces an old connection whose end the server has
        not noticed.
        """
        self._links.add(link := Link(self._database, {**self._options, "WorkerId": guid(SystemRand())}))
        try:
            if self._is_closed:
                link.close()
            yield link
        finally:
            self._links.discard(link)
            link.close()


class AsyncSubscription[T]:
    """The asyncio form of `Subscription`: use `async for`. A cancelled loop does not acknowledge its batch."""

    def __init__(self, calls: Calls, begin: Callable[[], Subscription[T]]) -> None:
        self._begun = calls.begin(begin)

    def __repr__(self) -> str:
        return "AsyncSubscription()"

    async def _subscription(self) -> Subscription[T]:
        return await shield(asyncio.wrap_future(self._begun))

    async def __aiter__(self) -> AsyncIterator[AsyncSubscriptionBatch[T]]:
        subscription = await self._subscription()
        # Use a separate pool, so that the long waits take no thread from other calls.
        with contextlib.closing(Calls()) as calls, subscription._linked() as link:
            while (messages := await calls(subscription._next_batch, link)) is not None:
                yield (batch := AsyncSubscriptionBatch(messages, subscription._model, link))
                await calls(batch._acknowledge)

    async def close(self) -> None:
        """End the iteration without acknowledging the current batch."""
        (await self._subscription()).close()

    async def __aenter__(self) -> Self:
        await self._subscription()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()


def states(database: Connected, name: str = "") -> list[SubscriptionState]:
    return msgspec.convert(database.backend.operations.subscriptions(name), list[SubscriptionState])


def divided_condition(documents: Documents[Any], condition: object) -> tuple[str, Callable[[msgspec.Raw], bool] | None]:
    """Split a condition into the query that the database stores, and the test that the worker applies, if any."""
    if isinstance(condition, str):
        return documents.translated(over(documents.name, condition).strip(), {}), None
    from pynori.api.querying.conditions import as_condition
    from pynori.api.querying.matching import Matching
    from pynori.api.querying.needed_fields import tested_paths
    from pynori.api.querying.rows import Row
    from pynori.rql.tested_paths import note_of

    expression = as_condition(condition)._under(documents.root)
    if expression._rql_parts():
        raise InvalidQuery("search() is not allowed in a subscription")
    matching = Matching(documents, expression, documents.database.options)
    digest = hashlib.blake2b(repr(expression).encode(errors="backslashreplace"), digest_size=8).hexdigest()
    spellings = (spelling for path in tested_paths(expression, documents.root) for spelling in path.spellings)
    note = note_of(tuple(step.name for step in spelling.steps) for spelling in spellings)
    query = f"{over(documents.name, '').strip()}{_TESTED_BY_WORKERS}_{digest}{note}"
    return query, lambda text: bool(matching.matches_among([Row(documents, text)]))


def check_unfiltered(database: Connected, name: str) -> None:
    """Refuse a worker without a condition if the subscription's workers are meant to test a field expression.

    An error while reading the subscription is ignored here, because the worker will report it.
    """
    try:
        known = states(database, name)
    except PynoriError:
        return
    if known and _EXPRESSION_QUERY.fullmatch(known[0].query):
        raise InvalidArgument(
            f"the subscription '{name}' has a field expression, which each worker tests. Pass its source and condition."
        )


def set_consumers(database: Connected, name: str, consumers: list[str] | None) -> None:
    """Replace the consumers of a subscription, unless they are None. A worker that repeats them changes nothing."""
    if consumers is None:
        return
    if [consumer_keys(state.consumers) for state in states(database, name)] == [consumer_keys(consumers)]:
        return
    database.backend.operations.change_subscription("update", {"Name": name, "Consumers": consumers})


def list_consumers(consumers: Sequence[str] | None) -> list[str] | None:
    if isinstance(consumers, str):
        raise InvalidArgument("consumers must be a list with the name or id of each one, got a string")
    return None if consumers is None else list(consumers)


def define(
    database: Connected,
    name: str,
    query: str,
    deletions: bool,
    start: str,
    on_change: OnChange | None,
    consumers: list[str] | None,
) -> None:
    """Create the subscription, or change it as `on_change` allows. Many workers may do so at once."""
    from pynori.rql.sameness import is_same_query

    positions = {None: None, "keep": "DoNotChange", "restart": STARTS.get(start, start)}
    if on_change not in positions:
        raise InvalidArgument(f'on_change must be "keep", "restart" or None, got {on_change!r:.40}')
    operations = database.backend.operations
    definition = {"Name": name, "Query": query, "IncludeDeletions": deletions}
    known = states(database, name)
    if not known:
        with contextlib.suppress(AlreadyExists):
            initial = {"ChangeVector": positions["restart"], "Consumers": consumers}
            operations.change_subscription("create", definition | initial)
            return
    elif known[0].has_deletions == deletions and is_same_query(known[0].query, query):
        if known[0].query != query and _EXPRESSION_QUERY.fullmatch(query):  # The class reads other stored fields.
            with contextlib.suppress(Forbidden):  # A consumer may be only a reader.
                operations.change_subscription("update", definition)
        return
    elif expression := _EXPRESSION_QUERY.fullmatch(query):
        _refuse_workers_without_test(known[0])
        # A stored alias without a digest does not say which expression it stands for. The first worker records its own.
        if on_change is None and (known[0].query, known[0].has_deletions) == (expression[1], deletions):
            on_change = "keep"
    position = {"ChangeVector": positions[on_change], "OnlyIfRedefined": True}
    operations.change_subscription("update", definition | position)


def _refuse_workers_without_test(state: SubscriptionState) -> None:
    """Raise SubscriptionInUse if running workers rely on the database for the condition."""
    if state.workers and not _EXPRESSION_QUERY.fullmatch(state.query):
        raise SubscriptionInUse(
            f"the running workers of the subscription '{state.name}' would get documents that its query leaves out. "
            "Stop them before changing it to a field expression."
        )
