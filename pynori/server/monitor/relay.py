"""Fetches a report from any node of the cluster, so that a client needs to reach only one. It needs no majority.

A `Question` names one of the reports in `reports.py`. This node answers it directly if it is the one asked, and
otherwise sends it to that node over a channel.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from pynori import limits
from pynori.cluster.model import topology
from pynori.cluster.state.questions import ask_node, serve_question
from pynori.errors import InvalidArgument, NodesNotReachable, PynoriError
from pynori.runtime.net.channel import Channel
from pynori.runtime.net.sockets import only_nodes
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.monitor.peer_history import kept_by
from pynori.server.monitor.service import Monitor

if TYPE_CHECKING:
    from pynori.server.monitor.reports import Question, Report

OPERATION = "monitor"


class Relay:
    def __init__(self, monitor: Monitor, tasks: Tasks) -> None:
        self._monitor = monitor
        self._state = monitor.state
        self._tasks = tasks

    def urls(self) -> dict[str, str]:
        """Return the URLs of all nodes, by tag."""
        return topology.urls(self._state.topology) | {self._state.node_tag: self._state.url}

    def known(self, tag: str) -> str:
        """Return a node's tag as the cluster spells it. Raises InvalidArgument if there is no such node."""
        if tag.upper() not in self.urls():
            names = ", ".join(map(self._state.naming.names.name_of, self.urls()))
            raise InvalidArgument(f"'node' must be one of {names}, got '{tag[:40]}'")
        return tag.upper()

    async def ask(self, tag: str, question: Question) -> Report:
        """Return one node's report. Raises NodesNotReachable for another node, or the report's error on this one."""
        from pynori.server.monitor.reports import report

        if tag == self._state.node_tag:
            return await report(self._monitor, question)
        hello = self._state.driver.transport.hello() | {"question": msgspec.to_builtins(question)}
        try:
            async with asyncio.timeout(limits.MONITOR_RELAY_MS / 1_000):
                response = await ask_node(self.urls().get(tag, ""), OPERATION, hello, only_nodes(self._state.tls))
        except PynoriError as error:
            response = {"Error": error.message}
        except TimeoutError:
            response = {"Error": f"no response within {limits.MONITOR_RELAY_MS / 1_000:g} s"}
        if "Error" in response:
            raise NodesNotReachable(f"node {tag} gave no report: {response['Error']}")
        return response

    async def ask_all(self, question: Question, tags: list[str] | None = None) -> list[Report]:
        """The report of each node with `Tag`, `Url` and `Error`. A node with an error has only these."""

        async def ask_one(tag: str, url: str) -> Report:
            try:
                return {"Tag": tag, "Url": url, "Error": None, **await self.ask(tag, question)}
            except PynoriError as error:
                return {"Tag": tag, "Url": url, "Error": error.message}

        urls = {tag: url for tag, url in self.urls().items() if tags is None or tag in tags}
        return await asyncio.gather(*(ask_one(tag, url) for tag, url in urls.items()))

    async def copy_histories(self) -> None:
        """Copy other nodes' new samples every MONITOR_PEER_COPY_MS, until cancelled. The process's owner starts it."""
        while True:
            await asyncio.sleep(limits.MONITOR_PEER_COPY_MS / 1_000)
            tags = kept_by(self._state.node_tag, self.urls())
            self._monitor.peer_history.keep_only(tags)
            await asyncio.gather(*map(self._copy_history, tags))

    async def _copy_history(self, tag: str) -> None:
        """Copy the new samples of a node. If it gives none, its earlier ones stay."""
        from pynori.server.monitor.reports import Question

        copies = self._monitor.peer_history
        question = Question("history", count=copies.missing_seconds(tag), is_brief=True)
        with contextlib.suppress(PynoriError, msgspec.ValidationError):
            copies.add(tag, await self.ask(tag, question))

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node asks for a report.

        Raises Forbidden for a node of another cluster, and InvalidArgument for an unknown or malformed question.
        """
        from pynori.server.monitor.reports import REPORTS, Question, report

        self._state.driver.transport.check(hello)
        try:
            question = msgspec.convert(hello.get("question"), Question)
        except msgspec.ValidationError as error:
            raise InvalidArgument(f"the question of another node is invalid: {error}") from None
        if question.report not in REPORTS:
            raise InvalidArgument(f"this version has no report '{question.report[:40]}'")
        handler = partial(report, self._monitor, question)
        return serve_question(handler, self._tasks, "report for another node", error_field="Error")
