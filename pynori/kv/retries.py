"""The client's retry policy: which failures are retried, how long each attempt may take, and which error is raised.

All attempts of a write share one idempotency key, so it is never applied twice. If an attempt may have been applied and
none succeeds, the caller gets OutcomeNotKnown.
"""

from __future__ import annotations

import asyncio

from pynori import errors, limits
from pynori.rpc.channel import LOST, NOT_SENT, WRONG_PEER
from pynori.rpc.status import OTHER_CLUSTER, RpcError, Status
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.backoff import Backoff

_BY_CODE: dict[str, type[errors.PynoriError]] = {
    **{
        error_class.code: error_class
        for error_class in vars(errors).values()
        if isinstance(error_class, type) and issubclass(error_class, errors.PynoriError)
    },
    **dict.fromkeys((NOT_SENT, LOST, WRONG_PEER, OTHER_CLUSTER), errors.NodesNotReachable),
}
_BY_STATUS: dict[Status, type[errors.PynoriError]] = {
    Status.INVALID_ARGUMENT: errors.InvalidArgument,
    Status.DEADLINE_EXCEEDED: errors.RequestTimeout,
    Status.PERMISSION_DENIED: errors.Forbidden,
    Status.FAILED_PRECONDITION: errors.PreconditionFailed,
    Status.UNAVAILABLE: errors.Unavailable,
}
# After these failures a write has certainly not been applied.
_NOT_APPLIED = (
    NOT_SENT,
    WRONG_PEER,
    OTHER_CLUSTER,
    errors.ProtocolMismatch.code,
    errors.NoLeader.code,
    errors.Overloaded.code,
    errors.RequestTimeout.code,
)
_FIRST_PAUSE_MS = 10


def as_error(error: RpcError) -> errors.PynoriError:
    """Convert a gRPC error to Pynori's: by its code if that is known, and otherwise by its status."""
    error_class = _BY_CODE.get(error.code) or _BY_STATUS.get(error.status, errors.OperationFailed)
    return error_class(error.message)


def is_passing(error: RpcError) -> bool:
    """Return whether a failure is transient, so that another node or a later attempt may succeed."""
    return (
        error.status in (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED, Status.CANCELLED)
        or error.code in (errors.Overloaded.code, errors.UnknownOutcome.code)
    ) and error.code not in (WRONG_PEER, errors.ShardFilesLost.code)


class Attempts:
    """Tracks the attempts of one operation within its total timeout. The property `timeout_s` limits the next one."""

    __slots__ = (
        "_attempt_s",
        "_backoff",
        "_deadline",
        "_failures",
        "_may_be_applied",
        "_total_s",
        "has_wrong_peer",
        "is_write",
    )

    def __init__(self, timeout_s: float, is_write: bool) -> None:
        self._total_s = timeout_s
        self._deadline = asyncio.get_running_loop().time() + timeout_s
        self._attempt_s = limits.RPC_CLIENT_ATTEMPT_MS / 1_000
        self.is_write = is_write
        self.has_wrong_peer = False  # whether the operation has failed because its servers are not the right ones
        self._may_be_applied = False
        self._backoff = Backoff(_FIRST_PAUSE_MS, limits.RPC_CLIENT_RETRY_MS_MAX)
        self._failures: dict[str, RpcError] = {}  # the last one of each node

    @property
    def left_s(self) -> float:
        return self._deadline - asyncio.get_running_loop().time()

    @property
    def timeout_s(self) -> float:
        return min(self._attempt_s, self.left_s)

    def failed_with(self, code: str) -> set[str]:
        """Return the nodes whose last failure had this code."""
        return {node for node, error in self._failures.items() if error.code == code}

    async def failed(self, node: str, error: RpcError) -> None:
        """Record a failed attempt, and wait until the next is due. Raise the operation's error if it is not to be
        retried.
        """
        if not is_passing(error):
            self.has_wrong_peer = error.code == WRONG_PEER
            # A failed condition is a definite outcome. It is decided in the Raft log, where an earlier attempt would
            # have been recognized by its idempotency key.
            if self._may_be_applied and error.status != Status.FAILED_PRECONDITION:
                raise errors.OutcomeNotKnown(f"the write may have been applied; its repetition failed: {error}")
            raise as_error(error) from None
        self._failures[node] = error
        self._may_be_applied |= self.is_write and error.code not in _NOT_APPLIED
        if error.status == Status.DEADLINE_EXCEEDED:
            self._attempt_s *= 2
        half_ms = self._backoff.last_ms / 2  # The first repetition has no pause.
        pause_s = (half_ms + SystemRand().below(int(half_ms) + 1)) / 1_000
        self._backoff.next_ms()
        if pause_s >= self.left_s:
            raise self._timed_out() from None
        await asyncio.sleep(pause_s)

    def _timed_out(self) -> errors.PynoriError:
        """Return the error of an operation whose time is up. It lists the last failure of each node."""
        causes = "; ".join(dict.fromkeys(failure.message for failure in self._failures.values()))
        if self._may_be_applied:
            return errors.OutcomeNotKnown(f"the write was not confirmed within {self._total_s:g} s: {causes}")
        responses = [failure for failure in self._failures.values() if failure.code not in (NOT_SENT, LOST)]
        error_class = type(as_error(responses[-1])) if responses else errors.NodesNotReachable
        return error_class(f"no node has served the call within {self._total_s:g} s: {causes}")
