"""The checker of key-value histories accepts what a correct store can answer, and nothing else."""

import random
from dataclasses import replace

import pytest

from pynori.drill.exchange_history import NEVER
from pynori.drill.key_history import ABSENT, Call, violations

KEY = b"k"
FIRST = Call("put", KEY, 0, 1, b"a", index=5)
SECOND = Call("put", KEY, 2, 3, b"b", index=7)
WRONG = {
    "a stale read": [FIRST, SECOND, Call("get", KEY, 4, 5, b"a", index=5)],
    "a lost write": [FIRST, Call("get", KEY, 2, 3)],
    "a read from the future": [Call("get", KEY, 0, 1, b"b", index=7), SECOND],
    "a put that is applied twice": [FIRST, Call("get", KEY, 2, 3, b"a", index=6)],
    "a version that falls": [FIRST, replace(SECOND, index=4)],
    "a deleted value that returns": [FIRST, Call("delete", KEY, 2, 3, index=6), Call("get", KEY, 4, 5, b"a", index=5)],
    "a delete that misses a key": [FIRST, Call("delete", KEY, 2, 3, outcome="missed")],
    "two winners of one condition": [replace(FIRST, end=9, expected=ABSENT), replace(SECOND, expected=ABSENT)],
    "a refusal without a cause": [FIRST, Call("put", KEY, 2, 3, b"b", 5, outcome="refused")],
    "a refused put that is read": [
        FIRST,
        Call("put", KEY, 2, 3, b"b", 4, outcome="refused"),
        Call("get", KEY, 4, 5, b"b", index=7),
    ],
    "an unanswered put that comes and goes": [
        FIRST,
        Call("put", KEY, 2, NEVER, b"b"),
        Call("get", KEY, 3, 4, b"b", index=7),
        Call("get", KEY, 5, 6, b"a", index=5),
    ],
}


@pytest.mark.parametrize("name", WRONG)
def test_a_wrong_history_is_found(name: str) -> None:
    assert violations(WRONG[name])


@pytest.mark.parametrize("seed", range(20))
def test_a_correct_store_passes(seed: int) -> None:
    """Operations take effect one after the other, within intervals that overlap; some get no response."""
    chance, history = random.Random(seed), []
    value, index, earlier = None, ABSENT, ABSENT
    for moment in range(1, 300):
        kind, begin, end = (
            chance.choice(("get", "put", "delete")),
            moment - 4 * chance.random(),
            moment + chance.random(),
        )
        expected = chance.choice((None, index, earlier))
        written = b"%d" % moment if kind == "put" else None
        if kind == "get":
            call = Call(kind, KEY, begin, end, value, index=index)
        elif expected not in (None, index):
            call = Call(kind, KEY, begin, end, written, expected, outcome="refused")
        elif kind == "delete" and value is None:
            call = Call(kind, KEY, begin, end, None, expected, outcome="missed")
        else:
            call = Call(kind, KEY, begin, end, written, expected, moment)
            earlier, value, index = index, written, moment if written else ABSENT
            if kind == "delete" and chance.random() < 0.1:
                call = replace(call, end=NEVER, index=0)
        history.append(call)
    assert violations(history) == []
