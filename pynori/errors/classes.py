"""The classes of all errors, and their lookup by code. Import them from `pynori.errors`, which has an overview."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, ClassVar

RAVEN = "Raven.Client.Exceptions."
CODE_FIELD = "Pynori-Error"  # the header field with the code of an error


class PynoriError(Exception):
    """The base of all errors. `status` is the HTTP status; `wire_name`, a .NET type name, is the `Type` of the body."""

    status: ClassVar[int] = 500
    wire_name: str = RAVEN + "RavenException"
    code: ClassVar[str] = "error"
    is_partly_done = False  # The message says what was done, which the error of a second attempt would omit.

    @property
    def message(self) -> str:
        """The sentence that says what is wrong: the `Message` of the body."""
        return str(self)

    def body_fields(self) -> dict[str, Any]:
        """What clients read from the body of this error, beside Url, Type, Message and Error."""
        return {}

    def headers(self) -> dict[str, str]:
        """Header fields of a response with this error."""
        return {}


# ---------------------------------------------------------------- 400: the server does not understand the request


class BadRequest(PynoriError):
    """The server does not understand the request."""

    status = 400
    wire_name = "System.ArgumentException"
    code = "bad_request"


class InvalidArgument(BadRequest):
    """An argument is outside its documented bounds."""

    code = "invalid_argument"


class WrongKey(InvalidArgument):
    """Encrypted files are opened without their key or with another one, or plain files with a key."""

    code = "wrong_key"


class MissedRename(InvalidArgument):
    """An index, a subscription, a task or a schema uses the old name of a field that a migration renames."""

    code = "missed_rename"


class HiddenValue(InvalidArgument):
    """A write would give a document both the current and a former name of a field."""

    code = "hidden_value"


class KeyCollision(InvalidArgument):
    """A write would give two documents one key, or keys that differ only in case, or its key names two documents."""

    code = "key_collision"


class FileIsDump(InvalidArgument):
    """A file that is imported as a table is the dump of a database."""

    code = "file_is_dump"


class DocumentDoesNotFit(InvalidArgument):
    """A document or a value does not have the fields and types of its class. The message names the field."""

    code = "document_does_not_fit"
    document_id = ""


class UnknownField(InvalidArgument, AttributeError):
    """A field expression names a field that the class does not have."""

    code = "unknown_field"


class UnknownFieldWarning(UserWarning):
    """An RQL query on a typed collection names a field that the class does not have."""


class SchemaViolation(BadRequest):
    """The document `document_id` does not fit the schema of its collection.

    `path` is the first wrong place in the document, and `rule` the place in the schema that it breaks.
    """

    wire_name = RAVEN + "SchemaValidation.SchemaValidationException"
    code = "schema_violation"

    def __init__(self, message: str, document_id: str = "", path: str = "", rule: str = "") -> None:
        super().__init__(message)
        self.document_id = document_id
        self.path = path
        self.rule = rule

    def body_fields(self) -> dict[str, Any]:
        return {"Id": self.document_id, "SchemaPath": self.rule, "DocumentPath": self.path}


class InvalidJson(BadRequest):
    """The body is not JSON. The message names the byte."""

    wire_name = "System.IO.InvalidDataException"
    code = "invalid_json"


class InvalidQuery(BadRequest):
    """The query does not parse, or its source does not support it.

    line, column: the place in the query's text, from 1; 0: the whole query.
    """

    wire_name = RAVEN + "InvalidQueryException"
    code = "invalid_query"

    def __init__(self, message: str, line: int = 0, column: int = 0) -> None:
        super().__init__(message)
        self.line = line
        self.column = column

    def body_fields(self) -> dict[str, Any]:
        return {"Line": self.line, "Column": self.column} if self.line else {}

    @classmethod
    def at(cls, text: str, position: int, found: str, expected: str) -> InvalidQuery:
        """The error at an index of a query's text. The message shows that line, with a caret below the place."""
        line = text.count("\n", 0, position) + 1
        line_start = text.rfind("\n", 0, position) + 1
        column = position - line_start + 1
        # Of a long line, the message shows the part around the position.
        shown_start = max(line_start, position - 80)
        shown = text[shown_start : shown_start + 120].split("\n", 1)[0].replace("\t", " ").rstrip()
        shown = shown.encode("utf-8", "replace").decode()  # half a surrogate pair has no UTF-8
        caret = " " * (position - shown_start) + "^"
        return cls(f"line {line}, column {column}: found {found}, expected {expected}\n{shown}\n{caret}", line, column)


