"""Processes claim jobs from one queue, and each job must be claimed exactly once. The suite runs a small queue.

python -m tests.api.claims --processes 8 --jobs 10000 [ADDRESS ...]
"""

import argparse
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass

import pynori

WORKER = "import sys; from tests.api.claims import work; work(*sys.argv[1:])"


@dataclass
class Job:
    number: int
    worker: str | None = None


def work(address: str, name: str) -> None:
    """Print the number of each job that this process gets."""
    with pynori.open(address) as db:
        jobs = db.collection(Job)
        queue = jobs.where(jobs.fields.worker == None).order_by(jobs.fields.number)  # noqa: E711
        print("ready", flush=True)
        sys.stdin.read()
        numbers = [job.number for job in iter(lambda: queue.claim(worker=name), None)]
    print(*numbers)


def run(address: str, processes: int, count: int) -> list[int]:
    """Returns how many jobs each process got. Raises: AssertionError."""
    with pynori.open(address) as db, ExitStack() as started:
        jobs = db.collection(Job)
        jobs.put_many(map(Job, range(count)))
        workers = {}
        for name in map(str, range(processes)):
            command = [sys.executable, "-c", WORKER, address, name]
            worker = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            workers[name] = started.enter_context(worker)
        for worker in workers.values():
            assert worker.stdout.readline() == "ready\n"
        for worker in workers.values():
            worker.stdin.close()
        claims = [(int(number), name) for name, worker in workers.items() for number in worker.stdout.read().split()]
        assert [worker.wait() for worker in workers.values()] == [0] * processes
        assert sorted(claims) == sorted((job.number, job.worker) for job in jobs) and len(claims) == count
    return [sum(owner == name for _, owner in claims) for name in workers]


if __name__ == "__main__":
    from pynori.testing.server import LocalServer

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--processes", type=int, default=8)
    parser.add_argument("--jobs", type=int, default=10_000)
    parser.add_argument("addresses", nargs="*", help="default: a new folder, and a new server")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, LocalServer() as server, server.database() as database:
        for place in arguments.addresses or (f"{folder}/jobs", f"{server.url}/{database}"):
            began = time.monotonic()
            shares = run(place, arguments.processes, arguments.jobs)
            print(f"{place}: each job once, in {time.monotonic() - began:.0f} s, shared as {shares}")
