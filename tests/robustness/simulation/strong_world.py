"""Simulates a strong database under faults: `ci/soak strong [MINUTES] [--seed N | --seeds N]`.

The nodes, the faults and the operator are those of world.py. The clients are those of `pynori drill`, and send each
request to another node. Their history must be strictly serializable, and in the end the members must have equal rows.

A database that is converted has one history for each time during which it is strong. At all times clients also store
*notes*, which have no conflicts, so none that was acknowledged may be lost.
"""

from __future__ import annotations

import json
import random
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from pynori_core.tools import digest_row

from pynori import limits
from pynori.cluster.model import strong
from pynori.documents.catalog import Catalog
from pynori.drill.strong_clients import UNIQUE_RULE, Act, Request, Response, StrongClients, put_command
from pynori.http.strong import forwarding
from pynori.keyvalue.types import HostOptions
from pynori.replication.rows import item_key
from pynori.runtime.reporting.problems import Severity
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.server import Server
from tests.robustness.simulation import judge, soak, storage, world
from tests.robustness.simulation.gated_writer import GatedWriter
from tests.robustness.simulation.node import Node
from tests.robustness.simulation.operating import COMMANDS
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.transfers import send
from tests.robustness.simulation.watch import Broken
from tests.robustness.simulation.world import DB, QUIET_S, SETUP_S, Result, World
from tests.system.keyvalue import simulated_node

SHORT_LOGS = {"log_size_bytes": 2_000, "log_entries_min": 4}
BURSTS_PER_S = 0.7
BURST_ACTS = 8
AIMED_SHARE = 0.2  # of the bursts, during which a fault begins
WORK_PERIODS_MAX = 4
COMMIT_S = 0.02  # about as long as a commit takes


class Tuning(NamedTuple):
    """Short limits bring timeouts, snapshots and new copies within the reach of a fault of a few seconds."""

    host_options: dict[str, int]
    timeout_ms: int
    backlog_bytes: int
    forwards_writes: bool  # to the leader. Otherwise all members compete, as they do with large requests.


