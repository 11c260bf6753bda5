"""Simulates the disks of a node, and the threads that write to them.

Each folder that holds an environment of the engine has a simulated disk. The folders themselves, and the few small
files beside them, are in a real file system and are durable at once.

Work that production code hands to a thread, and every write to a database, is performed at a time that the seed
chooses, and is reported ("told") to the event loop at a later time. A crash can therefore find work done, or partly
done, but not reported. After a crash each disk has what was synced, and the seed decides what remains of the rest.

The engine's own threads do not run here, because the writer is called through its synchronous interface. The
engine's own tests explore how those threads share a commit, and every point at which a disk may stop.
"""

from __future__ import annotations

import asyncio
import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from pynori_core.base import EngineError
from pynori_core.documents import Batch, DocumentStore, hold_clock
from pynori_core.storage import MODES, Env, SimDisk
from pynori_core.writer import DocumentWriter

from pynori.cluster.recovery.member_marks import MemberMark, Sighting, name_folder
from pynori.documents.database import Database
from pynori.server.process.data_directory import DataDirectory
from tests.robustness.simulation.loop import NodeLoop

MARK = "disk"  # a file in a folder that says which simulated disk belongs there
# These are the modes of SimDisk.crash that decide what a power cut leaves of unsynced writes.
CUTS = ("none", "all", "prefix", "random", "garbage", "omit", "reversed")
DISK_BYTES = 1 << 40
# The probability that waiting writes commit just as the loop reads a database's etag or change vector.
STIR_SHARE = 0.5
TORN_SHARE = 0.7  # the probability that a crash cuts work that is under way in the middle

installed: dict[str, Storage] = {}  # the storage of each node of the running world, by its folder


@dataclass(frozen=True)
class Copy:
    """The folders and disks of a node as they were at one moment."""

    folder: Path
    disks: dict[str, SimDisk]
    files_number: int


class Storage:
    """The disks of one node, over all its processes."""

    def __init__(self, directory: Path, chance: random.Random, note: Callable[[str], None]) -> None:
        self.directory = directory
        self.slow_factor = 1.0
        self.is_full = False  # for the watch of free space; the disks themselves refuse nothing
        self._stuck: list[Callable[[], None]] | None = None  # what waits for a disk that hangs; None: it responds
        self.boots = 0  # how often the machine has rebooted
        self.files_number = 0  # in place of inodes: another one when the files were replaced by copies
        self.high_water: dict[tuple[int, Path, str], int] = {}  # by boot, folder and owner
        self.member_marks: dict[int, dict[int, MemberMark]] = {}  # by boot and raft id
        self._copies = 0
        self.ticks: Callable[[], int] = lambda: 0  # the node's wall clock
        self.threads: Threads
        self.held: HeldDirectory | None = None
        self._disks: dict[str, SimDisk] = {}
        self._chance = chance
        self._note = note
        directory.mkdir(parents=True)
        installed[str(directory)] = self

    def delay(self) -> float:
        chance = self._chance
        return self.slow_factor * chance.random() * (0.002 if chance.random() < 0.95 else 0.03)

    @property
    def hangs(self) -> bool:
        return self._stuck is not None

    def hang(self) -> None:
        """Finish no write, and nothing else that is handed to a thread, until `respond`."""
        self._note("its disk hangs")
        self._stuck = self._stuck or []

    def respond(self) -> None:
        self._note("its disk responds")
        stuck, self._stuck = self._stuck or [], None
        for work in stuck:
            work()

    def when_responding(self, loop: NodeLoop, work: Callable[[], None]) -> None:
        """Do the work of a thread now, or after the hang if its process is still there."""
        if self._stuck is None:
            work()
        else:
            self._stuck.append(lambda: loop.later(0.0, work))

    def toss(self, share: float) -> bool:
        return self._chance.random() < share

    def disk(self, folder: Path, is_new: bool) -> SimDisk:
        """The disk of an environment in a folder."""
        if is_new:
            folder.mkdir(parents=True)
            number = str(len(self._disks))
            self._disks[number] = SimDisk(self._chance.randrange(1, 2**60))
            (folder / MARK).write_text(number)
        return self._disks[(folder / MARK).read_text()]

    def act(self, act: Callable[[], Any]) -> Any:
        """Run what writes, while the engine's clock is this node's."""
        hold_clock(self.ticks())
        try:
            return act()
        finally:
            hold_clock(0)

    def crash(self, under_way: Callable[[], object] | None, lost_power: bool) -> None:
        """Replace each disk with what a crash leaves of it. `under_way` performs work that may have begun.

        lost_power: what was not synced may be gone; else all is there that was written.
        """
        self.boots += lost_power
        before = {number: disk.calls for number, disk in self._disks.items()}
        if under_way is not None and self._chance.random() < TORN_SHARE:
            under_way()
        for number, disk in self._disks.items():
            point = disk.calls
            began = before.get(number, point)
            if began < point and disk.at(began)[0]:
                point = self._chance.randrange(began, point + 1)
            self._disks[number] = self._image(disk, point, lost_power)

    def copy(self) -> Copy:
        self._copies += 1
        folder = self.directory.with_name(f"{self.directory.name}.copy{self._copies}")
        shutil.copytree(self.directory, folder)
        disks = {number: self._image(disk, disk.calls, False) for number, disk in self._disks.items()}
        return Copy(folder, disks, self.files_number)

    def put_back(self, copy: Copy, kind: str) -> None:
        """Restore a copy while no process runs.

        With the kind "copy" the files get a new identity. A snapshot of the "file system" or the "machine" keeps
        their identity, and "machine" also counts as a reboot.
        """
        shutil.rmtree(self.directory)
        copy.folder.rename(self.directory)
        self._disks = copy.disks
        self._copies += 1
        self.files_number = self._copies if kind == "copy" else copy.files_number
        self.boots += kind == "machine"

    def empty(self) -> None:
        """Lose all files, while no process runs."""
        shutil.rmtree(self.directory)
        self.directory.mkdir()

    def _image(self, disk: SimDisk, point: int, lost_power: bool) -> SimDisk:
        """Return the disk as a crash after `point` calls leaves it. Only a loss of power drops unsynced writes."""
        exists, _, _, units, _ = disk.at(point)
        if not exists:
            point = disk.calls
        if not lost_power:
            return disk.crash(point, MODES.index("all"))
        return disk.crash(
            point, MODES.index(self._chance.choice(CUTS)), self._chance.randrange(units + 1),
            names=self._chance.choice((-1, -2, 0)), sector_bytes=self._chance.choice((512, 4096)),
            seed=self._chance.randrange(1, 2**60),
        )  # fmt: skip


