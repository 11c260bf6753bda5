"""Batches, and the rule of all writes: a document keeps its collection unless the caller names another."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from types import TracebackType
from typing import Any, Self

from pynori_core.documents import key_of

from pynori.api.backend import Backend, Command, Transaction
from pynori.api.document import encode_for, in_collection
from pynori.api.records import Written, metadata_of
from pynori.errors import CollectionMismatch


class Batch:
    """Puts and deletes that are committed as one ACID transaction. Returned by `Database.batch`.

    The batch is committed at the end of its `with` block; if the block raises, nothing is written. Collections add to
    it with `products.put(product, batch=batch)`.

    Attributes:
        results: The write result of each command, after the commit.
    """

    __slots__ = ("_transaction", "_write", "results")

    def __init__(self, write: Callable[[Transaction], Sequence[Written]]) -> None:
        self._write = write
        self._transaction = Transaction()
        self.results: list[Written] = []

    def __len__(self) -> int:
        return len(self._transaction.commands)

    def put(
        self, id: str, value: Any, *, collection: str | None = None, expected_change_vector: str | None = None
    ) -> None:
        """Add a put to the batch. The arguments are those of `Database.put`."""
        body, keeps_collection = encode_for(id, value, collection)
        self._transaction.add(Command(id, body, expected_change_vector, keeps_collection))

    def delete(self, id: str, *, expected_change_vector: str | None = None) -> None:
        """Add a delete to the batch. The arguments are those of `Database.delete`."""
        self.add(Command(id, None, expected_change_vector))

    def add(self, command: Command) -> None:
        self._transaction.add(command)

    def commit(self) -> list[Written]:
        """Write all commands and return their results. The `with` block calls this. A batch commits only once."""
        if self._transaction.commands:
            self._transaction.close()
        self.results = list(self._write(self._transaction))
        return self.results

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            self.commit()


def write(backend: Backend, transaction: Transaction) -> Sequence[Written]:
    """Write a transaction. The guessed collections are mostly right, so stored ones are read only after a refusal."""
    try:
        return backend.write(transaction)
    except CollectionMismatch:
        if not any(each.keeps_collection for each in transaction.commands):
            raise
    return backend.write(with_stored_collections(backend, transaction.commands))


def with_stored_collections(backend: Backend, commands: Sequence[Command]) -> Transaction:
    """The commands, each in the collection that its document has when its turn comes."""
    transaction = Transaction()
    collections: dict[bytes, str | None] = {}  # after the commands so far; None: deleted
    for command in commands:
        body = command.body
        if command.id and not command.id.endswith("/"):
            key = key_of(command.id)
            if body is not None and command.keeps_collection:
                if key not in collections:
                    stored = backend.head(command.id)
                    collections[key] = None if stored is None else stored.collection
                if (collection := collections[key]) is not None:
                    body = in_collection(body, collection)
            collections[key] = None if body is None else metadata_of(body).collection or "@empty"
        transaction.add(Command(command.id, body, command.expected))
    return transaction
