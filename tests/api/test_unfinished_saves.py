"""What is stored after a save that overlaps with edits, or whose outcome is unknown."""

import asyncio
from dataclasses import dataclass

import pytest

from pynori.api.aio import AsyncDatabase
from pynori.api.mapping.merging import Baseline


@dataclass
class Part:
    stock: int


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize("is_new", [False, True])
def test_an_edit_during_a_save_is_stored_by_the_next(db, monkeypatch, is_new, is_cancelled):
    parts = db.collection(Part)
    parts.put(Part(0), id=1)
    write = db.backend.write

    async def main():
        session = AsyncDatabase(db).session()
        part = Part(0) if is_new else await session.get(Part, 1)
        await session.put(part, id=1)
        part.stock = 1

        def edit_and_write(transaction):
            part.stock = 0
            if is_cancelled:
                task.get_loop().call_soon_threadsafe(task.cancel)
            return write(transaction)

        monkeypatch.setattr(db.backend, "write", edit_and_write)
        task = asyncio.create_task(session.save())
        await asyncio.wait([task])
        assert task.cancelled() == is_cancelled
        await session.save()
        assert session.changes() == {}

    asyncio.run(main())
    assert parts[1] == Part(0)


def test_an_edit_while_the_object_is_encoded_is_stored(memory, monkeypatch):
    parts = memory.collection(Part)
    session = memory.session()
    part = session.get(Part, parts.put(Part(0), id=1))
    part.stock = 1
    merged = Baseline.merged

    def edit_and_merge(baseline, after):
        part.stock = 2
        return merged(baseline, after)

    monkeypatch.setattr(Baseline, "merged", edit_and_merge)
    session.save()
    assert parts[1] == Part(2)
    assert session.changes() == {}
