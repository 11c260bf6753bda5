"""The status codes of gRPC, and the conversion of Pynori's errors to the trailers that end a call.

It also builds and parses the HTTP/2 GOAWAY frame with which a server refuses a whole connection.
"""

from __future__ import annotations

from enum import IntEnum
from urllib.parse import quote

from pynori import errors
from pynori.letters import to_lower
from pynori.protocol.fields import HELLO, HELLO_KEY

Fields = tuple[tuple[bytes, bytes], ...]

ERROR_FIELD = to_lower(errors.CODE_FIELD).encode("ascii")
TLS_REQUIRED = b"this server requires TLS and a client certificate"  # the text of its GOAWAY
MESSAGE_SIZE_MAX = 600  # characters; with their escapes they stay below the 8 KB of trailers that clients take
CLUSTER_FIELD = b"pynori-cluster"  # the id of the cluster for which a call is meant
OTHER_CLUSTER = "other_cluster"  # the code with which any other cluster refuses it
HELLO_NAME = HELLO_KEY.encode()  # in the calls of Pynori's clients, and in the refusal with OTHER_CLUSTER
OWN_HELLO = HELLO.encode()
_REFUSAL = bytes.fromhex("07 00 00000000 00000000 00000007")  # type, flags, stream; last stream, error code
_UNESCAPED = "".join(chr(each) for each in range(32, 127) if chr(each) != "%")


class Status(IntEnum):
    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class ResetCode(IntEnum):
    """The error codes of HTTP/2 that are used here."""

    REFUSED_STREAM = 7
    CANCEL = 8


class RpcError(Exception):
    """A call that has not ended with OK. code: that of a `PynoriError`, if one was the cause."""

    def __init__(self, status: Status, message: str, code: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.message = message
        self.code = code


# By the code of an error, or of the nearest of its base classes.
_STATUSES = {
    errors.BadRequest.code: Status.INVALID_ARGUMENT,
    errors.ProtocolMismatch.code: Status.UNIMPLEMENTED,
    errors.Forbidden.code: Status.PERMISSION_DENIED,
    errors.Unauthenticated.code: Status.UNAUTHENTICATED,
    errors.RequestTimeout.code: Status.DEADLINE_EXCEEDED,
    errors.Conflict.code: Status.FAILED_PRECONDITION,
    errors.Unavailable.code: Status.UNAVAILABLE,
    errors.Overloaded.code: Status.RESOURCE_EXHAUSTED,
    errors.OperationFailed.code: Status.FAILED_PRECONDITION,
    errors.OperationCanceled.code: Status.CANCELLED,
    errors.DiskFull.code: Status.RESOURCE_EXHAUSTED,
    errors.Corrupt.code: Status.DATA_LOSS,
    errors.HistoryGone.code: Status.OUT_OF_RANGE,
}


def as_rpc_error(error: errors.PynoriError | RpcError) -> RpcError:
    if isinstance(error, RpcError):
        return error
    if isinstance(error, errors.OperationFailed) and error.code.endswith("does_not_exist"):
        return RpcError(Status.NOT_FOUND, error.message, error.code)
    codes = (getattr(each, "code", "") for each in type(error).__mro__)
    status = next((_STATUSES[code] for code in codes if code in _STATUSES), Status.INTERNAL)
    return RpcError(status, error.message, error.code)


def refusal_frame(reason: bytes) -> bytes:
    """Return a GOAWAY frame with a reason, to be sent instead of the server's SETTINGS.

    If SETTINGS came first, gRPC's clients would reconnect without a pause.
    """
    return (8 + len(reason)).to_bytes(3) + _REFUSAL + reason


def refusal_reason(greeting: bytes) -> bytes:
    """The reason in such a frame; empty for anything else."""
    return greeting[3 + len(_REFUSAL) :][:MESSAGE_SIZE_MAX] if greeting.startswith(_REFUSAL, 3) else b""


def trailers_of(error: RpcError) -> Fields:
    message = quote(error.message[:MESSAGE_SIZE_MAX].strip(), _UNESCAPED, errors="replace")
    fields: Fields = ((b"grpc-status", b"%d" % error.status), (b"grpc-message", message.encode("ascii")))
    if error.code:
        fields += ((ERROR_FIELD, error.code.encode("ascii")),)
    if error.code == OTHER_CLUSTER:
        fields += ((HELLO_NAME, OWN_HELLO),)
    if error.status == Status.UNIMPLEMENTED:
        fields += ((b"grpc-accept-encoding", b"identity,deflate,gzip"),)
    return fields
