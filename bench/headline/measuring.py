"""Runs one row in one style on all products, which take turns, and checks that their results agree."""

from __future__ import annotations

import asyncio
import gc
import math
import time
from contextlib import AsyncExitStack
from statistics import mean, median
from typing import Any, NamedTuple

import msgspec
from harness import processor_seconds

from bench.headline.rows import Nearest, Operation, Row
from bench.headline.store import Client, Store, Style

# A product is at rest when it uses less than this share of a core for this long. The wait has a limit.
REST_SHARE = 0.1
REST_S = 0.02
REST_LOOKS_MAX = 250


class Round(NamedTuple):
    client_s: float
    server_s: float
    elapsed_s: float
    latencies_s: list[float]


class Figures(NamedTuple):
    cpu_us: float  # of client and server together
    server_us: float
    rate: float
    p99_ms: float
    recall: float | None


def _server_seconds(store: Store) -> float:
    return 0 if store.server_pid is None else processor_seconds(store.server_pid)


def _other_threads_seconds() -> float:
    return time.process_time() - time.thread_time()


def wait_for_rest(store: Store) -> None:
    """Let a product finish what it has put off, such as indexing."""
    used_s = -math.inf
    for _ in range(REST_LOOKS_MAX):
        before_s = used_s
        used_s = _server_seconds(store) + _other_threads_seconds()
        if used_s - before_s < REST_S * REST_SHARE:
            return
        time.sleep(REST_S)


async def run_round(store: Store, clients: list[Client], plans: list[list[Operation]]) -> tuple[Round, list[Any]]:
    """Run each caller's operations, and return the costs and the results."""
    latencies_s = []
    results = []

    async def call_all(client: Client, operations: list[Operation]) -> None:
        for operation in operations:
            began = time.perf_counter()
            results.append(await operation(client))
            latencies_s.append(time.perf_counter() - began)

    gc.collect()
    gc.freeze()  # No product pays for collections that visit the data of the benchmark.
    server_before_s = _server_seconds(store)
    others_before_s = _other_threads_seconds()
    own_before_s = time.thread_time()
    began = time.perf_counter()
    callers = list(map(call_all, clients, plans))
    await (asyncio.gather(*callers) if len(callers) > 1 else callers[0])
    elapsed_s = time.perf_counter() - began
    own_s = time.thread_time() - own_before_s
    wait_for_rest(store)
    client_s = own_s + _other_threads_seconds() - others_before_s
    return Round(client_s, _server_seconds(store) - server_before_s, elapsed_s, latencies_s), results


def require_agreement(results: dict[str, list[Any]]) -> None:
    """End the run unless all products have returned the same results, in whatever order."""
    encode = msgspec.json.Encoder(order="sorted").encode
    (first, expected), *others = ((name, sorted(map(encode, values))) for name, values in results.items())
    for name, actual in others:
        for one, other in zip(expected, actual, strict=True):
            if one != other:
                raise SystemExit(f"the results differ: {first} has {one[:500]!r}, and {name} has {other[:500]!r}")


def _summarize(rounds: list[Round], unit_count: int, recalls: list[float]) -> Figures:
    count = len(rounds[0].latencies_s) * unit_count
    latencies_s = sorted(latency_s for round in rounds for latency_s in round.latencies_s)
    return Figures(
        cpu_us=median(round.client_s + round.server_s for round in rounds) / count * 1e6,
        server_us=median(round.server_s for round in rounds) / count * 1e6,
        rate=count / median(round.elapsed_s for round in rounds),
        p99_ms=latencies_s[math.ceil(len(latencies_s) * 0.99) - 1] * 1e3,
        recall=mean(recalls) if recalls else None,
    )


async def measure(row: Row, style: Style, stores: dict[str, Store], round_count: int) -> dict[str, Figures]:
    """Return the figures of each product. A first round, which opens connections and builds indexes, is left out."""
    sizes = row.sizes
    caller_count = sizes.task_count if style.is_async and row.is_concurrent else 1
    count_each = math.ceil(sizes.operation_count / row.weight / caller_count)
    shares = [range(caller, sizes.document_count, caller_count) for caller in range(caller_count)]
    rounds: dict[str, list[Round]] = {name: [] for name in stores}
    recalls: dict[str, list[float]] = {name: [] for name in stores}
    async with AsyncExitStack() as stack:
        clients = {name: await store.connect(stack, style, caller_count) for name, store in stores.items()}
        for _ in range(1 + round_count):
            plans = [[row.operation(style, share) for _ in range(count_each)] for share in shares]
            results = {}
            for name, store in stores.items():
                round, results[name] = await run_round(store, clients[name], plans)
                rounds[name].append(round)
            if isinstance(row, Nearest):
                recalls = {name: recalls[name] + results[name] for name in stores}
            else:
                require_agreement(results)
        require_agreement({name: [await row.audit(clients[name][0])] for name in stores})
    return {name: _summarize(rounds[name][1:], row.unit_count, recalls[name]) for name in stores}
