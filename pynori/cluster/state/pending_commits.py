"""Has the cluster decide the compare-exchange values on which a commit of a strong database depends."""

from __future__ import annotations

from typing import Any, Final, cast

import msgspec

from pynori import limits
from pynori.cluster.commands import compare_exchange, requests
from pynori.cluster.commands.pending_commits import DECISION
from pynori.cluster.model.compare_exchange import check_key
from pynori.cluster.model.strong import Sequence
from pynori.cluster.state.cluster_state import ClusterState
from pynori.errors import InvalidArgument, LimitExceeded, PynoriError, Unavailable

# The command has a few more fields.
_CONDITION_SIZE_BYTES_MAX: Final = limits.STATE_COMMAND_SIZE_BYTES_MAX - limits.KIB


def encode_condition(changes: list[dict[str, Any]], request_id: str, author_tag: str) -> bytes:
    """Return the condition of a commit. Refuse all that the cluster would, since the commit would stay pending."""
    for change in changes:
        check_key(change["key"])
        compare_exchange.check_size(change["key"], (change["value"] or "").encode())
    fields = {"changes": changes, "request": requests.check_id(request_id), "author": author_tag}
    try:  # Proposals have the same encoding, so whatever passes here can be proposed.
        condition = msgspec.msgpack.encode(fields)
    except OverflowError:
        raise InvalidArgument("the index of a compare-exchange value must fit in 64 bits") from None
    if len(condition) > _CONDITION_SIZE_BYTES_MAX:
        raise LimitExceeded(
            f"the compare-exchange values of a batch must have at most {_CONDITION_SIZE_BYTES_MAX} bytes "
            f"(STATE_COMMAND_SIZE_BYTES_MAX), got {len(condition)}"
        )
    return condition


async def decide(state: ClusterState, sequence: Sequence, pending_id: int, condition: bytes) -> dict[str, Any] | None:
    """Return the result of the command `compare_exchange.decide`. After Unavailable, ask again."""
    fields = {"group": sequence.group_number, "epoch": sequence.epoch, "pending": pending_id}
    try:
        _, decision = await state.driver.propose("compare_exchange.decide", fields | msgspec.msgpack.decode(condition))
    except PynoriError as error:
        raise Unavailable(f"the cluster has not decided a batch with compare-exchange values: {error}") from error
    return cast("dict[str, Any] | None", decision)


def read_last_decision(state: ClusterState, sequence: Sequence) -> bytes | None:
    """Return the last decision as it is stored. The copy in memory changes later than the values that readers see."""
    return state.store.get("cluster", f"{DECISION}{sequence.group_number}")
