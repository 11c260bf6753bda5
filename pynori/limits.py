"""The table of limits: every queue, batch, buffer, recursion and wait has its bound here, with a name and a reason.

The unit and the qualifier stand last in a name: `_MAX` and `_MIN` bound what comes from outside, `_STEP` and `_BATCH`
cut long work into parts, `_POLL_MS` is the time between two looks, `_RETRY_MS` the time between two tries. A number
without a unit counts what its name says. An error about a limit carries the limit's name.

`check` verifies what must hold between several limits. It runs at import, so a contradiction stops every start.
"""

from __future__ import annotations

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB

# ---- documents; the engine keeps the same bounds, except that of includes
ID_SIZE_BYTES_MAX: Final = 512  # in UTF-8; a page of a tree must hold several ids
DOCUMENT_SIZE_BYTES_MAX: Final = 64 * MIB
SCHEMA_SIZE_BYTES_MAX: Final = 256 * KIB  # the JSON Schema of one collection
SCHEMAS_SIZE_MAX: Final = 1 * MIB  # characters of all schemas of a database, which its record holds
COLLECTION_DECLARATIONS_MAX: Final = 1_024  # unique rules and declared indexes of one collection
CATALOG_SIZE_BYTES_MAX: Final = 2 * MIB  # the JSON of a database's catalog, which holds about 15,000 unique rules
SCHEMA_TIME_MS_MAX: Final = 30_000  # for one request to the child process that validates documents
SCHEMA_MEMORY_BYTES_MAX: Final = 2_048 * MIB  # of that process
SCHEMA_VIOLATIONS_MAX: Final = 10  # broken rules that are named for one document
SCHEMA_REPORT_ERRORS: Final = 1_024  # documents that a report lists by default
SCHEMA_REPORT_ERRORS_MAX: Final = 10_000  # and at most
JSON_DEPTH_MAX: Final = 128  # objects within objects; parsers and writers recurse as deep
OBJECT_PROPERTIES_MAX: Final = 100_000
STRING_SIZE_BYTES_MAX: Final = 32 * MIB
INCLUDES_MAX: Final = 1_000  # include paths of one load
INCLUDE_IDS_MAX: Final = 250_000  # ids of one load together with those that it includes
PROPERTY_NAME_SIZE_BYTES_MAX: Final = 65_535
COLLECTION_NAME_SIZE_MAX: Final = 512  # bytes
OUTPUT_BYTES_MAX: Final = 1_024 * MIB  # JSON that the engine makes in one piece

# ---- writes of one database
BATCH_COMMANDS_MAX: Final = 100_000
BATCH_SIZE_BYTES_MAX: Final = 64 * MIB  # documents of one batch
MERGER_QUEUE_SIZE_BYTES_MAX: Final = 256 * MIB  # writes that wait for a commit; more are refused
MERGER_WAIT_MS_MAX: Final = 30_000  # new writes are refused while the oldest one has waited longer
BULK_INSERT_COMMIT_COMMANDS: Final = 8_192  # a bulk insert commits after this many commands
BULK_INSERT_COMMIT_SIZE_BYTES: Final = 16 * MIB  # or after this many bytes, whichever comes first
HILO_TRIES_MAX: Final = 64  # tries to take a range of ids while others write its document
UPDATE_TRIES_MAX: Final = 1_000  # tries of an embedded update while others write its document
PRECEDENCE_MS_MAX: Final = 20_000  # for which a transaction has precedence, and for which a write waits for such ones
PRECEDENCE_REPLICATED_MS_MAX: Final = 500  # that wait with several instances, unless the client names another
TOMBSTONES_PER_PURGE: Final = 1_024  # tombstones of one transaction; other writes wait for it, some milliseconds
TOMBSTONE_PURGE_INTERVAL_MS: Final = 5 * 60_000
# With fewer rows left to catch up with, a compaction blocks writes and finishes.
COMPACTION_LAST_ROWS: Final = 2_000
BACKUP_PIECE_SIZE_BYTES: Final = 1 * MIB  # read from one snapshot and compressed at once; one row may be larger
BACKUP_PIECE_SIZE_BYTES_MAX: Final = 128 * MIB  # twice the largest document; a larger piece is damage
BACKUP_COMPRESSION_LEVEL: Final = 1  # of Zstandard; higher levels take the processor from the writers
BACKUP_THREAD_NICE: Final = 10  # a backup takes the time that requests leave, and a tenth of a busy processor
# The longest pause after a piece while others write. A slow destination already causes enough pauses.
BACKUP_PAUSE_MS_MAX: Final = 5
BACKUP_STALL_MS_MAX: Final = 10_000  # the longest that a backup waits for the next step of a rename or a drop
BACKUP_BLOCK_ENTRIES: Final = 1_024  # keys in an average block, which an incremental backup writes whole or not at all
BACKUP_ROUNDS_MAX: Final = 16  # rounds of catching up with the writers before a backup takes its last snapshot
BACKUP_SEARCH_DEPTH: Final = 2  # levels of folders in which a restore looks for backups
BACKUP_POLL_MS: Final = 100  # between two questions of the command line about a backup or a restore
BACKUP_BY_HOLDER_MS_MAX: Final = 86_400_000  # the wait for a backup by the process that has a folder open
RESTORE_IDENTITIES_STEP: Final = 256  # proposed at once
RESTORE_FUTURE_MS_MAX: Final = 300_000  # a backup that is dated further ahead was made with a wrong clock
RESTORE_PROGRESS_MS: Final = 500  # between two reports of a restore
RESTORE_STEP_SIZE_BYTES: Final = 8 * MIB  # rows of one transaction
# The wait for a database's running operations, which the end of a compaction cancels.
COMPACTION_WAIT_MS: Final = 60_000
COMPACTION_ROUNDS_MAX: Final = 16  # after this many rounds of catching up it finishes in any case
CLOSE_POLL_MS: Final = 5  # between two checks whether a closing database still has readers

# ---- revisions
CONFLICT_REVISIONS_KEPT: Final = 1_024  # of one document, unless configured; the engine has the same number
REVISIONS_STEP: Final = 256  # revisions that one read or one command takes; documents of one step of an operation
REVERT_STEP_SIZE_BYTES: Final = 8 * MIB  # of reverted documents that are in memory together
REVERT_WARNINGS_MAX: Final = 1_000  # documents that the result of a revert names as left alone
REVISION_AGE_STEP_MS: Final = 5_000  # a clock jump removes revisions at most twice this much too early
REVISION_RULES_RETRY_MS: Final = 200  # after the writer has refused a new configuration
INCLUDED_REVISIONS_SIZE_BYTES_MAX: Final = 128 * MIB  # of one answer: they are in memory at once

# ---- attachments, counters and time rules
NAME_SIZE_BYTES_MAX: Final = 512  # of an attachment, its content type, or a counter: names are lower-cased like ids
ATTACHMENT_SIZE_BYTES_MAX: Final = 64 * 1024 * MIB  # a download first counts the chunks, on the event loop
UPLOAD_STEP_SIZE_BYTES: Final = 2 * MIB  # of contents: what an upload keeps in memory, and writes in one transaction
UPLOAD_CHECKPOINT_STEPS: Final = 16  # such transactions between two checkpoints, which free their memory
CONTENT_SWEEP_INTERVAL_MS: Final = 10_000  # between two sweeps for contents that no attachment refers to
CONTENT_DROPS_STEP: Final = 32  # contents of which one transaction drops chunks
CHECKED_ROWS_STEP: Final = 64  # rows in memory while attachments are verified; revisions may be large
INCLUDED_COUNTERS_MAX: Final = 250_000  # of one answer: they are in memory at once
CDC_BATCH_ROWS_MAX: Final = 4_096  # of one commit of a CDC sink; a larger transaction of the source is split
CDC_BATCH_SIZE_BYTES: Final = 8 * MIB  # of those rows, and of the documents that they change
CDC_WHOLE_TRIES_MAX: Final = 100  # conflicts in a row before a transaction of the source is divided
CDC_COMMIT_TRIES_MAX: Final = 32  # while the application changes the same documents
CDC_REFRESH_DOCUMENTS_MAX: Final = 500  # read from the source again with one query for each table
CDC_POSTPONED_SIZE_BYTES_MAX: Final = 32 * KIB  # of the keys that wait for unique values; each commit stores them all
CDC_REPORT_PERIOD_MS: Final = 1_000  # between two statuses in the cluster, while rows arrive
CDC_IDLE_CONFIRM_PERIOD_MS: Final = 5_000  # between two commits that only pass WAL of other tables
CDC_CHECK_PERIOD_MS: Final = 10_000  # between two looks at the source's catalog and slot
CDC_HELD_WAL_BYTES_WARN: Final = 1024 * MIB
TASK_RETRY_MS_MIN: Final = 1_000  # after a background task has failed; it doubles with each failure in a row
TASK_RETRY_MS_MAX: Final = 60_000
CLOCK_SKEW_MS_MAX: Final = 10_000  # between two nodes; well above what a late message accounts for
CLOCK_JUMP_MS_MAX: Final = 300_000  # a smaller step of the time of day counts as a correction
# After a larger step that no other node confirms, nothing is deleted by time for this long.
CLOCK_JUMP_DISTRUST_MS: Final = 3_600_000
TTL_SWEEP_INTERVAL_MS: Final = 1_000  # between two deletions of expired documents that no call has had to wait for
TIME_RULE_INTERVAL_MS: Final = 60_000  # between two sweeps, unless the configuration says otherwise
TIME_RULE_DOCUMENTS_STEP: Final = 256  # read or written between two turns of the event loop
TIME_RULE_POSITION_ETAGS: Final = 10_000  # a sweep that finds no timestamps stores its position after this many etags

# ---- time series
SERIES_NAME_SIZE_BYTES_MAX: Final = 256  # in UTF-8; with the name of a policy it fits the bound of an id
SERIES_VALUES_MAX: Final = 32  # of one entry
SERIES_TAG_SIZE_BYTES_MAX: Final = 255  # the engine keeps this bound
SERIES_CHUNK_ENTRIES: Final = 4_096  # entries that are read at a time; more than a segment has
SERIES_RESULTS_MAX: Final = 1_000_000  # entries or groups that an answer holds in memory, about 80 MB
SERIES_PERCENTILE_VALUES_MAX: Final = 4_000_000  # values of one group, which are sorted in memory
SERIES_SCRIPT_ENTRIES_MAX: Final = 100_000  # entries that one call of a script reads
SERIES_POLICIES_MAX: Final = 32  # of one collection
SERIES_POLICY_INTERVAL_MS: Final = 600_000  # between rounds of the policies, unless the configuration says otherwise
SERIES_POLICY_INTERVAL_MS_MIN: Final = 100  # a shorter configured interval is raised to this
SERIES_POLICY_ROWS_STEP: Final = 1_024  # changed segments, or documents, that a round lists at a time
SERIES_POLICY_DOCUMENTS_AT_ONCE: Final = 16  # documents whose rollups wait for one commit

