"""The page of settings and limits, `docs/settings.md`, from the tables that the server itself reads.

    python -m pynori.config > docs/settings.md

A limit whose name stands in an error is a row of LIMITS, so that whoever reads the error finds what to do.
"""

from __future__ import annotations

import re
import textwrap
from typing import NamedTuple

from pynori import limits
from pynori.config.options import OPTIONS
from pynori.config.sources import SEARCHED_FILES, variable_of

HEAD = """\
# Settings

This page is generated from the tables of settings and limits (`python -m pynori.config > docs/settings.md`).

A setting takes its value from the first of these that has one: the command line, the environment, the settings file,
the default. Names are case-insensitive. `pynori options` prints the same list.

- **Command line**: `--NAME VALUE` or `--NAME=VALUE`. A switch alone, such as `--sample`, is true.
- **Environment**: the variable of the setting. `RAVEN_` with RavenDB's name works too, such as `RAVEN_ServerUrl`.
- **Settings file**: JSON, TOML or YAML, with names as keys. `{"ServerUrl": {"Tcp": "..."}}` is the same as
  `{"ServerUrl.Tcp": "..."}`. `--settings FILE` or `PYNORI_SETTINGS` names the file; `PYNORI_SETTINGS` may also hold
  the JSON itself. If neither is given, the server uses the first of these that exists:
  %s.
  The file is UTF-8 or UTF-16. JSON may have comments and trailing commas. The path of a YAML file may also
  stand alone as the first argument, as in `norikv-server node.yaml`.

With an invalid value or an unknown name, the server exits with code 78 and one line that says what is allowed. RavenDB
settings that Pynori does not have are ignored and logged. Unknown settings for TLS and keys are refused instead.
"""

LIMITS_HEAD = """\
## Limits

Limits are fixed. An error about a limit gives its name and its value. Over HTTP it also says what to do.
"""


class Limit(NamedTuple):
    """A limit that a user can meet."""

    name: str  # in limits.py
    bounds: str  # what it counts or measures
    beyond: str  # the advice: what a user can do on reaching the limit


