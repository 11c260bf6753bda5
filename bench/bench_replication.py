"""Items between two instances in memory: reading them out and applying them, beside writing them in the first place."""

import asyncio
import time

import pytest
from pynori_core.documents import format_database_id

from pynori.documents.database import Database, DatabaseOptions

DOCUMENTS = 20_000
SOURCE = format_database_id(bytes(16))
BATCH_DOCUMENTS = 100
WAITING_MAX = 32
FRAME_ITEMS_MAX = 4096
FRAME_BYTES_MAX = 4 << 20
BODY = b'{"Name":"Oren Eini","Age":%d,"Text":"%s","Lines":[{"Product":"products/1","Price":2.5,"Quantity":3}]%s}'
TEXT = b"x" * 700


def body(number: int, side: str) -> bytes:
    return BODY % (number, TEXT, b',"@metadata":{"@collection":"Users","side":"%s"}' % side.encode())


async def write(database: Database, count: int, side: str) -> float:
    """Seconds for documents in batches, many on their way at once."""
    start = time.perf_counter()
    waiting: list[asyncio.Future[object]] = []
    for first in range(0, count, BATCH_DOCUMENTS):
        batch = database.batch()
        for number in range(first, min(first + BATCH_DOCUMENTS, count)):
            batch.put(f"users/{number}", body(number, side))
        waiting.append(database.submit(batch))
        if len(waiting) >= WAITING_MAX:
            await waiting.pop(0)
    await asyncio.gather(*waiting)
    return time.perf_counter() - start


def read(database: Database, skip: str) -> list[bytes]:
    frames, since, ended = [], 0, False
    while not ended:
        sent = database.outgoing(since, skip, FRAME_ITEMS_MAX, FRAME_BYTES_MAX)
        frames.append(sent.frame)
        since, ended = sent.last_etag, sent.ended
    return frames


async def apply(database: Database, frames: list[bytes]) -> None:
    """One frame after the other, as over one link."""
    for number, frame in enumerate(frames, 1):
        await database.apply(frame, SOURCE, number, "")


async def instance(tag: str) -> Database:
    return await Database.create(None, tag, DatabaseOptions(in_memory=True, node_tag=tag))


async def first_writes() -> float:
    database = await instance("A")
    seconds = await write(database, DOCUMENTS, "a")
    await database.close()
    return seconds


@pytest.fixture(scope="module")
def sender(run):
    database = run(instance("A"))
    run(write(database, DOCUMENTS, "a"))
    yield database
    run(database.close())


@pytest.mark.parametrize("receiver_has", ["nothing", "all"])
def test_read(measure, run, sender, receiver_has: str) -> None:
    skip = sender.change_vector if receiver_has == "all" else ""
    measure(lambda: read(sender, skip), DOCUMENTS, ("merged writes", lambda: run(first_writes())))


@pytest.mark.parametrize("receiver_has", ["nothing", "all", "half in conflict"])
def test_apply(measure, run, sender, receiver_has: str) -> None:
    frames, receivers = read(sender, ""), []

    async def begin() -> None:
        receivers.append(await instance("B"))
        if receiver_has == "all":
            await apply(receivers[0], frames)
        elif receiver_has == "half in conflict":
            await write(receivers[0], DOCUMENTS // 2, "b")

    measure(
        lambda: run(apply(receivers[0], frames)),
        DOCUMENTS,
        ("merged writes", lambda: run(first_writes())),
        before=lambda: run(begin()),
        after=lambda: run(receivers.pop().close()),
    )