# ---- HTTP
REQUEST_HEAD_SIZE_BYTES_MAX: Final = 32 * KIB
REQUEST_HEADERS_MAX: Final = 100
REQUEST_LINE_SIZE_BYTES_MAX: Final = 8 * KIB  # the request line
REQUEST_BODY_SIZE_BYTES_MAX: Final = 128 * MIB  # a body that is held in memory; a streamed body has no bound
BODY_VALUES_MAX: Final = 2_000_000  # JSON values of such a body beside its documents; each becomes an object
BODY_VALUE_SIZE_BYTES: Final = 80  # of memory, which such an object counts for in the budget
UNREAD_BODY_SIZE_BYTES_MAX: Final = 1 * MIB  # a body that its route does not use; it is read and dropped
LOOP_BODY_SIZE_BYTES_MAX: Final = 512 * KIB  # a larger document or batch is parsed or written in a thread
WHOLE_ANSWER_SIZE_BYTES_MAX: Final = 4 * MIB  # a larger load, listing or multi-get is streamed
BODY_SHARED_PAUSE_MS: Final = 2  # between two pieces of a large body, while several databases are in use
# The memory budget is divided into this many parts: one is for request bodies, one for responses. A body is copied on
# its way to disk.
BUDGET_PARTS: Final = 8
BUDGET_FREE_SIZE_BYTES: Final = 64 * KIB  # a smaller body, or document of an answer, never waits for memory
BUDGET_WAIT_MS_MAX: Final = 60_000  # a larger one is refused after this wait
HEADER_TIMEOUT_MS: Final = 10_000  # from the first byte of a request to the end of its head
BODY_RATE_BYTES_PER_SECOND_MIN: Final = 1 * KIB  # a slower body ends the connection
IDLE_TIMEOUT_MS: Final = 120_000  # a connection without a request is closed
DELIVERED_SIZE_BYTES_MIN: Final = 64 * KIB  # a client that accepts less of a response within that time is idle too
LINGER_MS: Final = 2_000  # a refused client may go on sending for so long after it has received the response
CONNECTIONS_MAX: Final = 10_000
CONNECTION_WAIT_MS: Final = 3_000  # for which an accepted connection waits for a place, before it gets 503
CONNECTION_IDLE_MS_MIN: Final = 2_000  # after which an idle connection may have to give up its place
HANDSHAKES_MAX: Final = 2_048  # of TLS at one address, beyond which stalled ones are closed; each holds about 50 KB
HANDSHAKE_STEPS_PER_TURN: Final = 4  # of the event loop or a network thread; a handshake has two steps of up to 1 ms
HANDSHAKE_TIMEOUT_MS: Final = 30_000  # from the connection to the end of its handshake
HANDSHAKE_SIZE_BYTES_MAX: Final = 64 * 1024  # what a client sends in it; a long chain of certificates has 10 KB
CERTIFICATE_FILE_SIZE_BYTES_MAX: Final = MIB  # all authorities of a system have 220 KB
CERTIFICATE_WATCH_MS: Final = 2_000  # how often a server reads the file of its certificate
# This close to the expiry, a replacement of the certificate waits for no node, as in RavenDB.
CERTIFICATE_URGENT_DAYS: Final = 3
CERTIFICATE_GRACE_MS: Final = 10_000  # how long a certificate stays valid after the last node has stopped using it
PROBE_CONNECTIONS_MAX: Final = 256  # at the address for health probes
LISTEN_BACKLOG: Final = 4_096  # connections that the kernel keeps until the server accepts them
PIPELINED_REQUESTS_MAX: Final = 64  # waiting requests of one connection; the server stops reading at this number
ROUTER_PATHS_MAX: Final = 4_096  # paths whose route the router remembers
IDEMPOTENCY_CACHE_SIZE_BYTES: Final = 16 * MIB  # the responses that a node keeps for requests with an idempotency key
IDEMPOTENT_RESPONSE_SIZE_BYTES_MAX: Final = 1 * MIB  # one of these responses
STREAM_BUFFER_SIZE_BYTES_MAX: Final = 1 * MIB  # received bytes of a streamed body that its handler has not read
STREAM_CHUNK_SIZE_BYTES: Final = 64 * KIB  # a streamed answer joins small pieces up to this size
ZSTD_WINDOW_BITS_MAX: Final = 23  # a compressed body may ask its reader for 8 MB of memory, as zstd does at level 19
ZSTD_FRAMES_MAX: Final = (
    4_096  # frames (or gzip members) of a body that is held in memory; each takes time, even an empty one
)
COMPRESSED_SIZE_BYTES_MIN: Final = 4 * KIB  # a shorter answer is sent faster than it is compressed
COMPRESSED_SIZE_BYTES_MAX: Final = 1 * MIB  # compressed in one step; a longer answer is compressed only if streamed
ACCEPT_ENCODINGS_CACHED: Final = 64  # texts of the field Accept-Encoding whose meaning is remembered
DOCUMENTS_PER_REQUEST_MAX: Final = 100_000  # ids of one load
MULTI_GET_REQUESTS_MAX: Final = 1_024  # requests within one request
MULTI_GET_STREAM_SIZE_BYTES_MAX: Final = 4 * MIB  # of a streamed answer within another one; then it is passed on
LISTED_DOCUMENTS_MAX: Final = 1_024  # documents in one piece of a streamed load or listing
BULK_INSERT_TURN_MS: Final = 1  # after which a bulk insert lets the event loop do other work
BULK_INSERT_SHARED_STEP_BYTES: Final = 32 * KIB  # parsed at a time, while several databases are in use
BULK_INSERT_SHARED_COMMIT_BYTES: Final = 256 * KIB  # per commit, while several databases are in use
BULK_INSERT_END_WAIT_MS: Final = 25  # after the closing bracket, until the body has to end

# ---- gRPC, and the client of the key-value service
RPC_MESSAGE_SIZE_BYTES_MAX: Final = 4 * MIB  # of a request; gRPC's clients take as much by default
RPC_CALLS_MAX: Final = 1_024  # open calls of one connection; a client keeps further ones waiting
RPC_CALLS_PER_TURN: Final = 96  # that one turn of the event loop begins, so that a flood leaves time for HTTP
RPC_SMALL_SIZE_BYTES: Final = 32 * KIB  # a larger message counts against RPC_CONNECTION_ROOM_BYTES
RPC_CONNECTION_ROOM_BYTES: Final = 32 * MIB  # for the large messages of one connection; further ones wait
RPC_RESPONSE_SIZE_BYTES: Final = 3 * MIB  # a response with several values ends before it passes this
RPC_BATCH_KEYS_MAX: Final = 1_000  # of a batch, or of a page of a scan
RPC_BATCH_READ_STEP: Final = 125  # keys of a batch that are read at once; each value may have 1 MB
RPC_REQUEST_TIMEOUT_MS: Final = 120_000  # from the start of a call to the end of its request, and of a large response
RPC_STARTING_WAIT_MS: Final = 5_000  # for which a call waits while its node joins a cluster
RPC_CUT_OFF_MS: Final = 2_000  # without a majority; then a node ends its watches, which would stay silent
RPC_TICK_MS: Final = 1_000  # between two looks at the connections
RPC_PING_AFTER_MS: Final = 30_000  # of silence; after as long again the connection is closed
RPC_GOAWAY_WAIT_MS: Final = 200  # at a stop, for calls that were sent before their client knew
RPC_VIEW_STEP_MS: Final = 50  # between two views of the cluster that a watcher gets
RPC_CLIENT_MESSAGE_SIZE_BYTES_MAX: Final = 64 * MIB  # of a response
RPC_CLIENT_CONNECT_TIMEOUT_MS: Final = 3_000
RPC_CLIENT_LATE_MS: Final = 250  # after a deadline, for the server's own error
RPC_CLIENT_TICK_MS: Final = 500
RPC_CLIENT_PING_TICKS: Final = 2  # silent ticks, with calls open, after which the client sends a ping
RPC_CLIENT_SILENT_TICKS_MAX: Final = 6  # silent ticks after which a connection closes and its calls go to another node
RPC_CLIENT_ATTEMPT_MS: Final = 2_000  # for the first attempt of a call; it doubles when it was too short
RPC_CLIENT_PREPARE_MS: Final = 250  # for which a new client waits for its connections to the other nodes
RPC_CLIENT_RETRY_MS_MAX: Final = 500  # the pause between two attempts doubles up to this
RPC_CLIENT_AVOID_MS: Final = 2_000  # for which a node that has failed is the last choice
RPC_CLIENT_TIMEOUT_MS_MAX: Final = 300_000  # retries must end while the shard remembers their idempotency key

# ---- clients that watch a database
CHANGES_CONNECTIONS_MAX: Final = 4_096  # of one database
CHANGES_TOPICS_MAX: Final = 10_000  # ids, prefixes, collections and the like that one connection watches
CHANGES_COMMAND_SIZE_BYTES_MAX: Final = 4 * KIB  # holds the longest id with every character escaped
CHANGES_UNREAD_SIZE_BYTES_MAX: Final = 16 * MIB  # some 100,000 changes; a client with a longer backlog is disconnected
CHANGES_ITEMS_STEP: Final = 512  # changed documents that one turn of the event loop reports
CHANGES_MESSAGE_INTERVAL_MS: Final = 5  # between two messages to a client; changes in between share one
CHANGES_HEARTBEAT_MS: Final = 5_000  # a silent connection gets an empty message

# ---- subscriptions
SUBSCRIPTIONS_MAX: Final = 4_096  # of one database
SUBSCRIPTION_WORKERS_MAX: Final = 4_096  # connected to one database on one node
SUBSCRIPTION_NAME_SIZE_BYTES_MAX: Final = 256
SUBSCRIPTION_BATCH_DOCUMENTS_MAX: Final = 16_384  # a worker that asks for more gets so many
SUBSCRIPTION_BATCH_SIZE_BYTES: Final = 4 * MIB  # a batch ends with the document that goes beyond it
SUBSCRIPTION_MESSAGE_SIZE_BYTES_MAX: Final = 64 * KIB  # from a worker; holds the longest change vector
SUBSCRIPTION_STEP_ITEMS: Final = 256  # items that the event loop reads itself, or that a script gets at once
SUBSCRIPTION_READ_ITEMS_MAX: Final = 262_144  # that one read examines, so that its snapshot ends soon
SUBSCRIPTION_READ_MS: Final = 1_000  # after so long, slow scripts send what they have
SUBSCRIPTION_PREVIEW_MS: Final = 15_000  # `try` looks so long for a first document
SUBSCRIPTION_LAG_ITEMS_MAX: Final = 200_000  # that one request for statuses counts, in a few milliseconds
SUBSCRIPTION_STORE_MS: Final = 5_000  # between stores of a position that has only passed over documents
SUBSCRIPTION_PAUSE_MS: Final = 2  # after a read without a match, for each other subscription with workers
SUBSCRIPTION_VACANCY_MS: Final = 500  # how long a new worker waits for a present one that may be leaving
SUBSCRIPTION_HEARTBEAT_MS: Final = 2_000
SUBSCRIPTION_SILENCE_MS: Final = 30_000  # a peer that receives or sends nothing for so long is gone