class QuerySyntaxError(InvalidQuery):
    """The query is not valid RQL. Clients do not know this name, and raise their base exception."""

    wire_name = "Raven.Server.Documents.Queries.Parser.QueryParser+ParseException"
    code = "query_syntax"


class FieldNotIndexed(InvalidQuery):
    """The query names a field that its index does not have."""

    wire_name = "System.ArgumentException"
    code = "field_not_indexed"


class UnknownCommand(BadRequest):
    """A batch holds a command of a type that the server does not know."""

    wire_name = "Pynori.InvalidCommandTypeException"
    code = "unknown_command"


class InvalidName(BadRequest):
    """The name of a database holds characters that are not allowed, or is too long."""

    code = "invalid_name"


class RouteNotFound(BadRequest):
    """No route has this path. The status is not 404, for clients take that for a missing document."""

    wire_name = RAVEN + "Routing.RouteNotFoundException"
    code = "route_not_found"


class LimitExceeded(BadRequest):
    """The request goes beyond a limit of `limits.py`. The message names the limit."""

    code = "limit_exceeded"


class CompareExchangeKeyTooBig(LimitExceeded):
    """The key of a compare-exchange value is longer than allowed."""

    wire_name = RAVEN + "CompareExchangeKeyTooBigException"
    code = "compare_exchange_key_too_big"


class PayloadTooLarge(LimitExceeded):
    """The body of the request is larger than its route allows."""

    status = 413
    code = "payload_too_large"


class UnsupportedEncoding(BadRequest):
    """The body is compressed in a way that the server does not know."""

    status = 415
    wire_name = "System.NotSupportedException"
    code = "unsupported_encoding"

    def headers(self) -> dict[str, str]:
        return {"Accept-Encoding": "zstd, gzip"}


class Forbidden(PynoriError):
    """The caller lacks the permission for this request."""

    status = 403
    wire_name = RAVEN + "Security.AuthorizationException"
    code = "forbidden"


class ReadOnly(Forbidden):
    """The database was opened with `read_only=True`, and the call would change it."""

    code = "read_only"


class Unauthenticated(Forbidden):
    """The request has no token, or one that is unknown, revoked or expired."""

    status = 401
    code = "unauthenticated"

    def headers(self) -> dict[str, str]:
        return {"WWW-Authenticate": "Bearer"}


class TooManyFailures(Unauthenticated):
    """The token is not valid, and its client has sent too many such tokens."""

    status = 429
    code = "too_many_failures"

    def headers(self) -> dict[str, str]:
        return {"Retry-After": "60"}


class RequestTimeout(PynoriError, TimeoutError):
    """An event did not happen within the time limit, and nothing was changed.

    A client with several nodes sends the request to the next one. So an error about what may be stored has another
    status, unless the request has a `raft-request-id`, which makes it safe to repeat.
    """

    status = 408
    wire_name = "System.TimeoutException"
    code = "timeout"


class TimeoutExpired(RequestTimeout):
    """A save is stored, but replicas or indexes did not have it within the time that the client gave."""

    status = 500
    wire_name = RAVEN + "RavenTimeoutException"
    code = "wait_expired"


class IndexIsStale(RequestTimeout):
    """A query of several shards has not got an up-to-date index in each. Another node would not get one either."""

    status = 500
    code = "index_is_stale"


class OutcomeNotKnown(RequestTimeout):
    """A change was not confirmed. It may have been made, or may still be made."""

    status = 500
    code = "outcome_not_known"


