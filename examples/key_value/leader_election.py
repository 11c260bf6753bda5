"""Three workers elect a leader. Only the leader writes, and a former leader's late write is refused.

    pynori serve --rpc-addr 127.0.0.1:6000 &
    python examples/key_value/leader_election.py [ADDRESS]

Each worker would be a process of its own. Here they are threads, each with its own client.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pynori.kv
from pynori.errors import LockLost


def work(address: str, name: str) -> int:
    """Wait until this worker leads, do the leader's job once, and return the fencing token of its term of office."""
    with pynori.kv.connect(address) as kv:
        jobs = kv.namespace("jobs")
        # If this process dies, the next worker leads after at most `ttl` seconds.
        with jobs.lock("leader", ttl=10, value=name) as leadership:
            jobs.put("last-run-by", name, if_locked=leadership)
            print(f"{name} leads with the token {leadership.token}\n", end="")
            return leadership.token


def main(address: str = "127.0.0.1:6000") -> None:
    with ThreadPoolExecutor() as pool:
        tokens = list(pool.map(partial(work, address), ["ada", "grace", "edsger"]))
    with pynori.kv.connect(address) as kv:
        try:
            kv.namespace("jobs").put("last-run-by", "a worker that was paused", if_locked=("leader", min(tokens)))
        except LockLost:
            print("a late write of the first leader is refused")


if __name__ == "__main__":
    main(*sys.argv[1:])