# ---- ETL
ETL_TASKS_MAX: Final = 64  # of one kind in one database
ETL_SCRIPTS_MAX: Final = 64  # of one task; each has a connection to the target
ETL_FAILURES: Final = 100  # failed documents that a script lists before it stops, unless its task says otherwise
ETL_FAILURES_MAX: Final = 1_000  # the list is stored with each position
ETL_ERROR_SIZE_MAX: Final = 300  # characters of the reason for a failure
ETL_VERIFY_LISTED_MAX: Final = 10_000  # differences that a verification lists; it counts all
ETL_BATCH_ITEMS: Final = 8_192
ETL_BATCH_SIZE_BYTES: Final = 8 * MIB  # a batch ends with the document that goes beyond it
ETL_READ_ITEMS_MAX: Final = 262_144  # that one read, or one count of the lag, examines
ETL_PAUSE_MS: Final = 50  # after a read that reached the end of the stream, so that changes gather
ETL_TEND_INTERVAL_MS: Final = 10_000  # between measurements of the lag, and stores of a position that only moved
ETL_TIMEOUT_MS: Final = 60_000  # for a response of a target
ETL_STALL_MS: Final = 10_000  # a target that takes nothing for so long is a problem
ETL_RETRY_MS_MAX: Final = 15_000  # between two attempts to reach a target
ETL_CONFIRMED_MS: Final = 500  # so long after it has stored a position, a node writes without asking the majority
ETL_STOP_MS: Final = 2_000  # a task that has to end waits so long for the batch that it is writing
ETL_PARQUET_FILE_SIZE_BYTES: Final = 16 * MIB  # of the documents that go into one set of files
ETL_PARQUET_ITEMS: Final = 65_536  # documents that go into one set of files
ETL_PARQUET_PAUSE_MS: Final = 10_000  # between two sets of files, unless the task has a schedule or a backlog
ETL_COLUMNS_MAX: Final = 2_000  # of all Parquet tables of a script; their types are stored with each position
ETL_VALUE_SIZE_BYTES_MAX: Final = 64 * MIB  # an attachment that goes into a SQL column
ETL_REQUEST_DOCUMENTS: Final = 256  # in one request to a document database
ETL_EXTENSION_ITEMS: Final = 1_024  # changed counters, attachments or segments in a batch
ETL_FIRST_BATCH_ITEMS: Final = 1_024  # items of the first batch; later batches grow while the script's output fits
ETL_SCRIPT_CALLS: Final = 32  # calls of the engine, each with many documents, that are under way together
ETL_RECENT_LOADS: Final = 64  # loaded documents that come with the first calls of the next batch
ETL_STANDBY_ITEMS: Final = 64  # changes that one step of moving the hold on tombstones looks at
ETL_OUTPUT_KEPT_MS: Final = 600_000  # how long a standby instance keeps the tombstones of index output

# ---- queries
RQL_SIZE_BYTES_MAX: Final = 64 * KIB
RQL_DEPTH_MAX: Final = 64  # conditions within conditions
RQL_OPERATORS_MAX: Final = 64  # of arithmetic in one query; each may make its tree deeper
RQL_IN_TERMS_MAX: Final = 1_024  # values of one `in (...)`; a parameter may hold more
RQL_CACHED_QUERIES: Final = 2_048  # parsed queries that a process keeps
RQL_CACHED_SIZE_MAX: Final = 8 * KIB  # characters; longer queries are parsed each time
QUERY_WAIT_MS_DEFAULT: Final = 15_000  # a query waits for its index, unless the client names a time
QUERY_WAIT_MS_MAX: Final = 10 * 60_000
QUERY_THREADS: Final = 4  # queries of one database that read at the same time; with more processors, one for each
QUERY_THREADS_MAX: Final = 64  # queries of all databases together that read at the same time
QUERY_NEIGHBOUR_MS: Final = 2_000  # for this long after another database was used, long queries take turns
QUERY_TURN_MS: Final = 250  # the length of such a turn; after it, the next query starts beside the running one
QUERY_TIME_MS_DEFAULT: Final = 300_000  # until the answer begins, and from one of its pieces to the next
QUERY_SNAPSHOTS_MAX: Final = 256  # that one database holds for reads with several queries; further reads try again
QUERY_SNAPSHOT_IDLE_MS_MAX: Final = 60_000  # without a query for this long, one is released and its read begins again
QUERY_SNAPSHOT_QUERIES_MAX: Final = 256  # queries whose indexes one such snapshot has
AWAITED_SNAPSHOTS_MAX: Final = 1_024  # of one database's waiting queries: a quarter of the engine's readers
QUERY_LOOP_MS_MAX: Final = 5  # a query that was thought short begins again in a thread after this time
LOOP_EXTENSIONS_MAX: Final = 256  # ranges of time series, or revisions, in a response; a thread takes more
LOOP_ITEMS_MAX: Final = 2_048  # ids, values or skipped documents of a request; a thread takes more
# The period over which the event loop's waits for the disk are added up. The waits of threads are reviewed at least
# as often.
COLD_READS_MS: Final = 1_000
# The most that one request on the loop adds to those waits, since it may have waited for a module's file instead.
COLD_WAIT_MS_MAX: Final = 1
COLD_WAITS_MS_MIN: Final = 5  # with this much waiting in one period, threads fetch the pages of loads
GIL_STEP_ITEMS: Final = 1_024  # of a long list, for one native call that keeps the GIL
GIL_STEP_SIZE_BYTES: Final = 1 * MIB  # bytes that one native call processes while it keeps the GIL
# The scheduler's time slice for threads that requests wait for. The kernel gives others 700 or more.
SERVING_SLICE_US: Final = 300
SWITCH_INTERVAL_MS: Final = 0.2  # the event loop waits so long for a thread that runs Python, several times a request
LEFT_CLIENT_WAIT_MS: Final = 25  # between two looks for the client of a query, once it has stopped sending
QUERY_SHORT_MS: Final = 1.0  # on one processor, a query with a shorter mean time runs without a thread
QUERY_SHORT_TEXTS: Final = 1_024  # shapes whose plans and mean times one database keeps
QUERY_SHORT_TEXT_SIZE_MAX: Final = 4 * KIB  # characters; the shape of a longer query is not kept
QUERY_BRIEF_MS: Final = 0.05  # a native query with more CPU time on average goes from a busy event loop to a worker
QUERY_BRIEF_MS_MAX: Final = 2  # the highest mean for a worker, since workers neither list nor cancel their queries
QUERY_WORKER_MS_MAX: Final = 50  # after this time in a worker, a query begins again in a thread
QUERY_ROWS_BATCH: Final = 256  # rows that become results together
QUERY_PIECES_SIZE_BYTES: Final = 256 * KIB  # a thread hands an answer over in pieces of this size
QUERY_NATIVE_SIZE_BYTES_MAX: Final = 1 * MIB  # of a response that the engine writes at once, and not in pieces
QUERY_SCAN_SIZE_BYTES: Final = 768 * KIB  # such a piece of a whole collection, which is made fastest
QUERY_INCLUDED_DOCUMENTS_MAX: Final = 100_000
QUERY_SORTED_STEP: Final = 4_096  # entries whose values are read together, for a sorter of the user's
QUERY_SORT_VALUES_MAX: Final = 1_000_000  # distinct values that a user's sorter orders
# Of the text in startsWith() and endsWith(), and of a pattern in search(): an index keeps so much of a longer text.
QUERY_TEXT_PART_SIZE_BYTES_MAX: Final = 512
QUERY_PATTERN_TERMS_STEP: Final = 4_096  # terms that one call of the script engine compares with a regular expression
QUERY_DISTINCT_MAX: Final = 1_000_000  # different results of one `select distinct`
QUERY_SHAPE_SCANS_MAX: Final = 2  # runs of a query that scan; the next builds an index
QUERY_FIELD_SCANS_MAX: Final = 16  # the same for all queries together that need the same fields
QUERY_SCANS_KEPT_MS: Final = 8 * 24 * 3_600_000  # after the last of those scans, the count begins again
VALUE_INDEXES_MAX: Final = 8  # automatic value indexes of one collection; a find that needs another one scans
VALUE_INDEX_UNUSED_HOURS: Final = 8 * 24  # after which an automatic value index that no find has used is dropped
QUERY_SCAN_SIZE_BYTES_MAX: Final = 256 * MIB  # of all running scans; one that exceeds it stores an index instead
INDEX_UNMERGED_MAX: Final = 8  # automatic indexes of one kind; the next is merged with them, to keep writes cheap
REPORT_SIZE_BYTES_MAX: Final = 1_024 * MIB  # of the groups and distinct values of one report
REPORT_THREADS_MAX: Final = 8  # that scan for one report; with fewer processors, one for each
BY_QUERY_BATCH: Final = 1_024  # documents that a deletion or a patch by query writes in one transaction
BY_QUERY_AHEAD_SIZE_BYTES: Final = 32 * MIB  # ids that such an operation reads before it writes
BY_QUERY_DETAILS_MAX: Final = 100_000  # documents that the result of such an operation lists
QUERY_FACETS_MAX: Final = 1_024
QUERY_CSV_COLUMNS_MAX: Final = 16_384  # of a stream of CSV; as many as a spreadsheet has
QUERY_FACET_VALUES_MAX: Final = 100_000  # terms of one facet in one answer; paging leads to more
FREQUENT_VALUES_DOCUMENTS_MAX: Final = 2_000_000  # that are read to count the values of a field; a few seconds
FREQUENT_VALUES_COUNTED_MAX: Final = 200_000  # different values whose counts are in memory
FREQUENT_VALUES_LISTED_MAX: Final = 50_000  # in the response; the most frequent ones
QUERY_SUGGEST_WORDS_MAX: Final = 64  # words for which one query asks suggestions
QUERY_SUGGEST_TERMS_MAX: Final = 1_000_000  # suggestions in one result, whatever its page size
QUERY_SUGGEST_WORD_SIZE_MAX: Final = 128  # characters; longer words and terms match nothing (the engine's bound)
QUERY_HIGHLIGHT_SIZE_MAX: Final = 1 * MIB  # characters of one value in which words are highlighted
QUERY_HIGHLIGHT_FRAGMENTS_MAX: Final = 100  # fragments of one field of one result
QUERY_LIKE_TERMS_MAX: Final = 1_024  # words by which moreLikeThis() finds other documents
QUERY_LIKE_POSTINGS_MAX: Final = 10_000  # entries that it reads to count one word
QUERY_LIKE_TOKENS_MAX: Final = 100_000  # words that it reads of one field

# ---- index definitions in C#
LINQ_SIZE_MAX: Final = 256 * 1024  # characters of one map or reduce
LINQ_DEPTH_MAX: Final = 64  # expressions within expressions, in the text
LINQ_MEMBERS_MAX: Final = 1_000  # members of an object, arguments of a call, calls of a chain, clauses of a query
LINQ_NODES_MAX: Final = 100_000  # values and operations that a definition expands to; PROGRAM_NODES_MAX of the engine
REGEX_WORDS_MAX: Final = 100_000  # of the code of a regular expression in C#: three for each character that it takes
LINQ_PROBLEM_SIZE_MAX: Final = 200  # characters of a definition that an error shows
EXPRESSION_DEPTH_MAX: Final = 140  # levels of an expression's tree; the engine takes 160 (PROGRAM_DEPTH_MAX)