class Threads:
    """What one process of a node has handed to threads and not heard of yet."""

    def __init__(self, loop: NodeLoop, storage: Storage) -> None:
        self.loop = loop
        self.storage = storage
        self.waiting: list[_Order] = []
        self.writers: list[Writer] = []
        self.stores: list[DocumentStore] = []
        self.environments: list[Env] = []
        self._busy_until: dict[int, float] = {}  # of executors that have one thread
        loop.threads = self
        storage.threads = self

    def hand_over(self, executor: Any, act: Callable[[], Any], future: asyncio.Future[Any]) -> None:
        """Schedule `act` as if a thread ran it, and complete `future` with its outcome later."""
        delay = self.storage.delay()
        if executor is not None:
            # One after the other, in the order in which they came.
            now = self.loop.world.now
            at = max(now, self._busy_until.get(id(executor), 0.0)) + delay
            self._busy_until[id(executor)] = at
            delay = at - now
        order = _Order(self, act, future)
        self.waiting.append(order)
        self.loop.later(delay, lambda: self.storage.when_responding(self.loop, order.happen))

    @property
    def is_busy(self) -> bool:
        return bool(self.waiting) or any(writer.waiting for writer in self.writers)

    def under_way(self) -> Callable[[], object] | None:
        """Something that has begun and may be done in part, or None."""
        actions: list[Callable[[], object]] = [order.act for order in self.waiting]
        actions += [writer.perform for writer in self.writers if writer.waiting]
        return self.storage._chance.choice(actions) if actions else None

    def close(self) -> None:
        """Give back what is held for a process that is gone."""
        if self.storage.held is not None:
            self.storage.held.release()
        for writer in self.writers:
            writer.real.close()
        for resource in (*self.stores, *self.environments):
            try:
                resource.close()
            except EngineError:
                continue  # a snapshot is open: it goes with the last reference