class DeletedDuringWrite(OutcomeNotKnown):
    """A database was deleted during a cluster-wide write, so no node can tell whether its kept files have that."""

    code = "deleted_during_write"


# ---------------------------------------------------------------- 409: the state differs from what the caller expects


class Conflict(PynoriError):
    """The current state differs from what the caller expects."""

    status = 409
    wire_name = RAVEN + "ConcurrencyException"
    code = "conflict"


class ConcurrencyError(Conflict):
    """The document's change vector is not the one that the caller expects."""

    code = "concurrency"

    def __init__(self, *message: object, document_id: str = "", expected: str = "", actual: str = "") -> None:
        super().__init__(*message)
        self.document_id = document_id
        self.expected = expected
        self.actual = actual

    def body_fields(self) -> dict[str, Any]:
        if not self.document_id:
            return {}
        vectors = {"ExpectedChangeVector": self.expected, "ActualChangeVector": self.actual or None}
        return {"Id": self.document_id, **vectors}


class CounterMoved(ConcurrencyError):
    """A counter has changed since a script read it. The server runs the script again."""

    code = "counter_moved"


class SaveNotConfirmed(ConcurrencyError, OutcomeNotKnown):
    """A save has written nothing, because it conflicts with what may be an earlier, unconfirmed save of its session."""

    code = "save_not_confirmed"


class PreconditionFailed(Conflict):
    """A condition of the request, such as `If-None-Match: *`, does not hold for what is stored."""

    status = 412
    code = "precondition_failed"


class ProtocolMismatch(PynoriError):
    """A client, node or folder holder has another protocol number. The message names both releases."""

    status = 412  # With 400, an ETL task or an import would blame the documents that it has sent, and skip them.
    wire_name = "Pynori.ProtocolMismatchException"
    code = "protocol_mismatch"


class LockLost(Conflict):
    """A lock of the key-value service is no longer held, so another holder may have had it meanwhile."""

    code = "lock_lost"


class LeaseLost(Conflict):
    """A lease of the key-value service has expired or was revoked, and its keys are gone."""

    code = "lease_lost"


class VersionMismatch(PreconditionFailed):
    """A key of the key-value service has another version or value than the condition names."""

    code = "version_mismatch"


class KeyMissing(PreconditionFailed):
    """The condition names a version, and the key does not exist."""

    code = "key_missing"


class PositionTooOld(Conflict):
    """Deletions after the position of a change feed have been purged. Read everything again, from the start."""

    code = "position_too_old"  # Its status is not 410, which makes a client try the next node.


class HistoryGone(Conflict):
    """The changes that a watch needs are no longer in the log. Read the keys again, and watch from there."""

    status = 410
    code = "history_gone"


class RequestIdExpired(Conflict):
    """A request id is too old, void, or made for another instance. The request that got this error was not applied."""

    code = "request_id_expired"


class AlreadyExists(Conflict):
    """A database or document that must be new already exists."""

    code = "already_exists"


class DuplicateValue(AlreadyExists):
    """The document `document_id` already has this value in the `fields` of the unique `rule`."""

    code = "duplicate_value"
    rule = ""
    has_more_owners = False  # The writer has found further documents with the value.

    def __init__(self, message: str, document_id: str = "", fields: list[str] | None = None) -> None:
        super().__init__(message)
        self.document_id = document_id
        self.fields = fields or []

    @classmethod
    def of(cls, rule: str, fields: Sequence[str], texts: Sequence[bytes], owner: str) -> DuplicateValue:
        """Return the error for the values whose JSON is `texts`."""
        shown = ", ".join(text.decode()[:60] for text in texts)
        message = f"{', '.join(fields)} must be unique, got {shown}, which document '{owner}' already has"
        error = cls(f"{message} (rule '{rule}')", owner, list(fields))
        error.rule = rule
        return error

    def body_fields(self) -> dict[str, Any]:
        return {
            "Id": self.document_id,
            "Rule": self.rule,
            "UniqueFields": self.fields,
            "HasMoreOwners": self.has_more_owners,
        }


