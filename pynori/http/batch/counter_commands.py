"""Operations on counters as clients send them: in a request of their own, in a batch, and in a bulk insert."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, ClassVar, Literal

import msgspec

from pynori.documents.counters import CounterAction, answered_counters, changed_names, counter_command
from pynori.documents.database import CommandResult
from pynori.documents.kinds import ExtensionCommand
from pynori.errors import InvalidArgument
from pynori.http.batch.batch_command import Extending

ACTIONS = {
    "Increment": CounterAction.INCREMENT,
    "Put": CounterAction.PUT,
    "Delete": CounterAction.DELETE,
    "Get": CounterAction.GET,
    "GetAll": CounterAction.GET_ALL,
}


class SentOperation(msgspec.Struct, rename="pascal"):
    """One operation on one counter."""

    type: Literal["Increment", "Put", "Delete", "Get", "GetAll"]
    counter_name: str | None = None
    delta: int | None = None  # None: 1

    @property
    def reads_nothing(self) -> bool:
        """Whether it asks for a counter without a name, which is missing like any other."""
        return self.type == "Get" and not self.counter_name


class DocumentOperations(msgspec.Struct, rename="pascal"):
    """The operations on the counters of one document."""

    document_id: str
    operations: list[SentOperation]

    def command(self) -> ExtensionCommand:
        """Return the engine's command for these operations. Raises: InvalidArgument, LimitExceeded."""
        operations = [
            (ACTIONS[sent.type], sent.counter_name or "", 1 if sent.delta is None else sent.delta)
            for sent in self.operations
            if not sent.reads_nothing
        ]
        return counter_command(self.document_id, operations)

    def listing_count(self) -> int:
        """How often the operations ask for all counters."""
        return sum(operation.type == "GetAll" for operation in self.operations)

    def details(self, result: CommandResult, with_shares: bool = False) -> Iterator[dict[str, Any] | None]:
        """The counters that were incremented or asked for; None for a missing one."""
        counters = answered_counters(result)
        for operation in self.operations:
            if operation.type == "GetAll":
                while counter := next(counters):
                    yield counter.detail(self.document_id, "", with_shares)
            elif operation.type in ("Increment", "Get"):
                named_counter = None if operation.reads_nothing else next(counters)
                yield (
                    None
                    if named_counter is None
                    else named_counter.detail(self.document_id, operation.counter_name or "", with_shares)
                )


class ChangeCounters(Extending, tag="Counters"):
    """Run operations on the counters of a document."""

    tally: ClassVar[str] = "CountersProcessed"

    counters: DocumentOperations | None = None

    def sent(self) -> DocumentOperations:
        if self.counters is None:
            raise InvalidArgument(f"the Counters command for '{self.id}' must have 'Counters'")
        return self.counters

    def extension(self) -> ExtensionCommand:
        if self.sent().listing_count():  # nothing would bound the answer of the batch
            raise InvalidArgument("'GetAll' is not allowed in a Counters command. Send it to /counters.")
        return self.sent().command()

    def tally_count(self) -> int:
        return len(self.sent().operations)

    def answer(self, result: CommandResult) -> dict[str, Any]:
        # A session adopts this vector for its copy of the document. It is therefore sent only if this command has
        # changed the document. Otherwise it could be the vector of another writer's change.
        document_vector = result.change_vector if changed_names(result) else None
        counters = [counter for counter in answered_counters(result) if counter is not None]
        return {
            "Id": self.sent().document_id,
            "ChangeVector": document_vector or (counters[-1].change_vector if counters else None),
            "Type": self.kind,
            "CountersDetail": {"Counters": list(self.sent().details(result))},
            "DocumentChangeVector": document_vector,
        }
