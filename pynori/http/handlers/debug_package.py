"""Builds the debug package: a zip file with a folder of reports for each node, which is meant to be shared.

It must contain no secret and nothing from a document. So it has no requests, and the parameters and literals of queries
are removed. An error from a script or from a task's target may quote a document. A message about a database is
therefore cut off before its *cause*, the text after the first colon, unless its source is in `_HARMLESS`.
"""

from __future__ import annotations

import asyncio
import io
import re
import zipfile
from collections.abc import Callable
from typing import Any

import msgspec

import pynori
from pynori.runtime.net.address import without_users
from pynori.runtime.time.clock import wire_time
from pynori.security.redaction import without_secrets
from pynori.server.monitor.reports import Question, Report
from pynori.server.server import Server

REMOVED = "[removed]"
# Sources of log lines and kinds of alerts whose causes are about the network and the disk.
_HARMLESS = frozenset(("backup", "cluster", "disk", "link", "quota", "raft", "rehab", "serve", "supervisor"))
_QUOTED = re.compile(r"""'(?:[^'\\]|\\.)*(?:'|\\?$)|"(?:[^"\\]|\\.)*(?:"|\\?$)|`[^`]*(?:`|$)""", re.DOTALL)
# After any other slash the rest goes too, because a regular expression of JavaScript may hold quotes.
_LITERAL = re.compile(rf"{_QUOTED.pattern}|//[^\n]*|/\*.*?(?:\*/|$)|/.*|(?<![\w$])\d[\w.]*", re.DOTALL)
# In a message, an id is not escaped. So this takes all from the first quote to the last one, and leaves apostrophes.
_NAMED = re.compile(r"""(?<!\w)['"`](?:.*['"`](?!\w)|.*)""", re.DOTALL)
_URL_QUERY = re.compile(r"(://[^\s?]*)\?[^\s'\"]*")  # it may be a signature
_FRAME = re.compile(r'^  File "[^"]+\.(?:py|pyx)", line \d+, in [\w<>.]+$', re.MULTILINE)


async def build(server: Server, tags: list[str] | None) -> bytes:
    """Return the zip for the nodes in `tags`, or for all if None. A node that does not respond gets an error file."""
    files: dict[str, Any] = {"cluster.json": _cluster(server)}

    async def collect(tag: str) -> None:
        for question, clean in _PARTS:
            (report,) = await server.relay.ask_all(question, [tag]) or [{"Error": "it has left the cluster"}]
            if report["Error"]:
                files[f"node-{tag}/error.txt"] = report["Error"] + "\n"
                return
            if question.report == "metrics":
                files[f"node-{tag}/metrics.txt"] = report["Text"]
            else:
                files[f"node-{tag}/{question.report}.json"] = clean(report)

    await asyncio.gather(*map(collect, tags or server.relay.urls()))
    return await asyncio.to_thread(_zip_files, files)


def _cluster(server: Server) -> Report:
    state = server.state
    records = [state.records.get(name) for name in state.tables["records"]]
    return {
        "CollectedAt": wire_time(server.clock.now()), "CollectedBy": server.node_tag, "Version": pynori.__version__,
        "Topology": state.shapes.cluster_topology(server.url),
        "Shards": None if server.kv is None else server.kv.placement(), "Databases": without_secrets(records),
    }  # fmt: skip


def _without_cause(text: str) -> str:
    before, colon, _ = text.partition(": ")
    return _with_cause(before, is_of_database=True) + (f": {REMOVED}" if colon else "")


def _with_cause(text: str, is_of_database: bool) -> str:
    """Remove the users and query strings of URLs from a message, and quoted text if it is about a database."""
    text = _URL_QUERY.sub(rf"\1?{REMOVED}", without_users(text))
    return _NAMED.sub(f"'{REMOVED}'", text) if is_of_database else text


def _redact_alerts(report: Report) -> Report:
    for alert in report["Alerts"]:
        is_of_database = alert["Database"] not in (None, "*")
        is_harmless = not is_of_database or alert["Kind"] in _HARMLESS
        alert["Text"] = _with_cause(alert["Text"], is_of_database) if is_harmless else _without_cause(alert["Text"])
    return report


def _redact_logs(report: Report) -> Report:
    return report | {"Entries": [_log_line(line) for line in report["Entries"]]}


def _log_line(line: Report) -> Report:
    """Return a log line without the fields that may quote a document. Of an error, keep the type and the frames."""
    redacted = {
        name: value
        for name, value in line.items()
        if name in ("ts", "level", "src", "node", "db", "err.code") or not isinstance(value, str | list | dict)
    }
    is_harmless = line["src"] in _HARMLESS and "err" not in line
    redacted["msg"] = _with_cause(line["msg"], "db" in line) if is_harmless else _without_cause(line["msg"])
    if "err" in line:
        redacted |= {
            "err": line["err"].partition(":")[0],
            "stack": [frame.strip() for frame in _FRAME.findall(line.get("stack", ""))],
        }
    return redacted


def _slow_queries(report: Report) -> Report:
    entries = [
        entry | {"Query": _LITERAL.sub("?", entry["Query"]), "Parameters": REMOVED} for entry in report["Entries"]
    ]
    return report | {"Entries": entries}


# The reports that each node is asked for, each with the function that redacts it. `dict` only copies a report.
_PARTS: tuple[tuple[Question, Callable[[Report], Report]], ...] = (
    (Question("threads"), dict),
    (Question("alerts"), _redact_alerts),
    (Question("settings"), dict),
    (Question("raft", count=200), dict),
    (Question("history", count=3_600), dict),
    (Question("storage"), dict),
    (Question("indexes"), dict),
    (Question("slow-queries"), _slow_queries),
    (Question("logs"), _redact_logs),
    (Question("metrics"), dict),
)


def _zip_files(files: dict[str, Any]) -> bytes:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, value in sorted(files.items()):
            archive.writestr(name, value if isinstance(value, str) else msgspec.json.format(msgspec.json.encode(value)))
    return content.getvalue()
