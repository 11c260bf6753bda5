"""What is stored after a save that overlaps with edits, or whose outcome is unknown."""

import asyncio
from dataclasses import dataclass

import pytest

from pynori.api.aio import AsyncDatabase
from pynori.api.mapping.identities import Baseline
from pynori.api.object_model import ObjectModel
from pynori.errors import ConcurrencyError, InvalidArgument, OutcomeNotKnown, Overloaded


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


@pytest.mark.parametrize(
    ("unknown_fields", "owner", "step"), [({"shelf": 7}, Baseline, "merged"), ({}, ObjectModel, "replaces_plainly")]
)
def test_an_edit_while_the_object_is_encoded_is_stored(memory, monkeypatch, unknown_fields, owner, step):
    parts = memory.collection(Part)
    session = memory.session()
    part = session.get(Part, memory.collection("Parts").put({"stock": 0, **unknown_fields}, id=1))
    part.stock = 1
    run_step = getattr(owner, step)

    def edit_and_run(*arguments):
        part.stock = 2
        return run_step(*arguments)

    monkeypatch.setattr(owner, step, edit_and_run)
    session.save()
    assert parts[1] == Part(2)
    assert session.changes() == {}


def fail_write(db, call, cause, is_stored):
    write = db.backend.write

    def fail(transaction):
        if is_stored:
            write(transaction)
        raise cause("no response")

    with pytest.MonkeyPatch.context() as patch, pytest.raises(cause):
        patch.setattr(db.backend, "write", fail)
        call()


@pytest.mark.parametrize("cause", [KeyboardInterrupt, OutcomeNotKnown])
@pytest.mark.parametrize("is_stored", [False, True])
def test_a_second_save_neither_repeats_an_increment_nor_drops_an_undo(db, cause, is_stored):
    parts = db.collection(Part)
    incrementing = db.session()
    incrementing.increment(Part, parts.put(Part(0), id="counted"), stock=1)
    editing = db.session()
    edited = editing.get(Part, parts.put(Part(0), id="edited"))
    edited.stock = 1
    adding = db.session()
    added_id = adding.put(Part(1))
    sessions = [incrementing, editing, adding]
    for session in sessions:
        fail_write(db, session.save, cause, is_stored)
    edited.stock = 0
    adding.delete(added_id)

    for session in sessions * 2:
        if is_stored:
            with pytest.raises(OutcomeNotKnown, match="earlier save") as raised:
                session.save()
            assert isinstance(raised.value, ConcurrencyError)
            assert raised.value.document_id
        else:
            session.save()
    assert parts["counted"] == Part(1)
    assert parts["edited"] == Part(int(is_stored))
    assert (added_id in parts) == is_stored

    editing.refresh(edited).stock = 5
    editing.save()
    assert parts["edited"] == Part(5)


def test_a_refused_increment_applies_to_a_later_version(memory):
    parts = memory.collection(Part)
    session = memory.session()
    session.increment(Part, parts.put(Part(0), id=1), stock=1)
    fail_write(memory, session.save, Overloaded, is_stored=False)
    parts.put(Part(10), id=1)
    session.save()
    assert parts[1] == Part(11)


@pytest.mark.parametrize(
    ("cause", "message"),
    [(KeyboardInterrupt, "may be stored"), (OutcomeNotKnown, "may be stored"), (ConcurrencyError, "has failed")],
)
def test_a_batch_does_not_claim_an_unfinished_commit(memory, cause, message):
    batch = memory.batch()
    batch.put("parts/1", {})
    fail_write(memory, batch.commit, cause, is_stored=False)
    with pytest.raises(InvalidArgument, match=message):
        batch.commit()
    with pytest.raises(InvalidArgument, match=message):
        batch.delete("parts/1")
