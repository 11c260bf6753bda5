"""Gives each route of a database the rule by which it serves a strong one. A route that is not listed has a barrier."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Final

from pynori.http.core.access import Permission
from pynori.http.core.request import Route, StrongRule
from pynori.http.strong import rotation, rules, shards, value_reads

_DATABASE_PATH: Final = "/databases/{db}"
# The routes under these paths do not wait for the deletion of expired documents. They keep their rules.
_WITHOUT_DOCUMENTS: Final = (
    "/bulk_docs/outcome",
    "/catalog",
    "/collections/operations/unfinished",
    "/hilo",
    "/indexes",
    "/stats",
)

# These are about one node, or are needed to repair a database, so they work in a minority. So do all routes that do not
# load their database.
LOCAL: Final = frozenset(
    {
        "POST /admin/checkpoint",
        "PUT /admin/configuration/settings",
        "POST /admin/indexes/start",
        "POST /admin/indexes/stop",
        "PUT /admin/journals",
        "GET /admin/record",
        "POST /bulk_docs/stage",
        "GET /changes",
        "GET /configuration/client",
        "POST /debug/queries/kill",
        "GET /debug/queries/running",
        "GET /debug/storage/report",
        "GET /etl/stats",
        "GET /healthcheck",
        "GET /indexes/performance",
        "GET /indexes/progress",
        "GET /indexes/status",
        "GET /info/tcp",
        "POST /operations/kill",
        "GET /operations/next-operation-id",
        "GET /operations/state",
        "POST /queries/snapshots/query",  # Its snapshots were taken after a barrier.
        "POST /queries/snapshots/release",
        "GET /replication/active-connections",
        "GET /subscriptions/worker",
    }
)

RULES: Final[dict[str, StrongRule]] = {
    "POST /bulk_docs": rules.save,
    "DELETE /docs": rules.save,
    "PUT /docs": rules.save,
    "DELETE /attachments": rules.write,
    "DELETE /attachments/bulk": rules.write,
    "POST /bulk_docs/edit": rules.write,
    "POST /bulk_docs/upsert": rules.write,
    "POST /counters": rules.write,
    "PATCH /docs": rules.write,
    "PUT /hilo/return": rules.write,
    "PATCH /json-patch": rules.write,
    "POST /timeseries": rules.write,
    "GET /hilo/next": rules.write_repeatably,
    "POST /bulk_docs/precedence": rules.write_repeatably,
    "DELETE /bulk_docs/precedence": rules.end_precedence,
    "PUT /attachments": rules.write_here,
    "POST /bulk_docs/outcome": rules.write_here,
    "POST /bulk_insert": rules.write_here,
    "DELETE /cmpxchg": rules.write_here,
    "PUT /cmpxchg": rules.write_here,
    "DELETE /queries": rules.write_here,
    "PATCH /queries": rules.write_here,
    "GET /docs": value_reads.read,
    "POST /docs": value_reads.read,
    "GET /queries": value_reads.read,
    "POST /queries": value_reads.read,
    "GET /streams/queries": value_reads.read,
    "POST /streams/queries": value_reads.read,
    "POST /admin/backup/stream": rules.read_with_state,
    "GET /debug/identities": rules.read_with_state,
    "GET /export": rules.read_with_state,
    "POST /smuggler/export": rules.read_with_state,
    "GET /subscriptions": rules.read_with_state,
    "GET /subscriptions/state": rules.read_with_state,
    "GET /task": rules.read_with_state,
    "GET /stats": rules.report,
    "GET /stats/detailed": rules.report_with_state,
    "GET /stats/essential": rules.report,
    "GET /indexes/stats": rules.report,
    "GET /indexes/errors": rules.report,
}


def with_strong_rule(route: Route) -> Route:
    """Return a route with its rule, if it needs one."""
    path = route.path.removeprefix(_DATABASE_PATH)
    key = f"{route.method} {path}"
    if not route.path.startswith(_DATABASE_PATH) or not route.loads:
        return route
    is_read = route.method == "GET" or route.permission <= Permission.READ
    rule = rules.local if key in LOCAL else RULES.get(key, rules.read if is_read else rules.change)
    if path.startswith(rotation.PATHS):
        rule = partial(rotation.serve, rule)
    if rule is rules.local:
        return route
    meets_documents = not path.startswith(_WITHOUT_DOCUMENTS) and RULES.get(key) is not rules.end_precedence
    settles_expiry = meets_documents and route.permission < Permission.DATABASE_ADMIN
    return replace(route, strong=partial(shards.serve, rule), settles_expiry=settles_expiry)