class _Order:
    """One call that was handed to a thread."""

    def __init__(self, threads: Threads, act: Callable[[], Any], future: asyncio.Future[Any]) -> None:
        self.act = act
        self._threads = threads
        self._future = future

    def happen(self) -> None:
        threads, future = self._threads, self._future
        threads.waiting.remove(self)
        if future.cancelled():
            return
        try:
            result = threads.storage.act(self.act)
        except Exception as error:
            told: Callable[[], None] = lambda error=error: future.set_exception(error)  # noqa: E731
        else:
            told = lambda: future.set_result(result)  # noqa: E731
        threads.loop.later(
            threads.storage.delay() * 0.2, lambda: threads.loop.arrive(lambda: None if future.done() else told())
        )


class Writer:
    """In place of the engine's DocumentWriter: hands over what waits at one moment, and tells of it at a later one."""

    def __init__(self, store: DocumentStore) -> None:
        self.real = DocumentWriter(store)
        self.waiting: list[tuple[Batch, asyncio.Future[Any], str, str | None, int]] = []
        self._dispatcher: Dispatcher | None = None
        loop = asyncio.get_running_loop()
        assert isinstance(loop, NodeLoop)
        self._threads: Threads = loop.threads
        self._threads.writers.append(self)
        self._is_due = False

    @property
    def growth_refused(self) -> str | None:
        return self.real.growth_refused

    @growth_refused.setter
    def growth_refused(self, reason: str | None) -> None:
        self.real.growth_refused = reason

    def submit(
        self,
        batch: Batch,
        future: asyncio.Future[Any],
        dispatcher: Dispatcher,
        single: bool = False,
        skips_validation: bool = False,  # no simulated database has a schema
        timestamp: int = 0,
    ) -> None:
        if len(batch) == 0:
            future.set_result([])
        else:
            self._take(batch, future, dispatcher, "single" if single else "list", timestamp)

    def submit_frame(self, batch: Batch, future: asyncio.Future[Any], dispatcher: Dispatcher) -> None:
        self._take(batch, future, dispatcher, "frame")

    def _take(
        self, batch: Batch, future: asyncio.Future[Any], dispatcher: Dispatcher, answer: str, timestamp: int = 0
    ) -> None:
        self.real.counters()  # raises when it is closed
        self._dispatcher = dispatcher
        self.waiting.append((batch, future, answer, self.real.growth_refused, timestamp))
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_due:
            self._is_due = True
            loop, storage = self._threads.loop, self._threads.storage
            loop.later(storage.delay(), lambda: storage.when_responding(loop, self._happen))

    def stir(self) -> None:
        """Sometimes commit the waiting writes right now, as a real writer thread may do in the middle of the loop's
        work.
        """
        if self.waiting and not self._threads.storage.hangs and self._threads.storage.toss(STIR_SHARE):
            self._write()

    def _happen(self) -> None:
        self._is_due = False
        self._write()

    def _write(self) -> None:
        told, threads = self.perform(), self._threads
        if told:
            threads.loop.later(threads.storage.delay() * 0.2, lambda: threads.loop.arrive(lambda: self._tell(told)))

    def _tell(self, told: list[Callable[[], None]]) -> None:
        assert self._dispatcher is not None
        self._dispatcher.ended += told
        self._dispatcher.drain()

    def perform(self) -> list[Callable[[], None]]:
        """Write everything that waits, each as a commit of its own; returns what tells those who wait."""
        waiting, self.waiting = self.waiting, []
        told = []
        growth_refused = self.real.growth_refused
        for batch, future, answer, growth_refused_then, timestamp in waiting:
            self.real.growth_refused = growth_refused_then  # the real writer decides when it is given the batch
            try:
                result = self._threads.storage.act(partial(self._execute, batch, answer, timestamp))
            except EngineError as error:
                assert self._dispatcher is not None
                told.append(_failed(future, self._dispatcher.make_exception(error)))
            else:
                told.append(_succeeded(future, result))
        self.real.growth_refused = growth_refused
        return told

    def _execute(self, batch: Batch, answer: str, timestamp: int) -> Any:
        if answer == "frame":
            return self.real.execute_frame(batch)
        results = self.real.execute(batch, timestamp)
        return results[0] if answer == "single" else results

    def execute(self, batch: Batch) -> Any:
        return self._threads.storage.act(lambda: self.real.execute(batch))

    def exempt_versions_before(self, ticks: int) -> None:
        self.real.exempt_versions_before(ticks)

    def enforce_unique(self, rules_json: bytes) -> None:
        self.real.enforce_unique(rules_json)

    def enforce_locks(self, enforces: bool) -> None:
        self.real.enforce_locks(enforces)

    def limit_ages(self, ticks: int) -> None:
        self.real.limit_ages(ticks)

    def limit_time(self, margin_ms: int | None) -> None:
        self._threads.storage.act(lambda: self.real.limit_time(margin_ms))

    def next_timestamp(self) -> int:
        return self._threads.storage.act(self.real.next_timestamp)

    def end_ids_with(self, tag: bytes) -> None:
        self.real.end_ids_with(tag)

    def counters(self) -> dict[str, int]:
        counters = self.real.counters()
        return counters | {"transactions": counters["transactions"] + len(self.waiting)}

    def close(self) -> None:
        told = self.perform()
        if self._dispatcher is not None:
            self._dispatcher.ended += told
        self.real.close()


