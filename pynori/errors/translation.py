"""Turns the errors of the engine into those that users meet. Import these functions from `pynori.errors`.

A client of servers does not load the engine, so this module imports it only when it has one of its errors.
"""

from __future__ import annotations

import errno
import functools
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from pynori.errors.classes import (
    AttachmentDoesNotExist,
    CollectionMismatch,
    ConcurrencyError,
    Corrupt,
    CounterMoved,
    CounterOverflow,
    DatabaseClosed,
    DiskFull,
    DocumentConflict,
    DocumentDoesNotExist,
    DuplicateValue,
    ExpressionFailed,
    HiddenValue,
    InternalError,
    InvalidArgument,
    InvalidJson,
    KeyCollision,
    LimitExceeded,
    OperationFailed,
    Overloaded,
    PynoriError,
    ShardMoved,
    StorageFailed,
    UnclaimedValues,
    UnknownOutcome,
    UnsafeFilesystem,
    WritesStopped,
    WrongKey,
    WrongShard,
)

if TYPE_CHECKING:
    from pynori_core import base as engine


# By the name of the class.
_FROM_ENGINE: dict[str, type[PynoriError]] = {
    "CollectionMismatch": CollectionMismatch,
    "InvalidArgument": InvalidArgument,
    "WrongKey": WrongKey,
    "DueDateError": OperationFailed,
    "JsonError": InvalidJson,
    "TooLarge": LimitExceeded,
    "Busy": Overloaded,
    "Closed": DatabaseClosed,
    "ExpressionError": ExpressionFailed,
    "DiskError": StorageFailed,
    "DiskFull": DiskFull,
    "UnknownOutcome": UnknownOutcome,
    "Poisoned": WritesStopped,
    "OutOfMemory": StorageFailed,
    "CorruptError": Corrupt,
    "VersionError": UnsafeFilesystem,
    "UnsafeFilesystem": UnsafeFilesystem,
    "InvariantError": InternalError,
    "NotFound": OperationFailed,
    "ForeignId": WrongShard,
}


# By the number with which a command says why it is refused. A test compares them with the writer's.
REFUSALS: dict[int, type[PynoriError]] = {
    1: DocumentDoesNotExist,
    10: CounterOverflow,
    11: AttachmentDoesNotExist,
    12: CounterMoved,
    13: OperationFailed,
    21: ShardMoved,
    30: KeyCollision,
    31: HiddenValue,
}


# Each hears the message of every damaged page that a read meets in this process, in the reader's thread.
DAMAGE_LISTENERS: list[Callable[[str], object]] = []


def lacks_space(error: BaseException) -> bool:
    """Whether a full disk or quota is the cause, also of a failed sync and of the refusals that follow it."""
    from pynori_core import base as engine

    cause: BaseException | None = error
    while cause is not None:
        is_full = getattr(cause, "errno", None) in (errno.ENOSPC, errno.EDQUOT)
        if is_full or isinstance(cause, DiskFull | engine.DiskFull):
            return True
        cause = cause.__cause__
    return False


def unique_container_error(fields: Sequence[str], texts: Sequence[bytes]) -> InvalidArgument | None:
    """Return the error for a unique field whose JSON is a list or an object, unless an earlier field is null."""
    for field, text in zip(fields, texts, strict=True):
        if text == b"null":
            break
        if text.startswith((b"[", b"{")):
            return InvalidArgument(
                f"the unique field '{field}' must hold a string or a number, got {text.decode():.60}"
            )
    return None


def _from_unique_refusal(description: bytes) -> PynoriError:
    """Return the error that `ext/pynori_core/writer/unique_checks.pyx` describes."""
    import msgspec

    form = tuple[dict[str, Any], list[msgspec.Raw], str, bool]
    rule, values, owner, has_more_owners = msgspec.json.decode(description, type=form)
    fields = [".".join(path) for path in rule["Paths"]]
    texts = list(map(bytes, values))
    duplicate = DuplicateValue.of(rule["Name"], fields, texts, owner)
    duplicate.has_more_owners = has_more_owners
    return unique_container_error(fields, texts) or duplicate


def from_engine(error: engine.EngineError) -> PynoriError:
    """The error that stands for one of the engine. It has the same message, and the engine's error as its cause."""
    from pynori_core import base as engine

    if isinstance(error, engine.ConflictError):
        advice = "In Python, see db.conflict() and db.resolve_conflict()."
        ours: PynoriError = DocumentConflict(f"{str(error).rstrip('.')}. {advice}", error.document_id, error.offset)
    elif description := getattr(error, "unique_refusal", b""):
        ours = _from_unique_refusal(description)
    elif claims := getattr(error, "claims", None):
        ours = UnclaimedValues(str(error), claims)
    elif (refusal := getattr(error, "refusal", 0)) in REFUSALS:
        ours = REFUSALS[refusal](str(error))
    elif isinstance(error, engine.ConcurrencyError):
        ours = ConcurrencyError(
            str(error),
            document_id=getattr(error, "document_id", ""),
            expected=getattr(error, "expected_change_vector", ""),
            actual=getattr(error, "actual_change_vector", ""),
        )
    else:
        ours = _FROM_ENGINE.get(type(error).__name__, InternalError)(str(error))
    ours.__cause__ = error
    for listener in DAMAGE_LISTENERS.copy() if isinstance(ours, Corrupt) else ():
        listener(ours.message)
    return ours


def engine_errors() -> tuple[type[engine.EngineError], ...]:
    """For an `except` clause of code that may run without the engine."""
    error_class = getattr(sys.modules.get("pynori_core.base"), "EngineError", None)
    return () if error_class is None else (error_class,)


def with_our_errors[**Parameters, Result](method: Callable[Parameters, Result]) -> Callable[Parameters, Result]:
    """A method that raises Pynori's errors where `method` raises those of the engine."""

    @functools.wraps(method)
    def wrapped(*args: Parameters.args, **keywords: Parameters.kwargs) -> Result:
        try:
            return method(*args, **keywords)
        except engine_errors() as error:
            raise from_engine(error) from error

    return wrapped
