"""`pynori drill`: start local nodes, inject faults under load, and print what was checked."""

from __future__ import annotations

import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

import pynori
from pynori.cli import exit_codes
from pynori.cli.terminal import end, say, show
from pynori.limits import MIB
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.clock import SystemClock

if TYPE_CHECKING:
    from pynori.drill.run import Drill, Outcome

FAULTS = (
    "kill",
    "freeze",
    "partition",
    "one-way",
    "slow-link",
    "clock",
    "full-disk",
    "old-copy",
    "clone",
    "rebalance",
    "hanging-sync",
    "reboot",
    "lost-disk",
    "slips",
)
DEFAULT_WORKLOADS = ("documents", "subscriptions", "keys")
WORKLOADS = (*DEFAULT_WORKLOADS, "shards", "strong")
_PID_IN_NAMESPACE = "PYNORI_DRILL_NAMESPACE"  # names the process that has unshared its mounts
PROBLEMS_SHOWN_MAX = 5


@click.command
@click.option(
    "--minutes", type=click.FloatRange(0), help="Begin new rounds for so long. By default there is one round."
)
@click.option("--hours", type=click.FloatRange(0), help="The same in hours.")
@click.option("--seed", type=click.IntRange(0), help="Repeat the faults of an earlier drill. By default it is random.")
@click.option("--nodes", type=click.IntRange(1, 7), default=3, show_default=True, help="The number of nodes.")
@click.option("--fault", "faults", multiple=True, type=click.Choice(FAULTS), help="Only this fault; repeatable.")
@click.option("--workload", "workloads", multiple=True, type=click.Choice(WORKLOADS), help="Only this one; repeatable.")
@click.option("--peaks", is_flag=True, help="Add load peaks of batches and queries.")
@click.option("--memory", is_flag=True, help="Print the memory of each node, and fail if it keeps growing.")
@click.option(
    "--directory", type=click.Path(exists=True, file_okay=False, writable=True, path_type=Path),
    help="Where the nodes get a temporary folder. Choose the disk that you want to try.",
)  # fmt: skip
def command(
    minutes: float | None, hours: float | None, seed: int | None, nodes: int, faults: tuple[str, ...],
    workloads: tuple[str, ...], peaks: bool, memory: bool, directory: Path | None,
) -> None:  # fmt: skip
    """Start nodes on this machine, inject faults under load, and check what clients were told.

    It touches no other server, and needs no privileges. The exit code is 7 if a check fails.

    \b
    pynori drill                                    each fault once, in about two minutes
    pynori drill --hours 1 --nodes 5
    pynori drill --seed 7 --fault kill --fault partition --workload keys
    pynori drill --workload shards                  a sharded database, which is left out by default
    pynori drill --workload strong                  a strong database, likewise
    """
    from pynori.drill.faults import UNSHARE, obstacle
    from pynori.drill.run import Drill

    obstacles = {kind: obstacle(kind, nodes) for kind in faults or FAULTS}
    for kind in filter(obstacles.get, faults):
        end(exit_codes.FAILED, f"the fault {kind} is not available: {obstacles[kind]}")
    kinds = [kind for kind, why in obstacles.items() if not why]
    if "full-disk" in kinds and os.environ.get(_PID_IN_NAMESPACE) != str(os.getpid()):
        os.environ[_PID_IN_NAMESPACE] = str(os.getpid())
        os.execvp(UNSHARE[0], [*UNSHARE, sys.executable, "-m", "pynori", *sys.argv[1:]])
    seed = SystemRand().below(1_000_000) if seed is None else seed
    show(f"seed {seed}, {nodes} nodes", *(f"without {kind}: {why}" for kind, why in obstacles.items() if why))
    names = [*dict.fromkeys(workloads or DEFAULT_WORKLOADS), *(["peaks"] if peaks else [])]
    drill = Drill(seed, 60 * (minutes or 0) + 3_600 * (hours or 0), nodes, kinds, names, memory, show)
    folder = Path(tempfile.mkdtemp(prefix="pynori-drill-", dir=directory)).resolve()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        outcome = drill.run(folder)
    except KeyboardInterrupt:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    report(drill, outcome)
    _record(drill, outcome)
    if outcome.problems:
        end(
            exit_codes.PROBLEMS_FOUND, f"the drill has failed; add --seed {seed} to repeat it. Logs and files: {folder}"
        )
    shutil.rmtree(folder)
    say("the drill has passed")


def report(drill: Drill, outcome: Outcome) -> None:
    """Print a line for each check, and the measurements."""
    faults = ", ".join(f"{count} {kind}" for kind, count in sorted(outcome.faults.items()))
    show("", f"rounds: {outcome.rounds}; faults: {faults}")
    for key, count in outcome.checked.items():
        problems = outcome.problems.get(key, [])
        show(f"{'FAILED' if problems else 'ok' if count else 'unused':7}{key[0]:15}{key[1]} ({count:,} checked)")
        show(*(f"{'':7}{each[:900]}" for each in problems[:PROBLEMS_SHOWN_MAX]))
    for (workload, client), count in sorted(outcome.commits.items()):
        show(f"transactions of {workload} through {client}: {count:,}")
    show(*(f"longest pause of {kind}: {pause_s:.1f} s" for kind, pause_s in outcome.pauses_s.items()))
    for node, sizes in outcome.memory.items() if drill.checks_memory else ():
        some = (*sizes[: -1 : len(sizes) // 10 + 1], sizes[-1])
        show(f"memory of node {node} over the rounds, in MB: {' '.join(str(each // MIB) for each in some)}")


def _record(drill: Drill, outcome: Outcome) -> None:
    """Save the drill's outcome in the user's state folder, where `pynori checklist` looks for it."""
    record = {
        "v": 1, "finished": SystemClock().now(), "passed": not outcome.problems, "seed": drill.seed,
        "faults": sorted(outcome.faults), "workloads": drill.workloads, "version": pynori.__version__,
    }  # fmt: skip
    path = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "pynori" / "last-drill.json"
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(msgspec.json.encode(record) + b"\n")
    except OSError as error:
        say(f"the result cannot be recorded in {path}: {error.strerror}")