# ---- text and places
STEMS_CACHED: Final = 20_000  # words of one language whose stems are kept
GRAM_SIZE_MAX: Final = 32  # characters
ANALYZER_FILTERS_MAX: Final = 32  # filters of one composed analyzer
ANALYZER_DEFINITION_SIZE_MAX: Final = 64 * KIB
STOP_WORDS_MAX: Final = 10_000  # words of one filter
VECTOR_DIMENSIONS_MAX: Final = 16_384  # as the engine's DIMENSIONS_MAX
VECTOR_ENTRY_VECTORS_MAX: Final = 1_000  # in one field of an entry, whose record has at most 64 MB; and of one search
VECTOR_CANDIDATES_DEFAULT: Final = 16  # as in RavenDB
VECTOR_CANDIDATES_MAX: Final = 100_000  # a search takes 528 bytes for each
# A search among more entries reads only the nearest lists, but at least this many entries.
VECTOR_EXACT_ENTRIES_MAX: Final = 200_000
VECTOR_COMPARED_ONE_IN: Final = 16  # such a search also compares at least one in this many entries
VECTOR_LIST_SKETCHES_MAX: Final = 2_048  # a longer list is split
VECTOR_SWEEP_SKETCHES_MAX: Final = 65_536  # that one commit checks for replaced and deleted vectors
VECTOR_BATCH_DOCUMENTS_MAX: Final = 8_192  # of one commit of an automatic index, whose vectors wait in memory
VECTOR_FUSED_RANKS_MAX: Final = 1_000  # best entries by words that hybrid() gives a rank
EMBEDDING_BATCH_DOCUMENTS_MAX: Final = 256  # of one commit of an automatic index of texts, so that results come early
EMBEDDING_CALL_TEXTS_MAX: Final = 32
EMBEDDING_QUESTIONS_KEPT: Final = 256  # vectors of the texts of queries
EMBEDDING_UNWRITTEN_KEPT: Final = 8_192  # vectors of failed batches, which wait for the next try
EMBEDDING_TEXT_TRIES_MAX: Final = 3  # of a text for which a service fails while it embeds others; then it is refused
EMBEDDING_PAUSE_MS_MAX: Final = 600_000  # that a service's Retry-After is obeyed
EMBEDDING_TIMEOUT_MS: Final = 30_000  # that a service may be silent
EMBEDDING_ANSWER_SIZE_BYTES_MAX: Final = 32 * MIB  # 64 bytes for each number of the largest call
SEARCH_TERMS_MAX: Final = 1_024  # terms of one full-text condition, with those that its wildcards and fuzzy words match
SEARCH_PATTERNS_TOGETHER_MIN: Final = 3  # so many patterns of one search share one walk over the terms
SEARCH_MATCHES_MAX: Final = 50_000_000  # entries that the patterns of one query find together, 8 bytes each
SEARCH_TERMS_STEP: Final = 8_192  # terms that are compared with a fuzzy word at a time
SEARCH_DEPTH_MAX: Final = 32  # parentheses within parentheses of a Lucene query
WKT_SIZE_MAX: Final = 4 * MIB  # characters of one shape
WKT_DEPTH_MAX: Final = 8  # collections within collections
SHAPE_POINTS_MAX: Final = 100_000
COVER_CELLS_MAX: Final = 64  # cells that stand for one shape of a document
SPATIAL_SHAPES_STEP: Final = 1_024  # shapes that are read at a time
QUERY_CELLS_MAX: Final = 32  # cells that a spatial condition reads; more cells cost more than they save

# ---- indexes
INDEXES_MAX: Final = 1_024  # indexes of one database; each has files of its own
INDEX_NAME_SIZE_BYTES_MAX: Final = 1_024
INDEX_MAPS_MAX: Final = 64
INDEX_FIELDS_MAX: Final = 1_024
INDEX_HISTORY_MAX: Final = 10  # earlier definitions that the database's record keeps
INDEX_THREADS: Final = 2  # batches of all databases that run at the same time
INDEX_THREAD_NICE: Final = 5  # lowers their priority below that of the threads that serve
INDEX_BATCH_DOCUMENTS_MAX: Final = 262_144  # documents of one commit of an index
# A batch takes more documents only while that saves work. This is also the size of one step.
INDEX_BATCH_DOCUMENTS_ENOUGH: Final = 16_384
INDEX_BATCH_DOCUMENTS_MANY: Final = 65_536  # enough with a reduce, or for a slow disk; a step of scattered changes
# If a batch rewrites this much of old pages per document, a larger batch saves work.
INDEX_DOCUMENT_REWRITTEN_BYTES: Final = 256
# If it rewrites this much per document, the documents that it leaves for later are reordered.
INDEX_BACKLOG_REWRITTEN_BYTES: Final = 1_024
INDEX_BACKLOG_SIZE_BYTES_MAX: Final = 128 * MIB  # memory for that reordering, enough for 1.5 million documents
INDEX_BATCH_LONG_MS: Final = 3_000  # after which a batch with enough documents ends, whether more would pay or not
INDEX_BATCH_CHANGED_BYTES_MAX: Final = 768 * MIB  # below the 953 MB that the engine lets a transaction change
INDEX_BATCH_CHANGED_BYTES_MIN: Final = 8 * MIB  # a batch that the engine finds too large is halved down to this
# Documents that one batch indexes again because a document that they load has changed.
INDEX_REFED_DOCUMENTS_MAX: Final = 65_536
INDEX_BATCH_SIZE_BYTES_MAX: Final = 64 * MIB  # memory for the terms of one commit
INDEX_DOCUMENT_BUDGET_BYTES: Final = 16 * KIB  # of the budget for pages, for each document that one commit may have
INDEX_BATCH_BUDGET_PARTS: Final = 4  # of the budget for pages; a batch ends when its changed pages fill one
INDEX_REDUCE_BATCH_PARTS: Final = 3  # of a batch's pages; rows get one, results and entries get the others
INDEX_FIELD_CHANGE_BYTES: Final = 16 * KIB  # a changed value touches the pages of its old and its new term
INDEX_STEP_DOCUMENTS_MIN: Final = 64  # between two looks of a batch at its changed pages
INDEX_TIMED_STEP: Final = 1_024  # documents after which a batch with a time limit reads the clock
INDEX_SEGMENTS_STEP: Final = 16  # segments of time series that are mapped together, with up to 1,024 entries each
INDEX_ATTACHMENT_SIZE_BYTES_MAX: Final = 8 * MIB  # an attachment whose text a map reads
INDEX_SCRIPT_DOCUMENTS_MAX: Final = 1_024  # documents of one commit that scripts map
INDEX_DECLINED_DOCUMENTS_MAX: Final = 2_000  # after a native map has left so many to the interpreter, a commit follows
INDEX_BATCH_INTERVAL_MS: Final = 25  # between two commits of an index for which nobody waits
INDEX_BATCH_INTERVAL_LOW_MS: Final = 250  # the same for an index with low priority, or under a heavy stream of writes
# If a batch that has caught up has this many documents, the stream of writes counts as heavy.
INDEX_STREAM_DOCUMENTS_MIN: Final = 64
# A heavy stream has ended after this long without a write. This is also the delay for a waiting query.
INDEX_STREAM_STEP_MS: Final = 15
INDEX_WRITE_BACK_BATCH: Final = 1_024  # documents of a reduce that one transaction writes
REGISTERED_DEFINITIONS_MAX: Final = 1_024  # analyzers or sorters of one database, or of the server
INDEX_ERRORS_KEPT_MAX: Final = 500  # errors of one index; the oldest are dropped
INDEX_ERROR_SIZE_MAX: Final = 1_000  # characters of one error
INDEX_GROUP_SUMS_MAX: Final = 32  # sums of one automatic index, as many as the engine adds up; more get another index
INDEX_FAILED_PERCENT_MAX: Final = 15  # share of failed documents; an index with more stops
# An index that is behind is stopped for failures only after this many documents.
INDEX_FAILED_ATTEMPTS_MIN: Final = 100
INDEX_FAILED_SHARE_ATTEMPTS_MIN: Final = 6  # an index with fewer documents stops only when all of them fail
INDEX_WAIT_MS_MAX: Final = 10 * 60_000  # how long a query or a save may wait for an index
INDEX_CREATE_TRIES_MAX: Final = 16  # tries to find or make an automatic index while other queries make theirs
INDEX_REBUILD_PAUSE_MS_MAX: Final = 300_000  # between two builds of an automatic index that keeps failing
INDEX_BATCHES_SHOWN: Final = 32  # latest batches in an index's statistics
INDEX_RETRY_MS: Final = 5_000  # after a batch that the disk refused
INDEX_CLOSE_POLL_MS: Final = 10  # a closing index looks for its last reader
INDEX_TERMS_PAGE_MAX: Final = 1_024  # terms of a field that are read at a time
INDEX_TERMS_ANSWER_MAX: Final = 262_144  # terms of a field that one request lists
INDEX_IDLE_MS: Final = 30 * 60_000  # without a query, after which an automatic index is idle
# How long an automatic index is kept after a wider one has caught up, as in RavenDB.
INDEX_SUPERSEDED_KEPT_MS: Final = 15_000
INDEX_IDLE_KEPT_MS: Final = 72 * 3_600_000  # after which an idle index is deleted
INDEX_WAKE_MS: Final = 1  # from a commit to the indexes' look at it, which covers all commits until then
INDEX_REST_MS: Final = 10  # from a look that has woken no worker to the next one
INDEX_HOUSEKEEPING_MS: Final = 60_000  # between two looks for idle indexes and for tombstones that none needs

# ---- patches; scripts run first, then one transaction writes the results of a group
PREPARE_REQUESTS_WAITING_MAX: Final = 10_000  # requests with patches that wait for earlier ones
PREPARE_GROUP_COMMANDS_MAX: Final = 512  # commands of one group; a single request may have more
PREPARE_GROUP_SIZE_BYTES_MAX: Final = 8 * MIB  # documents of one group; a single request may have more
PREPARE_GROUP_MS: Final = 10  # time for the scripts of one group
PREPARE_TURN_MS: Final = 5  # time for scripts before the event loop does other work
SCRIPT_FETCHES_MAX: Final = 1_000  # loads from other shards by one patch, each of which depends on the one before
PREPARE_TRIES_MAX: Final = 64  # tries of a patch while others write its document
JSON_PATCH_OPERATIONS_MAX: Final = 10_000
JSON_PATCH_COPIED_SIZE_BYTES_MAX: Final = DOCUMENT_SIZE_BYTES_MAX  # of all its copies; each may double the document

