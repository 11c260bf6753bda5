"""The containers that threads share stay consistent under contention and across a fork, and owners are checked."""

import importlib
import itertools
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from types import ModuleType

import pytest

import pynori
from pynori.js.engine import Program, ScriptEngine
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.threadsafe.locking import OwningThread, WrongThread
from pynori.runtime.threadsafe.weak_set import SharedWeakSet
from pynori.text.stemmer import stemmer

THREADS = 4


@dataclass(frozen=True)
class SlowKey:
    """Its `__eq__` and `__hash__` are Python code, so threads switch inside an operation of a dictionary."""

    number: int


class Member:
    pass


@pytest.fixture
def in_threads():
    """Runs a function in several threads that switch as often as they can, and returns the results."""

    def run(work):
        with ThreadPoolExecutor(THREADS) as pool:
            return list(pool.map(work, range(THREADS)))

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield run
    sys.setswitchinterval(interval)


def test_the_least_recently_used_value_is_dropped_first():
    cache = LruCache(2)
    cache.put("a", 1)
    cache.put("b", 2)
    assert cache.get("a") == 1
    cache.put("c", 3)
    assert [cache.get(key) for key in "abc"] == [1, None, 3]


def test_sizes_count_and_an_oversized_value_only_removes_the_old_one():
    cache = LruCache(10)
    cache.put("a", 1, size=4)
    cache.put("b", 2, size=4)
    cache.put("b", 3, size=6)
    assert [cache.get(key) for key in "ab"] == [1, 3]
    cache.put("b", 4, size=11)
    assert [cache.get(key) for key in "ab"] == [1, None]
    cache.put("c", 5, size=7)
    assert [cache.get(key) for key in "ac"] == [None, 5]


def test_a_popped_value_goes_to_one_thread_only(in_threads):
    cache = LruCache(3)

    def borrow(thread):
        for step in range(10_000):
            key = SlowKey(step % 5)
            borrowers = cache.pop(key) or [None]
            assert borrowers[0] is None
            borrowers[0] = thread
            assert len(cache) <= 4 and borrowers[0] == thread
            borrowers[0] = None
            cache.put(key, borrowers)

    in_threads(borrow)
    assert len(cache) == 3


def test_threads_that_share_equal_programs_do_not_crash_the_script_engine(in_threads):
    engine = ScriptEngine()

    def define(thread):
        return {repr(engine.define(Program("patch", (f"this.n = {step % 2};",)))) for step in range(10_000)}

    assert len(set().union(*in_threads(define))) == 1


def test_threads_that_stem_at_once_get_the_stems_of_their_own_words(in_threads):
    stem = stemmer("english")

    def wrong_stems(thread):
        roots = ["".join(letters) + "walk" for letters in itertools.product("bcdf"[thread], "aeiou", "lmnprst", "aeio")]
        return [root for root in roots for ending in ("ing", "ed", "s") if stem(root + ending) != root]

    assert in_threads(wrong_stems) == [[]] * THREADS


def test_members_can_be_listed_while_other_threads_add_and_drop_them(in_threads):
    members = SharedWeakSet()
    lasting = [Member() for _ in range(50)]
    for member in lasting:
        members.add(member)

    def add_and_list(thread):
        for _ in range(1_000):
            member = Member()
            members.add(member)
            assert {member, *lasting} <= set(members.members())

    in_threads(add_and_list)
    assert set(members.members()) == set(lasting)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_the_child_of_a_fork_can_use_a_cache_that_another_thread_had_locked():
    is_inside, may_leave = threading.Event(), threading.Event()

    class BlockingKey:
        def __hash__(self):
            is_inside.set()
            may_leave.wait()
            return 1

    cache = LruCache(2)
    holder = threading.Thread(target=cache.get, args=[BlockingKey()])
    holder.start()
    is_inside.wait()
    child = os.fork()
    if child == 0:
        cache.put("a", 7)
        os._exit(cache.get("a"))
    may_leave.set()
    holder.join()
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7


SLOW_MODULE = """
import threading
from .part import *
importer = threading.current_thread()
if importer.name == "importer":
    importer.is_inside.set()
    importer.may_leave.wait()
VALUE = part.VALUE
"""


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_the_child_of_a_fork_can_import_a_module_that_another_thread_was_importing(tmp_path, monkeypatch):
    (tmp_path / "slow_module").mkdir()
    (tmp_path / "slow_module/__init__.py").write_text(SLOW_MODULE)
    (tmp_path / "slow_module/part.py").write_text("VALUE = 7")
    monkeypatch.syspath_prepend(tmp_path)
    importer = threading.Thread(target=importlib.import_module, args=["slow_module"], name="importer")
    importer.is_inside, importer.may_leave = threading.Event(), threading.Event()
    importer.start()
    importer.is_inside.wait()
    child = os.fork()
    if child == 0:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(60)
        try:
            os._exit(importlib.import_module("slow_module").VALUE)
        finally:
            os._exit(1)
    importer.may_leave.set()
    importer.join()
    assert sys.modules.pop("slow_module").VALUE == sys.modules.pop("slow_module.part").VALUE
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7


def test_a_class_can_be_used_while_another_thread_imports_numpy(monkeypatch):
    @dataclass
    class Note:
        count: int

    monkeypatch.setitem(sys.modules, "numpy", ModuleType("numpy"))
    with pynori.open("mem://") as db:
        notes = db.collection(Note)
        assert notes.get(notes.put(Note(1))) == Note(1)


def test_only_the_owning_thread_passes_the_check():
    owner = OwningThread("the table")
    owner.check()
    with (
        ThreadPoolExecutor(1, "stranger") as pool,
        pytest.raises(WrongThread, match="may change the table, but stranger"),
    ):
        pool.submit(owner.check).result()
