"""Validates a database's record, or a part of one, as a client sends it.

Each `checked_*` function returns the value as it is to be stored, or raises InvalidArgument. Features of RavenDB that
this server lacks are refused, so that no application relies on them in vain.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.model.records import DEFAULTS, NULLABLE, RESTORED_AT, RESTORING_ON, Record
from pynori.cluster.model.strong import normalize_setting
from pynori.cluster.state.client_configuration import is_separator
from pynori.documents import collection_operations
from pynori.documents.time_rules import TIME_RULES
from pynori.errors import InvalidArgument, OperationFailed
from pynori.indexes.settings import check_database_settings
from pynori.indexes.tables import checked_tables
from pynori.letters import to_lower
from pynori.parts.catalog import checked_catalog
from pynori.parts.compression import checked_compression
from pynori.parts.expiration import checked_configuration
from pynori.parts.revisions import REVISION_FIELDS
from pynori.parts.schemas import checked_schemas
from pynori.parts.series_policies import checked_series
from pynori.server.base.bodies import (
    NAMED_OBJECTS,
    NAMED_TEXTS,
    NUMBER,
    OBJECT,
    OBJECTS,
    SWITCH,
    TEXT,
    TEXTS,
    not_supported,
    typed,
)
from pynori.server.parts.tenants.settings import check_limits
from pynori.sharding.balancing import checked_balancing

# The record's lists of tasks that this server does not support, each with the name of the feature.
MISSING_TASKS = {
    **dict.fromkeys(("SinkPullReplications", "HubPullReplications"), "pull replication"),
    "ElasticSearchEtls": "ETL to Elasticsearch",
    "SnowflakeEtls": "ETL to Snowflake",
    "QueueSinks": "sinks",
    "EmbeddingsGenerations": "tasks that generate embeddings",
    "GenAis": "GenAI tasks",
}
# Settings that this server does not support: the values that would enable the feature, and the feature's name.
MISSING_SETTINGS = {
    "indexing.auto.archiveddataprocessingbehavior": (
        ("includearchived", "archivedonly"),
        "archived documents in automatic indexes",
    ),
    "indexing.static.requireadmintodeployjavascriptindexes": (("true",), "JavaScript indexes from admins only"),
}
RECORD_TYPES = {
    **dict.fromkeys(("Disabled", "Encrypted"), SWITCH),
    **dict.fromkeys(("EtagForBackup", "TruncatedClusterTransactionCommandsCount"), NUMBER),
    **dict.fromkeys(("DatabaseState", "LockMode"), TEXT),
    **dict.fromkeys(("Topology", "Settings", "ConflictSolverConfig", "DocumentsCompression", *NULLABLE), OBJECT),
    **dict.fromkeys(("Sorters", "Analyzers"), NAMED_OBJECTS),
    **{field: NAMED_OBJECTS for field in DEFAULTS if field.endswith("ConnectionStrings")},
    **dict.fromkeys(MISSING_TASKS, OBJECTS),
    "DeletionInProgress": NAMED_TEXTS,
    "UnusedDatabaseIds": TEXTS,
}


def checked_record(given: Mapping[str, Any]) -> Record:
    """Validate the record of a new database, except for its tasks. A bad index raises CompilationError."""
    own_fields = (RESTORING_ON, RESTORED_AT, collection_operations.FIELD)  # Only the server sets them.
    record = _typed_record({field: value for field, value in given.items() if field not in own_fields})
    _refuse_missing_features(record)
    check_separator(record.get("Client") or {})
    if record.get("SchemaValidation") is not None:
        record["SchemaValidation"] = checked_schemas(record["SchemaValidation"])
    if (catalog := typed(record, Catalog=OBJECT).get("Catalog")) is not None:
        record["Catalog"] = checked_catalog(catalog)
    misspelt = typed(record, DocumentCompression=OBJECT).get("DocumentCompression")  # by the official Python client
    if compression := record.get("DocumentsCompression") or misspelt:
        record["DocumentsCompression"] = checked_compression(compression)
    return {**record, "RollingIndexes": {}, **checked_tables(record)}


def why_failed(stored: Record, error: Exception) -> str:
    """Explain an unexpected error in using a stored record: name an invalid field if it has one, else the error."""
    try:
        _typed_record(stored)
    except InvalidArgument as wrong:
        return wrong.message
    return f"{type(error).__name__}: {error}"


def _typed_record(given: Mapping[str, Any]) -> Record:
    """Return a record whose fields have been validated, each by itself. Raises InvalidArgument."""
    record = typed(given, **RECORD_TYPES)
    for field, validate in (
        ("Topology", checked_topology),
        ("Settings", checked_settings),
        ("Client", checked_client),
        ("TimeSeries", checked_series),
        ("ConflictSolverConfig", checked_conflict_rules),
        *REVISION_FIELDS.items(),
    ):
        if record.get(field):
            record[field] = validate(record[field])
    for rule in TIME_RULES:
        if record.get(rule.record_field) is not None:
            record[rule.record_field] = checked_configuration(rule, record[rule.record_field])
    for connection_string in (record.get("RavenConnectionStrings") or {}).values():
        checked_connection_string(connection_string)
    for field in ("Sorters", "Analyzers"):
        for name, definition in (record.get(field) or {}).items():
            if not typed(definition, Name=TEXT, Code=TEXT).get("Code"):
                raise InvalidArgument(f"'{name[:60]}' in '{field}' must have a 'Code'")
    return record


def _refuse_missing_features(record: Record) -> None:
    for field, feature in MISSING_TASKS.items():
        if any(map(_is_enabled, record.get(field) or ())):
            raise not_supported(field, feature)
    refuse_missing_settings(record.get("Settings") or {}, {})


def refuse_missing_settings(settings: Mapping[str, str | None], stored: Mapping[str, str | None]) -> None:
    """Refuse a setting that asks for what the server would not do, unless the database has that value already."""
    for name, value in settings.items():
        values, feature = MISSING_SETTINGS.get(name.lower(), ((), ""))
        if to_lower(str(value).strip()) in values and stored.get(name) != value:
            raise not_supported(name, feature)


def _is_enabled(configuration: Mapping[str, Any] | None) -> bool:
    return configuration is not None and not typed(configuration, Disabled=SWITCH).get("Disabled")


def checked_topology(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the types of a topology's fields that say how the cluster may change the database's nodes."""
    return typed(
        given, DynamicNodesDistribution=SWITCH, ReplicationFactor=NUMBER, PredefinedMentors=NAMED_TEXTS,
        DemotionReasons=NAMED_TEXTS, PromotablesStatus=NAMED_TEXTS,
    )  # fmt: skip


