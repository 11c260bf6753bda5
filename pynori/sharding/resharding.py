"""Drives a resharding from its copy to its switch. The cluster's leader does this, and any later leader takes over.

A resharding replaces some shards, the *sources*, by new ones, the *targets*. Each source copies its documents to the
targets over replication links that are called *feeds*. The instances do that by themselves, as their records say
(`server/parts/sharding/feeds.py`). This module polls them for a `Report`, and takes the remaining steps:

1. It waits until the targets and their indexes are nearly current (`check_nearly_current`).
2. It *fences* the sources: they hold requests back, so that their documents stop changing.
3. When the targets have the last writes, it *switches* the shard map to them with one command of the cluster.

If the targets do not catch up within FENCE_S, it lifts the fence, and tries again later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from pynori.cluster.model.lineage import common_vector, entries_of
from pynori.cluster.model.sharding import ORIGINAL, Shard, ShardMap, State
from pynori.errors import OperationFailed, PynoriError, RaftConcurrency, WrongShard
from pynori.runtime.reporting import log
from pynori.runtime.time.backoff import Backoff
from pynori.sharding.shards import Instance, Shards, together

FENCE_S: Final = 2.0  # The targets have this long to catch up behind a fence.
CANCEL_S_MAX: Final = 20.0  # A cancellation waits this long for the batches of a conversion to end.
LOOK_S: Final = 0.2  # The pause between two checks of the copy's progress.
FENCE_LOOK_S: Final = 0.005
INDEX_WAIT_S: Final = 1.0  # within which the targets' indexes must catch up, before a fence is tried
PAUSE_RESPONSE_S_MAX: Final = 2.0  # An instance has this long to say whether its copy is paused.
RETRY_MS_MAX: Final = 60_000  # The longest pause between two fences.
NEARLY_CURRENT_ETAGS: Final = 2_000  # A feed may be this many etags behind when the fence begins.
# A target inherits at most this many change vector entries. The rest of the engine's 255 are for its own instances.
VECTOR_ENTRIES_MAX: Final = 200

# Proposes a command of `cluster/commands/sharding.py` with its fields, and returns its raft index and result.
Propose = Callable[..., Awaitable[tuple[int, Any]]]


class Report(msgspec.Struct, frozen=True):
    """What an instance of a group says about itself."""

    instance_id: str
    fence: int | None  # the raft index of the fence behind which its documents have stopped changing
    vector: str
    last_etag: int
    fed: dict[str, int]  # by the name of each feed, the etag up to which its receiver has everything
    is_throttled: bool  # a feed is held back by its rate limit, so even a few etags may take long
    feed_failures: dict[str, str]
    index_failures: dict[str, str]  # by the name of each index that cannot answer queries, the reason
    document_count: int
    size_bytes: int  # of its files
    used_bytes: int  # of the pages that hold its documents and their extensions
    free_bytes: int | None  # on its disk
    has_all_documents: bool  # as `Holds` says


class NotReady(Exception):
    """The targets cannot take over yet. The message says what they wait for."""


class CannotFinish(Exception):
    """The resharding has to be cancelled. The message says why."""


def feed_name(shard: Shard, node: str) -> str:
    """Return the name of the link that feeds the instance of a group on a node."""
    return f"{shard.name} on {node}"


def targets_of(shard_map: ShardMap, source: Shard) -> list[Shard]:
    """Return the hidden groups that get some of a source's buckets."""
    return shard_map.targets_with(source.buckets)


async def report_of(shards: Shards, group: Shard, node: str) -> Report:
    """Ask an instance for its report. Raises NotReady."""
    try:
        return msgspec.convert(await shards.network.send(Instance.of(group, node), "report", ()), Report)
    except PynoriError as error:
        raise NotReady(f"{group.title} on node {node} is unavailable: {error.message}") from error


async def copy_pause(shards: Shards, group: Shard, nodes: Sequence[str]) -> str | None:
    """Return why the copy of a group to one of some nodes is paused, or None."""
    for node in filter(shards.network.is_reachable, nodes):
        with suppress(TimeoutError, PynoriError):
            async with asyncio.timeout(PAUSE_RESPONSE_S_MAX):
                if pause := await shards.network.send(Instance.of(group, node), "copy pause", ()):
                    return str(pause)
    return None