# ---- scripts
SCRIPT_SIZE_BYTES_MAX: Final = 256 * KIB  # all sources of one program
SIMPLE_SCRIPTS_MAX: Final = 512  # patches whose native steps a process keeps, about 30 KB each
SCRIPT_CONTEXTS_MAX: Final = 64  # compiled programs that a process keeps, about 300 KB each
SCRIPT_MEMORY_SIZE_BYTES_MAX: Final = 64 * MIB  # memory of one compiled program
SCRIPT_GROWN_MEMORY_SIZE_BYTES_MAX: Final = 512 * MIB  # the most that a call with large documents may use
SCRIPT_STACK_SIZE_BYTES_MAX: Final = 1 * MIB  # about 580 calls deep
THREAD_STACK_SIZE_BYTES_MIN: Final = (
    8 * MIB
)  # of new threads, as glibc gives them; the expression engine recurses deeply
SCRIPT_TIME_MS_MAX: Final = 1_000  # processor time of one call
SCRIPT_SERVER_TIME_MS_MAX: Final = 10  # CPU time of a call in the server's process; a child repeats a longer call
SCRIPT_SHORT_SOURCE_SIZE_MAX: Final = 4 * KIB  # characters of a program that may run within the server's process
SCRIPT_SHORT_INPUT_SIZE_MAX: Final = 64 * KIB  # characters that go into such a call
# Memory of such a call, kept small so that no string grows long. The program itself takes 0.4 MB.
SCRIPT_SHORT_MEMORY_SIZE_BYTES_MAX: Final = 4 * MIB
SCRIPT_SHORT_CALLS_MAX: Final = 64  # such calls in a row; more than this run in a child process
# Documents of plain calls that go into one call of the engine. Their arguments have the rest of a short input.
SCRIPT_MANY_SIZE_BYTES: Final = 56 * KIB
SCRIPT_MANY_LOADS_SIZE_BYTES: Final = 1 * MIB  # what those calls may load in the server's process
SCRIPT_AHEAD_SIZE_BYTES_MAX: Final = 1 * MIB  # of a batch with which a child begins while the next one is read
SCRIPT_MANY_PAUSE_BATCHES: Final = 7  # after calls that were not plain, so many batches go call by call
SCRIPT_LOAD_ROUNDS_MAX: Final = 64  # repeats of one call, each with the documents for which the last one asked
SCRIPT_LOADS_MAX: Final = 10_000  # documents that one call loads
SCRIPT_LOADS_SIZE_BYTES_MAX: Final = 64 * MIB  # the total size of the documents that one call loads
SCRIPT_REPEATS: Final = 4  # rounds after which a call fetches its documents while it runs, where there are children
SCRIPT_FETCH_COST_BYTES: Final = 1 * KIB  # counted for each such document beside its size, when the limits grow
SCRIPT_PART_SIZE_BYTES: Final = 8 * MIB  # input of the calls that run together; one call may have more
SCRIPT_WRITES_MAX: Final = 10_000  # documents that one call stores or deletes
SCRIPT_INCLUDES_MAX: Final = 10_000  # documents and values that one call includes
SCRIPT_OUTPUT_SIZE_MAX: Final = 1 * MIB  # characters
SCRIPT_WORKERS_MAX: Final = 2  # child processes for the queries of one database; as many for its indexes and patches
SCRIPT_PROCESSES_MAX: Final = 8  # child processes of all databases
SCRIPT_WORKER_NICE: Final = 5  # lowers their priority below that of the threads that serve
SCRIPT_THREADS_MAX: Final = 32  # threads in which patches wait for children; as many for indexes
SCRIPT_TURN_MS: Final = 250  # after which a child begins no further call, and may go to another database
SCRIPT_POLL_MS: Final = 10  # how often a thread that waits for a child checks whether its job is cancelled
SCRIPT_IDLE_MS: Final = 5_000  # after which children that a busy moment has left are ended
# CPU time beyond SCRIPT_TIME_MS_MAX after which a child that is stuck in one step is killed.
SCRIPT_STEP_TIME_MS_MAX: Final = 500
SCRIPT_WORKER_WAIT_MS: Final = 10_000  # of CPU time, or of standing still, after which a silent child is killed
SCRIPT_WORKER_BATCH_CALLS: Final = 1_024  # calls that are on their way to one child
SCRIPT_WORKER_FRAME_SIZE_BYTES_MAX: Final = 256 * MIB  # one message between the processes

# ---- channels between nodes
CHANNEL_FRAME_SIZE_BYTES_MAX: Final = 128 * MIB  # holds a batch of the largest documents, also decompressed
CHANNEL_BUFFER_SIZE_BYTES_MAX: Final = 4 * MIB  # sent bytes that the peer has not taken; then the sender waits
CHANNEL_SILENCE_MS: Final = 10_000  # silence after which a peer counts as gone
CHANNEL_OPEN_MS: Final = 5_000  # from dialling to the peer's answer
CHANNEL_REFUSAL_SIZE_BYTES_MAX: Final = 64 * 1024  # the part of a refusal's text that is read

# ---- replication
REPLICATION_BATCH_ITEMS_MAX: Final = 4_096  # items of one batch; a transaction is never split, and may have more
REPLICATION_BATCH_SIZE_BYTES_MAX: Final = 2 * MIB  # bytes of those items, with the same exception
REPLICATION_STEP_ITEMS: Final = 128  # fewer items are read on the event loop, for a thread would cost more
REPLICATION_INLINE_SIZE_BYTES: Final = 64 * KIB  # smaller batches are checked on the event loop
REPLICATION_WINDOW: Final = 2  # batches on their way: the receiver applies one while the sender reads the next
REPLICATION_STATUS_MS: Final = 60_000  # how often the other instances hear how far an external replication is
REPLICATION_NEWS_MS: Final = 250  # between two messages that carry no items
REPLICATION_RETRY_MS_MIN: Final = 50  # between two tries to reach another instance
REPLICATION_RETRY_MS_MAX: Final = 2_000
REPLICATION_FAILING_MS: Final = 3_000  # a link that fails for so long is a problem
REPLICATION_SETTLED_MS: Final = 1_000  # a link that holds for so long has recovered
# How long an opening instance waits for a receiver to report its position for that instance's id.
POSITION_ASK_MS: Final = 1_000
REBOOT_PEERS_WAIT_MS: Final = 20_000  # after a reboot, for all receivers; then the instance takes a new id
# With this many ids in a database's change vector, a merely suspected rollback adds no new one.
INSTANCE_IDS_MAX: Final = 64
COMPARISON_PAGE_ITEMS: Final = 250_000  # hashes that an instance lists in one pass over its items
COMPARISON_DIFFERENCES_MAX: Final = 100_000  # items that one comparison looks at closely, and repairs
COMPARISON_CATCH_UP_MS: Final = 10_000  # for the members to get what the others had
REPLICATION_LINKS_MAX: Final = 1_024  # incoming links of one database
REPLICAS_WAIT_MS_MAX: Final = 10 * 60_000  # how long a save may wait for other instances
CONFLICTS_STEP: Final = 128  # conflicts that are listed or resolved together
CONFLICTS_WAITING_MAX: Final = 10_000  # conflicts noted by id; with more, the resolver reads all conflicts
RESOLVE_TRIES_MAX: Final = 8  # tries to resolve a conflict while its versions change

# ---- the cluster: agreement
RAFT_ELECTION_MS: Final = 600  # silence of the leader after which a node stands for election; up to twice as long
RAFT_ELECTION_TICKS: Final = 6  # ticks of the raft clock in that time
RAFT_HEARTBEAT_TICKS: Final = 2  # ticks between two heartbeats of a leader
RAFT_UNCOMMITTED_BYTES_MAX: Final = 64 * MIB  # proposals at the leader that have no quorum yet
RAFT_WINDOW_COUNT_MAX: Final = 256  # appends on their way to one follower
RAFT_LOG_ENTRIES_KEPT: Final = 8_192  # applied entries that the log keeps for followers
RAFT_LOG_ENTRIES_TRANSFER_MAX: Final = 131_072  # the same while a node receives the whole state
RAFT_REPEAT_WINDOW: Final = 8_192  # entries within which a repeated command is recognised
LEADERLESS_WAIT_MS: Final = 2_000  # without a leader, after which changes are refused at once
PROPOSAL_RETRY_MS: Final = 500  # after which a command that is not applied is proposed again
PROPOSAL_WAIT_MS: Final = 5_000  # the default of Cluster.OperationTimeoutInSec
PEER_RESPONSE_WAIT_MS: Final = 5_000  # for another node's response to one question
READ_BARRIERS_MAX: Final = 10_000  # reads that wait for the leader's confirmation
READ_RETRY_MS: Final = 200  # after which the leader is asked again
PEER_RETRY_MS_MIN: Final = 50  # between two tries to reach a node
PEER_RETRY_MS_MAX: Final = 2_000
MEMBERSHIP_RETRY_MS: Final = 200  # between two tries to change the members
MEMBERSHIP_POLL_MS: Final = 10
PROMOTION_ENTRIES_MAX: Final = 64  # a node that lacks fewer entries has caught up, and becomes a member
NODE_TAG_SIZE_MAX: Final = 4
CLUSTER_NODES_MAX: Final = 64
# How far the numbers of a re-formed cluster jump, to pass those that its lost majority may have given.
REFORM_INDEX_GAP: Final = 1_000_000_000
REFORM_TERM_GAP: Final = 10_000
REFORM_IDENTITY_GAP: Final = 10_000
REPAIR_HAND_OVER_MS: Final = 30_000  # an instance that is to be removed or repaired sends its last writes for so long
NODE_QUESTION_MS: Final = 3_000  # for a node to say who it is or what it has; one that is connected is asked again
BACKGROUND_PAUSE_MS_MAX: Final = 200  # throttled work looks this often whether its limit has changed, or it is to end
CLUSTER_REMOVED_KEPT: Final = 64  # removed nodes that the cluster remembers, to tell them and to reuse their tags

# ---- the cluster: who can be reached (SWIM)
SWIM_PERIOD_MS: Final = 1_000  # between two probes
SWIM_HELPERS: Final = 3  # nodes that probe another one on behalf of the first
SWIM_CONFIRMATIONS: Final = 3  # confirmations by other nodes that cut a suspicion to its shortest time
SWIM_SUSPICION_PERIODS: Final = 1.5  # that shortest time for ten nodes; it grows with the logarithm of their number
SWIM_SUSPICION_SPREAD: Final = 3  # an unconfirmed suspicion lasts this many times the shortest time
SWIM_NEWS_REPEATS: Final = 2  # times that a node repeats news, for each doubling of the number of nodes
SWIM_NEWS_MAX: Final = 8  # news in one message
SWIM_SCORE_MAX: Final = 4  # periods by which a node that is slow itself extends its probes
SWIM_RELAYS_MAX: Final = 64  # probes on behalf of others that are under way
SWIM_FRESH_PERIODS: Final = 4  # rounds through all nodes after which an answer is too old to prove that a node lives

# ---- the cluster: databases and their nodes
REPORT_MS: Final = 500  # between two reports of a node to the leader
REPORT_FRESH_MS: Final = 2_000  # an older report does not count
REPORT_INSTANCES_MAX: Final = 1_000  # databases of one report; the next one holds the rest
REPORT_REASON_SIZE_MAX: Final = 500  # characters that say why a database cannot serve
DECISIONS_STEP: Final = 64  # decisions of the supervisor in one command
DECISIONS_KEPT: Final = 512  # latest decisions that can be read
DATABASE_MADE_WAIT_MS: Final = 10_000  # for other nodes to make the files of a new database
DATABASE_DELETED_WAIT_MS: Final = 15_000  # for other nodes to remove the files of a deleted one
DATABASE_NAME_SIZE_MAX: Final = 128  # characters; the name is also the name of a folder
DATABASES_MAX: Final = 10_000  # each shard counts as one
CONVERSION_WRITE_WAIT_MS: Final = 60_000  # for which a write waits while its database changes its consistency
STRONG_TIMEOUT_MS: Final = 10_000  # for which a request to a strong database waits for a majority
STRONG_REQUEST_MS_MAX: Final = 30_000  # for the barrier of such a request, and for all steps of a short write
STRONG_BACKLOG_SIZE_BYTES_MAX: Final = 1024 * MIB  # of the commits that a node keeps for all absent instances
STRONG_CONTENT_KEPT_MS: Final = 600_000  # for which a strong database keeps a content that no attachment refers to
DATABASE_SHARDS_MAX: Final = 1_024  # of one sharded database
SHARD_MOVE_WAIT_MS_MAX: Final = 30_000  # for which a request waits while the shard that it needs is being replaced
SHARD_MERGE_ROWS_MAX: Final = 500_000  # distinct groups, or terms of facets, that one query merges
SHARD_MERGE_SIZE_BYTES_MAX: Final = 64 * MIB  # of one row for each of those
SHARD_MERGE_CACHE_SIZE_BYTES: Final = 256 * MIB  # of the merged groups that a node keeps for later queries
SHARD_LOCK_WAIT_MS_MAX: Final = 15_000  # for which a write waits while a batch over several shards locks its document

