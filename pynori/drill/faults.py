"""The faults that a drill injects, such as kills, network partitions and full disks.

Each fault is a context manager, which starts it on entry and ends it on exit. `plan` chooses the faults of a round, and
`Faults.strike` runs one.

Only one node (FORGETFUL_NODE) ever loses data, through an old copy or a lost disk. If two did, they could legitimately
lose something that a majority had stored. A full disk is a real one: a small tmpfs in the drill's own mount namespace,
which needs no privileges where user namespaces are allowed.
"""

from __future__ import annotations

import contextlib
import errno
import math
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import NamedTuple

from pynori.drill.mishaps import COMPILER, Mishaps
from pynori.drill.nodes import FAILURES, Nodes
from pynori.drill.workload import Round
from pynori.errors import OperationFailed

UNSHARE = ("unshare", "--user", "--map-root-user", "--mount")
SMALL_DISK_NODE, FORGETFUL_NODE, UNTIMELY_NODE = 1, 2, 3
CLONED_NODE = 2
HANGING_NODE = 2
SMALL_DISK_MEGABYTES = 384
OF_ONE_NODE = ("kill", "freeze", "full-disk")  # the others need a cluster


class Fault(NamedTuple):
    kind: str
    victims: tuple[int, ...]
    seconds: float
    variant: int  # 0 to 3: selects a form of the fault, such as the delay of a slow link


def plan(kinds: Sequence[str], members: Sequence[int], random: Random) -> list[Fault]:
    """Return one fault of each kind, in random order. The plan depends only on the seed of `random`."""
    fixed = {
        "full-disk": SMALL_DISK_NODE,
        "old-copy": FORGETFUL_NODE,
        "lost-disk": FORGETFUL_NODE,
        "hanging-sync": HANGING_NODE,
        "clone": CLONED_NODE,
        "clock": UNTIMELY_NODE,
        "rebalance": len(members) + 1,
    }
    faults = []
    for kind in random.sample(sorted(kinds), len(kinds)):
        count = 1 if kind in ("reboot", "slips") else min(len(members), random.choice((1, 1, 2)))
        victims = (fixed[kind],) if kind in fixed else tuple(sorted(random.sample(members, count)))
        # Nodes notice a clock jump and a full disk late, so those last longer.
        seconds = random.uniform(0.5, 3) + (3 if kind in ("clock", "full-disk") else 0)
        faults.append(Fault(kind, victims, seconds, random.randrange(4)))
    return faults


def obstacle(kind: str, node_count: int) -> str:
    """Return why a kind of fault cannot be injected here, or "" if it can."""
    if node_count < 3 and kind not in OF_ONE_NODE:
        return "it needs three nodes"
    if kind == "clock" and _faketime() is None:
        return "libfaketime is not installed"
    if kind == "hanging-sync" and not shutil.which(COMPILER):
        return f"the C compiler `{COMPILER}` is not installed"
    if kind == "full-disk":
        probe = [*UNSHARE, "mount", "-t", "tmpfs", "drill", "/dev/shm"]
        if not shutil.which(UNSHARE[0]) or subprocess.run(probe, capture_output=True).returncode:
            return "this system does not allow `unshare --user --mount`"
    return ""


def _faketime() -> Path | None:
    patterns = ("lib/*/faketime", "lib*/faketime", "local/lib/faketime")
    return next((path for pattern in patterns for path in Path("/usr").glob(f"{pattern}/libfaketimeMT.so.1")), None)


