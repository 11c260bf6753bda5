"""Works off long lists in steps. Native code keeps the GIL for a whole call, also in a thread."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import groupby, islice
from typing import Any, TypeVar

import msgspec
from pynori_core.base import bytes_of

from pynori.limits import GIL_STEP_ITEMS, GIL_STEP_SIZE_BYTES

Item = TypeVar("Item")


async def run(is_long: bool, work: Callable[[], Item]) -> Item:
    """Do long work in a thread, and short work at once."""
    return await asyncio.to_thread(work) if is_long else work()


def in_steps(items: Iterable[Item]) -> Iterator[list[Item]]:
    """The items in lists of GIL_STEP_ITEMS."""
    rest = iter(items)
    while step := list(islice(rest, GIL_STEP_ITEMS)):
        yield step


def in_slices(data: bytes, start: int = 0) -> Iterator[bytes]:
    """The bytes from `start` on, in pieces of GIL_STEP_SIZE_BYTES."""
    return (data[offset : offset + GIL_STEP_SIZE_BYTES] for offset in range(start, len(data), GIL_STEP_SIZE_BYTES))


def in_order(texts: Iterable[str]) -> Iterator[str]:
    """The texts, sorted, and each once."""
    runs = [sorted(step) for step in in_steps(texts)]
    return (text for text, _ in groupby(runs[0] if len(runs) == 1 else heapq.merge(*runs)))


def encoded(items: Iterable[Any]) -> bytes:
    """The JSON of an array."""
    inside = b",".join(bytes_of(memoryview(msgspec.json.encode(step))[1:-1]) for step in in_steps(items))
    return b"".join((b"[", inside, b"]"))


def joined_object(members: Mapping[str, bytes]) -> bytes:
    """The JSON of an object from that of its values. Python joins large bytes without the GIL, and formats with it."""
    pieces: list[bytes] = []
    for name, text in members.items():
        pieces += b",", msgspec.json.encode(name), b":", text
    return b"".join([b"{", *pieces[1:], b"}"])
