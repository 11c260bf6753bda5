"""Verifies a task of a sharded database, by adding up the reports of its shards.

Each shard verifies its *part* on the node that runs the task for it. The part of a CDC sink covers all shards. A report
counts only if its instance has run the task from its beginning to its end. Otherwise the part is repeated by whichever
instances have taken over, and only its repairs are kept.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.cluster.state import ClusterState
from pynori.errors import ShardMoved, ShardUnavailable, Unavailable
from pynori.runtime.net.calls import close_items
from pynori.server.base.operations import Operation
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.tasks.etl.kinds import CDC_SINK, etl_task_named
from pynori.server.tasks.etl.verifying import Verifying
from pynori.server.tasks.responsible import responsible_node
from pynori.sharding.shards import Instance, Shards
from pynori.verify.report import Options, Report
from pynori.verify.verification import MAY_HAVE_CASCADED, PASSES_MAX

PART_CALL: Final = "verify part"
PROGRESS_S: Final = 0.25  # between two states of a running part


class PartState(msgspec.Struct):
    report: Report = msgspec.field(default_factory=Report)
    is_complete: bool = False
    may_have_cascaded: bool = False
    respellings: dict[str, str] = {}  # see `Sides`


async def run_part(
    opened: OpenDatabase, task_id: int, options: Any, respellings: dict[str, str]
) -> AsyncIterator[PartState]:
    """Verify this shard's part, and yield its state from time to time. Closing the stream cancels it."""
    pipelines = [pipeline for pipeline in opened.etl.own() if pipeline.id == task_id]
    moved = ShardMoved(f"this node does not run the task for '{opened.name}'")
    if not pipelines:
        raise moved
    verifying = Verifying(opened.etl, pipelines, msgspec.convert(options, Options))
    verifying.respellings.update(respellings)
    work = asyncio.create_task(verifying.run(Operation(0, "", "", opened.etl.site.clock)))
    try:
        while True:
            has_ended, _ = await asyncio.wait([work], timeout=PROGRESS_S)
            instance = opened.shard.instance
            is_current = instance is not None and instance.shard.is_current
            is_responsible = is_current and all(pipeline in opened.etl.own() for pipeline in pipelines)
            is_complete = bool(has_ended) and work.exception() is None and is_responsible
            verification = verifying.verification
            yield PartState(verification.report, is_complete, verification.has_repeated, verifying.respellings)
            if not is_responsible:
                raise moved
            if has_ended:
                work.result()
                return
    finally:
        work.cancel()


class ShardedVerifying:
    """One verification of a task in all shards. They take turns, so the target has one reader as without shards."""

    def __init__(
        self, state: ClusterState, shards: Shards, task_name: str, options: Options, operation: Operation
    ) -> None:
        self._records = state.records
        self._shards = shards
        self._task_name = task_name
        self._options = options
        self._operation = operation
        self._report = Report()  # Until the end, it has only the repairs.
        self._respellings: dict[str, str] = {}
        self._is_outdated = False  # A part has done or learned something that can change the reports of the others.

    async def run(self) -> dict[str, Any]:
        """Return the report of the whole database. Raises: PynoriError."""
        options = self._options
        total = self._report
        if options.repair and options.unknown == "delete":
            # Any shard may find that the target changes ids, and then none may delete rows as unknown.
            await self._run_pass(msgspec.structs.replace(options, repair=False, wait_seconds=0))
        for _ in range(PASSES_MAX):
            reports = await self._run_pass(options)
            if not self._is_outdated:
                break
        else:
            total.obstacles.append(MAY_HAVE_CASCADED)
        for report in reports:
            total.checked += report.checked
            total.in_flight += report.in_flight
            total.counts = {kind: count + report.counts[kind] for kind, count in total.counts.items()}
            total.differences += [difference for difference in report.differences if not difference.is_repaired]
            total.obstacles = list(dict.fromkeys(total.obstacles + report.obstacles))
            total.notes = list(dict.fromkeys(total.notes + report.notes))
        del total.differences[options.limit :]
        return {"Outcome": total.outcome, **msgspec.to_builtins(total)}

    async def _run_pass(self, options: Options) -> list[Report]:
        """Run parts until each shard of the present map has a report, and return those reports."""
        loop = asyncio.get_running_loop()
        patience_s = self._options.wait_seconds + limits.SHARD_MOVE_WAIT_MS_MAX / 1_000
        deadlines: dict[str, float] = {}  # by the name of a shard whose part has failed
        by_shard: dict[str, Report] = {}
        self._is_outdated = False
        while True:
            self._operation.check_killed()
            shard_map = self._shards.map
            kind, task = etl_task_named(self._records.shared(shard_map.record_name), self._task_name)
            shards = [shard_map.owner(0)] if kind is CDC_SINK else shard_map.all_shards()
            reports = [by_shard[shard.name] for shard in shards if shard.name in by_shard]
            if len(reports) == len(shards):
                return reports
            shard = next(shard for shard in shards if shard.name not in by_shard)
            checked = sum(report.checked for report in reports)
            try:
                by_shard[shard.name] = await self._follow_part(shard, task.id, options, checked)
            except (Unavailable, ShardUnavailable) as error:
                if type(error) is Unavailable:  # The task's target or source is down, and not a shard.
                    raise
                if loop.time() > deadlines.setdefault(shard.name, loop.time() + patience_s):
                    raise ShardUnavailable(f"{shard.title} cannot be verified: {error}") from error
                await asyncio.sleep(PROGRESS_S)

    async def _follow_part(self, shard: Shard, task_id: int, options: Options, checked_before: int) -> Report:
        node = responsible_node(self._records.shared(shard.name), task_id) or shard.members[0]
        arguments = (task_id, options, self._respellings)
        stream = await self._shards.network.send(Instance.of(shard, node), PART_CALL, arguments)
        state = PartState()
        try:
            async for item in stream.items:
                state = msgspec.convert(item, PartState)
                self._operation.check_killed()
                self._operation.progress = {"Checked": checked_before + state.report.checked}
                if state.is_complete:
                    return state.report
            raise ShardMoved("its part has ended without a report")
        finally:
            self._report.repaired += state.report.repaired
            self._report.differences += [
                difference for difference in state.report.differences if difference.is_repaired
            ]
            self._is_outdated |= state.may_have_cascaded or bool(state.respellings.keys() - self._respellings.keys())
            self._is_outdated |= options.repair and bool(state.report.checked) and not state.is_complete
            self._respellings |= state.respellings
            await close_items(stream.items)
