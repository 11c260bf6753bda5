"""Normalizes the list of a subscription's consumers, so that servers and clients compare it in the same way."""

from __future__ import annotations

from collections.abc import Iterable

from pynori.letters import to_lower


def consumer_keys(consumers: Iterable[str]) -> set[str]:
    """Return what a list of consumers means. Order and repetition do not count, nor does case, as in token names."""
    return {to_lower(consumer) for consumer in consumers}
