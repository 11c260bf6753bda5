"""Names the parts of RavenDB's HTTP API that Pynori lacks, so that an error can say which feature is missing.

The table is consulted only for a request that has no route. It lists prefixes of paths, and the longest matching one
wins. `~` stands for `/databases/{db}`.
"""

from __future__ import annotations

import re

from pynori.errors import RouteNotFound
from pynori.letters import to_lower

# By feature: what to use instead, and its paths.
FEATURES: dict[str, tuple[str, str]] = {
    "ETL to Elasticsearch and Snowflake": ("", "~/admin/etl/elasticsearch ~/admin/etl/snowflake"),
    "ETL performance statistics": ("/etl/stats or /metrics", "~/etl /admin/etl"),
    "connection tests of ETL": (
        "the test of a script", "~/admin/etl/sql/test-connection ~/admin/etl/queue/kafka ~/admin/etl/queue/rabbitmq",
    ),
    "queue sinks (Kafka, RabbitMQ)": ("", "~/admin/queue-sink ~/queue-sink"),
    "performance reports of CDC sinks": ("/databases/{db}/etl/stats", "~/cdc-sink"),
    "AI agents and GenAI tasks": ("", "~/admin/ai ~/ai /admin/ai /assistant"),
    "sharding by prefix, choosing orchestrators, and deleting shards": (
        "ids with '$', and /admin/resharding/merge",
        "~/admin/sharding ~/timeseries/ranges /admin/databases/orchestrator /admin/databases/shard /admin/resharding",
    ),
    "pull replication (hubs and sinks)": (
        "an external replication task",
        "~/admin/tasks/pull-replication ~/admin/tasks/sink-pull-replication ~/admin/pull-replication "
        "~/tasks/pull-replication",
    ),
    "replication or ETL from a RavenDB server": ("a dump", "/info/remote-task/topology"),
    "server-wide external replication": (
        "a task in each database", "/admin/configuration/server-wide/external-replication",
    ),
    "server-wide connection strings": (
        "a connection string in each database", "/admin/configuration/server-wide/connection-strings",
    ),
    "the older requests for server-wide backups": (
        "/admin/configuration/server-wide/tasks", "/admin/configuration/server-wide/backup",
    ),
    "unused database ids": ("", "/admin/databases/unused-ids ~/admin/validate-unused-ids"),
    "remote attachments": ("", "~/admin/attachments/remote"),
    "the PostgreSQL protocol": ("", "~/admin/integrations/postgresql"),
    "the adoption of orphaned revisions": ("", "~/admin/revisions/orphaned"),
    "revision statistics by collection": ("/revisions/count", "~/revisions/collections ~/revisions/size"),
    "transaction recording and replay": ("", "~/admin/transactions ~/transactions"),
    "replication performance statistics": (
        "/replication/active-connections or /metrics", "~/replication/performance ~/replication/progress",
    ),
    "migration from other servers": (
        "a dump or `pynori import`",
        "/admin/migrate ~/admin/smuggler ~/admin/sql-migration ~/migrate",
    ),
    "Traffic Watch": ("pynori diagnose requests", "/admin/traffic-watch"),
    "SNMP and RavenDB's monitoring endpoints": (
        "/metrics", "/monitoring /admin/monitoring/v1 /admin/metrics /admin/stats ~/metrics",
    ),
    "RavenDB's debug endpoints": ("/health or /metrics", "/admin/debug /debug ~/admin/debug ~/debug"),
    "the generation of C# code": (
        "", "~/indexes/c-sharp-index-definition ~/indexes/source ~/indexes/auto/convert ~/docs/class",
    ),
    "the requests of RavenDB's Studio": (
        "Pynori's Studio at /studio",
        "~/studio ~/studio-tasks ~/admin/studio-tasks /studio-tasks /admin/studio-tasks /configuration/studio "
        "~/configuration/studio /admin/configuration/studio ~/admin/configuration/studio /admin/configuration/settings "
        "~/admin/configuration/settings ~/notification-center /server/notification-center /cluster-dashboard",
    ),
    "the setup wizard": ("settings", "/setup"),
    "licence management": ("", "/license /admin/license"),
    "two-factor authentication": ("", "/authentication/2fa /admin/certificates/2fa"),
    "Let's Encrypt": ("a certificate file", "/admin/certificates/letsencrypt"),
}  # fmt: skip
_BY_PATH = {path: feature for feature, (_, paths) in FEATURES.items() for path in paths.split()}
_DATABASE = re.compile("^/databases/[^/]+(?=/)")
_SEGMENTS_MAX = max(path.count("/") for path in _BY_PATH) + 1


def not_supported(feature: str) -> str:
    """The sentence that refuses a feature of the table."""
    instead, _ = FEATURES[feature]
    return f"Pynori does not support {feature}" + (f". Use {instead} instead." if instead else "")


def no_route(method: str, path: str) -> RouteNotFound:
    """The error for a request without a route. No client retries it."""
    segments = _DATABASE.sub("~", to_lower(path)).split("/", _SEGMENTS_MAX)
    for count in range(len(segments), 0, -1):
        if feature := _BY_PATH.get("/".join(segments[:count])):
            return RouteNotFound(f"{method} {path}: {not_supported(feature)}")
    return no_handler(method, path)


def no_handler(method: str, path: str) -> RouteNotFound:
    return RouteNotFound(f"There is no handler for path: {method} {path}")
