"""Alerts, key figures and the reports for diagnosis. Each route takes `node`, the tag of the node to report on."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from pynori import limits
from pynori.errors import DatabaseDoesNotExist, InvalidArgument
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, field, json_response
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import ALL_DATABASES
from pynori.server.monitor.alerts import merged
from pynori.server.monitor.peer_history import kept_by

if TYPE_CHECKING:
    from pynori.server.monitor.relay import Relay
    from pynori.server.monitor.reports import Question, Report


async def alerts(request: Request) -> Response:
    """Return the active alerts of all nodes, with `all` also the ended ones. Tenants see those of their databases."""
    nodes, visible = await _visible_alerts(request)
    shown = [alert for alert in visible if alert["State"] == "active" or request.flag("all")]
    for alert in shown:
        alert["Database"] = None if alert["Database"] == ALL_DATABASES else alert["Database"]
    return json_response({"Alerts": shown, "Nodes": nodes})


async def dismiss(request: Request) -> Response:
    """Dismiss the alert `id` until its problem comes back. It needs an operator, or the admin of its database."""
    id = to_lower(request.required("id"))
    _, visible = await _visible_alerts(request)
    alert = next((candidate for candidate in visible if candidate["Id"] == id), None)
    if alert is None:
        return json_response({"Message": f"no node that responds has an alert with the id '{id[:40]}'"}, 404)
    if alert["Database"] in (None, ALL_DATABASES):
        request.require(Permission.OPERATOR, "dismissing an alert of a node")
    else:
        request.require(Permission.DATABASE_ADMIN, "dismissing its alerts", alert["Database"])
    request.note(alert=alert["Key"], nodes=alert["Nodes"])
    for tag in alert["Nodes"]:
        await request.server.relay.ask(tag, _question("dismiss", id=id))
    return Response(204)


async def _visible_alerts(request: Request) -> tuple[list[Report], list[Report]]:
    """The nodes that were asked, and their alerts that the caller may see."""
    nodes = await request.server.relay.ask_all(_question("alerts"), _chosen_nodes(request))
    is_operator = request.may(Permission.OPERATOR)

    def is_own(database: str | None) -> bool:
        return database is not None and (database == ALL_DATABASES or request.may(Permission.READ, database))

    visible = [alert for node in nodes for alert in node.pop("Alerts", ()) if is_operator or is_own(alert["Database"])]
    return nodes, merged(visible)


async def history(request: Request) -> Response:
    """Return the key figures of all nodes, now and over the last `seconds`, at most an hour."""
    seconds = request.number("seconds", 3_600, maximum=2**31)
    nodes = await request.server.relay.ask_all(_question("history", count=seconds), _chosen_nodes(request))
    silent = {node["Tag"] for node in nodes if node["Error"]}
    incomplete = [node for node in nodes if node.get("UptimeSeconds", 0) < seconds]
    await asyncio.gather(*(_add_kept_samples(request.server.relay, node, seconds, silent) for node in incomplete))
    return json_response({"Nodes": nodes})


async def _add_kept_samples(relay: Relay, node: Report, seconds: int, silent: set[str]) -> None:
    """Add to a node's report the samples that it cannot give itself, because it is down or has restarted since."""
    tags = relay.urls()
    keepers = [tag for tag in tags if tag not in silent and node["Tag"] in kept_by(tag, tags)]
    question = _question("kept-samples", id=node["Tag"], after=node.get("UptimeSeconds", 0), count=seconds)
    copies = [report.get("Samples", []) for report in await relay.ask_all(question, keepers)]
    if any(copies):
        node["KeptSamples"] = max(copies, key=len)


async def slow_queries(request: Request) -> Response:
    """Return the slow queries since the cursor `after`, with the time of each stage."""
    return await _report(request, "slow-queries", database=_database(request), after=_cursor(request))


async def queries(request: Request) -> Response:
    """Return the running queries of all nodes."""
    question = _question("queries", database=_database(request))
    return json_response({"Nodes": await request.server.relay.ask_all(question, _chosen_nodes(request))})


async def cancel_query(request: Request) -> Response:
    """Cancel the query with the given `id` and `indexName` on `node`."""
    id, index = request.number("id", 0), request.required("indexname")
    request.note(query=id, index=index)
    return await _report(request, "cancel-query", database=_database(request), count=id, id=index)


async def requests(request: Request) -> Response:
    """Return the requests since the cursor `after`. They are recorded for 15 seconds after each such call."""
    return await _report(request, "requests", database=_database(request), after=_cursor(request))


async def logs(request: Request) -> Response:
    """Return the recent log lines since the cursor `after`, from `level` up."""
    level = to_lower(request.text("level")) or "trace"
    if level not in log.LEVELS:
        raise InvalidArgument(f"'level' must be one of {', '.join(log.LEVELS)}, got '{level[:40]}'")
    return await _report(request, "logs", level=level, after=_cursor(request))


async def settings(request: Request) -> Response:
    """Return the effective settings, each with its origin. Secrets are hidden."""
    return await _report(request, "settings")


async def raft(request: Request) -> Response:
    """Return the state of the cluster's Raft group: term, vote, peers, elections and the last `count` entries."""
    return await _report(request, "raft", count=request.number("count", 50, maximum=limits.RAFT_LOG_ENTRIES_KEPT))


async def storage(request: Request) -> Response:
    """Return the times of syncs and checkpoints, and the journal's counters for each database."""
    return await _report(request, "storage")


async def indexes(request: Request) -> Response:
    """Return the cost of the recent batches of each index, the most expensive first."""
    return await _report(request, "indexes")


async def threads(request: Request) -> Response:
    """Return the CPU time, the state and the stack of each thread."""
    return await _report(request, "threads")


async def checklist(request: Request) -> Response:
    """Return the facts about all nodes, databases and shards that `pynori checklist` judges."""
    from pynori.server.monitor.readiness import of_cluster

    nodes = await request.server.relay.ask_all(_question("readiness"))
    return json_response({"Nodes": nodes, **of_cluster(request.server.monitor, request.server.backups)})


async def package(request: Request) -> Response:
    """Return a zip with the reports of all nodes, without secrets and without the contents of documents."""
    from pynori.http.handlers.debug_package import build

    name = f"pynori-{request.server.clock.now():%Y%m%d-%H%M%S}.zip"
    content = await build(request.server, _chosen_nodes(request))
    return Response(200, content, field("Content-Disposition", f'attachment; filename="{name}"'), b"application/zip")


async def _report(request: Request, name: str, **arguments: Any) -> Response:
    tag = (_chosen_nodes(request) or [request.server.node_tag])[0]
    return json_response({"Node": tag, **await request.server.relay.ask(tag, _question(name, **arguments))})


def _question(name: str, **arguments: Any) -> Question:
    from pynori.server.monitor.reports import Question  # imported only when a report is first asked for

    return Question(name, **arguments)


def _chosen_nodes(request: Request) -> list[str] | None:
    """Return a list with the tag that the request gives in `node`, or None if it names no node."""
    tag = request.tag_of(request.text("node"))
    return [request.server.relay.known(tag)] if tag else None


def _cursor(request: Request) -> int | None:
    return request.number("after", 0) if request.text("after") else None


def _database(request: Request) -> str | None:
    """Return the name of the database in the path, or None. The database need not be on this node."""
    if request.database_name and not request.server.monitor.group_id(request.database_name):
        raise DatabaseDoesNotExist(request.database_name)
    return request.database_name or None
