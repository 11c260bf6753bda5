"""Many threads run scenarios at once, and each scenario must observe what it observes when it runs alone.

A *scenario* is a function that makes some calls and returns what it has observed. One that writes uses ids of its own,
and leaves them out of its result. A *disturbance* is a function that changes indexes, tasks or databases without
changing any scenario's result; each has a thread that repeats it.

Half of the callers run the same scenario at the same time, because most races are between equal requests. The others
choose at random.
"""

import itertools
import random
import threading
import time
import traceback
from collections import Counter

DISTURBANCE_PAUSE_S = 0.3  # so that the scenarios get most of the CPU


def first_difference(expected, observed):
    pairs = enumerate(itertools.zip_longest(expected, observed))
    position = next((position for position, (left, right) in pairs if left != right), 0)
    start = max(0, position - 200)
    return f"\nalone:    {expected[start:][:500]}\nin crowd: {observed[start:][:500]}"


class Crowd:
    """scenarios, disturbances: by name. Each takes the caller that `connect` has made for its thread."""

    def __init__(self, connect, scenarios, disturbances):
        self._connect = connect
        self._scenarios = scenarios
        self._disturbances = disturbances
        self._expected = {}
        self._lock = threading.Lock()  # guards runs, failures and _shared_turns
        self._is_over = threading.Event()
        self._shared_turns = iter(())
        self.runs = Counter()
        self.failures = []

    def run(self, callers, seconds, seed):
        """Go on for some seconds, and until everything has run in the crowd. The first failure ends the run."""
        self._observe_alone()
        names = list(self._scenarios)
        random.Random(seed).shuffle(names)
        self._shared_turns = (name for name in itertools.cycle(names) for _ in range(callers // 4))
        choosers = [self._next_shared_turn] * (callers // 2)
        choosers += [self._random_chooser(seed + number) for number in range(callers - len(choosers))]
        threads = [threading.Thread(target=self._call, args=[choose]) for choose in choosers]
        threads += [threading.Thread(target=self._disturb, args=[name]) for name in self._disturbances]
        for thread in threads:
            thread.start()
        deadline = time.monotonic() + seconds
        while not self._is_over.wait(0.1):
            if time.monotonic() > deadline and len(self.runs) == len(self._scenarios) + len(self._disturbances):
                self._is_over.set()
        for thread in threads:
            thread.join()

    def _observe_alone(self):
        with self._connect() as caller:
            for name, scenario in self._scenarios.items():
                try:
                    self._expected[name] = scenario(caller)
                except Exception:
                    self._fail(f"{name}, alone")

    def _next_shared_turn(self):
        with self._lock:
            return next(self._shared_turns)

    def _random_chooser(self, seed):
        dice = random.Random(seed)
        names = list(self._scenarios)
        return lambda: dice.choice(names)

    def _call(self, choose):
        with self._connect() as caller:
            while not self._is_over.is_set():
                name = choose()
                self._attempt(name, self._compare, name, caller)

    def _compare(self, name, caller):
        observed = self._scenarios[name](caller)
        expected = self._expected[name]
        assert observed == expected, first_difference(repr(expected), repr(observed))

    def _disturb(self, name):
        with self._connect() as caller:
            while not self._is_over.wait(DISTURBANCE_PAUSE_S):
                self._attempt(name, self._disturbances[name], caller)

    def _attempt(self, name, function, *arguments):
        try:
            function(*arguments)
        except Exception:
            self._fail(name)
        with self._lock:
            self.runs[name] += 1

    def _fail(self, name):
        with self._lock:
            self.failures.append(f"{name}:\n{traceback.format_exc()}")
        self._is_over.set()
