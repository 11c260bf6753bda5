"""Measures how queries scale: it runs a server on one core and on all, and reports the share of serial work.

    python bench/macro/cores.py [--seconds 2] [WORD...]

Words choose the workloads whose names hold one of them; documents and requests are those of applications.py. The load
generator runs on the same machine, so a rate is that of the time which it has left to the server. `loop` is the share
of the server's CPU time in the event loop's thread. Its inverse bounds the gain from any number of cores.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import resource
import sys
import tempfile
from pathlib import Path

from applications import DATABASE, prepare, read_places
from beside_ravendb import Server
from harness import ROOT
from replay import Replay
from sessions import POINT, READS, Workload, raw, recorded

NEAREST = f"order by spatial.distance({POINT}, spatial.point($p0, $p1))"
# fmt: off
WORKLOADS: dict[str, Workload] = {name: read for name, read in READS.items() if name.startswith(("query", "facet"))} | {
    "brief, nested conditions": lambda s, p: list(raw(
        s, "from Cities where (country = $p0 and lat > $p1) or (name = $p2 and number < $p3) limit 10",
        p[0]["country"], p[0]["lat"], p[1]["name"], p[2]["number"])),
    "brief, an alphanumeric order": lambda s, p: list(raw(
        s, "from Cities where country = $p0 and admin1 = $p1 order by name as alphaNumeric limit 10",
        p[0]["country"], p[0]["admin1"])),
    "slow, a wide range and `!=`": lambda s, p: list(raw(
        s, "from Cities where lat > $p0 and admin1 != $p1 order by lat limit 10", p[0]["lat"], p[0]["admin1"])),
    "slow, the nearest within 300 km": lambda s, p: list(raw(
        s, f"from Cities where spatial.within({POINT}, spatial.circle(300, $p0, $p1)) {NEAREST} limit 10",
        p[0]["lat"], p[0]["lng"])),
}
# fmt: on


def loop_seconds(pid: int) -> float:
    """Return the CPU time of a process's main thread, which runs the event loop."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


def measure(server: Server, load: Replay, seconds: float, is_sharing: bool) -> tuple[float, float, float]:
    """Return requests per second, the server's CPU µs per request, and the event loop's share of that CPU time.

    With `is_sharing`, the server shares all cores with the load generator. The rate is then scaled up to make up for
    the generator's CPU time, but never beyond what the loop's thread could serve.
    """
    pid = server.process.pid
    load.run(server.address, pid, seconds / 2)
    loop_s, generator_s = loop_seconds(pid), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    figures = load.run(server.address, pid, seconds)
    loop_s, generator_s = (
        loop_seconds(pid) - loop_s,
        sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - generator_s,
    )
    server_share = 1 - generator_s / seconds / len(os.sched_getaffinity(0)) if is_sharing else 1
    rate = min(figures.rate / server_share, figures.rate * seconds / loop_s)
    return rate, figures.cpu_us, min(1, loop_s * 1e6 / (figures.cpu_us * figures.rate * seconds))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", default=[""])
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--requests", type=int, default=1_000, help="different requests in each workload")
    parser.add_argument("--packages", type=Path, default=ROOT / "build" / "macro", help="where npm installs")
    options = parser.parse_args()
    places = read_places(options.packages)
    drawn = [place for place in places if re.fullmatch(r"[A-Za-z]{3,}( [A-Za-z]{3,})*", place["name"])]
    chosen = {name: workload for name, workload in WORKLOADS.items() if any(word in name for word in options.words)}
    serve = [sys.executable, "-m", "pynori", "serve", "--log-level=warn"]
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        with contextlib.ExitStack() as stack:
            prepare(server := Server(serve, folder / "data", stack), places, drawn)
            url = f"http://{server.address}"
            sent = {
                name: recorded(url, DATABASE, workload, drawn, options.requests) for name, workload in chosen.items()
            }
            on_all = {name: measure(server, Replay(folder, zip(sent[name])), options.seconds, True) for name in sent}
        with contextlib.ExitStack() as stack:
            server = Server(["taskset", "-c", str(min(os.sched_getaffinity(0))), *serve], folder / "data", stack)
            cores = f"{len(os.sched_getaffinity(0))} cores"
            print(f"| workload | 1 core, req/s | 1 core, CPU µs | {cores}, req/s | {cores}, CPU µs | gain | loop |")
            for name, (rate, cpu_us, share) in on_all.items():
                one, one_us, _ = measure(server, Replay(folder, zip(sent[name])), options.seconds, False)
                cells = f"{one:,.0f}", f"{one_us:,.0f}", f"{rate:,.0f}", f"{cpu_us:,.0f}", f"{rate / one:.1f}"
                print("|", " | ".join((name, *cells, f"{share:.0%}")), "|", flush=True)


if __name__ == "__main__":
    main()
