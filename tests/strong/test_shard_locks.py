"""The writer refuses exactly the batches and locks that meet a stored lock, on whichever member they run."""

import json
import random
from dataclasses import dataclass

import pytest
from pynori_core.documents import Batch
from pynori_core.writer import SHARD_LOCKS, blocking_lock, copy_batch, encode_lock, is_note_changed, write_agreed_note

from pynori.documents.trial import try_batch
from pynori.errors import Overloaded

STORED = {b"a/1": b"apples", b"a/10": b"apples", b"a/2": b"pears", b"b/1": b"pears"}
KEYS = [*STORED, b"b/2", b"c"]
PREFIXES = [b"a/", b"a/1", b"b/", b"d/"]
COLLECTIONS = [b"apples", b"pears", b"plums"]


@dataclass
class Footprint:
    keys: list
    prefixes: list
    written: list
    guarded: list

    @classmethod
    def draw(cls, chance):
        def some(choices, share):
            return [choice for choice in choices if chance.random() < share]

        return cls(some(KEYS, 0.25), some(PREFIXES, 0.08), some(COLLECTIONS, 0.2), some([*COLLECTIONS, b""], 0.1))

    def is_changed_by(self, other):
        if set(self.keys) & set(other.keys) or (self.guarded and other.prefixes):
            return True
        if any(name.startswith(tuple(self.prefixes)) for name in other.keys + other.prefixes):
            return True
        collections = {*other.written, *(STORED[key] for key in other.keys if key in STORED)}
        return bool(collections) and not {b"", *collections}.isdisjoint(self.guarded)

    def meets(self, other):
        return self.is_changed_by(other) or other.is_changed_by(self)


def body_in(collection):
    return json.dumps({"@metadata": {"@collection": collection.decode()}}).encode()


def taking(name, body):
    batch = Batch()
    write_agreed_note(batch, SHARD_LOCKS, name, body)
    return batch


def draw_batch(chance):
    """Return a batch and its footprint."""
    batch = Batch()
    match chance.choice(("lock", "lock", "put", "delete", "prefix")):
        case "lock":
            footprint = Footprint.draw(chance)
            return taking(b"wanted", encode_lock(**vars(footprint))), footprint
        case "put":
            key = chance.choice(KEYS)
            collection = STORED.get(key, chance.choice(COLLECTIONS))
            batch.put(key.decode().upper(), body_in(collection), None)
            return batch, Footprint([key], [], [collection], [])
        case "delete":
            key = chance.choice(list(STORED))
            batch.delete(key.decode(), None)
            return batch, Footprint([key], [], [], [])
    prefix = chance.choice(PREFIXES)
    batch.delete_prefix(prefix.decode().upper())
    return batch, Footprint([], [prefix], [], [])


async def blocker_of(database, batch):
    try:
        await try_batch(database, batch)
    except Overloaded as error:
        assert blocking_lock(error), error
        return blocking_lock(error)
    return None


def test_conflicts_are_those_of_a_model(run):
    chance = random.Random(1)

    async def steps(group):
        for key, collection in STORED.items():
            await group[0].database.put(key.decode(), body_in(collection))
        for _ in range(40):
            held = Footprint.draw(chance)
            await chance.choice(group).database.submit(taking(b"held", encode_lock(**vars(held))))
            for _ in range(12):
                batch, wanted = draw_batch(chance)
                expected = b"held" if held.meets(wanted) else None
                assert await blocker_of(chance.choice(group).database, batch) == expected, (held, wanted)
            await chance.choice(group).database.submit(copy_batch(Batch(), b"held"))

    run(steps)


def test_a_closure_admits_only_the_holders_of_earlier_locks_and_each_of_them_once(run):
    async def steps(group):
        first, second, third = (node.database for node in group)
        await first.submit(taking(b"held", encode_lock([b"a/1"])))
        await second.submit(taking(b"fence", encode_lock(prefixes=[b""], is_closure=True)))
        assert await blocker_of(third, taking(b"later", encode_lock())) == b"fence"
        part = Batch()
        part.put("a/1", b"{}", None)
        await third.submit(copy_batch(part, b"held"))
        with pytest.raises(Overloaded) as refusal:
            await first.submit(copy_batch(part, b"held"))
        assert is_note_changed(refusal.value)
        assert first.get("a/1") is not None
        assert await blocker_of(second, part) == b"fence"

    run(steps)
