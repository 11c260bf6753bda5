"""The ETL tasks of one open database: it makes their pipelines, hands them to the runner, and reports on them."""

from __future__ import annotations

from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.model.records import Record
from pynori.parts.part import Part
from pynori.parts.runner import Task, TaskRunner
from pynori.runtime.problems import Problem
from pynori.server.tasks.etl.kinds import etl_tasks
from pynori.server.tasks.etl.pipeline import Pipeline, Site


class DatabaseEtl(Part):
    def __init__(self, site: Site, runner: TaskRunner) -> None:
        self.site = site
        self._runner = runner
        self._pipelines: dict[str, Pipeline] = {}  # by key
        self.verifications: dict[str, int] = {}  # the ids of the running operations, by the name of their task

    def follow(self, record: Record) -> None:
        tasks, before = etl_tasks(record), self._pipelines
        made = (kind.code.pipelines(kind, self.site, task, kind.string(record, task)) for kind, task in tasks)
        now = {each.key: each for pipelines in made for each in pipelines}
        for key, earlier in before.items():
            if key in now and now[key].definition == earlier.definition:
                now[key] = earlier
            else:
                earlier.end(is_removed=key not in now)
        for key, each in now.items():
            if each is not before.get(key):
                each.begin()
        self._pipelines = now
        enabled: list[Task] = [each for each in now.values() if each.is_enabled]
        self._runner.assign(self, [*enabled, _Tending(self)] if now else [])

    def pipelines(self) -> list[Pipeline]:
        return list(self._pipelines.values())

    def own(self) -> list[Pipeline]:
        """Those that this node is responsible for, enabled or not."""
        return [each for each in self._pipelines.values() if self._runner.host.is_responsible(each)]

    def problems(self) -> list[Problem]:
        running = (each for each in self._runner.tasks() if isinstance(each, Pipeline))
        return [problem for each in running for problem in each.problems()]

    def statistics(self, pipeline: Pipeline) -> dict[str, Any]:
        progress = pipeline.stored()
        state, error = self._runner.status_of(pipeline.key) or ("NotOnThisNode", None)
        is_stopped = pipeline.is_stopped(progress)
        return {
            "State": "Disabled" if not pipeline.is_enabled else "Stopped" if is_stopped else state,
            "Error": error,
            "LoadSuccesses": progress.loaded,
            "LastSuccessTime": progress.succeeded_at,
            "TransformationErrors": sum(each.step == "Transformation" for each in progress.failures),
            "LoadErrors": sum(each.step == "Load" for each in progress.failures),
            "FailedDocuments": [
                {name: value for name, value in msgspec.to_builtins(each).items() if name != "Origin"}
                for each in progress.failures
            ],
            **pipeline.backlog(),
        }

    async def close(self) -> None:
        for each in self._pipelines.values():
            each.end(is_removed=False)
        self._pipelines = {}


class _Tending(Task):
    key, title = "etl/backlog", "measuring the backlog of ETL tasks"
    interval_ms = limits.ETL_TEND_INTERVAL_MS
    is_local, needs_majority = True, False

    def __init__(self, part: DatabaseEtl) -> None:
        self._part = part

    async def run(self) -> None:
        for each in self._part.pipelines():
            await each.tend()
