"""A KeyboardInterrupt at any point of a call leaves the embedded database usable."""

import inspect
import itertools
import sys
import threading

import pytest

import pynori
from pynori.embed.parts import EmbeddedParts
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
