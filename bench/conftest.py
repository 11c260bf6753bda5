"""The fixtures of the micro-benchmarks. Each benchmark times a call in turns with a reference, and keeps their ratio.

The speed of a machine changes from minute to minute, so a time says little. The reference is a peer that does the same
job where there is one, and otherwise a fixed piece of work.
"""

import asyncio
import json
import statistics
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import uvloop
from pytest_benchmark.fixture import BenchmarkFixture

import pynori.runtime.codecs  # noqa: F401  (installs LZ4)

Call = Callable[[], object]
FIXED_TEXT = json.dumps([{"name": f"item {n}", "values": [n, n / 7, None]} for n in range(2_000)])
ROUND_SECONDS_MIN = 0.002  # a shorter call is repeated within a round
SECONDS = 0.6  # of one benchmark, unless it has too few rounds then
ROUNDS_MIN = 7
RESULTS = pytest.StashKey[list[tuple[str, dict[str, Any]]]]()


def fixed_work() -> None:
    json.loads(FIXED_TEXT)


def seconds(call: Call, repeats: int = 1) -> float:
    began = time.perf_counter()
    for _ in range(repeats):
        call()
    return time.perf_counter() - began


class Measure:
    """The fixture `measure`."""

    def __init__(self, benchmark: BenchmarkFixture, results: list[tuple[str, dict[str, Any]]]) -> None:
        self._benchmark, self._results = benchmark, results

    def __call__(
        self,
        call: Call,
        operations: int = 1,
        beside: tuple[str, Call] = ("fixed work", fixed_work),
        before: Call | None = None,
        after: Call | None = None,
    ) -> None:
        """Time `call`, which does `operations` things, in turns with the named reference.

        before, after: run around each single call, and are not timed. A reference that returns a float has timed
        itself, in seconds.
        """
        name, reference = beside
        prepare, finish = before or (lambda: None), after or (lambda: None)
        began = time.perf_counter()
        prepare()
        first = seconds(call)  # also warms up
        finish()
        reference()
        repeats = 1 if before or after else max(1, int(ROUND_SECONDS_MIN / min(first, seconds(call))))
        rounds = max(ROUNDS_MIN, int(SECONDS / max(time.perf_counter() - began, 2 * ROUND_SECONDS_MIN)))
        reference_repeats = 1 if reference is fixed_work else repeats
        references: list[float] = []

        def setup() -> None:
            start = time.perf_counter()
            results = [reference() for _ in range(reference_repeats)]
            spent = sum(results) if isinstance(results[0], float) else time.perf_counter() - start
            references.append(spent / reference_repeats)
            prepare()

        self._benchmark.pedantic(lambda: seconds(call, repeats), setup=setup, teardown=finish, rounds=rounds)
        if self._benchmark.stats is None:  # --benchmark-disable
            return
        times = [each / repeats for each in self._benchmark.stats.stats.data]
        self._benchmark.extra_info.update(
            operations=operations * repeats,
            operation_seconds=statistics.median(times) / operations,
            reference=name,
            ratio=statistics.median(ours / other for ours, other in zip(times, references, strict=True)),
        )
        self._results.append((self._benchmark.fullname, self._benchmark.extra_info))


@pytest.fixture
def measure(benchmark: BenchmarkFixture, pytestconfig: pytest.Config) -> Measure:
    return Measure(benchmark, pytestconfig.stash.setdefault(RESULTS, []))


@pytest.fixture(scope="module")
def run() -> Iterator[Callable[..., Any]]:
    """Runs a coroutine on the event loop of this file's benchmarks."""
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        yield runner.run


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    terminalreporter.line(f"\n{'benchmark':72} {'µs each':>11} {'time / reference':>17}")
    for name, info in config.stash.get(RESULTS, []):
        each_us = info["operation_seconds"] * 1e6
        terminalreporter.line(f"{name:72} {each_us:11.3f} {info['ratio']:17.3f}  {info['reference']}")
