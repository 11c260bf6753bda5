"""`put_many` of an iterator holds one step of its documents at a time, whatever their number and their class."""

import asyncio
import tracemalloc
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pydantic
import pytest

import pynori
from pynori import limits

STEP_SIZE_BYTES = 200_000
TEXT_SIZE_BYTES = 50_000
DOCUMENT_COUNT = 400  # 100 steps
PEAK_SIZE_BYTES_MAX = 15 * STEP_SIZE_BYTES  # The tests' server runs in this process, and counts too.


@dataclass
class Note:
    text: str


@dataclass
class NamedNote:
    text: str
    id: str | None = None


class Post(pydantic.BaseModel):
    text: str


class NumberedPost(pydantic.BaseModel):
    text: str
    id: int | None = None


def values_of(kind: type, count: int) -> Iterator[Any]:
    return (kind(text=str(number).ljust(TEXT_SIZE_BYTES, "x")) for number in range(count))


async def awaited(values: Iterator[Any]) -> AsyncIterator[Any]:
    for value in values:
        yield value


@contextmanager
def bounded_memory() -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < PEAK_SIZE_BYTES_MAX
    finally:
        tracemalloc.stop()


@pytest.fixture(params=["folder", "server"])
def address(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setattr(limits, "PUT_MANY_SIZE_BYTES", STEP_SIZE_BYTES)
    return str(tmp_path / "db") if request.param == "folder" else request.getfixturevalue("url")


@pytest.mark.parametrize("kind", [dict, Note, NamedNote, Post, NumberedPost])
def test_a_generator_is_not_kept_in_memory(address: str, kind: type) -> None:
    with pynori.open(address) as db:
        collection = db.collection("Notes" if kind is dict else kind)
        collection.put_many(values_of(kind, 8))  # This imports modules.
        with bounded_memory():
            assert len(collection.put_many(values_of(kind, DOCUMENT_COUNT))) == DOCUMENT_COUNT


@pytest.mark.parametrize("kind", [dict, NamedNote, NumberedPost])
@pytest.mark.parametrize("wrap", [iter, awaited])
def test_asyncio_keeps_no_generator_in_memory(address: str, kind: type, wrap: Any) -> None:
    async def main() -> None:
        async with pynori.aopen(address) as db:
            collection = db.collection("Notes" if kind is dict else kind)
            await collection.put_many(wrap(values_of(kind, 8)))
            with bounded_memory():
                assert len(await collection.put_many(wrap(values_of(kind, DOCUMENT_COUNT)))) == DOCUMENT_COUNT

    asyncio.run(main())
