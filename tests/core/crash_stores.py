"""Histories of log-structured stores for the crash tests. A "transaction" is a batch or an ingest."""

import random
import time

from pynori_core.lsm import Batch, Stores, check
from pynori_core.storage import Env, SimDisk
from pynori_core.tools import check_environment

from pynori.security.keys import Key
from tests.core.crash_history import NEVER, State, World
from tests.core.lsm_model import CLOCK, Model, clock_of, is_at_rest, items_of, random_batch
from tests.encrypted import KEY

COUNTED, INGESTED = 8, 9  # stores that hold the number of the last batch, and of the last ingest
FLUSH_BYTES = 32768
KEYS = 200


class StoresWorld(World):
    """The workers come to rest after every step, so that a seed repeats the same calls."""

    kinds = ("put", "unsynced", "many", "flush", "compact", "ingest", "checkpoint", "roll", "close")
    weights = (6, 4, 5, 5, 2, 2, 3, 1, 2)
    sequence_kinds = ("unsynced", "many", "flush", "compact", "ingest", "checkpoint", "close")
    secret: Key | None = None

    def __init__(self, disk: SimDisk, states: dict[int, State] | None = None, last: int = 0) -> None:
        super().__init__(disk, states, last)
        self.model: Model = {}
        for (store, key), item in self.state.items():
            self.model.setdefault(store, {})[key] = item
        for key, (value, _) in self.model.get(COUNTED, {}).copy().items():
            if key.isdigit():
                self.model.setdefault(int(key), {})[CLOCK] = (b"", int(value))
        self.open(Env.create if states is None else Env.open)
        if states is None:
            self.write(Batch())

    def open(self, how) -> None:
        self.env = how(self.disk, checkpoint_bytes=NEVER, key=self.secret)
        self.stores = Stores(self.env, flush_bytes=FLUSH_BYTES, compaction_threads=1)
        self.rest()

    def close(self) -> None:
        self.stores.close()
        self.disk.mark_ack(self.last)
        self.env.close()

    def rest(self) -> None:
        while not is_at_rest(self.stores):
            assert self.stores.failure() is None
            time.sleep(0)

    def step(self, kind: str, dice: random.Random) -> None:
        super().step(kind, dice)
        self.rest()

    def attempt(self, store: int) -> bytes:
        """Notes the model as the state of the next transaction."""
        self.last += 1
        self.model.setdefault(store, {})[b"number"] = (b"%d" % self.last, 0)
        self.states[self.last] = {
            (store, key): (value, expires)
            for store, content in self.model.items()
            for key, value, expires in items_of(content)
        }
        self.disk.mark_try(self.last)
        return b"%d" % self.last

    def write(self, batch: Batch, sync: bool = True) -> None:
        batch.put(COUNTED, b"number", self.attempt(COUNTED))
        self.stores.write(batch, sync=sync)
        if sync:
            self.disk.mark_ack(self.last)

    def batch(self, dice: random.Random, size: int) -> Batch:
        """A state holds each clock as an ordinary key too, from which the next life takes it."""
        batch = random_batch(dice, self.model, size, KEYS)
        for store, content in self.model.items():
            if store not in (COUNTED, INGESTED):
                self.model.setdefault(COUNTED, {})[b"%d" % store] = (b"%d" % clock_of(content), 0)
                batch.put(COUNTED, b"%d" % store, b"%d" % clock_of(content))
        return batch

    def step_put(self, dice: random.Random) -> None:
        self.write(self.batch(dice, 5))

    def step_unsynced(self, dice: random.Random) -> None:
        self.write(self.batch(dice, 20), sync=False)

    def step_many(self, dice: random.Random) -> None:
        self.write(self.batch(dice, 200), sync=dice.random() < 0.5)

    def step_flush(self, dice: random.Random) -> None:
        self.stores.flush()
        self.disk.mark_ack(self.last)

    def step_compact(self, dice: random.Random) -> None:
        self.step_flush(dice)
        self.rest()
        self.stores.compact()

    def step_ingest(self, dice: random.Random) -> None:
        size = dice.choice((3, 100, 100))
        self.model[INGESTED] = {b"%d" % dice.randrange(KEYS): (dice.randbytes(150), 0) for _ in range(size)}
        self.attempt(INGESTED)
        batch = Batch()
        for key, (value, _) in self.model[INGESTED].items():
            batch.put(0, key, value)
        with Env.create(None) as env, Stores(env) as source, self.stores.ingest(INGESTED) as ingest:
            source.write(batch)
            for chunk in source.export(0, chunk_bytes=5000):
                ingest.add(chunk)
            ingest.finish()
        self.disk.mark_ack(self.last)

    def step_checkpoint(self, dice: random.Random) -> None:
        self.env.checkpoint()

    def step_roll(self, dice: random.Random) -> None:
        """The log of one memory table comes to span two journals."""
        for _ in range(70):
            self.write(Batch())

    def step_close(self, dice: random.Random) -> None:
        self.close()
        self.open(Env.open)

    @classmethod
    def read(cls, disk: SimDisk, deep: bool) -> tuple[int, State]:
        Env.open(disk, key=cls.secret).close()
        with Env.open(disk, read_only=True, key=cls.secret) as env:
            assert not deep or check_environment(env) + check(env) == []
            with Stores(env, flush_bytes=FLUSH_BYTES) as stores:
                state = {(store, item[0]): item[1:] for store in stores.stores() for item in stores.scan(store)}
        return max(int(state.get((store, b"number"), [0])[0]) for store in (COUNTED, INGESTED)), state


class EncryptedStoresWorld(StoresWorld):
    secret = KEY
