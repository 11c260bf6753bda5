"""Keeps the tombstones that an instance will have to send if it takes over an external replication.

Only the responsible instance runs such a task, but any other may have to continue it. Those others must not purge a
tombstone that the target has not received.

The responsible instance therefore notes its change vector and its last etag from time to time. When the target has
accepted that etag, the instance publishes the vector as the task's status. Each other instance looks up its own entry
in that vector, which is the etag up to which the target has its writes, and keeps all later tombstones.

For example, node A runs the task and publishes the vector `A:90, B:40`. The target then has all writes of B up to its
etag 40. So B may purge its tombstones up to that etag, and keeps the later ones.
"""

from __future__ import annotations

import asyncio

from pynori import limits
from pynori.cluster.model.records import Record, group_id, instances
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.shared_entry import etag_covered_by
from pynori.parts.part import Part
from pynori.replication.outgoing import OutgoingLink
from pynori.replication.replication import Replication
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.tasks.external_replication import replication_tasks
from pynori.server.tasks.responsible import responsible_node
from pynori.server.tasks.statuses import TaskKey, publish_status, read_status

OWNER = "external replication of other instances"  # The name under which tombstones are held.


class ReplicationStandby(Part):
    """Publishes the progress of this instance's external replications, and holds tombstones for the others.

    Its timer runs only while the database has both other instances and such a task.
    """

    def __init__(self, database: Database, record: Record, state: ClusterState, replication: Replication) -> None:
        self._database = database
        self._group = group_id(record)
        self._state = state
        self._replication = replication
        self._task_ids_elsewhere: list[int] = []  # the tasks that this instance does not do
        self._noted: dict[OutgoingLink, tuple[str, int]] = {}  # the vector and the etag that each link has to reach
        self._tasks = Tasks()
        self._running: asyncio.Task[None] | None = None

    def follow(self, record: Record) -> None:
        ids = [task.id for task in replication_tasks(record)]
        self._task_ids_elsewhere = [id for id in ids if responsible_node(record, id) != self._state.node_tag]
        self._hold_tombstones()
        if ids and len(instances(record)) > 1:
            self._running = self._running or self._tasks.start(f"standby of {self._database.name}", self._run())
        elif self._running is not None:
            self._running.cancel()
            self._running = None

    async def close(self) -> None:
        await self._tasks.cancel()

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(limits.REPLICATION_STATUS_MS / 1_000)
            self._hold_tombstones()
            await self._publish()

    def _hold_tombstones(self) -> None:
        """Keep the tombstones that the target of some other instance's task may not have received."""
        database = self._database
        if etags := [etag_covered_by(database, self._published_vector(id)) for id in self._task_ids_elsewhere]:
            database.tombstones.hold(OWNER, min(etags))
        else:
            database.tombstones.release(OWNER)

    async def _publish(self) -> None:
        """For each link that has reached its noted etag, publish the noted vector and note the present one."""
        # The vector is read first, so that the etag covers every write that it counts (rule R7 of replication).
        present = self._database.change_vector, self._database.last_etag
        links = [link for link in self._replication.outgoing if not link.destination.is_within_cluster]
        self._noted = {link: self._noted.get(link, present) for link in links}
        for link in links:
            vector, etag = self._noted[link]
            id = link.destination.task_id
            # A delayed link reaches no complete position while writes go on.
            reached_etag = link.accepted if link.destination.delay_ms else link.complete
            if reached_etag >= etag:
                self._noted[link] = present
                if vector != self._published_vector(id):
                    key = TaskKey(self._database.name, self._group, id)
                    await publish_status(self._state, key, {"delivered": vector})

    def _published_vector(self, task_id: int) -> str:
        return str(read_status(self._state, self._database.name, task_id).get("delivered", ""))