class Faults:
    """Injects faults. Create it before the nodes start. For "full-disk", the process needs its own mount namespace."""

    def __init__(self, nodes: Nodes, kinds: Sequence[str]) -> None:
        self._nodes = nodes
        self._clock = nodes.folder / "clock"
        self._has_mount = "full-disk" in kinds
        self._mishaps = Mishaps(nodes)
        if "hanging-sync" in kinds:
            self._mishaps.prepare_hanging_sync(HANGING_NODE)
        if "clock" in kinds:
            self._set_clock("+0")
            nodes.environments[UNTIMELY_NODE] = {
                "LD_PRELOAD": str(_faketime()), "FAKETIME_TIMESTAMP_FILE": str(self._clock), "NO_FAKE_STAT": "1",
                "FAKETIME_CACHE_DURATION": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            }  # fmt: skip
        if self._has_mount:
            nodes.directory(SMALL_DISK_NODE).mkdir()
            # In the namespace the nodes believe that they are root, and root's file in /dev/shm may belong to another
            # user. So they get a /dev/shm of their own.
            shared = [] if nodes.folder.is_relative_to("/dev/shm") else ["/dev/shm"]
            for mount_point in (str(nodes.directory(SMALL_DISK_NODE)), *shared):
                subprocess.run(
                    ["mount", "-t", "tmpfs", "-o", f"size={SMALL_DISK_MEGABYTES}m", "drill", mount_point], check=True
                )

    def close(self) -> None:
        """Unmount the small disk, and keep its files beside the other nodes'. Call this after the nodes have ended."""
        if self._has_mount:
            mount_point = self._nodes.directory(SMALL_DISK_NODE)
            copy = mount_point.with_suffix(".kept")
            shutil.copytree(mount_point, copy)
            subprocess.run(["umount", "--lazy", mount_point], check=True)
            copy.rename(mount_point)

    def strike(self, fault: Fault, round: Round) -> None:
        """Inject a fault, keep it up for its duration, and end it. Record in `round` what a node may have forgotten."""
        kinds: dict[str, Callable[[Fault], contextlib.AbstractContextManager[None]]] = {
            "kill": self._kill, "freeze": self._freeze, "partition": self._partition, "one-way": self._one_way,
            "slow-link": self._slow_link, "clock": self._clock_jump, "full-disk": self._full_disk,
            "old-copy": self._old_copy, "clone": self._clone, "rebalance": self._rebalance,
            "hanging-sync": lambda fault: self._mishaps.hanging_sync(*fault.victims),
            "reboot": lambda fault: self._mishaps.reboot(*fault.victims),
            "lost-disk": lambda fault: self._mishaps.lost_disk(*fault.victims),
            "slips": lambda fault: self._mishaps.slips(*fault.victims),
        }  # fmt: skip
        began = time.monotonic()
        with kinds[fault.kind](fault):
            time.sleep(fault.seconds)
        if fault.kind in ("old-copy", "lost-disk"):
            round.forgotten.append((FORGETFUL_NODE, began if fault.kind == "old-copy" else -math.inf, time.monotonic()))

    @contextlib.contextmanager
    def _kill(self, fault: Fault) -> Iterator[None]:
        self._nodes.kill(*fault.victims)
        yield
        self._nodes.start(*fault.victims)

    @contextlib.contextmanager
    def _freeze(self, fault: Fault) -> Iterator[None]:
        self._nodes.signal(fault.victims, signal.SIGSTOP)
        yield
        self._nodes.signal(fault.victims, signal.SIGCONT)

    def _links_from(self, victims: Sequence[int]) -> set[tuple[int, int]]:
        others = {*self._nodes.members, self._nodes.spare}.difference(victims)
        return {(victim, other) for victim in victims for other in others}

    @contextlib.contextmanager
    def _cut(self, links: set[tuple[int, int]]) -> Iterator[None]:
        self._nodes.relays.cuts = links
        yield
        self._nodes.relays.cuts = set()

    def _partition(self, fault: Fault) -> contextlib.AbstractContextManager[None]:
        return self._cut(
            {way for one, other in self._links_from(fault.victims) for way in ((one, other), (other, one))}
        )

    def _one_way(self, fault: Fault) -> contextlib.AbstractContextManager[None]:
        links = self._links_from(fault.victims)
        return self._cut(links if fault.variant % 2 else {(other, one) for one, other in links})

    @contextlib.contextmanager
    def _slow_link(self, fault: Fault) -> Iterator[None]:
        self._nodes.relays.delays = dict.fromkeys(fault.victims, (0.02, 0.08, 0.2, 0.5)[fault.variant])
        yield
        self._nodes.relays.delays = {}

    @contextlib.contextmanager
    def _clock_jump(self, fault: Fault) -> Iterator[None]:
        self._set_clock(("+365d", "+365d", "-365d", "+90")[fault.variant])
        yield
        self._set_clock("+0")

    def _set_clock(self, offset: str) -> None:
        written = self._clock.with_suffix(".new")
        written.write_text(offset)
        written.rename(self._clock)

    @contextlib.contextmanager
    def _full_disk(self, fault: Fault) -> Iterator[None]:
        """Fill the small disk with a file.

        Odd variants keep filling, and so also take the reserve that the node frees.
        """
        ballast = self._nodes.directory(SMALL_DISK_NODE) / "ballast"
        with ballast.open("wb", 0) as file:
            for _ in range(1 + fault.variant % 2 * 10):
                try:
                    while file.write(bytes(2**20)):
                        pass
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                time.sleep(0.3)
        yield
        ballast.unlink()

    def _copy_files(self, fault: Fault, target: Path) -> Path:
        """Make a snapshot of the directory of the fault's node."""
        with self._freeze(fault):
            time.sleep(0.1)  # until its threads have stopped
            folder = self._nodes.directory(fault.victims[0])
            return shutil.copytree(folder, target, ignore=shutil.ignore_patterns("reserve"))

    @contextlib.contextmanager
    def _clone(self, fault: Fault) -> Iterator[None]:
        """Start a second server on a copy of a node's files.

        It must exit or, if the original is slow, be refused by the other nodes.
        """
        nodes = self._nodes
        copy = self._copy_files(fault, nodes.directory(nodes.clone))
        process = nodes.spawn(nodes.clone, named_as=CLONED_NODE)

        def has_ended_or_is_up() -> bool:
            return process.poll() is not None or bool(nodes.ask(nodes.clone, "GET", "/build/version"))

        try:
            nodes.require("the clone ends or starts", has_ended_or_is_up)
            yield
            listed = nodes.ask(1, "GET", "/cluster/topology")["Topology"]["AllNodes"].values()
        finally:
            process.kill()
            process.wait()
        if str(nodes.address(nodes.clone, 2)) in listed:
            raise OperationFailed(f"a clone has taken the place of node {CLONED_NODE}")
        shutil.rmtree(copy)
        # The original would report its clone for five minutes.
        nodes.kill(CLONED_NODE)
        nodes.start(CLONED_NODE)

    @contextlib.contextmanager
    def _old_copy(self, fault: Fault) -> Iterator[None]:
        """Copy a node's files, and later restart the node from that old copy.

        Odd variants replace the folder, and even ones overwrite its files. In variants 2 and 3 the node starts cut off.
        """
        nodes, folder = self._nodes, self._nodes.directory(FORGETFUL_NODE)
        copy = self._copy_files(fault, folder.with_name("copy"))
        yield
        nodes.kill(FORGETFUL_NODE)
        if fault.variant % 2:
            shutil.rmtree(folder)
        for added in [path for path in folder.rglob("*") if not (copy / path.relative_to(folder)).exists()]:
            if added.is_file():
                added.unlink()
        shutil.copytree(copy, folder, dirs_exist_ok=True)
        shutil.rmtree(copy)
        with self._partition(fault) if fault.variant >= 2 else contextlib.nullcontext():
            nodes.start(FORGETFUL_NODE)
            time.sleep(fault.seconds)

    @contextlib.contextmanager
    def _rebalance(self, fault: Fault) -> Iterator[None]:
        """The spare node joins, or begins to leave. Its shards move during the faults that follow."""
        nodes, spare = self._nodes, self._nodes.spare
        with contextlib.suppress(*FAILURES):
            tags = [
                node["Tag"] for node in nodes.ask(1, "GET", "/admin/shards")["Nodes"] if node["Name"] == f"node{spare}"
            ]
            if tags:
                nodes.ask(1, "DELETE", f"/admin/cluster/node?nodeTag={tags[0]}", timeout_s=1)
            elif spare not in nodes.processes or nodes.ask(spare, "GET", "/cluster/node-info")["NodeTag"] == "?":
                nodes.kill(*nodes.processes.keys() & {spare})
                nodes.start(spare)
        yield
