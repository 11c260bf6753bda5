"""The writer refuses exactly the batches and locks that meet a stored lock, on whichever member they run."""

import random
from dataclasses import dataclass

import pytest
from pynori_core.documents import Batch
from pynori_core.writer import SHARD_LOCKS, blocking_lock, copy_batch, encode_lock, is_note_changed, write_agreed_note

from pynori.documents.trial import try_batch
from pynori.errors import Overloaded

KEYS = [b"a/1", b"a/10", b"a/2", b"b/1", b"b/2", b"c"]
PREFIXES = [b"a/", b"a/1", b"b/", b"d/"]


@dataclass
class Footprint:
    keys: list
    prefixes: list

    @classmethod
    def draw(cls, chance):
        return cls(chance.sample(KEYS, chance.randrange(4)), chance.sample(PREFIXES, chance.choice((0, 0, 1, 2))))

    def covers_part_of(self, other):
        return any(name.startswith(tuple(self.prefixes)) for name in other.keys + other.prefixes)

    def meets(self, other):
        return bool(set(self.keys) & set(other.keys)) or self.covers_part_of(other) or other.covers_part_of(self)


def taking(name, body):
    batch = Batch()
    write_agreed_note(batch, SHARD_LOCKS, name, body)
    return batch


def draw_batch(chance):
    """Return a batch and its footprint."""
    batch = Batch()
    match chance.choice(("lock", "lock", "put", "check", "prefix")):
        case "lock":
            footprint = Footprint.draw(chance)
            return taking(b"wanted", encode_lock(**vars(footprint))), footprint
        case "put":
            key = chance.choice(KEYS)
            batch.put(key.decode().upper(), b"{}", None)
            return batch, Footprint([key], [])
        case "check":
            key = chance.choice(KEYS)
            batch.check(key.decode(), "")
            return batch, Footprint([key], [])
    prefix = chance.choice(PREFIXES)
    batch.delete_prefix(prefix.decode().upper())
    return batch, Footprint([], [prefix])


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
