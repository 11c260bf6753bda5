"""The request ids of a strong database, which any member may apply or void.

Etags are each member's own, so such an id names the sequence in place of an instance, and has a *number* in place of an
etag. When a writer drops a receipt, it raises its *horizon* above that receipt's number, and it refuses ids below the
horizon. So no id is applied twice, whatever the numbers are. They follow the clock, so that new ids stay above it.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Final

from pynori.documents.receipts import SHARED_NUMBER_MIN, RequestId
from pynori.documents.wire import STRONG_ISSUER

HORIZON_MARGIN: Final = 1_000  # After a jump of a clock, the horizon of another member may be a little higher.
_CLOCK_NUMBER_MAX: Final = SHARED_NUMBER_MIN + (1 << 48)  # after the year 9999
_GROUP_SHIFT: Final = 34  # leaves 14 of an issuer's 48 bits
_LEAD_MAX: Final = 1_000 * HORIZON_MARGIN  # of a higher number over the horizon


def issuer_of(epoch: int, shard_group: int = 0) -> str:
    """Return what the ids of a sequence have in place of the id of an instance.

    Shards that are created together have the same epoch, so they add the number of their Raft group.
    """
    return f"{STRONG_ISSUER}{epoch ^ shard_group << _GROUP_SHIFT:012x}"


def number_at(now: datetime) -> int:
    return SHARED_NUMBER_MIN + max(0, int(now.timestamp() * 1_000))


def is_of_sequence(id: RequestId, issuer: str, read_horizon: Callable[[], int]) -> bool:
    """Return whether a member may have issued an id. An invented number must not push the horizon to its end."""
    if id.instance != issuer or id.etag < SHARED_NUMBER_MIN:
        return False
    return id.etag < _CLOCK_NUMBER_MAX or id.etag < read_horizon() + _LEAD_MAX