class RaftConcurrency(Conflict):
    """The cluster's state has changed since the caller read it. The caller should read it again, and retry."""

    wire_name = RAVEN + "Cluster.RachisConcurrencyException"
    code = "raft_concurrency"


class ClusterTransactionConcurrency(Conflict):
    """A guard of a cluster-wide transaction has changed. `violations` lists such guards as clients read them."""

    wire_name = RAVEN + "ClusterTransactionConcurrencyException"
    code = "cluster_transaction_concurrency"

    def __init__(self, message: str, violations: list[dict[str, Any]] | None = None) -> None:
        super().__init__(message)
        self.violations = violations or []

    def body_fields(self) -> dict[str, Any]:
        return {"ConcurrencyViolations": self.violations}


class DocumentConflict(Conflict):
    """The document has several versions in conflict. See `Database.conflict` and `Database.resolve_conflict`."""

    wire_name = RAVEN + "Documents.DocumentConflictException"
    code = "document_conflict"

    def __init__(self, message: str, document_id: str = "", largest_etag: int = 0) -> None:
        super().__init__(message)
        self.document_id = document_id
        self.largest_etag = largest_etag

    def body_fields(self) -> dict[str, Any]:
        return {"DocId": self.document_id, "LargestEtag": self.largest_etag}


# ---------------------------------------------------------------- 503: another node, or a later try, may succeed


class Unavailable(PynoriError):
    """This node cannot serve the request now. A client with several nodes tries the next one."""

    status = 503
    code = "unavailable"


class DatabaseDoesNotExist(Unavailable):
    """No database has this name. The header `Database-Missing` says so; clients take 404 for a missing document."""

    wire_name = RAVEN + "Database.DatabaseDoesNotExistException"
    code = "database_does_not_exist"

    def __init__(self, name: str, reason: str = "") -> None:
        message = f"Database '{name}' was not found"
        super().__init__(f"{message}: {reason}" if reason else message)
        self.name = name

    def headers(self) -> dict[str, str]:
        # A header field holds ASCII without line breaks; the name comes from a request, and may hold anything.
        return {
            "Database-Missing": self.name.encode("ascii", "replace")
            .decode("ascii")
            .replace("\r", "?")
            .replace("\n", "?")
        }


class DatabaseNotRelevant(Unavailable):
    """This node does not hold the database. Clients read the topology again, and ask a node that does."""

    status = 410
    wire_name = RAVEN + "Database.DatabaseNotRelevantException"
    code = "database_not_relevant"


class DatabaseDisabled(Unavailable):
    """An administrator has disabled the database."""

    wire_name = RAVEN + "Database.DatabaseDisabledException"
    code = "database_disabled"


class DatabaseLoadFailure(Unavailable):
    """The database exists, and does not open. The message says why."""

    wire_name = RAVEN + "Database.DatabaseLoadFailureException"
    code = "database_load_failure"


class DatabaseNotLoaded(DatabaseLoadFailure):
    """The database is unloaded. A caller that can wait loads it and retries."""

    code = "database_not_loaded"

    def __init__(self, name: str) -> None:
        super().__init__(f"The database '{name}' is not loaded yet; try again")
        self.name = name


class DatabaseClosed(Unavailable):
    """The database is closed: it is being deleted, or the server is stopping."""

    wire_name = RAVEN + "Database.DatabaseLoadFailureException"
    code = "database_closed"


class WritesStopped(Unavailable):
    """The database refuses writes since a sync has failed. It is opened again once, and then takes writes."""

    wire_name = RAVEN + "Database.DatabaseLoadFailureException"
    code = "writes_stopped"

    def headers(self) -> dict[str, str]:
        return {"Retry-After": "1"}


class DatabaseInUse(Unavailable):
    """A process has the files open. The message names it."""

    code = "database_in_use"


class NodesNotReachable(Unavailable):
    """No node of a database responds to the client. The message names each one with its reason."""

    code = "nodes_not_reachable"


