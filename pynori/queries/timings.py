"""Measures where the time of a query goes, for `include timings()`: named spans, one within the other.

A query that does not ask for timings has None, and pays one test for it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from pynori.runtime.time.clock import Clock

SPAN_DEPTH_MAX = 16


class Timings:
    """A stopwatch with names. Spans of the same name in the same place add up."""

    __slots__ = ("_clock", "_path", "_root")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._root = _Span()
        self._path = [self._root]
        self._root.began_ms = clock.monotonic_ms()

    @contextmanager
    def span(self, name: str) -> Iterator[None]:
        """Measure what happens inside this context, as a part of the open span."""
        assert len(self._path) < SPAN_DEPTH_MAX, "spans follow the structure of the code"
        span = self._path[-1].parts.setdefault(name, _Span())
        self._path.append(span)
        began_ms = self._clock.monotonic_ms()
        try:
            yield
        finally:
            span.total_ms += self._clock.monotonic_ms() - began_ms
            self._path.pop()

    def add(self, name: str, time_ms: float) -> None:
        """Count a span that was measured elsewhere."""
        self._root.parts.setdefault(name, _Span()).total_ms += time_ms

    def add_earlier(self, name: str, time_ms: float) -> None:
        """Count a span that has ended before the stopwatch began."""
        self.add(name, time_ms)
        self._root.began_ms -= time_ms

    def as_json(self) -> dict[str, Any]:
        """`{DurationInMs, Timings: {name: {DurationInMs, Timings}}}`; the whole counts up to now."""
        self._root.total_ms = self._clock.monotonic_ms() - self._root.began_ms
        return self._root.as_json()


def span(timings: Timings | None, name: str) -> AbstractContextManager[None]:
    """A span of timings, or nothing where none were asked for."""
    return _NOTHING if timings is None else timings.span(name)


_NOTHING = nullcontext()


class _Span:
    __slots__ = ("began_ms", "parts", "total_ms")

    def __init__(self) -> None:
        self.began_ms = 0.0
        self.total_ms = 0.0
        self.parts: dict[str, _Span] = {}

    def as_json(self) -> dict[str, Any]:
        parts = {name: span.as_json() for name, span in self.parts.items()} if self.parts else None
        return {"DurationInMs": round(self.total_ms * 1_000) / 1_000, "Timings": parts}
