"""`Batch`, and the functions that build and write puts by id.

A put must name a collection. If the caller names none, a stored document keeps its collection, and a new one gets a
guess from its class or its id. To save a read, the put is first sent with the guess. Only if the database refuses that
are the stored collections read (`with_stored_collections`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from types import TracebackType
from typing import Any, Self

from msgspec.structs import replace

from pynori.api import twins
from pynori.api.backend import Backend, Command, Transaction
from pynori.api.connected import Connected
from pynori.api.document import in_collection, members_of
from pynori.api.keys import number_taken
from pynori.api.names import folded
from pynori.api.records import Written, metadata_of
from pynori.api.unanswered import is_refusal
from pynori.api.untyped import encode_for
from pynori.errors import CollectionMismatch, InvalidArgument, PynoriError

_COMMITTED = "the batch is already committed. Start a new batch."
_REFUSED = "the commit of the batch has failed. Start a new batch."
_UNCONFIRMED = "the commit of the batch was not confirmed, and may be stored. Read its documents before you repeat it."


class Batch:
    """Puts and deletes that are committed as one ACID transaction. Returned by `Database.batch`.

    The batch is committed at the end of its `with` block; if the block raises, nothing is written. Collections add to
    it with `products.put(product, batch=batch)`.

    Attributes:
        results: The write result of each command, after the commit.
    """

    __slots__ = ("__weakref__", "_is_native", "_numbered", "_transaction", "_write", "chosen_ids", "results")

    def __init__(self, write: Callable[[Transaction], Sequence[Written]], is_native: bool = False) -> None:
        self._write = write
        self._transaction = Transaction(is_native=is_native)
        self._is_native = is_native
        self.results: list[Written] = []
        self.chosen_ids: set[str] = set()  # Those of objects with integer keys, which generated numbers must avoid.
        self._numbered: dict[str, object] = {}  # The objects that have got generated numbers, by lower-case id.

    def __repr__(self) -> str:
        return f"Batch({len(self)} commands)"

    def __len__(self) -> int:
        return len(self._transaction.commands)

    def put(
        self, id: str, value: Any, *, collection: str | None = None, expected_change_vector: str | None = None
    ) -> None:
        """Add a put to the batch. The arguments are those of `Database.put`."""
        self.add(put_command(id, value, collection, expected_change_vector, self._is_native), value)

    def delete(self, id: str, *, expected_change_vector: str | None = None) -> None:
        """Add a delete to the batch. The arguments are those of `Database.delete`."""
        self.add(Command(plain_id(id), None, expected_change_vector))

    def add(self, command: Command, value: object = None, is_numbered: bool = False) -> None:
        """Add a delete, or the put of `value`. `is_numbered` says that an integer key was generated for it.

        A program may choose the same number by chance, so the put of another object under it raises AlreadyExists.
        """
        if not (is_numbered or self._numbered):
            self._transaction.add(command)
            return
        key = folded(command.id)
        if command.body is not None and self._numbered.get(key, value) is not value:
            raise number_taken(command.id)
        self._transaction.add(command)
        if is_numbered:
            self._numbered[key] = value
        elif command.body is None:
            self._numbered.pop(key, None)

    def commit(self) -> list[Written]:
        """Write all commands and return their results. The `with` block calls this. A batch commits only once."""
        self._transaction.close(_UNCONFIRMED)
        try:
            self.results = list(self._write(self._transaction))
        except PynoriError as error:
            if is_refusal(error):
                self._transaction.closed_message = _REFUSED
            raise
        self._transaction.closed_message = _COMMITTED
        return self.results

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            self.commit()


def plain_id(id: str) -> str:
    """Return an id as an exact `str`, since the engine accepts no subclass. Raises InvalidArgument for other types."""
    if not isinstance(id, str):
        raise InvalidArgument(f"an id must be a string such as 'users/1', got {id!r:.60}")
    return str.__str__(id)


def put_command(id: str, value: Any, collection: str | None, expected: str | None, is_native: bool) -> Command:
    """Return the command that stores a value under an id.

    `is_native` says that the engine will parse the JSON by itself. Otherwise JSON that the caller has supplied is
    validated here, because it becomes part of a request's body.
    """
    id = id if type(id) is str else plain_id(id)
    body, keeps_collection, keeps_expiry = encode_for(id, value, collection)
    if not is_native and isinstance(value, str | bytes | bytearray | memoryview):
        members_of(body)
    return Command(id, body, expected, keeps_collection, False, None, keeps_expiry)


def write(database: Connected, transaction: Transaction) -> Sequence[Written]:
    """Write a transaction. If a guessed collection is refused, write it again with the stored collections."""
    try:
        return twins.write(database, transaction)
    except CollectionMismatch:
        if not any(each.keeps_collection for each in transaction.commands):
            raise
    return twins.write(database, with_stored_collections(database.backend, transaction.commands))


def with_stored_collections(backend: Backend, commands: Sequence[Command]) -> Transaction:
    """Return the commands with each guessed collection replaced by the one that the document has at that point.

    That is the stored collection, unless an earlier command of the list has written or deleted the document.
    """
    transaction = Transaction()
    collections: dict[str, str | None] = {}  # after the commands so far; None: deleted
    for command in commands:
        body = command.body
        if command.id and not command.id.endswith("/"):
            key = folded(command.id)
            if body is not None and command.keeps_collection:
                if key not in collections:
                    stored = backend.head(command.id)
                    collections[key] = None if stored is None else stored.collection
                if (collection := collections[key]) is not None:
                    body = in_collection(body, collection)
            collections[key] = None if body is None else metadata_of(body).collection or "@empty"
        transaction.add(replace(command, body=body, keeps_collection=False))
    return transaction
