"""Sorts, encodes and decodes large inputs in steps, so that other threads can get the GIL in between.

Native code such as `sorted` or msgspec keeps the GIL for a whole call. One call on a large input would therefore block
the event loop, even from another thread.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, groupby, islice
from typing import Any

import msgspec
from pynori_core.base import bytes_of

from pynori.limits import GIL_STEP_ITEMS, GIL_STEP_SIZE_BYTES
from pynori.runtime.system.rand import SystemRand

MARK_SIZE_BYTES = 38  # of the object that stands for a large one: {"32 random digits":0}


async def run[Item](is_long: bool, work: Callable[[], Item]) -> Item:
    """Do long work in a thread, and short work at once."""
    return await asyncio.to_thread(work) if is_long else work()


def in_steps[Item](items: Iterable[Item]) -> Iterator[list[Item]]:
    """Yield the items in lists of at most GIL_STEP_ITEMS."""
    rest = iter(items)
    while step := list(islice(rest, GIL_STEP_ITEMS)):
        yield step


def in_slices(data: bytes, start: int = 0) -> Iterator[bytes]:
    """The bytes from `start` on, in pieces of GIL_STEP_SIZE_BYTES."""
    return (data[offset : offset + GIL_STEP_SIZE_BYTES] for offset in range(start, len(data), GIL_STEP_SIZE_BYTES))


def in_order(texts: Iterable[str]) -> Iterator[str]:
    """Return the strings in sorted order, without duplicates."""
    runs = [sorted(step) for step in in_steps(texts)]
    return (text for text, _ in groupby(runs[0] if len(runs) == 1 else heapq.merge(*runs)))


def encoded(items: Iterable[Any]) -> bytes:
    """Encode the items as a JSON array."""
    rest = iter(items)
    first_step = list(islice(rest, GIL_STEP_ITEMS))
    if len(first_step) < GIL_STEP_ITEMS:
        return msgspec.json.encode(first_step)
    steps = chain([first_step], in_steps(rest))
    inside = b",".join(bytes_of(memoryview(msgspec.json.encode(step))[1:-1]) for step in steps)
    return b"".join((b"[", inside, b"]"))


def decoded[Item](decode: Callable[[bytes], Item], text: bytes, raw_names: tuple[bytes, ...]) -> Item:
    """Return `decode(text)`, for structs whose fields named in `raw_names` have the type `msgspec.Raw`.

    msgspec would hold the GIL while it skips over a large object in such a field. Each of those is therefore replaced
    with a small, unique *mark* before decoding, and put back into the struct afterwards.
    """
    if len(text) <= GIL_STEP_SIZE_BYTES:
        return decode(text)
    from pynori_core.bulk import large_objects

    view = memoryview(text)
    pieces: list[bytes | memoryview] = []
    copied_until = 0
    objects_by_mark: dict[bytes, msgspec.Raw] = {}
    for start, end in large_objects(text, raw_names, GIL_STEP_SIZE_BYTES // 2):
        mark = b'{"%b":0}' % SystemRand().random_bytes(16).hex().encode()
        objects_by_mark[mark] = msgspec.Raw(view[start:end])
        pieces += view[copied_until:start], mark
        copied_until = end
    if not objects_by_mark:
        return decode(text)
    result = decode(b"".join([*pieces, view[copied_until:]]))
    _put_back(result, objects_by_mark)
    if objects_by_mark:  # A leftover mark was not in a Raw field, so start again.
        return decode(text)
    return result


def _put_back(value: object, kept: dict[bytes, msgspec.Raw]) -> None:
    """Replace the marks in a decoded value with the objects that they stand for, and remove those from `kept`."""
    if isinstance(value, list):
        for item in value:
            _put_back(item, kept)
    elif isinstance(value, msgspec.Struct):
        for name in value.__struct_fields__:
            field = getattr(value, name)
            if isinstance(field, msgspec.Raw) and len(field) == MARK_SIZE_BYTES and bytes(field) in kept:
                msgspec.structs.force_setattr(value, name, kept.pop(bytes(field)))
            else:
                _put_back(field, kept)


def joined_object(members: Mapping[str, bytes]) -> bytes:
    """Build a JSON object from values that are already JSON.

    This uses `join`, because Python releases the GIL to join large bytes, but not to format them.
    """
    pieces: list[bytes] = []
    for name, text in members.items():
        pieces += b",", msgspec.json.encode(name), b":", text
    return b"".join([b"{", *pieces[1:], b"}"])
