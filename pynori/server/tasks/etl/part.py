"""The ETL tasks of one open database: creates their pipelines, hands them to the task runner, and reports on them."""

from __future__ import annotations

from typing import Any

from pynori import limits
from pynori.cluster.model.records import Record
from pynori.parts.part import Part
from pynori.parts.runner import Task, TaskRunner
from pynori.runtime.reporting.problems import Problem
from pynori.server.base.operations import Operation
from pynori.server.tasks.etl.kinds import etl_tasks
from pynori.server.tasks.etl.pipeline import Pipeline, Site


class DatabaseEtl(Part):
    def __init__(self, site: Site, runner: TaskRunner) -> None:
        self.site = site
        self._runner = runner
        self._pipelines = site.pipelines
        self.verifications: dict[str, int] = {}  # the ids of the running operations, by the name of their task
        self.latest_verifications: dict[int, Operation] = {}  # running or ended, by the first id of their task

    def follow(self, record: Record) -> None:
        """Make the pipelines match a new database record. One whose definition is unchanged goes on undisturbed."""
        wanted = {
            pipeline.key: pipeline
            for kind, task in etl_tasks(record)
            for pipeline in kind.pipelines(self.site, task.stored, kind.connection_string(record, task.stored))
        }
        for key, existing in self._pipelines.items():
            if key in wanted and wanted[key].definition == existing.definition:
                wanted[key] = existing
            else:
                existing.end(is_removed=key not in wanted)
        for key, pipeline in wanted.items():
            if pipeline is not self._pipelines.get(key):
                pipeline.begin()
        self._pipelines.clear()
        self._pipelines.update(wanted)
        for first_id in self.latest_verifications.keys() - {pipeline.first_id for pipeline in wanted.values()}:
            del self.latest_verifications[first_id]

        tasks: list[Task] = [pipeline for pipeline in wanted.values() if pipeline.is_enabled]
        if wanted:
            tasks.append(_BacklogMeasurement(self))
        self._runner.assign(self, tasks)

    def pipelines(self) -> list[Pipeline]:
        return list(self._pipelines.values())

    def own(self) -> list[Pipeline]:
        """Return the pipelines that this node is responsible for, enabled or not."""
        return [pipeline for pipeline in self._pipelines.values() if self._runner.host.is_responsible(pipeline)]

    def problems(self) -> list[Problem]:
        running = (task for task in self._runner.tasks() if isinstance(task, Pipeline))
        return [problem for pipeline in running for problem in pipeline.problems()]

    def statistics(self, pipeline: Pipeline) -> dict[str, Any]:
        """Return what `/etl/stats` shows of a pipeline."""
        progress = pipeline.stored()
        state, error = self._runner.status_of(pipeline.key) or ("NotOnThisNode", None)
        if not pipeline.is_enabled:
            state = "Disabled"
        elif pipeline.is_stopped(progress):
            state = "Stopped"
        return {
            "State": state,
            "Error": error,
            "LoadSuccesses": progress.loaded,
            "LastSuccessTime": progress.succeeded_at,
            "TransformationErrors": sum(failure.step == "Transformation" for failure in progress.failures),
            "LoadErrors": sum(failure.step == "Load" for failure in progress.failures),
            "FailedDocuments": [failure.describe() for failure in progress.failures],
            **pipeline.backlog(),
        }

    async def close(self) -> None:
        for pipeline in self._pipelines.values():
            pipeline.end(is_removed=False)
        self._pipelines.clear()


class _BacklogMeasurement(Task):
    """Measures the backlog of all pipelines periodically, on every instance and also without a majority."""

    key = "etl/backlog"
    title = "measuring the backlog of ETL tasks"
    interval_ms = limits.ETL_TEND_INTERVAL_MS
    is_local = True
    needs_majority = False

    def __init__(self, part: DatabaseEtl) -> None:
        self._part = part

    async def run(self) -> None:
        for pipeline in self._part.pipelines():
            await pipeline.measure_backlog()
