"""The term in which a shard goes on when replicas that may have had later terms are lost.

Versions and fencing tokens must continue above the lost ones, also if no replica remembers those. A shard therefore
skips to the Unix time in seconds, which is above all earlier terms for as long as no term runs ahead of the clock.
"""

from __future__ import annotations

from typing import Final

SHORT_GAP: Final = 5  # for the elections that may have followed a skip to the time, within its first seconds
_LEAD_MAX: Final = 60  # a term that is further ahead of the clock has skipped without it, or the clock is wrong


def term_after(known_term: int, gap: int, now_s: int) -> int:
    """Return a term that is `gap` above the known one, but at most `now_s`, and at least SHORT_GAP above it.

    The whole gap applies if the time says nothing: if `now_s` is 0, or far below the known term.
    """
    if not now_s or known_term > now_s + _LEAD_MAX:
        return known_term + gap
    return max(known_term + SHORT_GAP, min(known_term + gap, now_s))