async def check_nearly_current(shards: Shards, shard_map: ShardMap) -> None:
    """Raise NotReady unless a fence would probably be short, and the targets have the indexes that work now."""
    pauses = (copy_pause(shards, target, target.topology.instances) for target in shard_map.targets)
    if pause := next(filter(None, await together(pauses)), None):
        raise NotReady(pause)
    failed_indexes: set[str] = set()
    for source in shard_map.sources:
        if silent := [node for node in source.members if not shards.network.is_reachable(node)]:
            raise NotReady(f"node {', '.join(silent)} is a member of {source.title}, and does not respond")
        report = await report_of(shards, source, source.members[0])
        _check_feeds(shard_map, source, report, NEARLY_CURRENT_ETAGS)
        if report.is_throttled:
            raise NotReady("documents are being copied at the rate limit")
        failed_indexes.update(report.index_failures)
    for target in shard_map.targets:
        if behind := [*target.topology.promotables, *target.topology.rehabs]:
            raise NotReady(f"{target.title} is being copied to node {', '.join(behind)}")
    await together(_catch_up(shards, target, "", INDEX_WAIT_S) for target in shard_map.targets)
    await together(_check_indexes(shards, target, failed_indexes) for target in shard_map.targets)


async def _check_indexes(shards: Shards, target: Shard, failed_before: Collection[str]) -> None:
    """Raise NotReady if an index has failed in a target, and not in the sources."""
    report = await report_of(shards, target, target.members[0])
    for name, reason in report.index_failures.items():
        if name not in failed_before:
            raise NotReady(
                f"{target.title} cannot build the index '{name}': {reason}. Change or delete the index, or cancel."
            )


async def _publish_numbers(shards: Shards, source: Shard, nodes: Iterable[str]) -> None:
    """Ask all nodes before raising an error, since a strong follower refuses until it has its leader's documents."""
    failure = None
    for node in nodes:
        try:
            await shards.network.send(Instance.of(source, node), "publish numbers", ())
        except PynoriError as error:
            failure = error
    if failure is not None:
        raise failure


async def _pass_departures(shards: Shards, shard_map: ShardMap, target: Shard) -> None:
    """Have the instances of a target adopt the departures of its sources, for the documents that they have."""
    sources = [Instance.of(source, source.members[0]) for source in shard_map.shards_with(target.buckets)]
    instances = (Instance.of(target, node) for node in target.members)
    await together(shards.network.send(instance, "adopt departures", (sources,)) for instance in instances)


def _check_feeds(shard_map: ShardMap, source: Shard, report: Report, slack_etags: int) -> None:
    """Raise NotReady if a feed from this source is more than `slack_etags` behind. A failing feed gets no slack.

    The feeder must have all documents itself, since the targets will count as complete.
    """
    if not report.has_all_documents:
        raise NotReady(f"node {source.members[0]} does not have all documents of {source.title} yet")
    for target in targets_of(shard_map, source):
        name = feed_name(target, target.members[0])
        failure = report.feed_failures.get(name)
        allowed_lag = 0 if failure else slack_etags
        fed_etag = report.fed.get(name, -1)  # -1: its receiver has confirmed nothing yet
        if fed_etag < max(0, report.last_etag - allowed_lag):
            if failure:
                raise NotReady(f"{target.title} gets no documents yet: {failure.removesuffix(' Try again.')}")
            raise NotReady("documents are being copied")


async def _catch_up(shards: Shards, target: Shard, vector: str, wait_s: float) -> None:
    """Have a target's first Member count a change vector as received, and wait up to `wait_s` for its indexes.

    With an empty vector, this only waits for the indexes.
    """
    try:
        await shards.network.send(Instance.of(target, target.members[0]), "take over", (vector, wait_s))
    except WrongShard as error:
        raise CannotFinish(error.message) from error
    except PynoriError as error:
        raise NotReady(f"{target.title} is not ready: {error.message}") from error