class StrongWorld(World):
    """One run."""

    groups_max = 16

    def __init__(self, seed: int, directory: Path, plan: Plan | None = None, is_traced: bool = False) -> None:
        plan = plan or Plan.draw_strong(random.Random(f"strong/{seed}"), COMMANDS)
        super().__init__(seed, directory, plan, is_traced)
        self._histories: list[StrongClients] = []
        self._present: StrongClients | None = None  # while the database is strong
        self._record: dict[str, Any] = {"Etag": 0}  # the latest one that any node has had
        self._notes: list[str] = []  # the ids of those that were acknowledged
        self._failed_requests: list[str] = []
        acts = {name: partial(self._act, name) for name in StrongClients("", float).acts}
        self.clients.outside_acts |= acts | {
            "note": self._store_note,
            "insert": self._store_note,  # as the operator calls it
            "convert": self._convert,
            "read everything": self._read_everything,
        }

    def machine(self, name: str, chance: random.Random, observe: Callable[[Node], None]) -> Node:
        def observe_both(node: Node) -> None:
            observe(node)
            self._observe_record(node)

        with mock.patch("tests.robustness.simulation.node.Storage", simulated_node._Storage):
            return super().machine(name, chance, observe_both)

    def _observe_record(self, node: Node) -> None:
        """Begin a history when the database becomes strong, and end it when it stops being so."""
        record = None if node.server is None else node.server.state.tables["records"].get(DB)
        if record is None or record["Etag"] <= self._record["Etag"]:
            return
        self._record = record
        if strong.is_strong(record) == (self._present is not None):
            return
        self.note("", f"the sequence is {strong.sequence_of(record)}")
        self.clients.work.counts["conversion"] += bool(self._histories) or not self.plan.is_strong
        self._present = None
        if strong.is_strong(record):
            self._begin_history()

    def _begin_history(self) -> None:
        """Begin a history with a collection of accounts of its own.

        The last transfers of an earlier one may have run in multi-master mode, where a conflict loses half of one.
        The files of indexes are not simulated.
        """
        number = len(self._histories)
        prefix = f"accounts{number or ''}"
        self._present = StrongClients(str(number), lambda: self.time.now, uses_indexes=False, account_prefix=prefix)
        self._histories.append(self._present)

    def _noting_forks(self) -> Callable[[StrongInstance], None]:
        """Return a `request_copy` that reports a forked member, since its new copy would hide the cause."""
        plain = StrongInstance.request_copy

        def request_copy(instance: StrongInstance) -> None:
            if instance.member.follower.is_forked:
                self.watch.tell("the files of a member are not a prefix of the sequence")
            plain(instance)

        return request_copy

    # ---- clients

    def _holders(self) -> list[Node]:
        return [node for node in self.nodes if node.find(DB) is not None]

    async def _ask(self, node: Node, request: Request) -> Response:
        began = self.time.now
        response = await send(self, node, request.method, f"/databases/{DB}{request.path}", request.body)
        body = json.loads(response.body or b"{}")
        text = f"{request.method} {request.path[:80]} of {began:.3f}: {response.status} {body.get('Message', '')[:200]}"
        self.note(node.name, text)
        if response.status not in (200, 201, 404, 409):
            self._failed_requests.append(f"{node.name}: {text}")
        return Response(response.status, body)

    async def _perform(self, act: Act, choose_node: Callable[[], Node]) -> None:
        """Run an act to its end, or to that of its history, which leaves its outcome unknown."""
        clients = self._present
        response = None
        with suppress(StopIteration):
            while self._present is clients:
                response = await self._ask(choose_node(), act.send(response))

    async def _act(self, name: str, node: Node, db: str) -> None:
        if self._present is not None:
            act = self._present.acts[name](self._chance)
            await self._perform(act, lambda: self._chance.choice(self._holders() or self.nodes))

    async def _read_everything(self, node: Node, db: str) -> None:
        if self._present is not None:
            await self._perform(self._present.read_everything(), lambda: node)

    async def _store_note(self, node: Node, db: str) -> None:
        if node not in self._holders():
            return
        id = f"notes/{next(self.clients.work.numbers)}"
        if (await self._ask(node, Request("POST", "/bulk_docs", {"Commands": [put_command(id, {})]}))).status == 201:
            self._notes.append(id)

    async def _convert(self, node: Node, db: str) -> None:
        wanted = strong.EVENTUAL if strong.setting_of(self._record) == strong.STRONG else strong.STRONG
        await self.operator._send(node, "POST", f"/admin/databases/consistency?name={DB}&mode={wanted.lower()}")

    # ---- the run

    def _choose_tuning(self) -> Tuning:
        return Tuning(
            host_options=self._chance.choice(({}, SHORT_LOGS)),
            timeout_ms=self._chance.choice((limits.STRONG_TIMEOUT_MS, 1_500)),
            backlog_bytes=self._chance.choice((limits.STRONG_BACKLOG_SIZE_BYTES_MAX, 10_000)),
            forwards_writes=self.result.seed % 4 != 3,
        )

    def run(self) -> Result:
        options, timeout_ms, backlog_bytes, forwards_writes = tuning = self._choose_tuning()
        catalog = Catalog().with_all([] if "convert" in self.plan.weights else [UNIQUE_RULE], are_checked=True)
        find_target = forwarding.find_target if forwards_writes else lambda request, tag: None
        with (
            mock.patch("pynori.documents.database.DocumentWriter", GatedWriter),
            mock.patch("pynori.server.keyvalue.files.LsmDisk", simulated_node._Disks),
            mock.patch("pynori.server.keyvalue.recovery.HighWater", storage._HighWater),
            mock.patch("pynori.server.strong.hosting.HostOptions", lambda **given: HostOptions(**given | options)),
            mock.patch("pynori.server.parts.unique_rules.catalog_of", lambda *_: catalog),
            mock.patch.object(StrongInstance, "request_copy", self._noting_forks()),
            mock.patch.object(forwarding, "find_target", find_target),
            mock.patch.object(strong, "GROUPS_MAX", self.groups_max),
            mock.patch.object(limits, "STRONG_TIMEOUT_MS", timeout_ms),
            mock.patch.object(limits, "STRONG_BACKLOG_SIZE_BYTES_MAX", backlog_bytes),
        ):
            self.note("", str(tuning))
            return super().run()

    def _count_events(self) -> Counter[str]:
        counts = super()._count_events()
        for clients in self._histories:
            counts.update(f"{write.kind} {write.outcome.value}" for write in clients.history if write.appends)
        return counts

    async def _create(self, server: Server) -> None:
        settings = {strong.SETTING: strong.STRONG if self.plan.is_strong else strong.EVENTUAL}
        await server.databases.create(self.plan.record(DB) | {"Settings": settings}, self.plan.factor)

    def _set_up(self) -> None:
        super()._set_up()
        self._until("the database is ready", lambda: not self._not_well(), SETUP_S, self._not_well)
        self._require("note")

    def _require(self, act: str) -> None:
        """Have each instance serve an act, whose requests must succeed."""
        self._failed_requests.clear()
        for node in self._holders():
            self.clients.start(node, act, DB)
        self._until(act, lambda: not self.clients.pending, QUIET_S)
        if self._failed_requests:
            raise Broken(f"without a fault, '{act}' fails at {self._failed_requests[0]}")

    def _work(self) -> None:
        event = self.plan.awaited_event
        for _ in range(WORK_PERIODS_MAX):
            self._again(BURSTS_PER_S, self.time.now + self.plan.active_s, self._burst)
            super()._work()
            if problems := self._anomalies():
                raise Broken(problems[0])
            if not event or self._count_events()[event]:
                return

    def _burst(self) -> None:
        """Begin several acts at once, so that offers are merged and compete, and a fault meets their commits."""
        for _ in range(BURST_ACTS):
            self.clients.act()
        if self._chance.random() < AIMED_SHARE:
            self.time.after(self._chance.random() * COMMIT_S, lambda: None if self.is_quiet else self.faults.strike())

    def _quieten(self) -> None:
        self._end_faults()
        began = self.time.now
        self._again(0.5, float("inf"), self._invite_again)
        if self.plan.is_operated:
            self._again(2.0, float("inf"), self.operator.tidy_up)
        if "hang" in self.plan.armed:  # a channel has yet to time out
            self._go_on(self.time.now + 1.5 * limits.CHANNEL_SILENCE_MS / 1_000)
        self._until("all is well", lambda: not self._not_well(), QUIET_S, self._not_well)
        self.result.healed_s = self.time.now - began
        for act in ("note", "patch transfer", "read everything"):
            self._require(act)
        self._until("all is well again", lambda: not self._not_well(), QUIET_S, self._not_well)

    # ---- the judge

    def _not_well(self) -> list[str]:
        return judge.cluster_not_well(self) or list(self._unfinished())

    def _unfinished(self) -> Iterator[str]:
        if self.operator.is_tidying:  # Half-way through a replacement, the group looks complete.
            yield "a command of the operator has not ended"
        if strong.is_strong(self._record) != strong.is_wanted(self._record):
            yield f"the conversion to {strong.setting_of(self._record)} has not ended"
        yield from self._unfinished_group(self._record)

    def _unfinished_group(self, record: dict[str, Any]) -> Iterator[str]:
        group = record["Topology"]
        if group["Promotables"] or group["Rehabs"]:
            yield f"Members {group['Members']}, Promotables {group['Promotables']}, Rehabs {group['Rehabs']}"
        instances = {node.tag: opened for node in self.nodes if (opened := node.find(record["DatabaseName"]))}
        if sorted(instances) != sorted(group["Members"]):
            yield f"the database is open at {sorted(instances)} of {group['Members']}"
            return
        for tag, opened in instances.items():
            if (opened.strong is not None) != strong.is_strong(record):
                yield f"{tag} has not followed the conversion"
            elif opened.strong is not None and not opened.strong.leader_tag:
                yield f"{tag} knows no leader"
            if opened.database.admission.growth_refused:
                yield f"{tag} has no room"
            for problem in opened.problems():
                if problem.severity is not Severity.HINT and problem.kind != "copies":
                    yield f"{tag} still reports: {problem.text}"
        rows = {tag: _rows(opened) for tag, opened in instances.items()}
        for key in sorted(set().union(*rows.values())):
            versions = {tag: member_rows.get(key) for tag, member_rows in rows.items()}
            if len(set(versions.values())) > 1:
                yield f"the members differ in {key}: {versions}"

    def _verify(self) -> None:
        """`_unfinished` has compared the members."""

    def _anomalies(self) -> list[str]:
        return [problem for clients in self._histories for problem in clients.problems()]

    def _problems(self) -> list[str]:
        return self._anomalies() + [f"lost write: {id}" for id in self._notes if not self._is_stored(id)]

    def _is_stored(self, id: str) -> bool:
        opened = next(filter(None, (node.find(self._group_of(id)) for node in self.nodes)))
        return opened.database.get(id) is not None

    def _group_of(self, id: str) -> str:
        return DB


def _rows(opened: OpenDatabase) -> dict[Any, tuple[str, Any]]:
    """Return the change vector and the hash of each row that all instances must have."""
    with closing(opened.database.snapshot()) as snapshot:
        heads = (head for head in snapshot.heads_since(0, 100_000, True) if head.kind != "NOTE")
        return {item_key(head).folded: (head.change_vector, digest_row(snapshot, head.etag)[:2]) for head in heads}


run = partial(world.run, kind=StrongWorld)

if __name__ == "__main__":
    sys.exit(soak.main("strong", run, __doc__))