def _succeeded(future: asyncio.Future[Any], result: Any) -> Callable[[], None]:
    return lambda: None if future.done() else future.set_result(result)


def _failed(future: asyncio.Future[Any], error: BaseException) -> Callable[[], None]:
    return lambda: None if future.done() else future.set_exception(error)


class Dispatcher:
    """In place of the engine's Dispatcher: tells the loop of a node what one database has written."""

    def __init__(self, make_exception: Callable[[EngineError], BaseException]) -> None:
        self.make_exception = make_exception
        self.ended: list[Callable[[], None]] = []
        self._listeners: tuple[Callable[[], None], ...] = ()

    @staticmethod
    def acquire(loop: NodeLoop, make_exception: Callable[[EngineError], BaseException]) -> Dispatcher:
        return Dispatcher(make_exception)

    def release(self) -> None:
        pass

    def listen(self, listener: Callable[[], None]) -> None:
        self._listeners = (*self._listeners, listener)

    def unlisten(self, listener: Callable[[], None]) -> None:
        self._listeners = tuple(other for other in self._listeners if other != listener)

    def drain(self) -> None:
        ended, self.ended = self.ended, []
        for notify in ended:
            notify()
        for listener in self._listeners:
            listener()

    def wake(self) -> None:
        asyncio.get_running_loop().call_soon(self.drain)


# ---- in place of what production code opens


def _place(text: str) -> tuple[Storage, Path]:
    """Return the storage of the node to which a path belongs, and the path."""
    folder = Path(text)
    for directory, storage in installed.items():
        if folder.is_relative_to(directory):
            return storage, folder
    raise AssertionError(f"{text} is no folder of this world")


def _boot_id(folder: Path) -> str:
    return str(_place(str(folder))[0].boots)


def _files_identity(folder: Path, seal: int) -> list[int]:
    return [_place(str(folder))[0].files_number, seal]


def _disk_usage(folder: Path) -> SimpleNamespace:
    free = 0 if _place(str(folder))[0].is_full else DISK_BYTES // 2
    return SimpleNamespace(total=DISK_BYTES, used=DISK_BYTES - free, free=free)


class _HighWater:
    """Replaces HighWater with a number in memory, which survives the process but not a reboot of the machine."""

    def __init__(self, folder: Path, owner: str, is_for_all_copies: bool = False) -> None:
        storage = _place(str(folder))[0]
        self._numbers, self._key = storage.high_water, (storage.boots, Path() if is_for_all_copies else folder, owner)

    def read(self) -> int | None:
        return self._numbers.get(self._key)

    def note(self, number: int) -> None:
        self._numbers[self._key] = number


class _MemberMarks:
    """Replaces MemberMarks with marks in memory. Each node has a machine of its own, so no other member runs there."""

    def __init__(self, directory: Path) -> None:
        storage = _place(str(directory))[0]
        self.own_folder = name_folder(directory)
        self._marks = storage.member_marks.setdefault(storage.boots, {})
        self._held: MemberMark | None = None

    def read(self) -> list[Sighting]:
        return [Sighting(mark, mark is self._held) for mark in self._marks.values()]

    def hold(self, mark: MemberMark) -> bool:
        self._marks[mark.id] = mark
        self._held = mark
        return True

    def release(self) -> None:
        self._held = None

    def retire(self, mark: MemberMark) -> None:
        self._marks[mark.id] = MemberMark(mark.id, mark.url, mark.folder, is_retired=True)


