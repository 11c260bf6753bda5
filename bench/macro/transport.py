"""Measures the serial part of requests, the CPU time of the event loop's thread, beside an earlier version.

    python bench/macro/transport.py [--release 7c15a76f] [--seconds 1] [--rounds 3] [WORD...]

Three servers take turns: the release, which is built below build/, this version with one network thread forced on, and
this version with its default settings. Words choose the workloads of applications.py whose names hold one of them, and
those of COMMON always run, also over TLS. Needs what applications.py needs, and OpenSSL's headers.

The first table has the medians of CPU µs for one request. Its rates for more cores are calculated, as the least of what
the loop, the network threads and all cores together could serve. The second compares the default settings with the
release: the mean latency of one client, and the time that 64 clients take for a fixed load.
"""

from __future__ import annotations

import argparse
import contextlib
import re
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from applications import SERVE, WORKLOADS, prepare, read_places, record_workloads, replay_singly
from beside_ravendb import Server, settle
from certificate import SharedCertificate
from harness import ROOT, build_release
from replay import Replay

from pynori.http.connection.network import default_thread_count

COMMON = ("load", "query by a parameter", "load, page of 25 by prefix", "save, one indexed document")
CORE_COUNTS = (4, 8, 32)
NETWORK_THREAD = "pynori-net"
QUIET_S = 1  # After a load, sockets stay with the threads for this long.


class Servers(NamedTuple):
    release: Server
    forced: Server
    default: Server


class Costs(NamedTuple):
    """CPU microseconds for one request."""

    loop_us: float
    network_us: float
    total_us: float

    def calculate_rate(self, core_count: int) -> float:
        """Return the requests a second that so many cores allow, if the threads scale perfectly."""
        thread_count = default_thread_count(core_count)
        return 1e6 * min(1 / self.loop_us, thread_count / self.network_us, core_count / self.total_us)


def thread_seconds(pid: int) -> tuple[float, float]:
    """Return the CPU time of a server's event loop, and that of its network threads."""
    loop_s = 0.0
    network_s = 0.0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # The thread has ended.
            used_s = int((thread / "schedstat").read_text().split()[0]) / 1e9
            if thread.name == str(pid):
                loop_s = used_s
            elif (thread / "comm").read_text().strip() == NETWORK_THREAD:
                network_s += used_s
    return loop_s, network_s


def measure_costs(server: Server, load: Replay, seconds: float) -> Costs:
    pid = server.process.pid
    readings: list[tuple[float, float]] = []
    sent_before = load.sent.get(server.address, 0)
    figures = load.run(server.address, pid, seconds, on_connected=lambda: readings.append(thread_seconds(pid)))
    loop_before_s, network_before_s = readings[0]
    loop_s, network_s = thread_seconds(pid)
    count = load.sent[server.address] - sent_before
    return Costs((loop_s - loop_before_s) / count * 1e6, (network_s - network_before_s) / count * 1e6, figures.cpu_us)


def measure_times(server: Server, load: Replay, seconds: float) -> tuple[float, float]:
    """Return the microseconds that a lone request takes, and those for each request of 64 clients."""
    time.sleep(QUIET_S)
    lone = load.run(server.address, server.process.pid, seconds, connections=1)
    many = load.run(server.address, server.process.pid, seconds)
    return lone.mean_ms * 1e3, 1e6 / many.rate


def take_turns(
    servers: Servers, pair: tuple[Server, Server], measure: Callable[[Server], tuple[float, ...]], rounds: int
) -> list[list[float]]:
    """Return the medians of each of two servers, after one round of warm-up."""
    samples: list[list[tuple[float, ...]]] = [[], []]
    for _ in range(rounds + 1):
        for server, own_samples in zip(pair, samples, strict=True):
            settle(list(servers))
            own_samples.append(measure(server))
            server.wait_for_indexes()
    return [list(map(statistics.median, zip(*own_samples[1:], strict=True))) for own_samples in samples]


def print_costs(name: str, servers: Servers, load: Replay, options: argparse.Namespace) -> float:
    """Print a row of the first table, and return the ratio of the loop's times."""
    pair = (servers.release, servers.forced)
    medians = take_turns(servers, pair, lambda server: measure_costs(server, load, options.seconds), options.rounds)
    before, now = (Costs(*figures) for figures in medians)
    times = [f"{time_us:.1f}" for time_us in (before.loop_us, before.total_us, *now)]
    ratios = [f"{now.loop_us / before.loop_us:.2f}", f"{now.total_us / before.total_us:.2f}"]
    rates = [f"{round(now.calculate_rate(core_count), -2):,.0f}" for core_count in CORE_COUNTS]
    print("|", " | ".join([name, *times, *ratios, *rates]), "|", flush=True)
    return now.loop_us / before.loop_us


def time_defaults(name: str, servers: Servers, load: Replay, options: argparse.Namespace) -> str:
    """Return a row of the second table."""
    pair = (servers.release, servers.default)
    medians = take_turns(servers, pair, lambda server: measure_times(server, load, options.seconds), options.rounds)
    cells = [name]
    for before_us, now_us in zip(*medians, strict=True):
        cells += [f"{before_us:.1f}", f"{now_us:.1f}", f"{now_us / before_us:.2f}"]
    return f"| {' | '.join(cells)} |"


def run(servers: Servers, requests_by_name: dict[str, list[bytes]], folder: Path, options: argparse.Namespace) -> None:
    rates = " | ".join(f"{core_count} cores, calculated" for core_count in CORE_COUNTS)
    print(f"| workload | release: loop | all | now: loop | network | all | ratio: loop | all | {rates} |", flush=True)
    ratios = []
    default_rows = []
    for name, requests in requests_by_name.items():
        load = replay_singly(folder, requests, None)
        ratios.append(print_costs(name, servers, load, options))
        if name in COMMON:
            default_rows.append(time_defaults(name, servers, load, options))
    certificate = SharedCertificate(folder)
    for server in servers:
        server.restart_with_tls(certificate)
    for name in COMMON:
        load = replay_singly(folder, requests_by_name[name], certificate)
        print_costs(f"{name}, TLS", servers, load, options)
        default_rows.append(time_defaults(f"{name}, TLS", servers, load, options))
    print(f"\nThe loop's time without TLS: median ratio {statistics.median(ratios):.2f} of {len(ratios)} workloads\n")
    print("| workload | lone request, µs: release | now | ratio | fixed load, µs each: release | now | ratio |")
    print("\n".join(default_rows))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", default=[""])
    parser.add_argument("--release", default="7c15a76f", help="a version, a tag or a commit")
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--requests", type=int, default=1_000, help="different requests in each workload")
    parser.add_argument("--packages", type=Path, default=ROOT / "build" / "macro", help="where npm installs")
    options = parser.parse_args()
    places = read_places(options.packages)
    drawn = [place for place in places if re.fullmatch(r"[A-Za-z]{3,}( [A-Za-z]{3,})*", place["name"])]
    names = [name for name in WORKLOADS if name in COMMON or any(word in name for word in options.words)]
    requests_by_name = record_workloads(names, places, drawn, options.requests)
    forcing = ["--Network.Threads=1", "--Network.HandOver=Always"]
    with tempfile.TemporaryDirectory() as temporary, contextlib.ExitStack() as stack:
        folder = Path(temporary)
        servers = Servers(
            Server(build_release(options.release), folder / "release", stack),
            Server([*SERVE, *forcing], folder / "forced", stack),
            Server(SERVE, folder / "default", stack),
        )
        for server in servers:
            prepare(server, places, drawn)
        run(servers, requests_by_name, folder, options)


if __name__ == "__main__":
    main()