# ---- the cluster's state
STATE_COMMANDS_WAITING_MAX: Final = 10_000  # commands that wait for a commit; more are refused
STATE_COMMAND_SIZE_BYTES_MAX: Final = 4 * MIB  # one command as JSON, such as a database's record with its indexes
STATE_CHECKS_SIZE_BYTES_MAX: Final = 48 * MIB  # in addition, the ids, versions and collections that were checked for it
STATE_LOOP_SIZE_BYTES_MAX: Final = 64 * KIB  # of commands that the event loop applies at once; a thread takes more
STATE_SCRATCH_BYTES_MAX: Final = 96 * MIB  # changed pages in memory; beyond it, writers wait for a checkpoint
STATE_CHECKPOINT_BYTES: Final = 4 * MIB  # bytes of the journal after which a checkpoint begins
STATE_CLEAR_STEP: Final = 4_096  # values of a replaced state that one transaction removes
STATE_PART_SIZE_BYTES: Final = 1 * MIB  # a part of the whole state on its way to a node; one value may go beyond it
STATE_PARTS_WINDOW: Final = 4  # parts on their way, which both ends hold in memory
STATE_PART_WAIT_MS: Final = 60_000  # for the receiver to have a part on disk
REQUEST_ID_SIZE_BYTES_MAX: Final = 128  # the id by which a client marks a repeated command
REQUESTS_WINDOW: Final = 65_536  # raft indexes for which such an id is known
REQUESTS_FORGET_STEP: Final = 1_024  # raft indexes after which old ids are removed
RAFT_INDEX_WAIT_MS_MAX: Final = 30_000  # how long a request may wait for a raft index
RECORD_UPDATE_TRIES_MAX: Final = 16  # tries to change a database's record while others change it
IDENTITY_COUNT_MAX: Final = 100_000  # identities that one command takes
IDENTITY_NAME_SIZE_BYTES_MAX: Final = ID_SIZE_BYTES_MAX
IDENTITY_TRIES_MAX: Final = 64  # tries to find a free number while others store documents under the next ones
COMPARE_EXCHANGE_KEY_SIZE_BYTES_MAX: Final = 512
COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX: Final = 2 * MIB
COMPARE_EXCHANGE_EXPIRE_STEP: Final = 1_024  # expired values that one command removes
COMPARE_EXCHANGE_PURGE_STEP: Final = 1_024  # values of a deleted database that one command removes
CLUSTER_TRANSACTION_TRIES_MAX: Final = 64  # tries to apply a transaction while others write its documents
CLUSTER_TRANSACTIONS_STEP: Final = 64  # transactions that are read together to be applied
CLUSTER_TRANSACTIONS_REPORTED: Final = 64  # applied transactions that are removed together

# ---- the process
POOL_THREADS: Final = 6  # threads of one database for work, other than queries, that is too long for the event loop
POOL_THREADS_MAX: Final = 64  # such threads of all databases together
DATABASES_OPENING_MAX: Final = 4  # databases that open at the same time
DATABASES_PRELOADED_MAX: Final = 32  # a node with no more databases opens all at its start, and so knows their faults
DATABASE_IDLE_POLL_MS: Final = 1_000
FILES_PER_ENVIRONMENT: Final = 5  # of a database or an index: folder, lock, data, and two journals at a change
FILES_PER_ENCRYPTED_ENVIRONMENT: Final = FILES_PER_ENVIRONMENT + 2  # its seals, and the memory of its decrypted pages
FILES_UNLOAD_PERCENT: Final = 25  # with fewer of the process's open files free, unused databases are unloaded
FILES_WARN_PERCENT: Final = 20  # with fewer, health is degraded
FILES_RESERVED_PERCENT: Final = 15  # for connections: no database or index is opened with these
FILES_SPARE_PERCENT: Final = 10  # that connections leave free, for journals, backups and calls to other nodes
DATABASE_REOPENS_MAX: Final = 1  # times that a database is opened again after a failed sync
# After this long with hardly any writes, a database or an index gives its memory back.
MEMORY_QUIET_MS: Final = 5_000
MEMORY_POLL_MS: Final = 500  # replaces MEMORY_QUIET_MS while memory is short
MEMORY_HEAP_KEPT_SIZE_BYTES: Final = 8 * MIB  # of free memory at the end of each of the allocator's heaps
MEMORY_HEAP_KEPT_AMPLE_SIZE_BYTES: Final = 16 * MIB  # the same where memory is ample: the next batch of an index fits
MEMORY_AMPLE_SIZE_BYTES: Final = 2_048 * MIB  # the memory budget from which memory counts as ample
GARBAGE_POLL_MS: Final = 500  # between two looks for a moment to collect all garbage
GARBAGE_BUSY_BLOCKS: Final = 50_000  # this many objects beyond the usual number mean that a large request is running
GARBAGE_WAIT_MS: Final = 30_000  # how long a collection waits for such a request to end
GARBAGE_REST_TIMES: Final = 500  # the pause between two collections, as a multiple of a collection's duration
OPERATIONS_RUNNING_MAX: Final = 1_024  # operations of one database, or of the server
OPERATIONS_KEPT_MAX: Final = 4_096  # finished operations whose result can be read
OPERATION_ID_FOLLOWED_MAX: Final = 2**30  # new ids follow a client's own up to here, so no client can use them up
OPERATION_KEPT_MS: Final = 15 * 60_000  # how long a result can be read; clients ask for it now and then
SHUTDOWN_GRACE_MS: Final = 10_000  # for running requests when the server stops
SHUTDOWN_RESPONSE_MS: Final = 1_000  # the end of that time, in which writes are made to respond
SHUTDOWN_REPLICATION_MS: Final = 5_000  # afterwards, for the other members to get the last writes
PARENT_WATCH_MS: Final = 500  # between two looks at the process that started the server
DISK_FREE_WARN_PERCENT: Final = 15
DISK_FREE_REFUSE_PERCENT: Final = 5
DISK_FREE_REFUSE_BYTES: Final = 512 * MIB
DISK_RESERVE_BYTES: Final = 16 * MIB  # blocks that a full disk gets back, for deletions and checkpoints
LIMIT_WATCH_MS: Final = 250  # between two looks at a database that has a limit
LIMIT_VALUES_STEP: Final = 4_096  # compare-exchange values that one look adds up on the event loop,
LIMIT_VALUES_STEP_SIZE_BYTES: Final = 16 * MIB  # and their size
LIMIT_SIZE_WARN_PERCENT: Final = 90  # of Limits.MaxSizeInMb, from which health has a hint
LIMIT_HINT_MS: Final = 60_000  # for so long health names a limit that has refused a request
PRESSURE_WATCH_MS: Final = 20_000  # the time over which pressure from outside is measured
PRESSURE_STEAL_PERCENT: Final = 10  # of the processors' time; from here on health has a hint
PRESSURE_WRITE_MS: Final = 100  # the mean time of a write from which health has a hint
PRESSURE_STALL_PERCENT: Final = 70  # the share of time with all work waiting for disks from which health has a hint
DISK_RECOVERY_MS_MAX: Final = 30_000  # between two tries to reopen what a full disk has stopped
DAMAGE_RECHECK_MS: Final = 60_000  # between two reads of the pages that are known to be damaged
DISK_WATCH_MS: Final = 500  # between two looks at free space and at databases that stopped writing
LOG_FILE_SIZE_BYTES_MAX: Final = 64 * MIB
LOG_FILES_KEPT: Final = 10
AUDIT_FREQUENT_LINES_MAX: Final = 100  # of connections, and of refused requests, for one caller in a minute
AUDIT_QUERY_VALUE_SIZE_MAX: Final = 256  # characters of one key of a query string, so that none pushes another out
AUDIT_VALUE_SIZE_MAX: Final = 16_384  # characters of one field of a line; longer values are cut
AUDIT_TAIL_SIZE_BYTES: Final = MIB  # of the newest file, in which a start looks for the last line
CERTIFICATES_MAX: Final = 10_000  # registered in one cluster; each node has all of them in memory
CERTIFICATE_SIZE_BYTES_MAX: Final = 16_384  # of a client certificate as DER
CERTIFICATE_NAME_SIZE_MAX: Final = 128  # characters
CERTIFICATE_RENEWALS_KEPT: Final = 32  # further thumbprints by which one registration can be named
CERTIFICATES_CACHED_MAX: Final = 1_024  # read certificates, and checked signatures
TOKENS_MAX: Final = 10_000  # in one cluster, including expired ones; each node has all of them in memory
TOKEN_FAILURES_MAX: Final = 20  # invalid tokens from one client address in a minute, on one node
TOKEN_SPREAD_MS: Final = 2_000  # for which the creation or revocation of a token waits for the other nodes
CALLERS_REVIEW_MS: Final = 1_000  # between two looks at the certificates and tokens of open connections
STRANGER_TIME_MS: Final = 5_000  # for which a connection stays open once its certificate or token is known as invalid
STRANGER_CATCH_UP_MS: Final = 1_000  # for which it waits until this node knows what the cluster knows
LOG_MESSAGE_SIZE_MAX: Final = 8_192  # characters; longer messages are cut
SCRUB_STEP_PAGES: Final = 64  # pages that the scrubber reads on one snapshot; no checkpoint begins meanwhile
SCRUB_START_MS: Final = 10 * 60_000  # from the start to the first pass
SCRUB_PERIOD_MS: Final = 7 * 24 * 3_600_000  # from one pass to the next
SCRUB_FINDINGS_MAX: Final = 1_000  # findings of one pass; a disk with more has to be replaced
SHARDS_TOTAL: Final = 1_024  # shards of the key-value service, unless a setting says otherwise at its first use
SHARDS_MAX: Final = 4_096  # each started shard is an entry of the cluster's state, and of the view
SHARD_REPLICAS_MAX: Final = 9
SHARD_LOOK_MS: Final = 250  # between two looks at the liveness of nodes, the disk, and the moves to begin
SHARD_REPORT_MS: Final = 50  # over which new leaders are collected, and between two looks at a moving shard
SHARD_MOVES_RUNNING_MAX: Final = 32  # in the whole cluster
SHARD_REGISTRATION_WAIT_MS: Final = 1_000  # how long the service's first use waits for nodes that have just joined
SHARD_DRAIN_WAIT_MS: Final = 20_000  # of a request that removes a node; the draining goes on afterwards
SHARD_TRANSFER_WAIT_MS: Final = 600_000  # of a request that moves one shard
SHARD_EXPORT_TRIES_MAX: Final = 8  # of one shard in a snapshot; a change of its leader ends a try
SHARD_SNAPSHOTS_RUNNING_MAX: Final = 64  # snapshots and restores on one node; each has a thread and a part in memory
SHARD_SNAPSHOTS_KEPT: Final = 3  # of each shard, in the default folder
SHARD_SNAPSHOT_RETRY_MS: Final = 5_000  # after a scheduled snapshot has failed; doubles, up to the next limit
SHARD_SNAPSHOT_RETRY_MS_MAX: Final = 900_000
SHARD_SAMPLES_MAX: Final = 10  # shards in `shard_samples` of /health, and named in one problem
SEED_RETRY_MS: Final = 200  # between two rounds through the seed nodes
SEED_PATIENCE_MS: Final = 5_000  # until a node that cannot join says so, and a founder stops waiting for the others
SEED_VOTERS_MAX: Final = 7  # further nodes that join by seeds are watchers

