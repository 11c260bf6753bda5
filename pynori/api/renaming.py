"""Implements `Collection.rename` and `Collection.drop`, which give the database an order and wait for its end.

The database does the work (`pynori/parts/collections/`), and goes on if the caller or any other process is killed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from pynori import limits
from pynori.api.backend import Backend
from pynori.api.document import own_metadata
from pynori.api.documents import Documents
from pynori.api.long_writes import next_transaction
from pynori.api.names import folded
from pynori.api.records import ReceivedDocument, Stored
from pynori.api.shield import Shield
from pynori.documents.collection_names import FORMER_COLLECTIONS
from pynori.documents.collection_operations import Order, Progress, validate_name
from pynori.documents.numbers import id_prefix
from pynori.errors import (
    DatabaseClosed,
    DatabaseDoesNotExist,
    InvalidArgument,
    OutcomeNotKnown,
    RequestTimeout,
    ShardUnavailable,
    Unavailable,
    error_of_code,
)
from pynori.runtime.scheduling import threads
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.clock import SystemClock

_RETRY_MS: Final = 100


def drop(documents: Documents[Any]) -> int:
    database = documents.database
    name = documents.name
    validate_name(name)
    database.refuse_in_transaction()
    if documents.model.is_partial():
        raise InvalidArgument(
            f"drop() would also delete the documents of other classes in '{name}'. Call where().delete() for those of "
            f"this class, or db.collection({name!r}).drop() for all."
        )
    return _carry_out(database.backend, Order(_new_id(), name, allows_partial=database.options.allow_partial))


def rename(documents: Documents[Any], new_name: str, *, merge: bool, full_ids: bool) -> int:
    database = documents.database
    validate_name(documents.name)
    validate_name(new_name)
    for name, flag in ("merge", merge), ("full_ids", full_ids):
        if flag not in (True, False, None):  # "no" would count as true.
            raise InvalidArgument(f"{name} must be True or False, got {flag!r:.60}")
    database.refuse_in_transaction()
    if documents.model.is_partial():
        raise InvalidArgument(
            f"rename() would also move the documents of other classes in '{documents.name}'. To move all, call it on "
            f"db.collection({documents.name!r})."
        )
    _, key_field = documents.model.id_fields()
    if key_field and folded(id_prefix(new_name)) != folded(documents.prefix):
        raise InvalidArgument(
            f"rename() keeps the ids, so the keys in '{key_field}' would no longer find their documents. "
            f"Keep the name instead, as in db.collection(NewClass, {documents.name!r})."
        )
    database.declare(documents.name, new_name)
    order = Order(_new_id(), documents.name, new_name, bool(merge), bool(full_ids), database.options.allow_partial)
    try:
        return _carry_out(database.backend, order)
    finally:
        database.classes.forget(documents.name, new_name)
        database.backend.forget_new_ids(id_prefix(new_name))  # The old name may have given out their numbers.


def _new_id() -> str:
    return SystemRand().random_bytes(16).hex()


def _carry_out(backend: Backend, order: Order) -> int:
    """Give an order as soon as no other one concerns its names, and return its count.

    The same rename may be running already, because an earlier program has begun it. Its result is then this call's.
    """
    while True:
        progress = _begin(backend, order)
        running = progress.order
        if not progress.has_ended:
            progress = wait_for_end(backend, running)
        is_same_rename = order.new_name is not None and [*map(folded, running.names)] == [*map(folded, order.names)]
        if running.id == order.id or (is_same_rename and progress.failure is None):
            break
    if (failure := progress.failure) is not None:
        raise error_of_code(failure.code, failure.message, failure.attributes)
    backend.await_replicas()
    return progress.count


def wait_for_end(backend: Backend, order: Order) -> Progress:
    """Return the result of a stored order. Raises OutcomeNotKnown if it makes no progress within the timeout."""
    while True:
        progress = _ask_patiently(backend, order, partial(backend.operations.collection_progress, order.id))
        if progress.has_ended:
            return progress


def _begin(backend: Backend, order: Order) -> Progress:
    def send() -> Progress:
        """A drop spares the program's later writes only if they come after its order."""
        return Shield(backend.write_order).run(partial(backend.operations.begin_collection_operation, order))

    try:
        with next_transaction():
            return send()
    except OutcomeNotKnown:
        return _ask_patiently(backend, order, send)


def _ask_patiently(backend: Backend, order: Order, ask: Callable[[], Progress]) -> Progress:
    """Repeat a request while it fails or reports an obstacle, for up to the timeout. Raises OutcomeNotKnown then."""
    now_ms = SystemClock().monotonic_ms
    deadline_ms = now_ms() + backend.timeout_ms
    while True:
        try:
            with next_transaction():
                progress = ask()
        except DatabaseClosed, DatabaseDoesNotExist:
            raise
        except (Unavailable, ShardUnavailable, RequestTimeout) as error:
            obstacle = error.message
        else:
            if not (obstacle := progress.obstacle):
                return progress
        if now_ms() > deadline_ms:
            raise OutcomeNotKnown(f"{order.title} may not have ended, and goes on by itself when it can: {obstacle}")
        threads.sleep(_RETRY_MS)


def former_collections(documents: Documents[Any], id: str) -> set[str]:
    """Return the folded names of this collection and of those from which a document, maybe deleted, has moved here."""
    backend = documents.database.backend
    stored = backend.read_latest(id)
    revisions = map(ReceivedDocument.of, backend.operations.revisions(id, 0, limits.BY_QUERY_BATCH))
    versions: list[Stored] = [*revisions] if stored is None else [stored, *revisions]
    names = {folded(documents.name)}
    for version in versions:
        former_names = own_metadata(version.json).get(FORMER_COLLECTIONS)
        if folded(version.collection) in names and isinstance(former_names, list):
            names.update(folded(str(name)) for name in former_names)
    return names
