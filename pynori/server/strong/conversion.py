"""Drives the conversion of one database, until its record has the mode that it is to have.

It keeps nothing that another node would need. A conversion to strong consistency that is interrupted lifts its fence,
and starts again. One to eventual consistency repeats its steps. `server/DESIGN.md` has the reasons for each.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from functools import reduce
from typing import Any, Final

import msgspec
from pynori_core.documents import merge_vectors

from pynori.cluster.model import strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import RESTORING_ON, Record
from pynori.cluster.model.sharding import is_shard
from pynori.cluster.model.strong import Stage
from pynori.cluster.state import ClusterState
from pynori.documents.kinds import Kind
from pynori.documents.wire import counts_of, covers
from pynori.errors import PynoriError, RaftConcurrency, Unavailable
from pynori.parts.catalog import catalog_of
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_group_command
from pynori.server.databases.databases import Databases
from pynori.server.parts.replication import verify_members
from pynori.server.strong.output_rows import ROWS_STEP, OutputRows
from pynori.server.strong.steps import CALL, Leftovers, Progress, Step, Steps
from pynori.sharding.shards import Instance, Network, together

_RETRY_S: Final = 0.5
_RETRY_S_MAX: Final = 30.0  # Each attempt that has held writes in vain doubles the pause, up to this.
_DRAIN_S: Final = 5.0  # for links to bring what the instances have
_DRAIN_POLL_S: Final = 0.02
_LIVENESS_POLL_S: Final = 0.25


class Conversion:
    """One conversion, on the leader of the cluster."""

    def __init__(
        self, name: str, databases: Databases, state: ClusterState, network: Network, comparisons: asyncio.Semaphore
    ) -> None:
        """`comparisons` limits how many databases hold their writes while their instances read all items."""
        self._comparisons = comparisons
        self._name = name
        self._databases = databases
        self._state = state
        self._network = network
        self._group_id = state.records.group_id(name)
        self._id = 0  # of the stage in which the present attempt acts
        self._retry_s = _RETRY_S
        self._has_differed = False
        self._has_lacked_majority = False

    @property
    def _record(self) -> Record:
        return self._state.records.shared(self._name)

    @property
    def _group(self) -> Topology:
        return self._state.records.topology(self._name)

    async def run(self) -> None:
        while self._state.records.has(self._name) and strong.is_converting(self._record):
            try:
                await self._attempt()
            except PynoriError as error:
                with suppress(PynoriError):
                    await self._note_obstacle(error.message)
                await asyncio.sleep(self._retry_s)

    async def _attempt(self) -> None:
        if self._record.get(RESTORING_ON):
            raise Unavailable("the database is being restored")
        if self._has_default_of_eventual():
            await self._state.records.update(self._name, self._choose_eventual)
            return
        conversion = strong.conversion_of(self._record)
        self._id = conversion.id
        is_cancelled = strong.is_wanted(self._record) == strong.is_strong(self._record)
        if conversion.stage is Stage.ENDING:
            await self._end_sequence()
        elif conversion.stage is not Stage.PREPARING or is_cancelled:
            await self._set_stage(Stage.PREPARING)
        elif self._record["Disabled"]:
            raise Unavailable("the database is disabled")
        elif strong.is_strong(self._record):
            await self._prepare_end()
        else:
            await self._make_strong()

    def _has_default_of_eventual(self) -> bool:
        """Return whether this server's setting makes multi-master what would otherwise become strong."""
        has_chosen = strong.setting_of(self._record) or strong.is_strong(self._record) or is_shard(self._record)
        needs_one_order = bool(catalog_of(self._record).rules)
        return not has_chosen and not needs_one_order and self._databases.default_consistency == strong.EVENTUAL

    @staticmethod
    def _choose_eventual(record: Record) -> None:
        record.update(strong.with_default_setting(record, strong.EVENTUAL))

    async def _note_obstacle(self, reason: str) -> None:
        """Say what the conversion waits for, and lift its fence."""
        conversion = strong.conversion_of(self._record)
        if conversion.stage is Stage.FENCED or (conversion.stage is not None and conversion.waits_for != reason):
            await self._set_stage(Stage.PREPARING, reason)

    async def _set_stage(self, stage: Stage, waits_for: str = "") -> int:
        return await self._propose("strong.stage", stage=stage.value, waits_for=waits_for)

    async def _propose(self, command: str, **fields: Any) -> int:
        fields |= {"name": self._name, "group": self._group_id, "id": self._id}
        index, _ = await self._state.driver.propose(command, fields)
        return index

    # ---- calls

    async def _ask(self, tag: str, step: Step, *arguments: Any) -> Any:
        """Have an instance take a step. That may take long, so only the loss of its node ends the wait."""
        instance = Instance(tag, self._name, self._group_id)
        silence = Unavailable(f"node {tag} does not respond")
        if not self._network.is_reachable(tag):
            raise silence
        call = asyncio.ensure_future(self._network.send(instance, CALL, (self._id, step.__name__, *arguments)))
        try:
            while self._network.is_reachable(tag):
                await asyncio.wait([call], timeout=_LIVENESS_POLL_S)
                if call.done():
                    return call.result()
        except PynoriError as error:
            raise Unavailable(f"node {tag} is not ready: {error.message}") from error
        finally:
            call.cancel()
        raise silence

    async def _ask_all(self, step: Step, *arguments: Any) -> dict[str, Any]:
        tags = self._group.instances
        return dict(zip(tags, await together(self._ask(tag, step, *arguments) for tag in tags), strict=True))

    async def _ask_some(self, step: Step, count_min: int) -> dict[str, Any]:
        """Ask all instances, and return the results of those that have one. Raise Unavailable if they are too few."""
        results = {}
        failures = []

        async def ask(tag: str) -> None:
            try:
                results[tag] = await self._ask(tag, step)
            except PynoriError as error:
                failures.append(error.message)

        await together(map(ask, self._group.instances))
        if len(results) < count_min:
            raise Unavailable("; ".join(sorted(failures)))
        return results

    # ---- to strong consistency

    async def _make_strong(self) -> None:
        await self._state.held_names.wait_for_conversion(self._name)
        await self._drain(is_fenced=False)
        if self._has_differed:
            await self._refuse_differences(spares_revisions=not self._has_lacked_majority)
        output: dict[str, OutputRows] = {}
        await self._find_output(output)  # Most of this scan need not hold up writes.
        async with self._comparisons if len(self._group.instances) > 1 else nullcontext():
            await self._compare_and_begin(output)

    async def _compare_and_begin(self, output: dict[str, OutputRows]) -> None:
        await self._drain(is_fenced=False)
        self._id = await self._set_stage(Stage.FENCED)
        self._retry_s = min(self._retry_s * 2, _RETRY_S_MAX)
        await self._drain(is_fenced=True)
        sealed = await self._progress_after(Steps.seal)
        if _behind(sealed, sealed):
            raise Unavailable("a background task has written during the comparison")
        sources = await self._find_equal_instances(has_output=False)
        await self._find_output(output)
        if any(rows.documents or rows.tombstones for rows in output.values()):
            await self._ask_all(Steps.tidy)  # It may refuse, and each attempt would repeat the merge.
            await self._merge_output(output)
            sources = await self._find_equal_instances(has_output=True)
        await self._share_leftovers()
        if not sealed.keys() >= set(sources):
            raise RaftConcurrency("the nodes of the database have changed")
        await self._propose("strong.begin", sealed=list(sealed), sources=[sealed[tag].id for tag in sources])
        log.info("replication", f"database {self._name} is now strong", db=self._name)

    async def _progress_after(self, step: Step) -> dict[str, Progress]:
        """Have all instances take a step, and raise Unavailable if one is unfit for the conversion."""
        if self._group.paused:
            raise Unavailable(f"replication is paused. Run: {format_group_command('resume-replication', self._name)}")
        progress = msgspec.convert(await self._ask_all(step), dict[str, Progress])
        # An only instance is copied with its conflicts. A shard takes no request that could resolve them.
        keeps_conflicts = len(progress) == 1 or is_shard(self._record)
        for tag, instance in sorted(progress.items()):
            if instance.conflict_count and not keeps_conflicts:
                raise Unavailable(f"node {tag} has documents in conflict. Resolve them.")
            if not instance.is_complete or (tag not in self._group.members and not self._group.is_drained(tag)):
                raise Unavailable(f"node {tag} is not a member with all documents yet")
        return progress

    async def _drain(self, is_fenced: bool) -> None:
        """Wait until each instance has what the others have now or, behind the fence, until all have the same."""
        behind = self._group.instances
        try:
            async with asyncio.timeout(_DRAIN_S):
                progress = first = await self._progress_after(Steps.progress)
                while behind := _behind(progress, progress if is_fenced else first):
                    await asyncio.sleep(_DRAIN_POLL_S)
                    progress = await self._progress_after(Steps.progress)
        except TimeoutError:
            raise Unavailable(f"node {', '.join(sorted(behind))} has not caught up with the others") from None

    async def _find_equal_instances(self, has_output: bool) -> list[str]:
        """Return the instances that have the same items. The others will take a copy.

        They must be a majority, since each commit is of use only on top of their files. Raises Unavailable otherwise.
        """
        if len(self._group.instances) == 1:
            return self._group.instances
        digests = await self._ask_all(Steps.digest, has_output)
        ((commonest, count),) = Counter(digests.values()).most_common(1)
        if count < len(digests):
            self._has_differed = True
            self._has_lacked_majority = count < topology.quorum(len(digests))
            if self._has_lacked_majority:
                raise self._difference_error()
            await self._refuse_differences(spares_revisions=True)
        return [tag for tag, digest in digests.items() if digest == commonest]

    def _difference_error(self) -> Unavailable:
        return Unavailable(f"the members differ. Run: {format_group_command('verify', self._name)} --repair")

    async def _refuse_differences(self, spares_revisions: bool) -> None:
        """Raise Unavailable if the members differ. A copy may lose revisions, which each has purged by itself."""
        name = self._name
        report, unreached = await verify_members(
            self._state, name, lambda: self._databases.find(name).replication.side(), repairs=False, missing=None
        )
        if unreached:
            raise Unavailable(f"node {', '.join(sorted(unreached))} cannot be compared")
        kinds = {difference.key.kind for difference in report.differences}
        if spares_revisions:
            kinds.discard(Kind.REVISION)
        if report.is_partial or kinds:
            self._retry_s = min(self._retry_s * 2, _RETRY_S_MAX)
            raise self._difference_error()

    async def _find_output(self, output: dict[str, OutputRows]) -> None:
        """Add, by tag, what the indexes of each instance have written since the last call."""

        async def scan(tag: str) -> None:
            rows = output.setdefault(tag, OutputRows())
            has_more = True
            while has_more:
                page = msgspec.convert(await self._ask(tag, Steps.find_output, rows.reached), OutputRows)
                rows.documents += page.documents
                rows.tombstones += page.tombstones
                rows.reached = page.reached
                has_more = page.has_more

        if len(self._group.instances) > 1:
            await together(map(scan, self._group.instances))

    async def _merge_output(self, output: Mapping[str, OutputRows]) -> None:
        """Give all instances one new version of each output document and tombstone that any of them has.

        The first version of an id replaces the others, so documents go before tombstones, and the first member before
        the rest. An index that still exists corrects them afterwards.
        """
        vector = reduce(merge_vectors, (await self._ask_all(Steps.next_vector)).values())
        for tag, rows in output.items():
            await self._share_output(tag, rows.documents, vector)
        for tag, rows in output.items():
            await self._share_output(tag, rows.tombstones, vector)

    async def _share_output(self, tag: str, etags: list[int], vector: str) -> None:
        start = 0
        while start < len(etags):
            items, count = await self._ask(tag, Steps.read_output, etags[start : start + ROWS_STEP], vector)
            if items:
                await self._ask_all(Steps.store_output, items)
            start += count

    async def _share_leftovers(self) -> None:
        """Give all instances the highest HiLo positions, and the chunks of the uploads that are under way."""
        positions: dict[str, int] = {}
        for tag, leftovers in msgspec.convert(await self._ask_all(Steps.tidy), dict[str, Leftovers]).items():
            for name, position in leftovers.hilo_positions.items():
                positions[name] = max(position, positions.get(name, 0))
            for content_id, chunk_count in leftovers.chunk_counts.items():
                for number in range(chunk_count):
                    if (chunk := await self._ask(tag, Steps.read_chunk, content_id, number)) is None:
                        raise Unavailable(f"node {tag} is in the middle of an upload")
                    await self._ask_all(Steps.store_chunk, content_id, number, chunk)
        await self._ask_all(Steps.store_positions, positions)

    # ---- to eventual consistency

    async def _prepare_end(self) -> None:
        """Enter the stage that cannot be cancelled, if as many instances are current as a commit needs."""
        voters = self._state.records.voters(self._name)
        assert voters is not None
        witnesses = set(voters.tags).difference(strong.staying_instances(self._group))
        await self._ask_some(Steps.catch_up, max(1, voters.quorum - len(witnesses)))
        await self._set_stage(Stage.ENDING)

    async def _end_sequence(self) -> None:
        await self._ask_some(Steps.pause, 1)
        ends = await self._ask_some(Steps.end, 1)
        last = max(ends.values())
        epoch, last_number = last
        complete = sorted(tag for tag, end in ends.items() if end == last)
        await self._propose("strong.end", epoch=epoch, last_number=last_number, complete=complete)
        log.info("replication", f"database {self._name} has given up its log", db=self._name)


def _behind(progress: Mapping[str, Progress], goals: Mapping[str, Progress]) -> list[str]:
    """Return the tags of the instances that lack a write which one of `goals` has."""
    wanted = [counts_of(goal.vector) for goal in goals.values()]
    present = {tag: counts_of(instance.vector) for tag, instance in progress.items()}
    return [tag for tag, counts in present.items() if not all(covers(counts, goal) for goal in wanted)]