# ---- the key-value service: keys and calls
KV_KEY_SIZE_BYTES_MAX: Final = 1_024
KV_VALUE_SIZE_BYTES_MAX: Final = MIB
KV_IDEMPOTENCY_KEY_SIZE_BYTES_MAX: Final = 256
KV_IDEMPOTENCY_MS: Final = 600_000  # for which an idempotency key is remembered at least,
KV_IDEMPOTENCY_WRITES: Final = 1_000_000  # unless its shard takes so many writes first
KV_TTL_MS_MAX: Final = 100 * 366 * 86_400_000
KV_TIMEOUT_MS: Final = 10_000  # of a call that names none
KV_TIMEOUT_MS_MAX: Final = 60_000
KV_PAGE_KEYS_MAX: Final = 10_000
KV_PAGE_SIZE_BYTES: Final = 3 * MIB  # stays below the 4 MB that gRPC clients accept by default
KV_NAMESPACE_SIZE_MAX: Final = 64  # characters of the name of a namespace
KV_TRANSACTION_ITEMS_MAX: Final = 1_000  # the conditions of a transaction, and also its puts, deletes and prefixes
KV_LOCK_VALUE_SIZE_BYTES_MAX: Final = 1_024  # an entry that deletes many locks also writes the values of their waiters
KV_DELETIONS_MAX: Final = 10_000  # keys of a prefix or a lease that one entry deletes,
KV_DELETIONS_SIZE_BYTES_MAX: Final = 64 * MIB  # and the size of their values
KV_EXPIRATIONS_MAX: Final = 1_024  # keys that one entry deletes
KV_WATCHES_MAX: Final = 16_384  # on one node
KV_WATCH_PROGRESS_MS: Final = 1_000  # between two tokens for a watch without events whose shards have changed
KV_WATCH_POLL_MS: Final = 50  # between two questions about watched shards that have no replica on this node
KV_EXPORTS_MAX: Final = 256  # that one node serves; each pins the files of the stores
KV_EXPORT_IDLE_MS: Final = 120_000  # after which an export whose next part is not asked for ends

# ---- the key-value service: the host of the shards
SHARD_ELECTION_TICKS: Final = 12  # of a busy host's timer within the election timeout
SHARD_SWEEP_MS: Final = 250  # between two ticks of an idle host
SHARD_SLOW_SWEEPS: Final = 4  # ticks of an idle host between two looks at all groups, and two frames to a dead node
SHARD_EXPIRY_MS: Final = 1_000  # between two entries of a shard that delete expired keys; reads never see these
SHARD_TIME_STORE_MS: Final = 60_000  # between two writes of the time of an idle shard that has keys with a TTL
SHARD_CALLS_MAX: Final = 131_072  # that wait on one node; a page of a scan takes one for each shard
SHARD_CALLS_SIZE_BYTES_MAX: Final = 256 * MIB
SHARD_QUICK_ATTEMPTS: Final = 4  # attempts of a call after which each further redirection waits for a tick
SHARD_UNSYNCED_SIZE_BYTES_MAX: Final = 64 * MIB  # of entries that wait for the disk; then further ones wait elsewhere
SHARD_SYNC_HANG_MS: Final = 10_000  # a sync of the shards that takes longer counts as a failure of the disk
SHARD_THROTTLE_MS: Final = 100  # by which a round is delayed just before compaction stalls the writes
SHARD_LOGS_SIZE_BYTES: Final = 256 * MIB  # on disk, of all shards of a node: for followers, retries and watches
SHARD_LOG_ENTRIES_MIN: Final = 64  # that each log keeps, unless they are large
SHARD_TRUNCATIONS_MAX: Final = 512  # in one sweep
SHARD_PART_SIZE_BYTES: Final = 256 * 1024  # of a snapshot, an export, or the changes for a watch
SHARD_ITEM_OVERHEAD_BYTES: Final = 128  # what a key counts in such a part beside its bytes, to bound the time
SHARD_PART_WAIT_MS: Final = 5_000  # after which a snapshot whose part is not confirmed begins again
SHARD_SNAPSHOT_BYTES_PER_S: Final = 64 * MIB  # that one node sends
SHARD_MOVES_MAX: Final = 8  # moves, and snapshots, that one leader node runs at once
SHARD_CHECK_MS: Final = 1_000  # between two questions about a shard that is not where it belongs
SHARD_STEADY_MS: Final = 3_000  # for which a node must be up before it gets its leads back
SHARD_TRANSFERS_MAX: Final = 128  # leads that are given back in one sweep
# How long a node keeps a lead that it took because the link between two other nodes is broken.
SHARD_BRIDGE_MS: Final = 20_000
SHARD_TRANSFER_PAUSE_MS: Final = 10_000  # after a transfer has failed, since writes wait during each

# ---- import, and the command line
IMPORT_SAMPLE_SIZE_BYTES: Final = 1 * MIB  # the beginning of a file, which tells its kind, encoding and separator
IMPORT_SAMPLE_ROWS: Final = 500  # rows that tell the heading and make a preview; a table is read in such batches
IMPORT_PREVIEW_ROWS: Final = 5  # documents that a preview shows
IMPORT_EXAMPLES_MAX: Final = 50  # different values of a column, by which a note proposes an option
IMPORT_PIECE_SIZE_BYTES: Final = 32 * KIB  # decoded at a time; an error in JSON costs a pass over its piece
IMPORT_ROW_LINES_MAX: Final = 100_000  # lines of one CSV row; they are in memory until its quote closes
IMPORT_SPOOL_SIZE_BYTES_MAX: Final = 64 * 1_024 * MIB  # a table from a pipe or a request waits in a temporary file
IMPORT_WORKBOOK_SIZE_BYTES_MAX: Final = 256 * MIB  # shared strings and styles of a workbook, which are in memory
IMPORT_WINDOW_SIZE_BYTES_MAX: Final = 256 * MIB  # memory that an xz or zstd file may need: zstd --long=28, xz -9
IMPORT_PROGRESS_PERIOD_MS: Final = 10_000  # between lines of progress where there is no terminal
IMPORTS_RUNNING_MAX: Final = 4  # imports over HTTP; each has a thread and a segment in memory
IMPORT_UNFINISHED_KEPT_MS: Final = 7 * 24 * 3_600_000  # how long the server remembers an unfinished import
IMPORT_SEGMENT_ROWS: Final = 10_000  # rows of one bulk insert; an interrupted import repeats no more
IMPORT_SEGMENT_SIZE_BYTES: Final = 16 * MIB
IMPORT_ROW_SIZE_BYTES_MAX: Final = DOCUMENT_SIZE_BYTES_MAX
IMPORT_STEP_LINES: Final = 256  # lines of extensions, such as counters, that wait for the writer together
IMPORT_REFUSED_MAX: Final = 1_000  # rows that the server refuses; an import with more ends
IMPORT_REJECTED_SHOWN_MAX: Final = 20  # rejected rows on the screen; a file holds all
BACKUP_TASKS_MAX: Final = 32  # of a database, and of the server-wide ones; each is looked at all the time
BACKUP_LOOK_MS: Final = 1_000  # how often schedules, and running backups, are looked at
BACKUP_PROGRESS_MS: Final = 5_000  # how often the other nodes hear of a running backup
BACKUP_RETRY_MS_MIN: Final = 10_000  # after a failure; grows with the square of the failures
BACKUP_RETRY_MS_MAX: Final = 600_000
BACKUP_LATE_MS: Final = 3_600_000  # a backup that has been due or stuck for longer is a problem of health
BACKUP_CLOCK_SKEW_MS_MAX: Final = 3_600_000  # a last backup that lies further in the future does not count
BACKUP_ABANDONED_MS: Final = 7 * 86_400_000  # by then, nobody writes another node's unfinished backup any more
BUCKET_CHECK_MS: Final = 200  # how often a job that waits for a bucket asks whether it has to end
DUMP_PIECE_SIZE_BYTES: Final = 512 * KIB  # of a dump's text, read or written at once
DUMP_ELEMENT_SIZE_BYTES_MAX: Final = 2 * DOCUMENT_SIZE_BYTES_MAX  # JSON may be longer than what is stored
DUMP_SEGMENT_SIZE_BYTES_MAX: Final = 64 * KIB  # of a time series; RavenDB's have 2 KB
DUMP_OPTIONS_SIZE_BYTES_MAX: Final = 1 * MIB  # with the transform script
DUMP_WAITING_SIZE_BYTES_MAX: Final = 32 * MIB  # of definitions, and of versions in conflict, which wait for the end
HANDOVER_ITEMS_MAX: Final = 100_000  # that an import or a revert postpones until a unique value is free
HANDOVER_SIZE_BYTES_MAX: Final = 128 * MIB  # of those items of an import, and of the postponed rows that CDC reads
DUMP_COMMIT_SIZE_BYTES: Final = 4 * MIB  # other writers wait for one such transaction
DUMP_COMMIT_COMMANDS: Final = 8_192  # the event loop makes a result of each
DUMP_STEP_ITEMS: Final = 1_024  # for a script, or from a snapshot, at once
DUMP_VALUES_STEP: Final = 32  # compare-exchange values that are read at once; each may have 2 MB
DUMP_PROPOSALS_AT_ONCE: Final = 256  # identities or compare-exchange values on their way to the cluster
DUMP_CONTENTS_KNOWN_MAX: Final = 65_536  # hashes of attachments that are remembered
DUMP_LEFT_OUT_LISTED_MAX: Final = 200  # sentences for each kind; the rest is only counted
DUMP_ANSWER_WAIT_MS: Final = 3_600_000  # of the command line; a script may skip documents for a long time
DUMP_PROGRESS_PERIOD_MS: Final = 250  # also the longest pause before a kill is noticed
BUCKET_PART_SIZE_BYTES: Final = 16 * MIB  # an upload holds two parts in memory
BUCKET_FILE_SIZE_BYTES_MAX: Final = 10_000 * BUCKET_PART_SIZE_BYTES  # S3 takes no more parts
BUCKET_READ_SIZE_BYTES: Final = 4 * MIB  # of one request
BUCKET_TIMEOUT_MS: Final = 180_000  # for one request: a part at 100 KB a second
BUCKET_RETRIES_MAX: Final = 5  # of a request to a server that has not responded yet: the URL may be wrong
BUCKET_RETRY_MS_MAX: Final = 300_000  # how long any other request is retried; its signature is valid for 15 minutes
CLIENT_TIMEOUT_MS: Final = 60_000  # for each answer of the server
CLIENT_RESPONSE_SIZE_BYTES_MAX: Final = 64 * MIB  # an answer that is held in memory
CHUNK_SIZE_BYTES: Final = 256 * KIB  # pieces in which files and streams are read

# ---------------------------------------------------------------- pynori.open

