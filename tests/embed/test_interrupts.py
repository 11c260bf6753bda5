"""A KeyboardInterrupt in a call that waits for the embedded event loop leaves that loop running."""

import itertools
import sys
import threading

import pynori
from pynori.embed.parts import EmbeddedParts
from tests.waiting import wait_until


class Interrupter:
    """A trace function that interrupts `on_loop` at its n-th entry to, or return from, any function."""

    def __init__(self, events: int) -> None:
        self._events_left = events
        self._is_inside = False

    def __call__(self, frame, event, argument):
        if frame.f_code is EmbeddedParts.on_loop.__code__:
            self._is_inside = event != "return"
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
        sys.settrace(Interrupter(events))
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