async def _pass_vector(shards: Shards, target: Shard, vector: str) -> None:
    """Have all instances of a target count the versions in a change vector as received.

    A task that started on an instance without the vector would repeat its work.
    """
    others = (Instance.of(target, node) for node in target.members[1:])
    adoptions = (shards.network.send(instance, "adopt vector", (vector,)) for instance in others)
    await together([_catch_up(shards, target, vector, FENCE_S), *adoptions])


class Resharding:
    """One resharding of one database, as the leader drives it."""

    def __init__(self, shards: Shards, id: int, propose: Propose, now: Callable[[], str]) -> None:
        self._shards = shards
        self._id = id
        self._propose = propose
        self._now = now
        self._checked_nodes: set[str] = set()  # The nodes that have passed `_check_original`.
        self._last_failure = ""

    def _map(self) -> ShardMap | None:
        """Return the present map, or None if this resharding has ended."""
        with suppress(PynoriError):
            shard_map = self._shards.map
            return shard_map if shard_map.resharding_id == self._id else None
        return None

    async def _command(self, name: str, **fields: Any) -> int:
        """Propose a command for this resharding, and return its raft index."""
        index, _ = await self._propose(name, database=self._shards.database, id=self._id, **fields)
        return index

    async def run(self) -> None:
        """Return when the resharding has ended."""
        backoff = Backoff(FENCE_S * 1_000, RETRY_MS_MAX)
        while (shard_map := self._map()) is not None:
            pause_s = LOOK_S
            try:
                if await self._step(shard_map):
                    pause_s = backoff.next_ms() / 1_000
            except NotReady:
                pass  # the status shows what it waits for
            except PynoriError as error:
                self._log_failure(error.message)
            if self._map() is not None:
                await asyncio.sleep(pause_s)

    def _log_failure(self, reason: str) -> None:
        if reason != self._last_failure:
            log.warn("sharding", f"the switch to the new shards is put off: {reason}", db=self._shards.database)
        self._last_failure = reason

    async def _step(self, shard_map: ShardMap) -> bool:
        """Check the copy, and fence and switch if it is nearly current. Raises NotReady if it is not.

        Return whether the caller should back off before the next step, which it does after a fence or a cancellation.
        """
        try:
            _check_groups(shard_map)
            if any(source.state is State.FENCED for source in shard_map.sources):  # by an attempt that was cut short
                await self._command("fence", is_fenced=False)
                return False
            await self._check_original(shard_map)
            await check_nearly_current(self._shards, shard_map)
            # Copy the departures (`departures.py`) now, so that few are left to copy while requests are held back.
            await together(_pass_departures(self._shards, shard_map, target) for target in shard_map.targets)
            await self._fence_and_switch()
        except CannotFinish as error:
            log.error("sharding", f"the resharding is cancelled: {error}", db=self._shards.database)
            await self.cancel(f"Failed: {error}")
        return True

    async def cancel(self, why: str) -> None:
        """End the resharding, behind a fence if the cluster demands one. Any node may call this.

        Raises OperationFailed if the source does not end its batches. The leader then lifts the fence.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + CANCEL_S_MAX
        fence = 0
        while loop.time() < deadline:
            try:
                await self._command("cancel", at=self._now(), why=why, fence=fence)
                return
            except RaftConcurrency:
                if self._map() is None:
                    raise
            fence = await self._try_to_end_batches()
        raise OperationFailed(
            f"the conversion of database '{self._shards.database}' cannot be cancelled yet, because the database has "
            "not confirmed that its batches have ended. Start its nodes, and try again."
        )

    async def _try_to_end_batches(self) -> int:
        """Fence the source of a conversion. Return the fence's raft index if its batches end in time, or else 0."""
        fence = await self._command("fence", is_fenced=True)
        with suppress(TimeoutError, NotReady):
            async with asyncio.timeout(FENCE_S):
                while (shard_map := self._map()) is not None and (source := shard_map.shards[0]).state is State.FENCED:
                    if (await report_of(self._shards, source, source.members[0])).fence == fence:
                        return fence
                    await asyncio.sleep(FENCE_LOOK_S)
        await asyncio.sleep(LOOK_S)
        return 0

    async def _check_original(self, shard_map: ShardMap) -> None:
        """Raise CannotFinish if an unsharded database that is being converted has documents that an index wrote.

        No replication link carries those, so the shards would lack them. Its generated numbers become documents.
        """
        for source in shard_map.sources:
            if source.number != ORIGINAL:
                continue
            nodes = [node for node in source.members if node not in self._checked_nodes]
            await _publish_numbers(self._shards, source, nodes)
            for node in nodes:
                if collections := await self._shards.network.send(Instance.of(source, node), "index output", ()):
                    raise CannotFinish(
                        f"an index has written documents to {', '.join(collections)} on node {node}, and they cannot "
                        "be copied. Delete them, or save them again to make them ordinary documents."
                    )
                self._checked_nodes.add(node)

    async def _fence_and_switch(self) -> None:
        """Fence the sources, and switch to the targets if they catch up in time. Otherwise lift the fence."""
        fence = await self._command("fence", is_fenced=True)
        try:
            async with asyncio.timeout(FENCE_S):
                groups = await self._hand_over(fence)
            await self._command("switch", fence=fence, at=self._now(), **groups)
        except (TimeoutError, NotReady, PynoriError) as error:
            self._log_failure(str(error) or f"they did not get the last writes within {FENCE_S:g} seconds")
            await self._command("fence", is_fenced=False)

    async def _hand_over(self, fence: int) -> dict[str, Any]:
        """Wait until the targets have everything. Return the fields `members` and `instance_ids` of the switch."""
        while (shard_map := self._map()) is not None:
            try:
                reports = await together(self._final_reports(shard_map, source, fence) for source in shard_map.sources)
            except NotReady:
                await asyncio.sleep(FENCE_LOOK_S)
                continue
            await together(_pass_departures(self._shards, shard_map, target) for target in shard_map.targets)
            by_source = {
                source.number: source_reports for source, source_reports in zip(shard_map.sources, reports, strict=True)
            }
            vectors = [inherited_vector(shard_map, target, by_source) for target in shard_map.targets]
            pairs = zip(shard_map.targets, vectors, strict=True)
            await together(_pass_vector(self._shards, target, vector) for target, vector in pairs)
            members = {group.name: list(group.members) for group in (*shard_map.sources, *shard_map.targets)}
            ids = {
                source.name: [report.instance_id for report in by_source[source.number]] for source in shard_map.sources
            }
            return {"members": members, "instance_ids": ids}
        raise NotReady("the resharding has ended")

    async def _final_reports(self, shard_map: ShardMap, source: Shard, fence: int) -> list[Report]:
        """Return the reports of a source's Members, once all of their writes have reached the targets."""
        others = await together(report_of(self._shards, source, node) for node in source.members[1:])
        feeder = await report_of(self._shards, source, source.members[0])
        if feeder.fence != fence:
            raise NotReady(f"{source.title} is finishing its writes")
        _check_feeds(shard_map, source, feeder, 0)
        return [feeder, *others]


