"""The stored state of the renames and drops of collections, and the messages that begin and follow one.

`pynori/parts/collections/` carries them out, and its DESIGN.md has the format. The client uses this module too, so it
does not import the engine.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.documents.operation_marks import rename_mark_id
from pynori.errors import InvalidArgument

FIELD: Final = "CollectionOperations"  # of a database's record
FORMAT: Final = 1
WAIT_MS_MAX: Final = 1_000  # for which one request for the progress waits for the end
_ENDED_KEPT: Final = 32  # so that a caller which has lost its connection still gets its result
_ID_LENGTH_MAX: Final = 64
_UNFIT_FOR_IDS: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]|\|\Z")


class Order(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True, forbid_unknown_fields=True):
    """What a caller asks for, and the body of `POST /collections/operations`. Repeating it has no effect."""

    id: str  # random, and chosen by the caller
    collection: str
    new_name: str | None = None  # None: the collection is dropped
    merges: bool = False
    has_full_ids: bool = False
    allows_partial: bool = False  # Documents in conflict may stay behind.

    @property
    def names(self) -> tuple[str, ...]:
        return (self.collection,) if self.new_name is None else (self.collection, self.new_name)

    @property
    def title(self) -> str:
        if self.new_name is None:
            return f"the drop of '{self.collection}'"
        return f"the rename of '{self.collection}' to '{self.new_name}'"

    def validate(self) -> None:
        """Raise InvalidArgument unless the id and the names are usable."""
        if not (0 < len(self.id) <= _ID_LENGTH_MAX and self.id.isascii() and self.id.isalnum()):
            raise InvalidArgument(f"'Id' must have 1 to {_ID_LENGTH_MAX} letters and digits, got {self.id!r:.80}")
        for name in self.names:
            validate_name(name)
        if self.new_name is not None:
            _validate_renaming(self.collection, self.new_name)


def _validate_renaming(old_name: str, new_name: str) -> None:
    """Raise InvalidArgument unless two names can be parts of the ids in which a rename keeps its state."""
    for name in old_name, new_name:
        if _UNFIT_FOR_IDS.search(name):
            raise InvalidArgument(f"rename() needs names without control characters or a final '|', got {name!r:.60}")
    size_max = limits.ID_SIZE_BYTES_MAX - len(rename_mark_id("", ""))
    if (size := len((old_name + new_name).encode())) > size_max:
        raise InvalidArgument(f"the two names of a rename must have at most {size_max} bytes together, got {size}")


def validate_name(name: object) -> None:
    """Raise InvalidArgument unless a collection with this name may be renamed, dropped, or created by a rename."""
    if not isinstance(name, str) or not name.strip() or name.startswith("@"):
        raise InvalidArgument(f"expected a collection name that does not begin with '@', got {name!r:.60}")
    if (size := len(name.encode(errors="replace"))) > limits.ID_SIZE_BYTES_MAX:
        raise InvalidArgument(f"a collection's name must have at most {limits.ID_SIZE_BYTES_MAX} bytes, got {size}")


class Stage(StrEnum):
    """What an operation does next. A drop begins with WRITING."""

    CHECKING = "Checking"
    TRYING = "Trying"  # Both names have the unique rules of both, and the writer tries the moves.
    WRITING = "Writing"
    ENDING = "Ending"  # The result is stored, and marks and indexes are being deleted.
    ENDED = "Ended"


class Horizon(msgspec.Struct, frozen=True, rename="pascal"):
    """Separates the versions that were stored when a drop began from later ones."""

    etags: dict[str, int]  # the last etag of one instance of each shard, by its database id
    counts: dict[str, int]  # their merged change vectors, for any other instance


class Operation(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """One rename or drop, as the record has it."""

    order: Order
    stage: Stage
    node: str = ""  # has taken the order, and runs it while it can
    is_by_admin: bool = False
    horizon: Horizon | None = None
    is_merge: bool = False  # The new name had documents.
    lent_to_old: tuple[str, ...] = ()  # the names of the unique rules that the operation has added to each name
    lent_to_new: tuple[str, ...] = ()
    count: int = 0  # from ENDING on
    error_code: str = ""  # A message may quote documents, which do not belong in the record.

    @property
    def has_ended(self) -> bool:
        return self.stage is Stage.ENDED


class Failure(msgspec.Struct, frozen=True, rename="pascal"):
    """The arguments of `error_of_code`."""

    code: str
    message: str
    attributes: dict[str, Any] = {}


class Progress(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """The response to an order, or to a request for its progress."""

    order: Order  # In the response to an order, it may be another one, which has to end first.
    has_ended: bool = False
    count: int = 0
    failure: Failure | None = None
    obstacle: str = ""  # why the operation makes no progress at present


class _Stored(msgspec.Struct, rename="pascal"):
    format: int
    operations: list[Operation]


def operations_in(record: Mapping[str, Any]) -> list[Operation]:
    """Return the operations in a database's record, oldest first. Raises InvalidArgument."""
    stored = record.get(FIELD)
    if stored is None:
        return []
    if isinstance(stored, Mapping) and stored.get("Format") != FORMAT:
        raise InvalidArgument(f"'{FIELD}' has format {stored.get('Format')}, but this release reads format {FORMAT}")
    try:
        return msgspec.convert(stored, _Stored).operations
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"'{FIELD}' is malformed: {error}") from None


def unfinished_orders(record: Mapping[str, Any]) -> list[Order]:
    """Return the orders of a record that have not ended. Raises InvalidArgument."""
    return [operation.order for operation in operations_in(record) if not operation.has_ended]


def has_unfinished(record: Mapping[str, Any]) -> bool:
    """Return whether a record has an operation to resume. The part that follows the record reports a malformed one."""
    try:
        return not all(operation.has_ended for operation in operations_in(record))
    except InvalidArgument:
        return False


def with_operation(operations: Sequence[Operation], changed: Operation) -> dict[str, Any]:
    """Return the field of a record that has a new or changed operation, and only the latest of the ended ones."""
    listed = [*(other for other in operations if other.order.id != changed.order.id), changed]
    ended = [operation for operation in listed if operation.has_ended][-_ENDED_KEPT:]
    unfinished = [operation for operation in listed if not operation.has_ended]
    return {FIELD: msgspec.json.decode(msgspec.json.encode(_Stored(FORMAT, ended + unfinished)))}


def read_order(given: object) -> Order:
    """Return the order in some JSON. Raises InvalidArgument."""
    try:
        return msgspec.convert(given, Order)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"the order is malformed: {error}") from None
