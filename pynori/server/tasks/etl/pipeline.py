"""What all kinds of ETL tasks share: progress that the cluster keeps, failed documents, and statistics.

A task consists of one or more *pipelines*, each with its own progress: one for each script, or a single one for a CDC
sink. Every instance creates all pipelines, to report statistics and to hold tombstones. Only the responsible member
runs those that are enabled.

Users control a pipeline by changing the definition of its task, so any node can accept a request, and none is lost in a
takeover. A reset gives the pipeline a new *generation*, which voids its stored progress. A retry increments a counter
in the definition, and is carried out when the pipeline finds that its progress has a different count.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

import msgspec

from pynori import limits
from pynori.cluster.commands.task_statuses import status_id
from pynori.cluster.model.records import Record
from pynori.cluster.model.task_definitions import TaskDefinition, all_tasks, json_to_edit
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import Unavailable
from pynori.etl.binding import ACCEPTANCES, Binding
from pynori.etl.folders import Folders
from pynori.etl.ownership import DROPPED, MARK, Owned, merged
from pynori.letters import to_lower
from pynori.parts.runner import Task
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.time.clock import Clock
from pynori.server.tasks.responsible import responsible_node
from pynori.server.tasks.statuses import TaskKey, publish_status, read_status

if TYPE_CHECKING:
    from pynori.etl.targets.base import Neighbour
    from pynori.sql.addresses import SqlAddress

# Fields of a definition that the server sets: the generation of each pipeline, and how often a user has retried and
# discarded the failures, and for the latest retries of a single document its id, by the number of that retry.
GENERATIONS, RETRIES, DISCARDS, RETRIED_IDS = "Generations", "Retries", "Discards", "RetriedIds"
OWNED: Final = "Owned"  # what the task may replace and delete; see `etl/ownership.py`
SINCE: Final = "Since"  # the database's change vector when the task was created, if it skips older deletions
REPLACES: Final = "Replaces"  # which documents the rows of a CDC sink may take over; see `cdc_ownership.py`
STEERING: Final = (GENERATIONS, RETRIES, DISCARDS, RETRIED_IDS, OWNED, MARK, DROPPED, ACCEPTANCES, REPLACES, SINCE)
FAILURES_MAX: Final = "MaxFailedDocuments"  # a field of a definition
BREACH_ADVICE: Final = (
    "Run `pynori etl reset` to send everything again, or add --keep-position to send only later changes."
)


class Failure(msgspec.Struct, rename="pascal", frozen=True, omit_defaults=True):
    """A document that was left out."""

    document_id: str
    step: str  # "Transformation" or "Load"
    error: str
    at: str  # a timestamp
    origin: Any = None  # what this kind of task needs to try the document again
    is_waiting: bool = False  # it waits for other documents, and is retried automatically

    def describe(self) -> dict[str, Any]:
        """Return the fields that clients read."""
        return {name: value for name, value in msgspec.to_builtins(self).items() if name != "Origin"}


class Progress(msgspec.Struct, rename="pascal", frozen=True):
    """How far a pipeline has come."""

    generation: int = 0
    retries: int = 0  # the definition's counter of retries when the last one was carried out
    discards: int = 0  # the same for discards
    position: dict[str, Any] = {}  # each kind has its own fields
    failures: list[Failure] = []
    loaded: int = 0  # documents and deletions that have reached the target
    succeeded_at: str | None = None  # when the last of them did


def stored_progress(state: ClusterState, database: str, task: Mapping[str, Any], name: str) -> Progress:
    """Return the progress that the cluster has of a pipeline. Every node knows it, also one without the database."""
    generation = (task.get(GENERATIONS) or {}).get(name, 0)
    progress = msgspec.convert(read_status(state, database, status_id(task)).get(name, {}), Progress)
    if progress.generation != generation:  # A reset has voided the stored progress.
        return Progress(generation, task.get(RETRIES) or 0, task.get(DISCARDS) or 0)
    return progress


def failures_to_retry(task: Mapping[str, Any], progress: Progress) -> list[Failure]:
    """Return the failures that the retries since a progress ask for. A retry that names no document asks for all."""
    retries: int = task.get(RETRIES) or 0
    ids_by_number = task.get(RETRIED_IDS) or {}
    pending_count = retries - progress.retries
    if not 0 <= pending_count <= len(ids_by_number):  # Not every pending retry can have an id.
        return progress.failures
    ids = [ids_by_number.get(str(number)) for number in range(progress.retries + 1, retries + 1)]
    if None in ids:
        return progress.failures
    return [failure for failure in progress.failures if failure.document_id in ids]


@dataclass(frozen=True, slots=True)
class Site:
    """What the pipelines of one instance of a database share."""

    database: Database
    group_id: str
    state: ClusterState
    clock: Clock
    folders: Folders
    # Returns, by node tag, the etag up to which that node's instance has the writes of this one.
    replicated: Callable[[], dict[str, int]] = dict
    saving: asyncio.Lock = field(default_factory=asyncio.Lock)  # the pipelines of a task share one status
    # For each script, by its task's first id and its name: its generation, and the etag up to which it has caught up.
    # See `siblings.py`.
    caught_up: dict[tuple[int, str], tuple[int, int]] = field(default_factory=dict)
    pipelines: dict[str, Pipeline] = field(default_factory=dict)  # all of the database, by key

    @property
    def database_id(self) -> str:
        """The id that all shards of the database share. A conversion keeps it."""
        shard_map = self.state.sharded.maps.get(to_lower(self.database.name))
        return self.group_id if shard_map is None else shard_map.id


class Pipeline(Task):
    """A part of a task that has a progress of its own. Creating one must neither fail nor have an effect.

    A pipeline is replaced when its task changes, or the connection string that it `uses`.

    `uses` is the definition of that connection string. The methods from `reads` to `end` are defaults, which
    ScriptPipeline and CdcSink override as they need.
    """

    retry_ms_max = limits.ETL_RETRY_MS_MAX

    def __init__(self, site: Site, task: Mapping[str, Any], name: str, uses: object = None) -> None:
        self.site = site
        self.task = task
        self.name = name
        common = TaskDefinition(task)
        self.id = common.id
        self.task_name = common.name
        # The task's original id, which stays when an update gives it a new one, as RavenDB does.
        self.first_id = common.status_id
        self.key = f"etl/{self.first_id}/{name}"
        self.title = f"the ETL task '{common.name}'" + (f" (script '{name}')" if name else "")
        # JSON, so that a change of any field replaces the pipeline, except of the one that it extends itself.
        self.definition = ({field: value for field, value in task.items() if field != OWNED}, uses)
        self.is_enabled = not common.is_disabled
        self.has_overflowed = False  # it has stopped at ETL_FAILURES_MAX, and has not caught up since
        self.generation: int = (task.get(GENERATIONS) or {}).get(name, 0)
        self.retries: int = task.get(RETRIES) or 0
        self.discards: int = task.get(DISCARDS) or 0
        self.failures_max: int = task.get(FAILURES_MAX) or limits.ETL_FAILURES

    def stored(self) -> Progress:
        """Return the progress that the cluster has stored."""
        return self.stored_of(self.name)

    def generation_of(self, name: str) -> int:
        generation: int = (self.task.get(GENERATIONS) or {}).get(name, 0)
        return generation

    def stored_of(self, name: str) -> Progress:
        """Return the progress that the cluster has of some pipeline of the task."""
        return stored_progress(self.site.state, self.site.database.name, self.task, name)

    async def save(self, progress: Progress) -> None:
        """Store a progress in the cluster, beside those of the other pipelines of the task. Raises: Unavailable."""
        site = self.site
        async with site.saving:
            current_names = self.task.get(GENERATIONS)
            status = {
                name: stored for name, stored in self._status().items() if not current_names or name in current_names
            }
            key = TaskKey(site.database.name, site.group_id, self.first_id)
            if not await publish_status(site.state, key, status | {self.name: msgspec.to_builtins(progress)}):
                raise Unavailable("the cluster cannot store the position of the task")

    def read_owned(self) -> Owned | None:
        """Return what the task owns at present, or None if that is everything. Any thread may call it."""
        record = self.site.state.tables["records"].get(to_lower(self.site.database.name), {})
        present = next((task.stored for task in all_tasks(record) if task.id == self.id), self.task)
        owned: Owned | None = present.get(OWNED)
        return owned

    async def claim(self, claims: Owned) -> None:
        """Record in the task's definition that it owns more. Raises: PynoriError."""

        def change(record: Record) -> None:
            task = next((task for task in all_tasks(record) if task.id == self.id), None)
            if task is None or task.stored.get(GENERATIONS) != self.task.get(GENERATIONS):
                raise Unavailable("the task has been changed")
            json_to_edit(task)[OWNED] = merged(task.stored[OWNED], claims)

        await self.site.state.records.update(self.site.database.name, change)

    async def confirm(self) -> None:
        """Return if the majority agrees that the task is this node's. Raises: PynoriError."""
        state = self.site.state
        if not state.driver.is_alone:
            await state.driver.read_barrier()
        if responsible_node(state.records.shared(self.site.database.name), self.id) != state.node_tag:
            raise Unavailable("the task has moved to another node")

    def is_stopped(self, progress: Progress) -> bool:
        """Return whether it waits for the user, because its target is another or too many documents have failed."""
        return bool(self.breach(progress)) or self.failures_left(progress) < 0

    def breach(self, progress: Progress) -> str:
        """Return why a position does not hold for the target any more, or "" if nothing says so."""
        return Binding.of(progress.position, self.task).breach

    def failures_left(self, progress: Progress) -> int:
        """Return how many more documents can fail without stopping it.

        Those that wait count only towards the size of the list, since what they wait for may come later in the stream.
        """
        lasting_count = sum(not failure.is_waiting for failure in progress.failures)
        return min(self.failures_max - lasting_count, limits.ETL_FAILURES_MAX - len(progress.failures))

    def reads(self, collection: str) -> bool:
        """Return whether it sends the documents of a collection to a target."""
        return False

    def captured_tables(self, address: SqlAddress, reads: Callable[[str], bool]) -> set[tuple[str, str]]:
        """Return the schema and name of each table at an address that it copies to a collection that `reads` wants."""
        return set()

    def source_tables(self) -> set[tuple[str, str]]:
        """Return the tables of its target from which CDC sinks fill the collections that it reads."""
        return set()

    def neighbours(self) -> list[Neighbour]:
        """Return the other scripts of the database that write to the same target database."""
        return []

    def status(self) -> tuple[str, str | None]:
        return ("NotActive", self._why_stopped()) if self.is_stopped(self.stored()) else ("Active", None)

    def problems(self) -> list[Problem]:
        """Return what `/health` shows. Only the node that runs the pipeline asks."""
        progress = self.stored()
        if breach := self.breach(progress):
            text = f"{self.title} has stopped, because {breach}"
            return [Problem(f"etl-target/{self.first_id}/{self.name}", text, BREACH_ADVICE)]
        key = f"etl-documents/{self.first_id}/{self.name}"
        advice = (
            "The task's page in the Studio lists them, as does `pynori etl failures`. "
            "Fix the cause, and retry them there or with `pynori etl retry`."
        )
        if self.is_stopped(progress):
            return [Problem(key, f"{self.title} has {self._why_stopped()}", advice)]
        text = f"{self.title} has left out documents that failed: {len(progress.failures)}"
        # Documents that wait are retried automatically. The others stay missing until somebody acts.
        severity = Severity.HINT if all(failure.is_waiting for failure in progress.failures) else Severity.ERROR
        return [Problem(key, text, advice, severity=severity)] if progress.failures else []

    def backlog(self) -> dict[str, Any]:
        """Return the last measurement: LagDocuments, IsLagExact, LagSeconds, HeldTombstones or HeldWalBytes."""
        return {}

    def details(self) -> dict[str, Any]:
        """Return what clients read of the task's activity, beside its definition."""
        return {}

    async def measure_backlog(self) -> None:
        """Update what `backlog` returns. Every instance calls it periodically and for statistics."""

    def progress_changed(self) -> None:
        """React to a change of any task status of the database in the cluster."""

    def begin(self) -> None:
        """Acquire what the pipeline holds on every instance, whether or not that instance runs it."""

    def end(self, is_removed: bool) -> None:
        """Release what `begin` has acquired, since the pipeline is replaced or removed, or the database closes."""

    def _status(self) -> Mapping[str, Any]:
        return read_status(self.site.state, self.site.database.name, self.first_id)

    def _why_stopped(self) -> str:
        if breach := self.breach(self.stored()):
            return f"stopped, because {breach}. {BREACH_ADVICE}"
        if len(self.stored().failures) > limits.ETL_FAILURES_MAX > self.failures_max:
            return (
                f"stopped, because more than ETL_FAILURES_MAX ({limits.ETL_FAILURES_MAX}) documents wait or have failed"
            )
        return f"stopped, because more than {self.failures_max} documents have failed ('{FAILURES_MAX}')"