class _Environments:
    """In place of the engine's Env."""

    @staticmethod
    def create(directory: str, **bounds: int) -> Env:
        storage, folder = _place(directory)
        return _Environments._kept(storage, Env.create(storage.disk(folder, is_new=True), **bounds))

    @staticmethod
    def open(directory: str, **bounds: int) -> Env:
        storage, folder = _place(directory)
        return _Environments._kept(storage, Env.open(storage.disk(folder, is_new=False), **bounds))

    @staticmethod
    def _kept(storage: Storage, env: Env) -> Env:
        storage.threads.environments.append(env)
        return env


class _Stores:
    """In place of the engine's DocumentStore."""

    @staticmethod
    def create(directory: str, database_id: bytes, tag: str, **options: Any) -> DocumentStore:
        storage, folder = _place(directory)
        return _Stores._kept(storage, DocumentStore.create(storage.disk(folder, is_new=True), database_id, tag))

    @staticmethod
    def open(directory: str, tag: str, **options: Any) -> DocumentStore:
        storage, folder = _place(directory)
        return _Stores._kept(storage, DocumentStore.open(storage.disk(folder, is_new=False), tag))

    @staticmethod
    def _kept(storage: Storage, store: DocumentStore) -> DocumentStore:
        storage.threads.stores.append(store)
        return store


class HeldDirectory(DataDirectory):
    """A data directory that is let go once, by the process that holds it or by its crash."""

    __slots__ = ("is_held",)

    def __init__(self, path: Path, lock: int) -> None:
        super().__init__(path, lock)
        self.is_held = True
        storage, _ = _place(str(path))
        storage.held = self

    def release(self) -> None:
        if self.is_held:
            self.is_held = False
            super().release()


def _stirred(plain: property) -> property:
    """Wrap a property of Database so that waiting writes may commit just before it is read."""
    read = plain.fget
    assert read is not None

    def get(self: Database) -> Any:
        self._writer.stir()
        return read(self)

    return property(get)


@contextmanager
def _simulated_member_marks() -> Iterator[None]:
    """Keep the marks of members, in both versions, on the machines of the world's nodes."""
    with (
        mock.patch("pynori.upgrade.cluster.member_slots.HighWater", _HighWater),
        mock.patch("pynori.cluster.recovery.claims.MemberMarks", _MemberMarks),
    ):
        yield


@contextmanager
def simulated_engine() -> Iterator[None]:
    """As long as this lasts, servers keep their environments on the disks of the world's nodes."""
    with (
        mock.patch("pynori.cluster.consensus.store.Env", _Environments),
        mock.patch("pynori.cluster.recovery.folder_marks.boot_id", _boot_id),
        mock.patch("pynori.cluster.recovery.folder_marks._fingerprint", _files_identity),
        mock.patch("pynori.cluster.recovery.file_age.HighWater", _HighWater),
        mock.patch("pynori.cluster.recovery.state_recovery.HighWater", _HighWater),
        mock.patch("pynori.cluster.recovery.conversion_marks.HighWater", _HighWater),
        mock.patch("pynori.cluster.recovery.only_voter.HighWater", _HighWater),
        mock.patch("pynori.cluster.recovery.incarnations.HighWater", _HighWater),
        _simulated_member_marks(),
        mock.patch("pynori.server.parts.replication.HighWater", _HighWater),
        mock.patch("pynori.documents.database.DocumentStore", _Stores),
        mock.patch("pynori.upgrade.documents.DocumentStore", _Stores),
        mock.patch("pynori.documents.database.DocumentWriter", Writer),
        mock.patch("pynori.documents.database.Dispatcher", Dispatcher),
        mock.patch("pynori.server.server.DataDirectory", HeldDirectory),
        mock.patch.object(Database, "last_etag", _stirred(Database.last_etag)),
        mock.patch.object(Database, "change_vector", _stirred(Database.change_vector)),
        mock.patch("pynori.server.services.disk_watch.disk_usage", _disk_usage),
        mock.patch("pynori.server.sharding.hand_over.disk_usage", _disk_usage),
    ):
        try:
            yield
        finally:
            installed.clear()
            hold_clock(0)