LIMITS: dict[str, tuple[Limit, ...]] = {
    "Documents and writes": (
        Limit("ID_SIZE_BYTES_MAX", "the id of a document", "Use a shorter id."),
        Limit("DOCUMENT_SIZE_BYTES_MAX", "a document", "Split the document."),
        Limit("SCHEMA_SIZE_BYTES_MAX", "the schema of a collection", "Share repeated parts with `$ref`."),
        Limit(
            "COLLECTION_DECLARATIONS_MAX", "unique rules and declared indexes of one collection", "Remove unused ones."
        ),
        Limit("CATALOG_SIZE_BYTES_MAX", "the declarations of all collections", "Remove unused ones."),
        Limit("SCHEMAS_SIZE_MAX", "characters of all schemas of a database", "Remove unused schemas or descriptions."),
        Limit("SCHEMA_TIME_MS_MAX", "validating large documents", "Simplify the patterns of the schema."),
        Limit("SCHEMA_MEMORY_BYTES_MAX", "memory for validating large documents", "Split the document."),
        Limit("STRING_SIZE_BYTES_MAX", "a string in a document", "Split the string."),
        Limit("JSON_DEPTH_MAX", "nesting of objects and arrays", "Flatten the document."),
        Limit("OBJECT_PROPERTIES_MAX", "properties of one object", "Use an array, or several documents."),
        Limit("PROPERTY_NAME_SIZE_BYTES_MAX", "the name of a property", "Keep the string in a value."),
        Limit("COLLECTION_NAME_SIZE_MAX", "bytes of a collection's name", "Use a shorter name."),
        Limit("OUTPUT_BYTES_MAX", "a load or a listing of an embedded database", "Read in pages, or as a stream."),
        Limit("BATCH_COMMANDS_MAX", "commands of one batch", "Send several batches, or a bulk insert."),
        Limit("BATCH_SIZE_BYTES_MAX", "documents of one batch", "Send several batches, or a bulk insert."),
        Limit("MERGER_QUEUE_SIZE_BYTES_MAX", "queued writes of one database", "Retry the write later."),
        Limit("MERGER_WAIT_MS_MAX", "the wait of the oldest write", "Retry the write later."),
        Limit("HILO_TRIES_MAX", "attempts to reserve a range of ids", "Retry the request."),
        Limit("UPDATE_TRIES_MAX", "attempts of `update` in Python", "Have fewer threads update the same document."),
        Limit("PRECEDENCE_MS_MAX", "the precedence of a transaction", "Make its function shorter."),
        Limit("PRECEDENCE_REPLICATED_MS_MAX", "a wait for it in a replicated database", "Make its function shorter."),
        Limit("IDENTITY_COUNT_MAX", "identities of one request", "Send several requests."),
        Limit("IDENTITY_NAME_SIZE_BYTES_MAX", "the name of an identity", "Use a shorter name."),
        Limit("IDENTITY_TRIES_MAX", "attempts to find a free number for an id", "Retry the request."),
    ),
    "HTTP": (
        Limit("REQUEST_LINE_SIZE_BYTES_MAX", "the path and query of a request", "Send the query as a body."),
        Limit("REQUEST_HEAD_SIZE_BYTES_MAX", "all header fields", "Send fewer cookies and fields."),
        Limit("REQUEST_HEADERS_MAX", "the number of header fields", "Send fewer fields."),
        Limit("REQUEST_BODY_SIZE_BYTES_MAX", "a body that is not streamed", "Send a bulk insert, or several requests."),
        Limit("BODY_VALUES_MAX", "JSON values of such a body, apart from its documents", "Send several requests."),
        Limit("UNREAD_BODY_SIZE_BYTES_MAX", "a body that its route does not use", "Check the method and the path."),
        Limit("BUDGET_WAIT_MS_MAX", "the wait of a large request for memory", "Retry the request later."),
        Limit("ZSTD_WINDOW_BITS_MAX", "bits of the window of a zstd body", "Compress at level 19 or below."),
        Limit("ZSTD_FRAMES_MAX", "zstd frames of a body that is not streamed", "Compress the body in one piece."),
        Limit("CHANGES_CONNECTIONS_MAX", "clients that watch one database", "Share one store within a program."),
        Limit("CHANGES_TOPICS_MAX", "the watches of one such client", "Watch a prefix or a collection."),
        Limit("ETL_TASKS_MAX", "the ETL tasks of one kind in a database", "Give a task several scripts."),
        Limit("ETL_SCRIPTS_MAX", "the scripts of an ETL task", "Give a script several collections."),
        Limit("ETL_FAILURES_MAX", "the failed documents that an ETL script lists", "Retry or discard them."),
        Limit("ETL_COLUMNS_MAX", "the Parquet columns of an ETL script", "Load rarely used fields as one object."),
        Limit("ETL_VALUE_SIZE_BYTES_MAX", "an attachment that ETL writes to SQL", "Load its name instead."),
        Limit("SUBSCRIPTIONS_MAX", "the subscriptions of a database", "Delete unused subscriptions."),
        Limit("SUBSCRIPTION_WORKERS_MAX", "their workers on one node", "Use fewer workers with larger batches."),
        Limit("SUBSCRIPTION_NAME_SIZE_BYTES_MAX", "the name of a subscription", "Use a shorter name."),
        Limit("SUBSCRIPTION_MESSAGE_SIZE_BYTES_MAX", "a message from a worker", "Use an official client."),
        Limit("HEADER_TIMEOUT_MS", "the time to receive request headers", "Look for a slow client or network."),
        Limit(
            "BODY_RATE_BYTES_PER_SECOND_MIN",
            "the slowest body",
            "Look for a slow client or network.",
        ),
        Limit("IDLE_TIMEOUT_MS", "an idle connection", "Connect again; clients do so by themselves."),
        Limit(
            "DELIVERED_SIZE_BYTES_MIN",
            "the least that a client's machine must accept of a response within that time",
            "Read faster. A large receive buffer accepts data in larger, rarer steps.",
        ),
        Limit("RPC_MESSAGE_SIZE_BYTES_MAX", "a gRPC request", "Send several smaller batches."),
        Limit("KV_VALUE_SIZE_BYTES_MAX", "a value of the key-value service", "Split the value."),
        Limit("RPC_BATCH_KEYS_MAX", "keys of a batch of the key-value service", "Send several batches."),
        Limit("CONNECTIONS_MAX", "open connections", "Let clients share connections."),
        Limit("CONNECTION_WAIT_MS", "the wait of a connection for a place", "Raise the limit of open files."),
        Limit(
            "HANDSHAKES_MAX",
            "TLS handshakes in progress; beyond it, stalled ones are closed",
            "Let clients keep their connections.",
        ),
        Limit("HANDSHAKE_TIMEOUT_MS", "the time for a TLS handshake", "Look for a slow client or network."),
        Limit("HANDSHAKE_SIZE_BYTES_MAX", "what a client sends in a TLS handshake", "Send a shorter chain."),
        Limit("CERTIFICATE_FILE_SIZE_BYTES_MAX", "a file of certificates or keys", "Check the path."),
        Limit("DOCUMENTS_PER_REQUEST_MAX", "ids of one load", "Load in several requests."),
        Limit("INCLUDES_MAX", "include paths of one load", "Load in several requests."),
        Limit("INCLUDE_IDS_MAX", "ids of one load with those that it includes", "Load in several requests."),
        Limit("MULTI_GET_REQUESTS_MAX", "requests within one request", "Send several requests."),
        Limit("OPERATIONS_RUNNING_MAX", "running operations", "Wait until some have ended."),
    ),
    "Time series": (
        Limit("SERIES_NAME_SIZE_BYTES_MAX", "the name of a series or a policy", "Choose a shorter one."),
        Limit("SERIES_VALUES_MAX", "values of one entry", "Use several series."),
        Limit("SERIES_TAG_SIZE_BYTES_MAX", "a tag", "Put the text into a document, and its id into the tag."),
        Limit("SERIES_RESULTS_MAX", "results of one series, or included entries", "Ask for less, or stream it."),
        Limit("SERIES_PERCENTILE_VALUES_MAX", "values of one percentile", "Group by a shorter period."),
        Limit("SERIES_SCRIPT_ENTRIES_MAX", "entries that a script reads at once", "Read a shorter range."),
        Limit("SERIES_POLICIES_MAX", "policies of one collection", "Remove some."),
    ),
    "Queries": (
        Limit("RQL_SIZE_BYTES_MAX", "a query string", "Move values into parameters."),
        Limit("RQL_DEPTH_MAX", "nesting of conditions", "Use `in` instead of many `or`."),
        Limit("RQL_IN_TERMS_MAX", "values of one `in (...)`", "Pass the values as one parameter."),
        Limit("QUERY_WAIT_MS_MAX", "the wait for an index", "Retry the query."),
        Limit(
            "AWAITED_SNAPSHOTS_MAX",
            "snapshots of one database's queries that wait for indexes",
            "Further queries queue, within their timeout. A request for a held snapshot gets 412.",
        ),
        Limit("QUERY_SNAPSHOTS_MAX", "snapshots held for reads from Python", "Run fewer long reads at once."),
        Limit("QUERY_INCLUDED_DOCUMENTS_MAX", "included documents", "Ask for smaller pages."),
        Limit("QUERY_SORT_VALUES_MAX", "values for a custom sorter", "Index the sort key."),
        Limit("QUERY_TEXT_PART_SIZE_BYTES_MAX", "a prefix, suffix or pattern of strings", "Compare it in a `filter`."),
        Limit("QUERY_DISTINCT_MAX", "distinct results", "Narrow the query."),
        Limit("REPORT_SIZE_BYTES_MAX", "groups and distinct values of one report", "Group by fewer keys."),
        Limit("RQL_OPERATORS_MAX", "arithmetic operators of one query", "Run several queries."),
        Limit("QUERY_FACETS_MAX", "facets", "Run several queries."),
        Limit("QUERY_CSV_COLUMNS_MAX", "columns of a CSV stream", "Choose columns with `select` or `field=`."),
        Limit("QUERY_FACET_VALUES_MAX", "terms of one facet", "Set a page size in the facet's options."),
        Limit("QUERY_SUGGEST_WORDS_MAX", "words of one suggestion query", "Run several queries."),
        Limit("QUERY_SUGGEST_TERMS_MAX", "suggestions in one result", "Ask for a higher accuracy."),
        Limit("QUERY_HIGHLIGHT_FRAGMENTS_MAX", "fragments of a highlighted field", "Ask for fewer fragments."),
        Limit("VECTOR_DIMENSIONS_MAX", "dimensions of a vector", "Use a model with shorter vectors."),
        Limit("VECTOR_ENTRY_VECTORS_MAX", "vectors in one field or search", "Spread them over several documents."),
        Limit("VECTOR_CANDIDATES_MAX", "candidates of a vector search", "Ask for fewer."),
        Limit("SEARCH_TERMS_MAX", "terms of one search", "Use longer words before a wildcard."),
        Limit("SEARCH_MATCHES_MAX", "entries that all patterns find together", "Use fewer or narrower patterns."),
        Limit("SEARCH_DEPTH_MAX", "parentheses of one search", "Write the search with fewer parentheses."),
        Limit("WKT_SIZE_MAX", "characters of a shape", "Simplify the shape."),
        Limit("WKT_DEPTH_MAX", "nesting of shape collections", "Put the shapes into one collection."),
        Limit("SHAPE_POINTS_MAX", "points of a shape", "Simplify the shape."),
    ),
    "Indexes": (
        Limit("INDEXES_MAX", "indexes of one database", "Delete indexes, or merge some."),
        Limit("VALUE_INDEXES_MAX", "automatic value indexes of one collection", "None: further selections scan."),
        Limit("INDEX_NAME_SIZE_BYTES_MAX", "the name of an index", "Use a shorter name."),
        Limit("INDEX_MAPS_MAX", "maps of one index", "Define several indexes."),
        Limit("INDEX_ATTACHMENT_SIZE_BYTES_MAX", "an attachment that a map reads", "Check its `Size` first."),
        Limit("INDEX_FIELDS_MAX", "fields of one index", "Index fewer fields."),
        Limit("LINQ_SIZE_MAX", "characters of one map or reduce", "Split the index."),
        Limit("REGEX_WORDS_MAX", "the size of a compiled C# regular expression", "Use fewer groups or lower counts."),
        Limit("INDEX_FAILED_PERCENT_MAX", "failed documents of an index", "Read its errors; correct its definition."),
        Limit("REGISTERED_DEFINITIONS_MAX", "analyzers, or sorters", "Delete those that no index uses."),
        Limit("ANALYZER_DEFINITION_SIZE_MAX", "the definition of an analyzer", "Use fewer stop words."),
        Limit("ANALYZER_FILTERS_MAX", "filters of one analyzer", "Leave filters out."),
        Limit("STOP_WORDS_MAX", "stop words of one filter", "Use several filters."),
        Limit("GRAM_SIZE_MAX", "characters of one n-gram", "Use shorter n-grams."),
    ),
    "Revisions": (
        Limit("INCLUDED_REVISIONS_SIZE_BYTES_MAX", "revisions that one response includes", "Ask for fewer documents."),
        Limit("REVERT_WARNINGS_MAX", "documents that a revert lists as skipped", "Revert one collection at a time."),
    ),
    "Attachments and counters": (
        Limit("NAME_SIZE_BYTES_MAX", "a name or a content type", "Choose a shorter one."),
        Limit("ATTACHMENT_SIZE_BYTES_MAX", "one attachment", "Split the file."),
        Limit("INCLUDED_COUNTERS_MAX", "counters that one response includes", "Ask for fewer documents or counters."),
    ),
    "Patches and scripts": (
        Limit("PREPARE_REQUESTS_WAITING_MAX", "queued patches", "Retry the patch later."),
        Limit(
            "PREPARE_TRIES_MAX",
            "attempts of one patch, while others write a document that it changes or loads",
            "Write that document less often, or pass its values to the patch as arguments.",
        ),
        Limit("JSON_PATCH_OPERATIONS_MAX", "operations of one JSON patch", "Send several patches."),
        Limit("JSON_PATCH_COPIED_SIZE_BYTES_MAX", "all that one JSON patch copies", "Send several patches."),
        Limit("SCRIPT_SIZE_BYTES_MAX", "a script", "Pass data as arguments."),
        Limit("SCRIPT_TIME_MS_MAX", "CPU time of a call; as much again per MB of input", "Do less in one call."),
        Limit("SCRIPT_MEMORY_SIZE_BYTES_MAX", "memory of a call; half as much again per MB", "Do less in one call."),
        Limit("SCRIPT_GROWN_MEMORY_SIZE_BYTES_MAX", "memory of a call with large documents", "Use a JSON patch."),
        Limit("SCRIPT_WRITES_MAX", "documents that one call writes", "Patch by a query."),
        Limit("SCRIPT_INCLUDES_MAX", "documents and values that one call includes", "Load them separately."),
        Limit("SCRIPT_OUTPUT_SIZE_MAX", "characters of `output()` in one call", "Print less."),
        Limit("SCRIPT_LOADS_MAX", "documents that one call loads", "Load fewer documents."),
        Limit("SCRIPT_LOADS_SIZE_BYTES_MAX", "the size of those documents", "Load fewer documents."),
        Limit("SCRIPT_LOAD_ROUNDS_MAX", "compare-exchange values in a chain, in a C# map", "Shorten the chain."),
        Limit("SCRIPT_WORKER_FRAME_SIZE_BYTES_MAX", "documents of one call", "Load fewer documents."),
    ),
    "Client certificates": (
        Limit("CERTIFICATES_MAX", "registered certificates", "Delete those that have expired."),
        Limit("CERTIFICATE_SIZE_BYTES_MAX", "one certificate", "Give it fewer names."),
        Limit("CERTIFICATE_NAME_SIZE_MAX", "characters of its name", "Shorten the name."),
    ),
    "Tokens": (
        Limit("TOKENS_MAX", "tokens of one cluster", "Revoke those that have expired."),
        Limit("TOKEN_FAILURES_MAX", "invalid tokens from one address in a minute", "Give the client a valid token."),
    ),
    "Clusters": (
        Limit("CLUSTER_NODES_MAX", "nodes of one cluster", "Start another cluster, and replicate to it."),
        Limit("BACKUP_TASKS_MAX", "backup tasks of a database, or server-wide ones", "Delete a task."),
        Limit("SHARD_SNAPSHOTS_RUNNING_MAX", "snapshots and restores of shards on one node", "Wait for the others."),
        Limit("DATABASES_MAX", "databases of one cluster", "Start another cluster."),
        Limit("DATABASE_NAME_SIZE_MAX", "characters of a database's name", "Use a shorter name."),
        Limit(
            "REPLICATION_LINKS_MAX",
            "incoming replication links of one database",
            "Have fewer databases replicate to it.",
        ),
        Limit("REPLICAS_WAIT_MS_MAX", "the wait of a save for other nodes", "Check whether they have the document."),
        Limit("STATE_COMMANDS_WAITING_MAX", "changes that wait for the cluster", "Retry the change later."),
        Limit("STATE_COMMAND_SIZE_BYTES_MAX", "one change of the cluster's state", "Send smaller changes."),
        Limit(
            "STATE_CHECKS_SIZE_BYTES_MAX",
            "the ids and versions that are checked for a cluster-wide transaction",
            "Use fewer documents in one transaction.",
        ),
        Limit("READ_BARRIERS_MAX", "reads that wait for the leader", "Retry the read later."),
        Limit("REQUEST_ID_SIZE_BYTES_MAX", "the id of a repeatable request", "Use a shorter id."),
        Limit("COMPARE_EXCHANGE_KEY_SIZE_BYTES_MAX", "the key of a compare-exchange value", "Use a shorter key."),
        Limit("COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX", "a compare-exchange value", "Keep the data in a document."),
    ),
    "Sharded databases": (
        Limit("DATABASE_SHARDS_MAX", "shards of one database", "Use fewer, larger shards."),
        Limit(
            "SHARD_LOCK_WAIT_MS_MAX",
            "the wait for a document that a batch, or a cluster-wide transaction in any database, has locked",
            "Start the node that is named, or restore the quorum.",
        ),
        Limit("SHARD_MERGE_ROWS_MAX", "distinct groups or terms that one query merges", "Add a condition on the key."),
        Limit("SHARD_MERGE_SIZE_BYTES_MAX", "those groups or terms together", "Add a condition on the key."),
        Limit("CHANGES_UNREAD_SIZE_BYTES_MAX", "notifications that a client has not read", "Read them sooner."),
        Limit("SCRIPT_FETCHES_MAX", "a chain of loads from other shards in one patch", "Split the script."),
    ),
    "Import and command line": (
        Limit("IMPORT_ROW_SIZE_BYTES_MAX", "a row of `pynori import`", "Split the row."),
        Limit("IMPORT_ROW_LINES_MAX", "lines of one CSV row", "Close the quote that opens in the row."),
        Limit("IMPORT_SPOOL_SIZE_BYTES_MAX", "a table from a pipe or a request", "Import it from a file."),
        Limit("IMPORT_WORKBOOK_SIZE_BYTES_MAX", "strings and styles of a workbook", "Save the sheet as CSV."),
        Limit("DUMP_ELEMENT_SIZE_BYTES_MAX", "the JSON of one item in a dump", "Export without that document."),
        Limit("DUMP_OPTIONS_SIZE_BYTES_MAX", "the options of a dump's import", "Shorten the transform script."),
        Limit("HANDOVER_ITEMS_MAX", "items of an import or a revert that wait for unique values", "Delete the rule."),
        Limit("HANDOVER_SIZE_BYTES_MAX", "items of an import or CDC that wait for unique values", "Delete the rule."),
        Limit("CDC_POSTPONED_SIZE_BYTES_MAX", "keys that wait for unique values in a CDC task", "Delete the rule."),
        Limit("DUMP_WAITING_SIZE_BYTES_MAX", "record and index definitions of a dump", "Import them separately."),
        Limit("DUMP_LEFT_OUT_LISTED_MAX", "items of one kind that a dump's result names", "The counts are complete."),
        Limit("IMPORTS_RUNNING_MAX", "imports over HTTP at a time", "Retry the request when one has ended."),
        Limit("IMPORT_SEGMENT_ROWS", "refused lines of one request to `/import/extensions`", "Use `pynori import`."),
        Limit("IMPORT_REFUSED_MAX", "rows that the server refuses", "Read the reasons in the file of rejected rows."),
        Limit("CLIENT_RESPONSE_SIZE_BYTES_MAX", "a response that is held in memory", "Ask for less."),
    ),
    "Python": (
        Limit("SESSION_REQUESTS_MAX", "requests of one session", "Use `get_many`, `include` or `requests_max`."),
        Limit("TABLE_COLUMNS_MAX", "columns of a table", "Name the properties in a `select`."),
    ),
}
WAYS_OUT = {row.name: row.beyond for rows in LIMITS.values() for row in rows}


