"""Injects random faults into the network, processes, clocks and disks of the simulated cluster.

`strike` begins one of the kinds that the run's plan has armed. Most kinds return a `mend` function that ends the
fault, which is called after a random time. Faults may overlap, and `mend_all` ends them all. A "way" is one
direction between two machines.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.robustness.simulation.node import Node
    from tests.robustness.simulation.storage import Copy
    from tests.robustness.simulation.world import World

# These are the speeds of a drifting clock, and the jumps of a time of day.
RATES = (0.9, 0.97, 1.03, 1.1)
JUMPS_S = (-86_400.0, -60.0, -1.0, 0.5, 60.0, 86_400.0)
YEAR_S = 365 * 86_400.0
# A fault lasts for one of these durations, times a random factor between 0.5 and 1.5.
LASTS_S = (0.05, 0.5, 2.0, 5.0)
SIDE_S = (4.0,)  # enough for an election and some writes
BLOCKED_S = (3.0,)  # enough for a removal, or for a start
# A delayed crash checks at this interval whether its node is writing.
LOOK_S = 0.000_5


class Faults:
    """The faults of one run."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self.counts: Counter[str] = Counter()
        self._world = world
        self._chance = chance
        self._mends: dict[int, Callable[[], None]] = {}  # the functions that end the current faults, by number
        self._number = 0
        # Only one node of a run is set back to old copies, because two could lose what a majority had stored.
        self._forgetful = chance.choice(world.nodes[: world.plan.nodes])
        # Only one node gets a clock that is a year off, because a majority of wrong clocks is believed.
        self._untimely = chance.choice(world.nodes[: world.plan.nodes])
        self._copy: tuple[Copy, float] | None = None  # a copy of the forgetful node's files, and its time
        self._kinds: dict[str, Callable[[Node], Callable[[], None] | None]] = {
            "partition": self._partition, "one-way": self._one_way, "delay": self._delay,
            "kill": lambda node: self._crash([node], False), "power": lambda node: self._crash([node], True),
            "blackout": self._black_out, "stop": self._stop, "pause": self._pause,
            "drift": self._drift, "jump": self._jump, "slow disk": self._slow,
            "break": lambda node: self._break(False), "hang": lambda node: self._break(True),
            "old copy": lambda node: self._set_back(), "wrong clock": lambda node: self._wrong_clock(),
            "hanging sync": self._hang_disk, "full disk": self._fill_disk,
        }  # fmt: skip

    def strike(self) -> None:
        """Begin a fault that ends by itself."""
        armed = self._world.plan.armed
        if not armed:
            return
        kind, node = self._chance.choice(armed), self._chance.choice(self._world.nodes)
        mend = self._kinds[kind](node)
        self.counts[kind] += 1
        if mend is not None:
            self._mend_later(mend)

    def _mend_later(self, mend: Callable[[], None], choices_s: tuple[float, ...] = LASTS_S) -> None:
        self._number += 1
        number = self._number
        self._mends[number] = mend
        lasts_s = self._chance.choice(choices_s) * (0.5 + self._chance.random())
        self._world.time.after(lasts_s, lambda: self._mend(number))

    def mend_all(self) -> None:
        for number in list(self._mends):
            self._mend(number)

    def _mend(self, number: int) -> None:
        mend = self._mends.pop(number, None)
        if mend is not None:
            mend()

    def separate(self, ones: set[str], others: set[str]) -> Callable[[], None]:
        """Cut the ways between two sets of machines, and return what frees them."""
        return self._cut({way for one in ones for other in others for way in ((one, other), (other, one))})

    def crash_now(self, node: Node) -> None:
        """Kill a node, or cut its power, for some seconds."""
        if node.is_started and not self._world.is_quiet:
            self.counts["aimed crash"] += 1
            node.crash(lost_power=self._chance.random() < 0.5)
            self._mend_later(node.want_up, BLOCKED_S)

    def isolate(self, node: Node, lasts_s: float) -> None:
        """Cut a node off from all others, for about so long."""
        self.counts["isolation"] += 1
        self._mend_later(self._split({node.name}), (lasts_s,))

    def block_replication(self, node: Node) -> None:
        """For some seconds a node sends no documents, while it takes part in the cluster as usual."""
        world = self._world
        world.network.blocked[node.name] += 1
        world.note(node.name, "its replication is blocked")
        self._mend_later(lambda: world.network.blocked.subtract([node.name]), BLOCKED_S)

    # ---- kinds

    def _partition(self, node: Node) -> Callable[[], None]:
        names = [machine.name for machine in self._world.nodes]
        return self._split({node.name, *self._chance.sample(names, self._chance.choice((1, 1, 2)))})

    def _split(self, apart: set[str]) -> Callable[[], None]:
        """Cut the machines in `apart` off from all others, and return the function that reconnects them."""
        names = [node.name for node in self._world.nodes]
        return self._cut({(a, b) for a in names for b in names if (a in apart) != (b in apart)})

    def _one_way(self, node: Node) -> Callable[[], None]:
        others = [peer.name for peer in self._world.nodes if peer is not node]
        others = self._chance.sample(others, self._chance.randrange(1, len(others) + 1))
        if self._chance.random() < 0.5:
            return self._cut({(node.name, other) for other in others})
        return self._cut({(other, node.name) for other in others})

    def _cut(self, ways: set[tuple[str, str]]) -> Callable[[], None]:
        network = self._world.network
        fresh = ways - network.cuts
        network.cuts |= fresh
        self._world.note("network", "cut: " + ", ".join(f"{a}>{b}" for a, b in sorted(fresh)))

        def mend() -> None:
            network.cuts -= fresh
            self._world.note("network", "free: " + ", ".join(f"{a}>{b}" for a, b in sorted(fresh)))
            network.wake()

        return mend

    def _crash(self, nodes: list[Node], lost_power: bool) -> None:
        """Crash nodes now, or when the first of them is about to write, since a crash does most harm then."""
        looks = self._chance.choice((0, 2_000))
        first, starts = nodes[0], nodes[0].starts

        def crash(looks: int) -> None:
            if not first.is_started or first.starts != starts or self._world.is_quiet:
                return
            if looks and not first.is_writing:
                self._world.time.after(LOOK_S, lambda: crash(looks - 1))
                return
            for node in nodes:
                if node.is_started:
                    node.crash(lost_power)
                    self._mend_later(node.want_up)

        crash(looks)

    def _black_out(self, node: Node) -> None:
        """Several nodes lose their power at the same moment."""
        others = [peer for peer in self._world.nodes if peer is not node]
        self._crash([node, *self._chance.sample(others, self._chance.randrange(1, len(others) + 1))], True)

    def _set_back(self) -> Callable[[], None] | None:
        """Copy the files of the forgetful node, or if a copy exists, kill the node and restore it.

        It may restart cut off.
        """
        node, world = self._forgetful, self._world
        if not node.is_member:
            return None
        if self._copy is None:
            self._copy = node.storage.copy(), world.time.now
            world.note(node.name, "its files are copied")
            if self._chance.random() < 0.3:
                self._change_sides()
            return None
        self._put_back()
        return self._partition(node) if self._chance.random() < 0.5 else None

    def _put_back(self) -> None:
        node, world = self._forgetful, self._world
        assert self._copy is not None
        (copy, made_at), self._copy = self._copy, None
        kind = self._chance.choice(("copy", "copy", "file system", "machine"))
        node.crash(kind == "machine")
        node.storage.put_back(copy, kind)
        world.clients.work.forgotten.append((node.name, made_at, world.time.now))
        world.note(node.name, f"is set back to {made_at:.4f}: {kind}")
        self.counts["set back"] += 1
        node.want_up()

    def _change_sides(self) -> None:
        """The forgetful node makes a majority with one half of the others, is set back, and meets the other half."""
        node, copy = self._forgetful, self._copy
        others = [peer.name for peer in self._world.nodes if peer is not node and peer.is_member]
        left_out = set(self._chance.sample(others, len(others) // 2))
        mend = self._split(left_out)

        def change() -> None:
            mend()
            if self._copy is copy and node.is_member and not self._world.is_quiet:
                self._put_back()
                self._mend_later(self._split({node.name, *left_out}), SIDE_S)

        self._mend_later(change, SIDE_S)

    def _stop(self, node: Node) -> Callable[[], None] | None:
        if not node.is_up or node.is_paused:
            return None
        node.stop()
        return node.want_up

    def _pause(self, node: Node) -> Callable[[], None] | None:
        if not node.is_started or node.is_paused:
            return None
        node.pause()
        starts = node.starts
        return lambda: node.resume() if node.starts == starts and node.is_paused else None

    def _drift(self, node: Node) -> Callable[[], None]:
        return self._set_rate(node, self._chance.choice(RATES))

    def _set_rate(self, node: Node, rate: float) -> Callable[[], None]:
        node.set_rate(rate)
        return lambda: node.set_rate(1.0)

    def _jump(self, node: Node) -> None:
        node.jump_s += self._chance.choice(JUMPS_S)
        self._world.note(node.name, f"its time of day is off by {node.jump_s} s")

    def _wrong_clock(self) -> Callable[[], None]:
        node, by_s = self._untimely, self._chance.choice((YEAR_S, YEAR_S, -YEAR_S))

        def move(by_s: float) -> None:
            node.jump_s += by_s
            self._world.note(node.name, f"its time of day is off by {node.jump_s} s")

        move(by_s)
        return lambda: move(-by_s)

    def _slow(self, node: Node) -> Callable[[], None]:
        node.storage.slow_factor = self._chance.choice((20.0, 200.0))
        self._world.note(node.name, "its disk is slow")

        def mend() -> None:
            node.storage.slow_factor = 1.0

        return mend

    def _hang_disk(self, node: Node) -> Callable[[], None]:
        node.storage.hang()
        return node.storage.respond

    def _fill_disk(self, node: Node) -> Callable[[], None]:
        def set_full(is_full: bool) -> None:
            node.storage.is_full = is_full
            self._world.note(node.name, "its disk is full" if is_full else "its disk has room")

        set_full(True)
        return lambda: set_full(False)

    def _break(self, hangs: bool) -> None:
        """Reset a random connection, or with `hangs` make it stop delivering without telling either side."""
        what = self._world.network.break_one(hangs)
        self._world.note("network", f"{'hangs' if hangs else 'breaks'}: {what}")

    def _delay(self, node: Node) -> Callable[[], None]:
        network = self._world.network
        network.late_share, network.late_s = 0.3, self._chance.choice((0.1, 0.8))
        self._world.note("network", "is slow")

        def mend() -> None:
            network.late_share, network.late_s = 0.02, 0.05

        return mend
