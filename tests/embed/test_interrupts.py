"""A KeyboardInterrupt at any point of a call leaves the embedded database usable."""

import inspect
import itertools
import sys
import threading

import pytest

import pynori
from pynori.embed.parts import EmbeddedParts
from pynori.runtime.threadsafe.try_lock import call_if_acquired
from tests.waiting import wait_until


class Interrupter:
    """A trace function that interrupts a function at the n-th entry to, or return from, any function that it calls."""

    def __init__(self, function, events: int) -> None:
        self._code = function.__code__
        self._events_left = events
        self._is_inside = False

    def __call__(self, frame, event, argument):
        if frame.f_code is self._code:
            self._is_inside = event != "return"
        elif frame.f_code.co_flags & inspect.CO_GENERATOR:
            pass  # Python ignores an exception while it finalizes one
        elif self._is_inside and event in ("call", "return"):
            self._events_left -= 1
            if self._events_left < 0:
                raise KeyboardInterrupt
        return self


def test_an_interrupt_at_any_point_leaves_the_database_usable():
    db = pynori.open("mem://")
    db.put("users/1", {"Name": "Ada", "@metadata": {"@collection": "Users"}})
    names = db.indexes()
    tracer = sys.gettrace()
    for events in itertools.count():
        sys.settrace(Interrupter(EmbeddedParts.on_loop, events))
        try:
            db.indexes()
            break
        except KeyboardInterrupt:
            pass
        finally:
            sys.settrace(tracer)
        answers = []
        threading.Thread(target=lambda answers=answers: answers.append(db.indexes()), daemon=True).start()
        wait_until(lambda answers=answers: answers == [names])
    assert events > 5
    db.close()


def test_an_interrupted_transaction_does_not_refuse_later_writes():
    with pynori.open("mem://") as db:
        db.transaction(lambda session: None)
        tracer = sys.gettrace()
        for events in itertools.count():
            sys.settrace(Interrupter(pynori.Database.transaction, events))
            try:
                db.transaction(lambda session: None)
                break
            except KeyboardInterrupt as error:
                interrupt = error  # as an interactive shell keeps it, with its frames
            finally:
                sys.settrace(tracer)
            assert db.put("users/1", {"interrupted": repr(interrupt)})
        assert events > 5


def test_a_query_on_the_thread_of_the_database_is_refused():
    """The collector runs finalizers on any thread."""
    with pynori.open("mem://") as db:

        async def finalize():
            db.indexes()

        db.indexes()
        with pytest.raises(pynori.errors.OperationFailed, match="finalizer"):
            db.backend.parts().on_loop(finalize)


def test_an_interrupt_just_after_taking_a_lock_leaves_the_index_usable():
    def interrupt_once_locked(frame, event, function):
        if event == "c_return" and frame.f_code is call_if_acquired.__code__:
            raise KeyboardInterrupt

    with pynori.open("mem://", scan_first=False) as db:
        notes = db.collection("Notes")

        def write_and_count():
            notes.put({"rank": 1}, id="notes/1")
            return notes.count("rank = 1")

        def is_interrupted():
            sys.setprofile(interrupt_once_locked)
            try:
                write_and_count()
            except KeyboardInterrupt:
                return True
            finally:
                sys.setprofile(None)
            return False  # The worker has indexed the write first.

        assert write_and_count() == 1
        wait_until(is_interrupted)
        assert write_and_count() == 1
