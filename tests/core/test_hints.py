"""Hints: a read by id that knows where it found the row last time gives what a read without hints gives, always."""

import gc
import os
import random
from pathlib import Path

import pytest
from pynori_core.documents import (
    Batch,
    DocumentReader,
    DocumentSnapshot,
    DocumentStore,
    hints_memory,
    limit_hints,
    release_quiet_hints,
)
from pynori_core.writer import DocumentWriter

DATABASE_ID = bytes(range(16))


def write(writer: DocumentWriter, changes: dict[str, int | None], size: int = 0) -> None:
    batch = Batch()
    for id, number in changes.items():
        if number is None:
            batch.delete(id)
        else:
            batch.put(id, b'{"n":%d,"text":"%s"}' % (number, b"x" * size))
    writer.execute(batch)


def number_of(found: object) -> int | None:
    return None if found is None else found.body["n"]  # type: ignore[attr-defined]


def test_what_a_hint_led_to_has_changed(tmp_path: Path) -> None:
    """After an update, a deletion and a new life the old row is not given again, and old snapshots keep theirs."""
    store = DocumentStore.create(str(tmp_path / "db"), DATABASE_ID, "A")
    reader, writer = DocumentReader(store), DocumentWriter(store)
    snapshots: list[tuple[DocumentSnapshot, int | None]] = []
    for number in (1, 2, None, 3, None, 4):
        write(writer, {"users/1": number})
        for _ in range(3):
            assert number_of(reader.get("Users/1")) == number
        snapshots.append((DocumentSnapshot(store), number))
        for snapshot, expected in snapshots:
            assert number_of(snapshot.get("users/1")) == expected
            assert number_of(reader.get("users/1")) == number
    for snapshot, _ in snapshots:
        snapshot.close()
    writer.close()
    store.close()


@pytest.mark.parametrize("seed", range(4))
def test_reads_agree_with_a_dictionary(tmp_path: Path, seed: int) -> None:
    """Random puts, deletes, large rows, checkpoints, old snapshots and a reopening; more ids than the first table."""
    dice = random.Random(seed)
    directory = str(tmp_path / "db")
    store = DocumentStore.create(directory, DATABASE_ID, "A")
    truth: dict[str, int] = {}
    ids = [f"Docs/{number:x}" if number % 3 else f"docs/{number}-É" for number in range(6_000)]
    for life in range(2):
        reader, writer = DocumentReader(store), DocumentWriter(store)
        held: list[tuple[DocumentSnapshot, dict[str, int]]] = []
        for step in range(40):
            changes: dict[str, int | None] = {}
            for id in dice.sample(ids, 300):
                changes[id] = None if dice.random() < 0.2 else life * 1_000_000 + step * 1_000 + dice.randrange(1_000)
            write(writer, changes, dice.choice((0, 0, 900, 6_000)) if step % 5 == 0 else 0)
            for id, number in changes.items():
                if number is None:
                    truth.pop(id, None)
                else:
                    truth[id] = number
            if dice.random() < 0.2:
                held.append((DocumentSnapshot(store), dict(truth)))
            if not held and dice.random() < 0.5:
                store.checkpoint()
            for id in dice.sample(ids, 400):
                assert number_of(reader.get(id.upper() if dice.random() < 0.1 else id)) == truth.get(id), (step, id)
            for snapshot, then in held:
                for id in dice.sample(ids, 50):
                    assert number_of(snapshot.get(id)) == then.get(id), (step, id)
            if len(held) > 2 or dice.random() < 0.2:
                while held:
                    held.pop()[0].close()
        for id in ids:
            assert number_of(reader.get(id)) == truth.get(id)
        for snapshot, _ in held:
            snapshot.close()
        writer.close()
        store.close()
        store = DocumentStore.open(directory, "A")
    store.close()


def filled(count: int) -> DocumentStore:
    store = DocumentStore.create(None, DATABASE_ID, "A", in_memory=True)
    writer = DocumentWriter(store)
    write(writer, {f"users/{number}": number for number in range(count)})
    writer.close()
    return store


def read_all(store: DocumentStore, count: int) -> None:
    reader = DocumentReader(store)
    assert [number_of(reader.get(f"users/{number}")) for number in range(count)] == list(range(count))


def test_tables_share_a_limit_and_a_quiet_database_leaves_its_part() -> None:
    gc.collect()
    release_quiet_hints()
    release_quiet_hints()
    first, second = filled(10_000), filled(10_000)
    limit_hints(256 * 1024)
    try:
        read_all(first, 10_000)
        read_all(second, 10_000)
        assert hints_memory() == 256 * 1024
        release_quiet_hints()
        read_all(first, 1)
        release_quiet_hints()
        assert hints_memory() == 256 * 1024
        release_quiet_hints()
        assert hints_memory() == 0
        read_all(second, 10_000)
        assert hints_memory() == 256 * 1024
        limit_hints()
        read_all(first, 10_000)
        assert hints_memory() >= 512 * 1024
    finally:
        limit_hints()
        first.close()
        second.close()
    del first, second
    assert hints_memory() == 0


@pytest.mark.skipif(os.environ.get("PYNORI_VARIANT") == "tsan", reason="it lets no child of a fork start threads")
def test_a_child_of_a_fork_counts_its_own_tables_alone() -> None:
    inherited = filled(10_000)
    read_all(inherited, 10_000)
    if not (child := os.fork()):
        try:
            own = filled(10_000)
            read_all(own, 10_000)
            del inherited
            counted = hints_memory()
            release_quiet_hints()
            release_quiet_hints()
            os._exit((counted, hints_memory()) != (256 * 1024, 0))
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    inherited.close()
