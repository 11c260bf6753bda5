"""A server whose slow timers are short, and which a test can have killed after a step of a conversion."""

import os
import runpy
import signal
import sys
from contextlib import contextmanager
from pathlib import Path

from pynori import limits
from tests.waiting import WAIT_SECONDS


def running_tuned_cluster(directory, *options):
    from tests.sharding.databases import running_cluster  # It imports pytest, which would delay each server's start.

    return running_cluster(directory, 3, *options, command=(sys.executable, "-m", __name__, "serve"))


@contextmanager
def kill_after(node, step):
    """Have a node die when it has taken a step, before it responds. Wait for that after the block."""
    order = node.directory.with_suffix(f".{step}")
    order.touch()
    yield
    assert node.process.wait(WAIT_SECONDS) == -signal.SIGKILL
    node.kill()
    order.unlink()


@contextmanager
def other_digest(node):
    """Have a node report another digest of its items, as it does if it has purged other revisions."""
    order = node.directory.with_suffix(".differs")
    order.touch()
    yield
    order.unlink()


def _with_faults(step, directory):
    async def run(*arguments):
        result = await step(*arguments)
        if directory.with_suffix(f".{step.__name__}").exists():
            os.kill(os.getpid(), signal.SIGKILL)
        if step.__name__ == "digest" and directory.with_suffix(".differs").exists():
            return b"other"
        return result

    return run


def _serve():
    from pynori.server.strong import steps
    from pynori.strong import member

    limits.TOMBSTONE_PURGE_INTERVAL_MS = 300
    limits.REPLICATION_STATUS_MS = 300
    member.ANNOUNCE_INTERVAL_S = 0.5
    directory = Path(sys.argv[sys.argv.index("--data-dir") + 1])
    steps._STEPS.update({name: _with_faults(step, directory) for name, step in steps._STEPS.items()})
    runpy.run_module("pynori", run_name="__main__")


if __name__ == "__main__":
    _serve()