def checked_settings(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the settings of a database, and return them with numbers and booleans converted to strings."""
    for name, value in given.items():
        if isinstance(value, dict | list):
            raise InvalidArgument(f"the setting '{name[:100]}' must be a string, a number, true or false")
    settings = {name: None if value is None else str(value) for name, value in given.items()}
    check_database_settings(settings)
    check_limits(settings)
    checked_balancing(settings)
    return normalize_setting(settings)


def checked_client(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the configuration that clients fetch. One that they cannot parse would stop them all."""
    client = typed(
        given, Disabled=SWITCH, Etag=NUMBER, MaxNumberOfRequestsPerSession=NUMBER, LoadBalancerContextSeed=NUMBER,
        IdentityPartsSeparator=TEXT,
    )  # fmt: skip
    for field, choices in (
        ("ReadBalanceBehavior", ("None", "RoundRobin", "FastestNode")),
        ("LoadBalanceBehavior", ("None", "UseSessionContext")),
    ):
        if client.get(field) not in (None, *choices, *range(len(choices))):
            raise InvalidArgument(f"'{field}' must be one of {', '.join(choices)}")
    return client


def check_separator(client: Mapping[str, Any]) -> None:
    """Refuse a new client configuration whose separator cannot be used. Raises OperationFailed for `|`, as RavenDB."""
    separator = client.get("IdentityPartsSeparator")
    if separator == "|":
        raise OperationFailed("Cannot set identity parts separator to '|'.")
    if separator is not None and not is_separator(separator):
        raise InvalidArgument(
            f"'IdentityPartsSeparator' must be one character up to U+FFFF that is not a control character, "
            f"got {separator[:20]!a}"
        )


def checked_conflict_rules(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the types in the rules that resolve conflicts, without compiling their scripts."""
    rules = typed(given, ResolveByCollection=NAMED_OBJECTS, ResolveToLatest=SWITCH, AuthoritativeNode=TEXT)
    for resolver in (rules.get("ResolveByCollection") or {}).values():
        typed(resolver, Script=TEXT)
    return rules


def checked_connection_string(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate a connection string of the type Raven."""
    return typed(given, Name=TEXT, Database=TEXT, TopologyDiscoveryUrls=TEXTS)
