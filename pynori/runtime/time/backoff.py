"""The growing pause between the attempts of something that keeps failing."""

from __future__ import annotations

from typing import Final

_EXPONENT_MAX: Final = 256  # Every pause has reached its longest by then, and a higher power could overflow.


class Backoff:
    """Gives pauses that grow by a factor, from the first to the longest. The caller does the waiting."""

    __slots__ = ("_factor", "_first_ms", "_longest_ms", "last_ms")

    def __init__(self, first_ms: float, longest_ms: float, factor: float = 2.0) -> None:
        self._first_ms = first_ms
        self._longest_ms = longest_ms
        self._factor = factor
        self.last_ms = 0.0  # the latest pause; 0 before the first

    def next_ms(self) -> float:
        """Return the next pause, and make the one after it longer."""
        self.last_ms = min(max(self._factor * self.last_ms, self._first_ms), self._longest_ms)
        return self.last_ms

    def reset(self, last_ms: float = 0.0) -> None:
        """Begin again with the first pause, or go on from a pause that the caller has chosen."""
        self.last_ms = last_ms

    def nth_ms(self, number: int) -> float:
        """Return the pause of this number, counted from 1, for a caller that counts the failures itself."""
        return min(self._first_ms * self._factor ** min(number - 1, _EXPONENT_MAX), self._longest_ms)