class NoLeader(Unavailable):
    """The cluster has no leader now."""

    wire_name = RAVEN + "Cluster.NoLeaderException"
    code = "no_leader"


class ShardFilesLost(Unavailable):
    """Nodes have lost their key-value shards, and store no puts until an operator acts. Nothing was written."""

    code = "shard_files_lost"


class NodeIsPassive(Unavailable):
    """This node does not belong to a cluster: it has yet to join one, or was removed."""

    wire_name = RAVEN + "Cluster.NodeIsPassiveException"
    code = "node_is_passive"


class ShardMoved(Unavailable):
    """The shard is being replaced by others, and has done nothing. A request for the whole database waits for them."""

    code = "shard_moved"


class ConsistencyChanged(Unavailable):
    """A conversion of the database's consistency has overtaken a cluster-wide transaction. Nothing was written."""

    code = "consistency_changed"


class DocumentLocked(Unavailable):
    """A cluster-wide transaction that waits for a quorum has locked a document on this node. Nothing was written."""

    code = "document_locked"


class Overloaded(Unavailable):
    """A queue is full. The caller should retry later."""

    code = "overloaded"

    def headers(self) -> dict[str, str]:
        return {"Retry-After": "1"}


# ---------------------------------------------------------------- 500: the request was understood, and failed


class OperationFailed(PynoriError):
    """The current state does not allow the operation."""

    wire_name = "System.InvalidOperationException"
    code = "operation_failed"


class ShardUnavailable(PynoriError):
    """The request needs a shard that no node serves now, and has written nothing. The message names the shard.

    The status is not 503, because every other node would fail too, and clients would give up on all of them.
    Nor is it an OperationFailed, for which imports and tasks blame the document.
    """

    wire_name = "Pynori.ShardUnavailableException"
    code = "shard_unavailable"


class PartLocked(OperationFailed):
    """A shard cannot prepare its part of a batch at once. Only nodes see this error, and they try again."""

    code = "part_locked"


class UnclaimedValues(Overloaded):
    """A batch takes unique values that are not locked in all shards. Its node tries again with these `claims`."""

    code = "unclaimed_values"

    def __init__(self, message: str, claims: list[bytes] | None = None) -> None:
        super().__init__(message)
        self.claims = claims or []


class NotSupportedInSharding(OperationFailed):
    """A sharded database cannot do this. The message says why."""

    wire_name = RAVEN + "Sharding.NotSupportedInShardingException"
    code = "not_supported_in_sharding"


class WrongShard(NotSupportedInSharding):
    """The request needs a document that another shard holds."""

    code = "wrong_shard"


class SqlFailed(OperationFailed):
    """A SQL database cannot be reached, or has refused a statement."""

    code = "sql_failed"


class StatementFailed(SqlFailed):
    """PostgreSQL has refused a statement."""

    code = "statement_failed"
    sqlstate = ""


class NamedDatabaseDoesNotExist(OperationFailed):
    """A request to the server names a database that no node has. `Database-Missing` would send clients on in vain."""

    wire_name = RAVEN + "Database.DatabaseDoesNotExistException"
    code = "named_database_does_not_exist"

    def __init__(self, name: str) -> None:
        super().__init__(f"Database '{name}' was not found")
        self.name = name


class NoEmbeddingModel(InvalidQuery, OperationFailed):
    """A string has to become a vector, but the server or the folder's holder has no model."""

    code = "no_embedding_model"


class BackupIsRunning(OperationFailed):
    """A backup task cannot start, because its previous run has not ended."""

    code = "backup_is_running"


class ShardDoesNotExist(OperationFailed):
    """The key-value service has no shard of this number."""

    code = "shard_does_not_exist"


class BackupDoesNotExist(OperationFailed):
    """A folder or a bucket holds no backup, or not the one that is named."""

    code = "backup_does_not_exist"


class OperationCanceled(OperationFailed):
    """The operation was cancelled."""

    wire_name = "System.OperationCanceledException"
    code = "operation_canceled"