def page() -> str:
    """The whole page."""
    files = ", ".join(f"`{path}`" for path in SEARCHED_FILES)
    lines = [HEAD % files]
    for option in OPTIONS:
        lines += [f"## `{option.name}`", "", textwrap.fill(option.sentence, 118), "", f"- {option.values}"]
        lines.append("- Command line: " + ", ".join(f"`--{spelling}`" for spelling in option.spellings))
        variables = dict.fromkeys(map(variable_of, option.spellings))
        lines.append("- Environment: " + ", ".join(f"`{variable}`" for variable in variables))
        lines += ["- Settings file: " + ", ".join(f"`{spelling}`" for spelling in option.spellings), ""]
    lines.append(LIMITS_HEAD)
    for title, rows in LIMITS.items():
        lines += [f"### {title}", "", "| limit | applies to | value | what to do |", "| --- | --- | --- | --- |"]
        lines += [f"| `{row.name}` | {row.bounds} | {value_of(row.name)} | {row.beyond} |" for row in rows]
        lines.append("")
    return "\n".join(lines).rstrip("\n")


def explained(message: str) -> str:
    """Add to an error message the value and the advice of each limit that it names, unless it has them already."""
    for name in re.findall(r"\b[A-Z_]{6,}\b", message):
        if name not in WAYS_OUT:
            continue
        if not any(spelling in message for spelling in (f"{name} (", value_of(name), str(getattr(limits, name)))):
            message = message.replace(name, f"{name} = {value_of(name)}", 1)
        if WAYS_OUT[name] not in message:
            message = f"{message.removesuffix('.')}. {WAYS_OUT[name]}"
    return message


def value_of(name: str) -> str:
    """The value of a limit with its unit, which the name tells."""
    value = int(getattr(limits, name))
    if "_BYTES" in name:
        size = f"{value // limits.MIB:,} MB" if value >= limits.MIB else f"{value // limits.KIB} KB"
        return (f"{value:,} bytes" if value % limits.KIB else size) + (" a second" if "_PER_SECOND" in name else "")
    if "_MS" in name:
        return f"{value // 60_000} minutes" if value > 60_000 else f"{value / 1_000:g} s"
    return f"{value}%" if "PERCENT" in name.split("_") else f"{value:,}"
