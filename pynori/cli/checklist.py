"""`pynori checklist`: go through the production checklist against a running cluster."""

from __future__ import annotations

import os
from collections import Counter
from pathlib import Path
from typing import Any

import click

from pynori.api.options import Options
from pynori.cli import exit_codes
from pynori.cli.checklist_items import ITEMS, METRICS, MISSING, STATUSES, Evidence, Prometheus
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, show
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, with_query
from pynori.client.tls import tls_without_token
from pynori.errors import PynoriError


@click.command
@URL
@click.option("--prometheus", metavar="URL", help="Also ask this Prometheus for its series and alert rules.")
@click.option(
    "--drill-record",
    type=click.Path(dir_okay=False, path_type=Path),
    help="The record that `pynori drill` has written.  [default: ~/.local/state/pynori/last-drill.json]",
)
@AS_JSON
def command(url: str, prometheus: str | None, drill_record: Path | None, as_json: bool) -> None:
    """Check a running cluster against the production checklist.

    Each item is done, missing or cannot tell, with what was looked at. The exit code is 7 if one is missing.
    """
    with server_at(url) as client:
        facts = client.get_json("/admin/monitoring/checklist")
    state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state")
    evidence = Evidence(
        facts, ask_prometheus(prometheus) if prometheus else None, drill_record or state / "pynori/last-drill.json"
    )
    results = []
    for section, name, title, check in ITEMS:
        status, looked_at = check(evidence)
        results.append({"section": section, "name": name, "title": title, "status": status, "looked_at": looked_at})
    counts = Counter(result["status"] for result in results)
    if as_json:
        print_json(items=results)
    else:
        _show(results)
        show(", ".join(f"{counts[status]} {status}" for status in STATUSES))
    if counts[MISSING]:
        end(exit_codes.PROBLEMS_FOUND, "the cluster is not ready for production")


def _show(results: list[dict[str, Any]]) -> None:
    for section in dict.fromkeys(result["section"] for result in results):
        show(section)
        for result in results:
            if result["section"] == section:
                show(f"  {result['status']:12} {result['title']}", f"  {'':12} {result['looked_at']}")
        show("")


def ask_prometheus(url: str) -> Prometheus:
    try:
        with HttpClient(url) as client:
            client.tls = tls_without_token(Options()) if client.is_secure else None
            instances = {}
            for name in METRICS:
                response = client.get_json(with_query("/api/v1/query", query=f"count by (instance) ({name})"))
                instances[name] = len(response["data"]["result"])
            groups = client.get_json("/api/v1/rules?type=alert")["data"]["groups"]
            return Prometheus(instances, {rule["name"]: rule["query"] for group in groups for rule in group["rules"]})
    except (ServerNotReachable, RequestFailed, PynoriError) as error:
        return Prometheus(error=f"Prometheus at {url} cannot be asked: {error}")
    except ValueError, KeyError, TypeError:
        return Prometheus(error=f"{url} does not respond like Prometheus")