class CollectionMismatch(OperationFailed):
    """A document may not change its collection by an update."""

    wire_name = RAVEN + "Documents.DocumentCollectionMismatchException"
    code = "collection_mismatch"


class DocumentDoesNotExist(OperationFailed):
    """The operation needs a document that does not exist."""

    wire_name = RAVEN + "Documents.DocumentDoesNotExistException"
    code = "document_does_not_exist"


class SeveralMatches(OperationFailed):
    """`Selection.one` has found more than one document."""

    code = "several_matches"


class AttachmentDoesNotExist(OperationFailed):
    """The source of a copy or a move does not exist."""

    wire_name = RAVEN + "Documents.Attachments.AttachmentDoesNotExistException"
    code = "attachment_does_not_exist"


class CounterOverflow(OperationFailed):
    """An increment would take a counter beyond 64 bits."""

    wire_name = RAVEN + "Documents.Counters.CounterOverflowException"
    code = "counter_overflow"


class IndexDoesNotExist(OperationFailed):
    """No index has this name. The protocol asks for status 500."""

    wire_name = RAVEN + "Documents.Indexes.IndexDoesNotExistException"
    code = "index_does_not_exist"


class IndexDiscarded(OperationFailed):
    """An automatic index turned out to be damaged while a response was being sent. Run the query again."""

    code = "index_discarded"


class IncompleteResult(OperationFailed):
    """A result would lack documents: they are in conflict, could not be indexed, or are in another shard's folder."""

    wire_name = "Pynori.IncompleteResultException"
    code = "incomplete_result"


class IndexNotCreated(OperationFailed):
    """An index cannot be deployed: it is locked, or one of its settings does not exist."""

    wire_name = RAVEN + "Documents.Indexes.IndexCreationException"
    code = "index_not_created"


class IndexInvalid(OperationFailed):
    """An index would read its own results, or mix them with other documents."""

    wire_name = RAVEN + "Documents.Indexes.IndexInvalidException"
    code = "index_invalid"


class IndexNotDeleted(OperationFailed):
    """The index is locked and cannot be deleted."""

    wire_name = RAVEN + "Documents.Indexes.IndexDeletionException"
    code = "index_not_deleted"


class CompilationError(OperationFailed):
    """An index definition does not compile. `property_name` and `problematic_text` name the part."""

    wire_name = RAVEN + "Documents.Compilation.IndexCompilationException"
    code = "index_compilation"

    def __init__(self, message: str, property_name: str = "", problematic_text: str = "") -> None:
        super().__init__(message)
        self.property_name = property_name
        self.problematic_text = problematic_text

    def body_fields(self) -> dict[str, Any]:
        return {"IndexDefinitionProperty": self.property_name, "ProblematicText": self.problematic_text}


class ExpressionFailed(OperationFailed):
    """An expression has no value for a document: it divides by zero, or converts an invalid string to a date."""

    code = "expression_failed"


class SorterCompilationError(OperationFailed):
    """The code of a custom sorter does not compile."""

    wire_name = RAVEN + "Documents.Compilation.SorterCompilationException"
    code = "sorter_compilation"


class AnalyzerCompilationError(OperationFailed):
    """The definition of an analyzer is wrong. The message names the part."""

    wire_name = RAVEN + "Documents.Compilation.AnalyzerCompilationException"
    code = "analyzer_compilation"


class AnalyzerDoesNotExist(OperationFailed):
    """No analyzer has this name."""

    wire_name = RAVEN + "Documents.Analyzers.AnalyzerDoesNotExistException"
    code = "analyzer_does_not_exist"


class SorterDoesNotExist(OperationFailed):
    """No custom sorter has this name."""

    wire_name = RAVEN + "Documents.Sorters.SorterDoesNotExistException"
    code = "sorter_does_not_exist"


