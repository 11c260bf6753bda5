"""Runs a crowd against a server, or in a process with an embedded database, and returns what went wrong.

ci/soak concurrency [MINUTES] [--seed N] [--only server|embedded]
"""

import argparse
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import pynori.kv
from pynori.drill.launcher import LaunchedServer
from pynori.errors import OperationFailed
from tests import soak_seeds
from tests.concurrency import http_reads, http_writes
from tests.concurrency.crowd import Crowd
from tests.concurrency.http_caller import WAIT_S, HttpCaller
from tests.concurrency.http_disturbances import Disturbances

ROOT = Path(__file__).resolve().parents[2]
CONNECTIONS = 32
DATABASE = "Sample"

# Attributes that several threads set without a lock. Each holds one immutable value, and the value of any of them is
# right: either all compute the same, or it is a recent observation that the next request corrects.
PUBLISHED = {
    "Cache._era",
    "ClassModel._has_good_aliases",
    "ClassModel._reads_whole",
    "EmbeddedExpiry.documents",
    "Expiry.is_configured",
    "FacetResults._range_plans",
    "Index._covered",
    "Index._named",
    "IndexNames._lowered",
    "IndexPlans._compiled",
    "Job._reason",
    "Joined._known_etag",
    "Node.answer_ms",
    "Node.has_failed",
    "Node.ticket",
    "PlannedSearch._stored",
    "Router._existing",
    "Router._existing_due_ms",
    "Router._next_return_ms",
    "Router._used_ms",
    "RowResults._projector",
    "_Asker.free",
}


def stressed(folder, module, *arguments):
    """Return the command that runs a module with frequent switches and the race detector."""
    runner = [sys.executable, "-X", "faulthandler", "-m", "tests.concurrency.stressed"]
    return [*runner, str(folder / "races.txt"), module, *map(str, arguments)]


def races_in(folder):
    report = folder / "races.txt"
    lines = report.read_text().splitlines() if report.exists() else []
    return [f"race: {line}" for line in lines if line.split()[0] not in PUBLISHED]


def run_server(folder, seconds, seed, routes_used):
    """Return the failures. `routes_used` gets the method and the path of each kind of request that was sent."""
    options = ["--url", "http://127.0.0.1:0", "--data-dir", folder / "data", "--backup-root", folder / "backups"]
    options += [
        "--sample",
        "--rpc-addr",
        "127.0.0.1:0",
        "--total-shards",
        "8",
        f"--Cluster.OperationTimeoutInSec={WAIT_S}",
        "--Network.Threads=2",
        "--Network.HandOver=Rotating",
    ]
    log_path = folder / "server.log"
    with log_path.open("w") as log:
        server = LaunchedServer(*options, command=stressed(folder, "pynori", "serve"), cwd=ROOT, stderr=log)
    try:
        server.wait_until_listening()
        connect = partial(HttpCaller, server.url, DATABASE, routes_used)
        with connect() as caller:
            http_reads.prepare(caller)
        with pynori.kv.connect(server.rpc_address, timeout=WAIT_S) as kv:
            scenarios = http_reads.SCENARIOS | http_writes.SCENARIOS
            scenarios["key values"] = partial(http_writes.key_values, kv)
            crowd = Crowd(connect, scenarios, Disturbances(folder / "backups").by_name())
            crowd.run(CONNECTIONS, seconds, seed)
        exit_code = server.stop(WAIT_S)
    except OperationFailed as error:
        error.add_note(log_path.read_text()[-8_000:])
        raise
    finally:
        server.kill()
    print(f"server, seed {seed}: {crowd.runs.total():,} scenarios")
    failures = crowd.failures + races_in(folder)
    if exit_code or "Traceback" in log_path.read_text():
        failures.append(f"the server ended with {exit_code}, and logged:\n{log_path.read_text()[-8_000:]}")
    return failures


def run_embedded(folder, seconds, seed):
    """Return the failures."""
    command = stressed(folder, "tests.concurrency.embedded", folder, seconds, seed)
    ended = subprocess.run(command, cwd=ROOT, stderr=subprocess.PIPE, text=True)
    failures = races_in(folder)
    if ended.returncode or "Traceback" in ended.stderr:
        failures.append(f"the program ended with {ended.returncode}:\n{ended.stderr}")
    return failures


def main():
    parser = argparse.ArgumentParser(prog="ci/soak concurrency")
    parser.add_argument("minutes", nargs="?", type=float, default=10, help="of each kind of run")
    parser.add_argument("--seed", type=int, help="by default the first one that no run has tried")
    parser.add_argument("--only", choices=["server", "embedded"])
    options = parser.parse_args()
    seed = soak_seeds.first_seed("concurrency") if options.seed is None else options.seed
    runs = {"server": partial(run_server, routes_used=set()), "embedded": run_embedded}
    failures = []
    for kind in [options.only] if options.only else runs:
        with tempfile.TemporaryDirectory(prefix="pynori-concurrency-") as folder:
            failures += runs[kind](Path(folder), options.minutes * 60, seed)
    soak_seeds.move_on("concurrency", seed, seed + 1)
    print(*failures, sep="\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
