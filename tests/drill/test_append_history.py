"""The checker of list-append histories names the known anomalies, and agrees with a search through all orders."""

from itertools import combinations, permutations
from random import Random

import pytest

from pynori.drill.append_history import Outcome, Transaction, anomalies

COMMITTED, FAILED, OUTDATED, UNKNOWN = Outcome


def step(begin, appends="", outcome=COMMITTED, **reads):
    """Describe a transaction that lasts for half a unit of time. Its place in a history gives it its number."""
    return begin, begin + 0.5, outcome, {key: tuple(numbers) for key, numbers in reads.items()}, tuple(appends)


HISTORIES = {
    "write cycle": ("cycle", [step(0, "xy"), step(0, "xy"), step(1, x=[1, 2], y=[2, 1])]),
    "circular information": ("cycle", [step(0, "x", y=[2]), step(0, "y", x=[1])]),
    "lost update": ("cycle", [step(0, "x", x=[]), step(0, "x", x=[]), step(1, x=[1, 2])]),
    "double claim that nobody reads": ("cycle", [step(0, "x", x=[]), step(0, "x", x=[])]),
    "write skew": ("cycle", [step(0, "x", y=[]), step(0, "y", x=[])]),
    "half a transaction": ("cycle", [step(0, "xy", UNKNOWN), step(1, x=[1], y=[])]),
    "long fork": ("cycle", [step(0, "x"), step(0, "y"), step(0, x=[1], y=[]), step(0, x=[], y=[2])]),
    "stale read": ("cycle", [step(0, "x"), step(1, x=[]), step(2, x=[1])]),
    "causal reverse": ("cycle", [step(0, "x"), step(0.6, "y"), step(0.3, x=[], y=[2])]),
    "undone write": ("cycle", [step(0, "x", UNKNOWN), step(1, x=[1]), step(2, x=[])]),
    "lost write": ("lost write", [step(0, "x"), step(1, x=[])]),
    "aborted read": ("aborted read", [step(0, "x", FAILED), step(1, x=[1])]),
    "repeated write": ("duplicate write", [step(0, "x"), step(1, x=[1, 1])]),
    "garbage": ("garbage read", [step(0, "y"), step(1, x=[1])]),
    "split brain": ("incompatible order", [step(0, "x"), step(0, "x"), step(0, x=[1]), step(0, x=[2])]),
    "stale refusal": ("wrong refusal", [step(0, "x"), step(1, "x", OUTDATED, x=[1]), step(2, "x")]),
    "right refusal": ("", [step(0, "x", UNKNOWN), step(1, "x", OUTDATED, x=[])]),
    "late commit": ("", [step(0, "x", UNKNOWN), step(1, x=[]), step(2, "x"), step(3, x=[3, 1])]),
    "no commit": ("", [step(0, "x", UNKNOWN, x=[]), step(1, "x", x=[]), step(2, x=[2])]),
}


@pytest.mark.parametrize("name", HISTORIES)
def test_a_known_history_gets_its_verdict(name):
    expected, steps = HISTORIES[name]
    messages = anomalies([Transaction(number, *fields) for number, fields in enumerate(steps, 1)])
    assert "".join(message.partition(":")[0] for message in messages) == expected


def random_history(random):
    """Return four transactions that may read old states and lose writes, and a last read of everything."""
    states = [{"x": (), "y": ()}]
    history = []
    for number in range(1, 5):
        seen = random.choice(states) if random.random() < 0.3 else states[-1]
        reads = {key: seen[key] for key in random.sample("xy", random.randrange(3))}
        appends = tuple(random.sample("xy", random.randrange(3)))
        outcome = random.choice((COMMITTED, COMMITTED, UNKNOWN))
        begin = number - random.randrange(3)
        history.append(Transaction(number, begin, number + random.randrange(2), outcome, reads, appends))
        states.append(states[-1] | {key: (*states[-1][key], number) for key in appends if random.random() < 0.9})
    return [*history, Transaction(5, 9, 10, COMMITTED, states[-1])]


def explains(order):
    state = {"x": (), "y": ()}
    for transaction in order:
        if not transaction.reads.items() <= state.items():
            return False
        state |= {key: (*state[key], transaction.number) for key in transaction.appends}
    return not any(later.outcome is COMMITTED and later.end < first.begin for first, later in combinations(order, 2))


def test_the_checker_agrees_with_a_search():
    verdicts = []
    for seed in range(2_000):
        history = random_history(Random(seed))
        required = {transaction for transaction in history if transaction.outcome is COMMITTED}
        orders = (order for size in range(len(required), 6) for order in permutations(history, size))
        verdicts.append(any(required <= set(order) and explains(order) for order in orders))
        assert verdicts[-1] == (not anomalies(history)), f"seed {seed}"
    assert 400 < sum(verdicts) < 1_600