def _check_groups(shard_map: ShardMap) -> None:
    """Raise CannotFinish if a source or a target of the resharding no longer exists, or cannot take part."""
    resharding = shard_map.resharding or {}
    if (len(shard_map.sources), len(shard_map.targets)) != (len(resharding["Sources"]), len(resharding["Targets"])):
        raise CannotFinish("one of its shards was lost with its last node")
    if any(group.awaits_log for group in (*shard_map.sources, *shard_map.targets)):
        raise CannotFinish("the copies of one of its shards have no common log")


def inherited_vector(shard_map: ShardMap, target: Shard, reports: Mapping[int, Sequence[Report]]) -> str:
    """Return the change vector that a target takes over from its sources at the switch.

    Of the versions in the target's buckets, the vector counts only those that the target has. `reports` has the reports
    of each source's instances by the source's number, beginning with the instance that feeds the targets.
    """
    sources = shard_map.shards_with(target.buckets)
    vectors = [reports[source.number][0].vector for source in sources]
    lineages = [{*source.lineage, *(report.instance_id for report in reports[source.number])} for source in sources]
    inherited = common_vector(vectors, lineages)
    if len(entries_of(inherited)) > VECTOR_ENTRIES_MAX:
        raise CannotFinish(f"the change vectors of {target.title} would have more than {VECTOR_ENTRIES_MAX} entries")
    return inherited