# A call that streams works in steps. One ends at its number of rows, or with the document that reaches this size.
STEP_SIZE_BYTES: Final = 4 * MIB
PUT_MANY_DOCUMENTS: Final = 4_096  # of one transaction of put_many
PUT_MANY_SIZE_BYTES: Final = STEP_SIZE_BYTES  # such a transaction ends with the document that goes beyond it
MIGRATION_STEP_DOCUMENTS: Final = 1_024  # of one transaction of a migration; fewer after a conflict
MIGRATION_STATE_VALUE_SIZE_BYTES_MAX: Final = 2 * MIB  # of one value of step.state, which each step may rewrite
MIGRATION_LEASE_MS: Final = 10_000  # without progress, after which a waiting caller takes a migration over
# How long an update waits for other threads that update the document, before it tries anyway.
UPDATE_TURN_WAIT_MS: Final = 5_000
TRANSACTION_PAUSE_MS_MAX: Final = 50  # before a transaction runs again after a conflict
# New ids that a batch or session checks at a time, since it cannot skip a taken one later.
NEW_IDS_CHECKED: Final = 64
DECIMAL_SUM_DIGITS: Final = 1_000  # the sum of stored decimals is exact within so many
ATTACHMENT_READ_SIZE_BYTES: Final = MIB  # that a Python program fetches at a time
SERIES_ARRAY_ENTRIES: Final = 65_536  # that a Python program writes or fetches at a time
EMBEDDING_PROBE_SIMILARITY: Final = 0.99  # below it, two vectors of one text are those of different models
SCAN_DOCUMENTS_STEP: Final = 256  # that a scan fetches at a time from another thread or process
INLINE_REQUESTS_MAX: Final = 8  # of one read of an embedded database on an event loop; a thread takes more
INLINE_DOCUMENTS_MAX: Final = 256  # that such a read decodes
INLINE_SIZE_BYTES_MAX: Final = 256 * KIB  # of those documents
SESSION_REQUESTS_MAX: Final = 30  # more are mostly a loop that reads one document at a time
ID_RANGE_MIN: Final = 32  # numbers that an embedded database reserves ahead; a crash leaves them unused
ID_RANGE_MAX: Final = 1_024
ID_PREFIXES_KEPT: Final = 1_024  # with a range in memory
TABLE_COLUMNS_MAX: Final = 2_000  # with more, the names are data, and the table would be mostly empty
TABLE_ROWS_SHOWN: Final = 20
TABLE_CELL_SHOWN_MAX: Final = 60  # characters
WATCH_WAIT_MS: Final = 1_000  # of one request for changes; so soon a watch notices that it is closed
WATCH_ITEMS_STEP: Final = 1_024  # items that one page of changes looks at
WATCH_PAGE_SIZE_BYTES: Final = 1 * MIB  # a page ends with the document that goes beyond it
WATCH_TOMBSTONES_KEPT_MS: Final = 24 * 3_600_000  # a node keeps deletions for a watch that has a break
EMBEDDED_INDEX_WAKE_MS: Final = 250  # from a write to the work of indexes for which no query waits
ASYNC_THREADS_MAX: Final = 64  # calls of coroutines that one database runs at a time
LOOP_POOL_THREADS_MAX: Final = 16  # of an event loop inside another program
FINALIZER_WAIT_MS: Final = 2_000  # for a dropped database to close; it goes on closing after that
EMBEDDED_TOMBSTONES_KEPT: Final = 100_000  # the newest deletions, which a folder keeps for stored positions of watches
COMPACT_TOMBSTONES_KEPT: Final = 1_000  # those of them that `pynori compact` keeps, for a watch that is slightly behind
JOIN_POLL_MS: Final = 5  # between two looks for the holder of a folder
JOIN_TRIES_MAX: Final = 100  # holders that may end during one call, or nodes during one step of a scan
HOLDER_GRACE_MS: Final = 1_000  # for the last answer, and the last lock, of a holder that ends
NODE_CONNECT_MS: Final = 5_000  # for a connection, a topology or a probe
NODE_PROBE_MS: Final = 250  # between two probes of a node
NODE_PROBING_MS: Final = 10_000  # probes end so long after a client's last request
NODE_RETURN_WAIT_MS: Final = 50  # a request waits for the preferred node to get the client's writes
NODE_RETURN_PERIOD_MS: Final = 1_000  # between two such waits
KNOWN_VECTOR_AGE_MS_MAX: Final = 60_000  # of the database's change vector, which a client notes before it writes
WRITE_TRIES_MAX: Final = 3  # of a write whose answer was lost
OUTCOME_WAIT_MS: Final = 10_000  # a client asks what became of such a write; enough for a node to start again
OUTCOME_RELAY_MS: Final = 1_000  # a node waits for the node that got the write
# The largest result that is kept under a request id. All results share 32 MB, and are kept for 10 minutes.
RECEIPT_SIZE_BYTES_MAX: Final = 8 * MIB
NEW_DATABASE_COPIES: Final = 3  # of a new database for which no number is given, on a cluster with as many voters
CLIENT_CACHE_SIZE_BYTES: Final = 32 * MIB

# ---- alerts and diagnosis
MONITOR_LOOK_MS: Final = 5_000  # between two looks for problems, and two samples of the key figures
MONITOR_SAMPLES_KEPT: Final = 720  # an hour
MONITOR_PEERS_KEPT: Final = 4  # other nodes whose samples a node copies
MONITOR_PEER_COPY_MS: Final = 10_000  # between two such copies; so much of a dead node's curve may be missing
MONITOR_FRESH_MS: Final = 1_000  # a rate covers at least this time, and commands poll so often
MONITOR_LAG_REUSED_MS: Final = 100  # one scrape or look asks for the lags several times
MONITOR_RELAY_MS: Final = 3_000  # for another node's report; a frozen node delays a view of the cluster so long
MONITOR_TEXT_SIZE_MAX: Final = 2_000  # characters that are kept of a URL, a query or its parameters
MONITOR_VISITS_KEPT: Final = 8  # times of scrapes and of probes
ALERT_START_MS: Final = 15_000  # a node takes so long to find its cluster, and the problems that it had before
ALERT_CLEAR_MS: Final = 8_000  # a problem is absent so long before its alert is resolved
ALERT_SAVE_WAIT_MS: Final = 1_000  # for the file of alerts, before a response; below MONITOR_RELAY_MS
ALERT_EVENT_KEPT_MS: Final = 24 * 3_600_000  # a usage hint stays so long after its last occurrence
ALERT_RESOLVED_KEPT_MS: Final = 7 * 24 * 3_600_000
ALERTS_RESOLVED_KEPT: Final = 200
ALERT_TEXT_SIZE_MAX: Final = 2_000  # characters
MEMORY_ALERT_PERCENT: Final = 90  # of the process's limit
MEMORY_FREE_PERCENT_MIN: Final = 5  # of the machine's memory
SLOW_SYNC_MS: Final = 64  # the median from which a disk is slow; a rotating one takes 10
SLOW_SYNCS_MIN: Final = 5  # syncs that are needed to judge whether a disk is slow
SLOW_SYNC_LOOKS_MAX: Final = 12  # after this many checks without enough syncs, the last judgement lapses
HUGE_RESULTS: Final = 2_048  # a response with more results than this causes a hint
SLOW_QUERIES_KEPT: Final = 500
SLOW_QUERIES_OF_DATABASE_KEPT: Final = 50
LIVE_REQUESTS_STEP: Final = 500  # recorded between two polls
LIVE_REQUESTS_KEPT: Final = 2_000  # for several watchers, who each allow a step
LIVE_REQUESTS_MS: Final = 15_000  # requests are recorded so long after a poll
NOTABLE_REQUEST_MS: Final = 100  # a request that takes so long is in the debug log
LOG_LINES_KEPT: Final = 2_000  # in memory, for the API
RAFT_EVENTS_KEPT: Final = 200


def check() -> None:
    """Raise when two limits contradict each other."""
    inequalities = (
        ("a document fits a batch", DOCUMENT_SIZE_BYTES_MAX <= BATCH_SIZE_BYTES_MAX),
        ("a string fits a document", STRING_SIZE_BYTES_MAX <= DOCUMENT_SIZE_BYTES_MAX),
        ("a batch fits the merger's queue twice", 2 * BATCH_SIZE_BYTES_MAX <= MERGER_QUEUE_SIZE_BYTES_MAX),
        ("a batch fits a request body", BATCH_SIZE_BYTES_MAX <= REQUEST_BODY_SIZE_BYTES_MAX),
        ("a bulk insert's step is a batch", BULK_INSERT_COMMIT_COMMANDS <= BATCH_COMMANDS_MAX),
        ("a bulk insert's step fits a batch", BULK_INSERT_COMMIT_SIZE_BYTES <= BATCH_SIZE_BYTES_MAX),
        ("a group of patches is a batch", PREPARE_GROUP_COMMANDS_MAX <= BATCH_COMMANDS_MAX),
        ("a group of patches fits a batch", PREPARE_GROUP_SIZE_BYTES_MAX <= BATCH_SIZE_BYTES_MAX),
        ("a script has more time in a worker", SCRIPT_SERVER_TIME_MS_MAX < SCRIPT_TIME_MS_MAX),
        ("a script's process ends before", SCRIPT_TIME_MS_MAX + SCRIPT_STEP_TIME_MS_MAX < SCRIPT_WORKER_WAIT_MS),
        ("an id fits a request line", ID_SIZE_BYTES_MAX < REQUEST_LINE_SIZE_BYTES_MAX),
        ("a chunk fits the buffer of a stream", STREAM_CHUNK_SIZE_BYTES <= STREAM_BUFFER_SIZE_BYTES_MAX),
        ("a line fits the head", REQUEST_LINE_SIZE_BYTES_MAX <= REQUEST_HEAD_SIZE_BYTES_MAX),
        ("what was applied lately is in the log", RAFT_REPEAT_WINDOW <= RAFT_LOG_ENTRIES_KEPT),
        (
            "a part of the state fits a frame",
            STATE_PART_SIZE_BYTES + 2 * (STATE_COMMAND_SIZE_BYTES_MAX + STATE_CHECKS_SIZE_BYTES_MAX)
            < CHANNEL_FRAME_SIZE_BYTES_MAX,
        ),
        (
            "a checked transaction may wait for a quorum",
            STATE_COMMAND_SIZE_BYTES_MAX + STATE_CHECKS_SIZE_BYTES_MAX < RAFT_UNCOMMITTED_BYTES_MAX,
        ),
        (
            "a batch of items fits a frame",
            BATCH_SIZE_BYTES_MAX + REPLICATION_BATCH_SIZE_BYTES_MAX < CHANNEL_FRAME_SIZE_BYTES_MAX,
        ),
        ("a command of the state fits a request", STATE_COMMAND_SIZE_BYTES_MAX <= REQUEST_BODY_SIZE_BYTES_MAX),
        ("the refused share of the disk is below the warned one", DISK_FREE_REFUSE_PERCENT < DISK_FREE_WARN_PERCENT),
        ("the reserve is part of what is kept free", DISK_RESERVE_BYTES < DISK_FREE_REFUSE_BYTES),
        ("a header must arrive before a connection is idle", HEADER_TIMEOUT_MS < IDLE_TIMEOUT_MS),
        ("results of operations outlive polling", OPERATION_KEPT_MS >= 5 * 60_000),
        ("waiting for a raft index ends before a client gives up", RAFT_INDEX_WAIT_MS_MAX < CLIENT_TIMEOUT_MS),
        ("a query that is kept may be asked", RQL_CACHED_SIZE_MAX <= RQL_SIZE_BYTES_MAX),
        ("what a query finds fits batches", BY_QUERY_BATCH <= BATCH_COMMANDS_MAX),
        ("a wait for an index ends", QUERY_WAIT_MS_DEFAULT <= QUERY_WAIT_MS_MAX),
        ("an index's batch of scripts is a batch", INDEX_SCRIPT_DOCUMENTS_MAX <= INDEX_BATCH_DOCUMENTS_MAX),
        ("what a reduce writes is a batch", INDEX_WRITE_BACK_BATCH <= BATCH_COMMANDS_MAX),
        ("an import's row fits a document", IMPORT_ROW_SIZE_BYTES_MAX <= DOCUMENT_SIZE_BYTES_MAX),
    )
    broken = [sentence for sentence, holds in inequalities if not holds]
    if broken:
        raise AssertionError("limits.py contradicts itself: " + "; ".join(broken))


check()
