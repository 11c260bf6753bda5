"""Makes the transport that all listeners of a server share, with the threads that its settings and its cores allow."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from pynori_core.net import HandOver, Network

from pynori import limits
from pynori.config import Settings
from pynori.http.core.compression import gzip_functions, zstd_functions
from pynori.runtime.system.resources import processors

THREADS_MAX = 4  # One event loop cannot keep more of them busy.
RESERVED_PROCESSORS = 2  # for the event loop, and for the writer and the indexes
HAND_OVERS = {"UnderLoad": HandOver.UNDER_LOAD, "Always": HandOver.ALWAYS, "Rotating": HandOver.ROTATING}


def default_thread_count(processor_count: int) -> int:
    """Return the default number of network threads for a number of processors.

    Even two processors get one thread, because it takes over compression and TLS, which may be half of the work.
    """
    if processor_count == 1:
        return 0
    return min(max(processor_count - RESERVED_PROCESSORS, 1), THREADS_MAX)


def count_threads(settings: Settings) -> int:
    """Return how many threads the transport may use."""
    return default_thread_count(processors()) if settings.network_threads is None else settings.network_threads


def create_network(settings: Settings) -> Network:
    """Return a transport on the running event loop. Raises: OSError."""
    return Network(
        asyncio.get_running_loop(),
        count_threads(settings),
        HAND_OVERS[settings.network_hand_over],
        limits.HANDSHAKE_STEPS_PER_TURN,
        zstd_functions(),
        gzip_functions(),
    )


def network_families(network: Network) -> Iterator[Metric]:
    yield GaugeMetricFamily(
        "pynori_network_threads", "Threads that connections are given to at present.", network.threads_in_use
    )
    yield CounterMetricFamily(
        "pynori_network_moves", "Moves of a connection to or from a network thread.", network.move_count
    )