class JavaScriptError(OperationFailed):
    """A script failed, or went beyond a limit. line, column: the position in the script, from 1; 0: not known."""

    wire_name = RAVEN + "Documents.Patching.JavaScriptException"
    code = "javascript"

    def __init__(self, message: str, line: int = 0, column: int = 0) -> None:
        super().__init__(f"{message} (line {line}, column {column})" if line else message)
        self.line = line
        self.column = column


class JavaScriptParseError(JavaScriptError):
    """A script is not JavaScript."""

    wire_name = RAVEN + "Documents.Patching.JavaScriptParseException"
    code = "javascript_parse"


class SubscriptionDoesNotExist(OperationFailed):
    """No subscription has this name or id."""

    wire_name = RAVEN + "Documents.Subscriptions.SubscriptionDoesNotExistException"
    code = "subscription_does_not_exist"


class SubscriptionInUse(OperationFailed):
    """Another worker holds the subscription."""

    wire_name = RAVEN + "Documents.Subscriptions.SubscriptionInUseException"
    code = "subscription_in_use"


class SubscriptionClosed(OperationFailed):
    """The server has ended the subscription."""

    wire_name = RAVEN + "Documents.Subscriptions.SubscriptionClosedException"
    code = "subscription_closed"


class BulkInsertAborted(OperationFailed):
    """A bulk insert broke off before its last command. The documents that it has committed stay."""

    wire_name = RAVEN + "Documents.BulkInsert.BulkInsertAbortedException"
    code = "bulk_insert_aborted"


class BulkInsertProtocolViolation(OperationFailed):
    """The body of a bulk insert is not an array of commands."""

    wire_name = RAVEN + "Documents.BulkInsert.BulkInsertProtocolViolationException"
    code = "bulk_insert_protocol_violation"


class StorageFailed(PynoriError):
    """The disk or the memory failed. The message says where, and with which error."""

    wire_name = "System.IO.IOException"
    code = "storage_failed"


class DiskFull(StorageFailed):
    """The disk has no space for the write. Reads and deletions continue. Writes resume when there is space again."""

    status = 507
    wire_name = RAVEN + "DiskFullException"
    code = "disk_full"


class UnknownOutcome(StorageFailed):
    """A write may be stored or not, because a sync failed, or its shard was lost or closed.

    After a failed sync, the database refuses writes until it is opened again.

    The status is not 503, for clients repeat such requests by themselves. Here only the caller knows whether to repeat.
    """

    wire_name = "Pynori.UnknownOutcomeException"
    code = "unknown_outcome"


class Corrupt(StorageFailed):
    """Bytes on disk break an invariant of the format. The message names the file and the page."""

    wire_name = "System.IO.InvalidDataException"
    code = "corrupt"


class UnsafeFilesystem(StorageFailed):
    """The files are on a file system that may lose synced writes, or have a format that this version does not know."""

    code = "unsafe_filesystem"


class InternalError(PynoriError):
    """A defect of Pynori: an invariant does not hold. The files stay as they are."""

    wire_name = "System.InvalidOperationException"
    code = "internal"


class BadSetting(PynoriError):
    """A setting is wrong. The message is one line with the key, the value, its source and what is allowed."""

    code = "bad_setting"


class CannotStart(PynoriError):
    """An address or a folder of the settings is in use, or this machine does not allow it."""

    code = "cannot_start"


def _classes() -> list[type[PynoriError]]:
    return [each for each in globals().values() if isinstance(each, type) and issubclass(each, PynoriError)]


def error_of_code(code: str, message: str, attributes: dict[str, Any]) -> PynoriError:
    """The error that another process has raised."""
    error = next((each for each in _classes() if each.code == code), PynoriError)(message)
    error.args = (message,)
    vars(error).update(attributes)
    return error


def code_of_wire_name(wire_name: str, status: int) -> str:
    """The likeliest code, for the error of a server that tells none."""
    likeliest_first: list[type[PynoriError]] = [InvalidArgument, ConcurrencyError, *_classes()]
    named = [each for each in likeliest_first if each.wire_name == wire_name]
    return min(named, key=lambda each: each.status != status, default=PynoriError).code
