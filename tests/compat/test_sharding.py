"""The notes that a shard keeps of batches over several shards are read as format 1 wrote them."""

from pathlib import Path

import msgspec
import pytest
from pynori_core.documents import batch_keys
from pynori_core.writer import encode_lock, lock_has_any

from pynori.sharding.parts import Part
from pynori.sharding.shards import Instance
from pynori.sharding.strong import notes
from pynori.upgrade.sharding import Decision, Primary, StoredPart, Transaction

FOLDER = Path(__file__).parent / "sharding"
TIMESTAMP = 639_342_000_000_000_000
TRANSACTION = Transaction(b"0123456789abcdef", Instance("A", "shop$0", "group"), "coordinator", ["shop$0", "shop$1"])


def test_an_intent_of_format_1():
    stored = (FOLDER / "intent-1.msgpack").read_bytes()
    intent = msgspec.msgpack.decode(stored, type=StoredPart)
    assert (intent.version, intent.transaction, intent.primary) == (1, TRANSACTION, None)
    batch = intent.part.batch()
    assert batch_keys(batch) == ({b"orders/1", b"orders/2", b"orders/3"}, [b"drafts/"])
    assert StoredPart(1, TRANSACTION, Part.of(batch, [0, 1, 2, 3])) == msgspec.structs.replace(
        intent, part=Part([tuple(command) for command in intent.part.commands], intent.part.grows)
    )


def test_a_copy_of_format_1():
    copy = msgspec.msgpack.decode((FOLDER / "copy-1.msgpack").read_bytes(), type=StoredPart)
    assert (copy.transaction, copy.primary, copy.is_committed) == (TRANSACTION, Primary("B", "primary", 7), True)
    assert batch_keys(copy.part.batch()) == ({b"orders/1", b"orders/2", b"orders/3"}, [b"drafts/"])


def test_a_decision_of_format_1():
    decision = msgspec.msgpack.decode((FOLDER / "decision-1.msgpack").read_bytes(), type=Decision)
    assert decision == Decision(1, [Instance("B", "shop$1", "group")])


@pytest.mark.parametrize(("name", "note_type"), [("copy", StoredPart), ("decision", Decision)])
def test_a_note_with_a_timestamp_begins_with_the_fields_that_version_0_3_0_reads(name, note_type):
    stored = (FOLDER / f"{name}-1-timestamp.msgpack").read_bytes()
    note = msgspec.msgpack.decode(stored, type=note_type)
    assert (note.timestamp, msgspec.msgpack.encode(note)) == (TIMESTAMP, stored)
    earlier = msgspec.msgpack.decode((FOLDER / f"{name}-1.msgpack").read_bytes(), type=note_type)
    assert msgspec.structs.replace(note, timestamp=0) == earlier


def test_the_agreed_notes_of_format_1():
    intent = msgspec.msgpack.decode((FOLDER / "agreed-intent-1.msgpack").read_bytes(), type=notes.Intent)
    assert (intent.version, intent.coordinator) == (1, TRANSACTION.coordinator)
    assert batch_keys(intent.part.batch()) == ({b"orders/1", b"orders/2", b"orders/3"}, [b"drafts/"])
    decision = msgspec.msgpack.decode((FOLDER / "agreed-decision-1.msgpack").read_bytes(), type=notes.Decision)
    assert decision == notes.Decision(1, TIMESTAMP, [Instance("", "shop$1", "group")])


def test_a_lock_of_format_1():
    lock = (FOLDER / "agreed-lock-1.bin").read_bytes()
    assert lock == encode_lock([b"orders/2", b"orders/1"], [b"drafts/"])
    keys = [b"orders/1", b"orders/2", b"drafts/7", b"orders/", b"orders/10", b"drafts", b"users"]
    assert [key for key in keys if lock_has_any(lock, [key])] == keys[:3]
