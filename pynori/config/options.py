"""THE table of settings: a row for each, with its spellings, its values and the sentence that every list shows.

An option has RavenDB's name where RavenDB has one (`ServerUrl`, `DataDir`), and short aliases. A new setting is a field
of `Settings` and a row of `OPTIONS`; the command line, `pynori options` and the page of settings then know it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pynori import limits
from pynori.config.kinds import (
    FOLDER,
    MEGABYTES_LIMIT,
    SERVER_ADDRESS,
    SWITCH,
    TCP_ADDRESS,
    TEXT,
    Kind,
    integer_between,
    one_of,
    optional_limit,
    parse_embedding_url,
    parse_host_names,
    parse_networks,
    parse_node_urls,
    parse_plain_address,
    parse_seeds,
    parse_thumbprints,
    parse_user_ids,
    seconds_or_never,
    some_of,
)
from pynori.letters import to_lower
from pynori.runtime.net.address import SERVER


@dataclass(frozen=True, slots=True)
class Settings:
    """The effective settings of one server. One field for each row of OPTIONS."""

    server_url: str = str(SERVER)
    tcp_url: str | None = None
    public_url: str | None = None
    rpc_addr: str | None = None
    public_rpc_addr: str | None = None
    data_dir: Path = Path("pynori-data")
    run_in_memory: bool = False
    node_id: str | None = None
    zone: str | None = None
    seed_nodes: tuple[str, ...] | None = None
    sample: bool = False
    log_format: str = "text"
    log_level: str = "info"
    log_directory: Path | None = None
    shutdown_grace_seconds: int = limits.SHUTDOWN_GRACE_MS // 1_000
    unsecured_access: str = "Local"
    allowed_hosts: tuple[str, ...] | None = None
    allowed_users: tuple[str, ...] | None = None  # user ids in decimal, or EVERYBODY
    admin_thumbprints: tuple[str, ...] | None = None
    proxy_addresses: tuple[str, ...] | None = None
    proxy_url: str | None = None
    proxy_node_urls: tuple[str, ...] | None = None
    audit_directory: Path | None = None
    audit_kept_hours: int = 365 * 24
    allow_unsafe_filesystem: str | None = None
    disk_free_warn_percent: int = limits.DISK_FREE_WARN_PERCENT
    disk_free_refuse_percent: int = limits.DISK_FREE_REFUSE_PERCENT
    disk_free_refuse_megabytes: int = limits.DISK_FREE_REFUSE_BYTES // 2**20
    scrub_megabytes_per_second: int = 4
    features_availability: str = "Stable"
    election_timeout_ms: int = limits.RAFT_ELECTION_MS
    operation_timeout_seconds: int = limits.PROPOSAL_WAIT_MS // 1_000
    probe_period_ms: int = limits.SWIM_PERIOD_MS
    trust_power_cuts: bool = False
    rotate_after_seconds: int = 5
    default_shard_count: int = 0
    consistency: str = "Strong"
    rehab_after_seconds: int = 60
    replace_after_seconds: int = 900
    compare_exchange_expiry_seconds: int = 60
    parent_process_id: int | None = None
    query_timeout_seconds: int = limits.QUERY_TIME_MS_DEFAULT // 1_000
    compress_responses: bool = True
    network_threads: int | None = None
    network_hand_over: str = "UnderLoad"
    memory_budget_megabytes: int | None = None
    database_idle_seconds: int = 900
    databases_loaded_max: int = 256
    etl_root: Path | None = None
    backup_root: Path | None = None
    backup_destinations: str = "Local;AmazonS3"
    backups_running_max: int = 2
    limit_connections: int = 0
    limit_requests: int = 0
    limit_query_megabytes: int = 0
    limit_script_megabytes: int = 0
    limit_size_megabytes: int = 0
    limit_background_megabytes: int = 0
    limit_priority: str = "Normal"
    embedding_url: str | None = None
    embedding_model: str | None = None
    embedding_key_file: Path | None = None
    certificate_path: Path | None = None
    certificate_key_path: Path | None = None
    certificate_password: str | None = field(default=None, repr=False)
    certificate_authority_path: Path | None = None
    certificate_warning_days: int = 14
    master_key_path: Path | None = None
    master_key_program: str | None = None
    master_key_arguments: str | None = field(default=None, repr=False)
    master_key_timeout_seconds: int = 30
    health_url: str | None = None
    health_details: bool = False
    slow_query_ms: int = 500
    lag_alert_seconds: int = 300
    total_shards: int = limits.SHARDS_TOTAL
    replication_factor: int = 3
    rebalance_shards_per_second: int = 20
    rebalance_megabytes_per_second: int = 64
    shard_log_size_megabytes: int = limits.SHARD_LOGS_SIZE_BYTES // limits.MIB
    shard_log_retention_seconds: int | None = None
    lsm_memory_megabytes: int | None = None
    lsm_flush_megabytes: int | None = None
    lsm_runs_throttle: int = 16
    lsm_runs_stall: int = 24
    lsm_compaction_threads: int = 2
    lsm_compaction_megabytes_per_second: int = 0
    lsm_garbage_percent: int = 30

    @property
    def secured(self) -> bool:
        """Whether the server speaks TLS, and asks its callers for certificates."""
        return self.certificate_path is not None


@dataclass(frozen=True, slots=True)
class Option:
    """A setting as people meet it."""

    name: str
    field: str  # of Settings
    kind: Kind
    aliases: tuple[str, ...]  # other names
    sentence: str  # what the setting does
    unit: str = ""

    @property
    def default(self) -> Any:
        return getattr(Settings(), self.field)

    @property
    def spellings(self) -> tuple[str, ...]:
        return (self.name, *self.aliases)

    @property
    def values(self) -> str:
        """What is allowed, and the default, as sentences."""
        unit = f" {self.unit}" if self.unit else ""
        default = "none"
        if self.default is not None:
            default = (to_lower(str(self.default)) if self.kind is SWITCH else str(self.default)) + unit
        return f"Allowed: {self.kind.allowed}{unit}. Default: {default}."


OPTIONS: tuple[Option, ...] = (
    Option(
        "ServerUrl",
        "server_url",
        SERVER_ADDRESS,
        ("url", "http-addr"),
        "The address where the server listens for clients, health checks and metrics. Port 0 takes a free port.",
    ),
    Option(
        "ServerUrl.Tcp",
        "tcp_url",
        TCP_ADDRESS,
        ("tcp-url",),
        "A separate address for subscription workers. Without it, they connect to the port of `ServerUrl`.",
    ),
    Option(
        "PublicServerUrl",
        "public_url",
        SERVER_ADDRESS,
        ("public-url",),
        "The address that is advertised to clients and other nodes, if they cannot reach the server at ServerUrl.",
    ),
    Option(
        "RpcAddress",
        "rpc_addr",
        TCP_ADDRESS,
        ("rpc-addr", "grpc-addr"),
        "The gRPC address of the key-value service. Without it, this node does not run the service.",
    ),
    Option(
        "PublicRpcAddress",
        "public_rpc_addr",
        TCP_ADDRESS,
        ("public-rpc-addr",),
        "The gRPC address that is advertised to clients, if they cannot reach the server at RpcAddress.",
    ),
    Option(
        "DataDir",
        "data_dir",
        FOLDER,
        ("data-dir",),
        "The folder for all data. The server creates it when it does not exist.",
    ),
    Option(
        "RunInMemory",
        "run_in_memory",
        SWITCH,
        ("run-in-memory",),
        "The server keeps all data in memory, and loses it when it stops. It does not use DataDir.",
    ),
    Option(
        "NodeId",
        "node_id",
        TEXT,
        ("node-id",),
        "The name of this node in health checks, metrics and log lines, and with RpcAddress also in commands and "
        "messages. Change vectors hold a tag instead, which the cluster gives to the node.",
    ),
    Option(
        "Zone",
        "zone",
        TEXT,
        (),
        "The availability zone or rack of this node. The replicas of a shard are spread over different zones.",
    ),
    Option(
        "Cluster.SeedNodes",
        "seed_nodes",
        Kind("addresses of the form HOST:PORT, separated by commas", parse_seeds),
        ("seed-nodes", "cluster.seed_nodes"),
        "The HTTP or gRPC addresses of other nodes. A node without data joins their cluster when it starts. If none of "
        "them has a cluster yet, they form one as soon as all of them are running.",
    ),
    Option(
        "Sample",
        "sample",
        SWITCH,
        (),
        "The server creates a database called Sample with example documents, unless it exists.",
    ),
    Option(
        "Logs.Format",
        "log_format",
        one_of("text", "json"),
        ("log-format",),
        "The format of the log lines on standard error: plain text, or one JSON object per line.",
    ),
    Option(
        "Logs.MinLevel",
        "log_level",
        one_of("trace", "debug", "info", "warn", "error"),
        ("log-level",),
        "The lowest level of the log lines that the server writes.",
    ),
    Option(
        "Logs.Path",
        "log_directory",
        FOLDER,
        ("log-path",),
        "The folder for log files. The server writes each log line there too, as a JSON object, and rotates the files.",
    ),
    Option(
        "ShutdownGrace",
        "shutdown_grace_seconds",
        integer_between(0, 3_600),
        ("shutdown-grace",),
        "How long requests in progress may take to finish after SIGTERM or SIGINT.",
        "seconds",
    ),
    Option(
        "Security.UnsecuredAccessAllowed",
        "unsecured_access",
        one_of("Local", "PrivateNetwork", "PublicNetwork"),
        ("unsecured-access-allowed",),
        "Who may reach the server without TLS. Local allows only this machine. An address that other machines reach "
        "needs PrivateNetwork or PublicNetwork.",
    ),
    Option(
        "Security.AllowedHosts",
        "allowed_hosts",
        Kind("host names, separated by semicolons, or * for any", parse_host_names),
        ("allowed-hosts",),
        "Further names by which clients call a server without TLS, such as an alias or the name of a proxy. It always "
        "responds to IP addresses, to localhost and to the names in its other settings.",
    ),
    Option(
        "Security.AllowedUsers",
        "allowed_users",
        Kind("names or ids of users of this machine, separated by semicolons, or * for all", parse_user_ids),
        ("allowed-users",),
        "The users who may connect to a server without TLS at a loopback address, besides its own user and root. They "
        "have all permissions.",
    ),
    Option(
        "Security.WellKnownCertificates.Admin",
        "admin_thumbprints",
        Kind("SHA-1 or SHA-256 thumbprints, separated by semicolons", parse_thumbprints),
        ("admin-certificates",),
        "Client certificates that are cluster admins on this node without a registration.",
    ),
    Option(
        "Security.Proxy.Addresses",
        "proxy_addresses",
        Kind("IP addresses or networks such as 10.0.0.0/24 (not /0), separated by semicolons", parse_networks),
        ("proxy-addresses",),
        "The proxies that end TLS for clients with tokens. Only they may use `Security.Proxy.Url`, and only their "
        "`X-Forwarded-For` is believed.",
    ),
    Option(
        "Security.Proxy.Url",
        "proxy_url",
        Kind("HOST:PORT, without TLS", parse_plain_address),
        ("proxy-url",),
        "A second address, at which those proxies send requests as plain HTTP. Each request needs a token.",
    ),
    Option(
        "Security.Proxy.NodeUrls",
        "proxy_node_urls",
        Kind("NODE=URL with an https URL, separated by semicolons", parse_node_urls),
        ("proxy-node-urls",),
        "The address of each node at the proxy, by its tag or NodeId. Clients behind the proxy are told these. For a "
        "node that is not listed, they are told the address that they have used.",
    ),
    Option(
        "Security.AuditLog.FolderPath",
        "audit_directory",
        FOLDER,
        ("audit-dir",),
        "The folder of this node's audit log. Without it, a secured server uses the folder Audit in DataDir, and an "
        "unsecured one keeps no such log.",
    ),
    Option(
        "Security.AuditLog.RetentionTimeInHrs",
        "audit_kept_hours",
        integer_between(1, 100 * 365 * 24),
        ("audit-retention",),
        "The server deletes the files of the audit log that are older than this.",
        "hours",
    ),
    Option(
        "AllowUnsafeFilesystem",
        "allow_unsafe_filesystem",
        TEXT,
        ("allow-unsafe-filesystem",),
        "The type of a file system that may lose synced data, such as fuse. The server refuses such a file system "
        "unless this setting names it.",
    ),
    Option(
        "Storage.FreeSpaceWarnPercent",
        "disk_free_warn_percent",
        integer_between(0, 100),
        ("disk-free-warn-percent",),
        "The health check reports a problem when a smaller share of the data disk is free.",
        "percent",
    ),
    Option(
        "Storage.FreeSpaceRefusePercent",
        "disk_free_refuse_percent",
        integer_between(0, 100),
        ("disk-free-refuse-percent",),
        "The server refuses documents when a smaller share of the data disk is free. Reads and deletions continue.",
        "percent",
    ),
    Option(
        "Storage.FreeSpaceRefuseInMb",
        "disk_free_refuse_megabytes",
        integer_between(0, 2**31 - 1),
        ("disk-free-refuse-mb",),
        "The server also refuses documents when less space than this is free.",
        "megabytes",
    ),
    Option(
        "Storage.ScrubMegabytesPerSecond",
        "scrub_megabytes_per_second",
        integer_between(0, 10_000),
        ("scrub-megabytes-per-second",),
        "How fast the server reads all pages once a week, to find damage. 0 turns this off.",
        "MB/s",
    ),
    Option(
        "Features.Availability",
        "features_availability",
        one_of("Stable", "Experimental"),
        ("features",),
        "Experimental enables the admin console, which test drivers use. The server must then listen on a loopback "
        "address.",
    ),
    Option(
        "Cluster.ElectionTimeoutInMs",
        "election_timeout_ms",
        integer_between(100, 60_000),
        ("election-timeout-ms",),
        "How long the leader may be silent before another node starts a leader election. Each node waits for a random "
        "time of up to twice this. Use several times the latency between the nodes: 600 on one site, 3000 between "
        "regions.",
        "milliseconds",
    ),
    Option(
        "Cluster.OperationTimeoutInSec",
        "operation_timeout_seconds",
        integer_between(1, 1_000_000),
        ("operation-timeout",),
        "How long a request waits for the cluster to agree on a change, such as a new database or index, or to confirm "
        "a read. A change waits for at least six election timeouts. Raise it on machines that are short of CPU time.",
        "seconds",
    ),
    Option(
        "Cluster.ProbePeriodInMs",
        "probe_period_ms",
        integer_between(50, 60_000),
        ("probe-period-ms",),
        "How often each node probes another one. A node that does not respond is suspected after this time, and "
        "counts as failed a few periods later.",
        "milliseconds",
    ),
    Option(
        "Cluster.TrustPowerCuts",
        "trust_power_cuts",
        SWITCH,
        ("trust-power-cuts",),
        "Declares that this machine is never restored from a snapshot. After a reboot, the node then trusts its files "
        "at once, so a majority returns from a power cut without the missing nodes. If it is restored from one "
        "nevertheless, acknowledged writes can be lost.",
    ),
    Option(
        "Cluster.TimeBeforeRotatingPreferredNodeInSec",
        "rotate_after_seconds",
        integer_between(2, 100_000),
        ("rotate-after",),
        "How long the preferred node of a database may be silent before clients are sent to another member. After "
        "the same time, the other members take over the tasks and subscriptions of any silent member.",
        "seconds",
    ),
    Option(
        "Sharding.DefaultShardCount",
        "default_shard_count",
        integer_between(0, limits.DATABASE_SHARDS_MAX),
        ("default-shards",),
        "The number of shards of a new database whose record names neither shards nor nodes. With 0 it is not sharded.",
    ),
    Option(
        "Replication.Consistency",
        "consistency",
        one_of("Strong", "Eventual"),
        ("consistency",),
        "The consistency of an unsharded database that names none. With Strong, it is strong from its second copy on. "
        "Eventual is stored in its record, and makes it multi-master.",
    ),
    Option(
        "Cluster.TimeBeforeMovingToRehabInSec",
        "rehab_after_seconds",
        integer_between(2, 1_000_000),
        ("rehab-after",),
        "How long a node may be silent before its databases stop counting it as a member. It becomes a member again "
        "when it has caught up.",
        "seconds",
    ),
    Option(
        "Cluster.TimeBeforeAddingReplicaInSec",
        "replace_after_seconds",
        integer_between(2, 10_000_000),
        ("replace-after",),
        "How long a node may be silent before other nodes get copies of its shards and databases. Only databases with "
        "DynamicNodesDistribution are copied.",
        "seconds",
    ),
    Option(
        "Cluster.CompareExchangeExpiredDeleteFrequencyInSec",
        "compare_exchange_expiry_seconds",
        integer_between(1, 1_000_000),
        ("compare-exchange-expiry",),
        "How often the cluster removes expired compare-exchange values.",
        "seconds",
    ),
    Option(
        "Testing.ParentProcessId",
        "parent_process_id",
        integer_between(1, 2**31 - 1),
        ("Embedded.ParentProcessId",),
        "The server stops when the process with this id has exited, or writes `shutdown no-confirmation` to its input.",
    ),
    Option(
        "Databases.QueryTimeoutInSec",
        "query_timeout_seconds",
        seconds_or_never(),
        ("query-timeout-seconds",),
        "How much CPU time a query and its scripts may use before the response begins, and between two chunks of a "
        "streamed response. Time spent waiting for the CPU or the disk does not count.",
        "seconds",
    ),
    Option(
        "Http.UseResponseCompression",
        "compress_responses",
        SWITCH,
        ("compress-responses",),
        "The server compresses large responses for clients that accept it. On a fast network, false saves CPU time.",
    ),
    Option(
        "Network.Threads",
        "network_threads",
        integer_between(0, 64),
        ("network-threads",),
        "How many threads may read, write, encrypt and compress for connections. Without this setting they are two "
        "fewer than the cores of the machine or its container, but at least 1 and at most 4. A single core gets none.",
    ),
    Option(
        "Network.HandOver",
        "network_hand_over",
        one_of("UnderLoad", "Always", "Rotating"),
        ("network-hand-over",),
        "When connections go to those threads. Always suits benchmarks. Rotating moves a connection with each "
        "read and write, which is slow and meant for tests.",
    ),
    Option(
        "Memory.BudgetInMb",
        "memory_budget_megabytes",
        integer_between(1, 2**31 - 1),
        ("memory-budget-mb",),
        "The memory that writing and indexing of all databases share. Without this setting it is half of what the "
        "machine or its container has.",
        "megabytes",
    ),
    Option(
        "Databases.MaxIdleTimeInSec",
        "database_idle_seconds",
        seconds_or_never(),
        ("database-idle-seconds",),
        "How long a database stays loaded while nobody uses it. The next request loads it again.",
        "seconds",
    ),
    Option(
        "Databases.MaxLoaded",
        "databases_loaded_max",
        integer_between(1, limits.DATABASES_MAX),
        ("databases-loaded-max",),
        "With more databases loaded, the server unloads the least recently used ones. A database that is in use "
        "stays, and one that replicates does not count.",
    ),
    Option(
        "Etl.LocalRootPath",
        "etl_root",
        FOLDER,
        ("etl-root",),
        "The folder outside which ETL tasks may use no files: SQLite databases, Parquet files and TLS files.",
    ),
    Option(
        "Backup.LocalRootPath",
        "backup_root",
        FOLDER,
        ("backup-root",),
        "The root folder of all local backups. A database admin may use the subfolder with the database's name.",
    ),
    Option(
        "Backup.AllowedDestinations",
        "backup_destinations",
        some_of("None", "Local", "AmazonS3", "AmazonGlacier", "Azure", "GoogleCloud", "FTP"),
        ("backup-destinations",),
        "Where backups may go. Of RavenDB's destinations, Pynori has Local and AmazonS3.",
    ),
    Option(
        "Backup.MaxNumberOfConcurrentBackups",
        "backups_running_max",
        integer_between(1, 1_024),
        ("concurrent-backups",),
        "How many backups a node runs at once. The others wait.",
    ),
    Option(
        "Limits.MaxConnections",
        "limit_connections",
        optional_limit(1),
        ("limit-connections",),
        "How many connections one database may have on this node.",
    ),
    Option(
        "Limits.MaxConcurrentRequests",
        "limit_requests",
        optional_limit(1),
        ("limit-requests",),
        "How many requests of one database may be in progress on this node.",
    ),
    Option(
        "Limits.MaxQueryMemoryInMb",
        "limit_query_megabytes",
        MEGABYTES_LIMIT,
        ("limit-query-memory-mb",),
        "The memory that the running queries of one database may hold together.",
        "megabytes",
    ),
    Option(
        "Limits.MaxScriptMemoryInMb",
        "limit_script_megabytes",
        MEGABYTES_LIMIT,
        ("limit-script-memory-mb",),
        "The memory that one call of a database's script may use. It can only lower the fixed limits.",
        "megabytes",
    ),
    Option(
        "Limits.MaxSizeInMb",
        "limit_size_megabytes",
        MEGABYTES_LIMIT,
        ("limit-size-mb",),
        "The storage quota of one database. It refuses documents when data, journals and indexes reach this size.",
        "megabytes",
    ),
    Option(
        "Limits.MaxBackgroundMbPerSecond",
        "limit_background_megabytes",
        optional_limit(1),
        ("limit-background-mb",),
        "The disk throughput that the indexing, backups and scrubbing of one database may use together.",
        "megabytes a second",
    ),
    Option(
        "Limits.Priority",
        "limit_priority",
        one_of("High", "Normal", "Low"),
        ("limit-priority",),
        "The rank of a database when several compete for the CPUs.",
    ),
    Option(
        "Embedding.Url",
        "embedding_url",
        Kind("a URL, or HOST:PORT for the path /v1/embeddings", parse_embedding_url),
        ("embedding-url",),
        "The service that turns text into vectors. It receives every string that a query or an index embeds.",
    ),
    Option("Embedding.Model", "embedding_model", TEXT, ("embedding-model",), "The embedding service's model."),
    Option(
        "Embedding.KeyFile",
        "embedding_key_file",
        FOLDER,
        ("embedding-key-file",),
        "The file that holds the key for the embedding service.",
    ),
    Option(
        "Security.Certificate.Path",
        "certificate_path",
        FOLDER,
        ("certificate", "cert"),
        "The server's certificate with its key, as PFX or PEM. With it the server speaks only TLS, and asks each "
        "caller for a certificate. ServerUrl must then begin with https.",
    ),
    Option(
        "Security.Certificate.KeyPath",
        "certificate_key_path",
        FOLDER,
        ("certificate-key",),
        "The PEM file with the private key, when the certificate's file does not hold it.",
    ),
    Option(
        "Security.Certificate.Password",
        "certificate_password",
        Kind("any string", str),
        ("certificate-password",),
        "The password of the PFX or of the key. Other users can see a command line, so set it in the environment or "
        "the settings file.",
    ),
    Option(
        "Security.Certificate.AuthorityPath",
        "certificate_authority_path",
        FOLDER,
        ("certificate-authority",),
        "A PEM file with the issuers that the server trusts when it calls other nodes, instead of the system's. It "
        "always trusts the issuers in its own certificate's file.",
    ),
    Option(
        "Security.Certificate.ExpiringThresholdInDays",
        "certificate_warning_days",
        integer_between(0, 3_650),
        ("certificate-warning-days",),
        "The health check reports a problem when the server's certificate has less time left, and is in the last "
        "quarter of its lifetime.",
        "days",
    ),
    Option(
        "Security.MasterKey.Path",
        "master_key_path",
        FOLDER,
        ("master-key-file",),
        "The file with the master key: 32 bytes, or their base64. It protects the cluster's state and the keys of "
        "encrypted databases.",
    ),
    Option(
        "Security.MasterKey.Exec",
        "master_key_program",
        Kind("a program", str),
        ("master-key-program",),
        "A program that prints the master key when the server starts, instead of a file.",
    ),
    Option(
        "Security.MasterKey.Exec.Arguments",
        "master_key_arguments",
        Kind("any string", str),
        ("master-key-arguments",),
        "The arguments of that program, with quotes as in a shell.",
    ),
    Option(
        "Security.MasterKey.Exec.TimeoutInSec",
        "master_key_timeout_seconds",
        integer_between(1, 3_600),
        ("master-key-timeout",),
        "How long the server waits for that program. Time in which the program waits for the CPU does not count.",
        "seconds",
    ),
    Option(
        "Health.Url",
        "health_url",
        Kind("HOST:PORT, without TLS", parse_plain_address),
        ("health-url",),
        "A second address, which serves /health/quick, /livez and /readyz without authentication. It is for load "
        "balancers that have no certificate.",
    ),
    Option(
        "Health.Details",
        "health_details",
        SWITCH,
        ("health-details",),
        "Health.Url also serves /health and /metrics to anybody. They show the names and sizes of databases, and "
        "the kinds of problems without their causes.",
    ),
    Option(
        "Monitoring.SlowQueryInMs",
        "slow_query_ms",
        integer_between(10, 2**31 - 1),
        ("slow-query-ms",),
        "A query that takes this long goes into the slow-query log, and raises a hint.",
        "milliseconds",
    ),
    Option(
        "Monitoring.LagAlertInSec",
        "lag_alert_seconds",
        seconds_or_never(),
        ("lag-alert-seconds",),
        "An index, a replication link or an ETL task that is this far behind raises an alert.",
        "seconds",
    ),
    Option(
        "KeyValue.TotalShards",
        "total_shards",
        integer_between(1, limits.SHARDS_MAX),
        ("total-shards", "cluster.total_shards"),
        "The number of shards of the key-value service. It is fixed when the cluster first uses the service.",
    ),
    Option(
        "KeyValue.ReplicationFactor",
        "replication_factor",
        integer_between(1, limits.SHARD_REPLICAS_MAX),
        ("replication-factor", "cluster.replication_factor"),
        "The number of replicas of each shard, if there are that many nodes. It is fixed when the cluster first uses "
        "the service.",
    ),
    Option(
        "KeyValue.RebalanceShardsPerSecond",
        "rebalance_shards_per_second",
        integer_between(1, 10_000),
        ("rebalance-shards-per-second",),
        "How many moves of replicas the cluster begins in a second. The setting of the cluster's leader applies.",
    ),
    Option(
        "KeyValue.RebalanceMegabytesPerSecond",
        "rebalance_megabytes_per_second",
        integer_between(1, 100_000),
        ("rebalance-megabytes-per-second",),
        "How fast this node sends the contents of shards to new and lagging replicas.",
        "MB/s",
    ),
    Option(
        "KeyValue.LogSizeInMb",
        "shard_log_size_megabytes",
        integer_between(1, 1_000_000),
        ("shard-log-size-mb",),
        "The size of the Raft logs of all shards on this node. Watches and lagging replicas resume from them. They "
        "are kept shorter when disk space is short.",
        "megabytes",
    ),
    Option(
        "KeyValue.LogRetentionInSec",
        "shard_log_retention_seconds",
        integer_between(1, 315_360_000),
        ("shard-log-retention",),
        "The age at which entries are removed from the Raft logs of the shards. Without this setting only the size "
        "limits them.",
        "seconds",
    ),
    Option(
        "Lsm.MemoryInMb",
        "lsm_memory_megabytes",
        integer_between(1, 1_000_000),
        ("lsm-memory-mb",),
        "The memory for the memtables and the block cache of all shards of this node. Without this setting it is 256, "
        "or less under a small memory budget.",
        "megabytes",
    ),
    Option(
        "Lsm.FlushInMb",
        "lsm_flush_megabytes",
        integer_between(1, 1_024),
        ("lsm-flush-mb",),
        "The size at which a memtable is flushed to a sorted run. Without this setting it is a quarter of "
        "Lsm.MemoryInMb, at most 64.",
        "megabytes",
    ),
    Option(
        "Lsm.ThrottleAtRuns",
        "lsm_runs_throttle",
        integer_between(2, 199),
        ("lsm-throttle-runs",),
        "The number of sorted runs at which writes are slowed down, so that compaction can keep up.",
    ),
    Option(
        "Lsm.StallAtRuns",
        "lsm_runs_stall",
        integer_between(3, 200),
        ("lsm-stall-runs",),
        "The number of sorted runs at which writes wait for compaction. It must be above Lsm.ThrottleAtRuns.",
    ),
    Option(
        "Lsm.CompactionThreads",
        "lsm_compaction_threads",
        integer_between(1, 32),
        ("lsm-compaction-threads",),
        "How many compactions run at once.",
    ),
    Option(
        "Lsm.CompactionMegabytesPerSecond",
        "lsm_compaction_megabytes_per_second",
        optional_limit(1),
        ("lsm-compaction-megabytes-per-second",),
        "How fast compactions write, which leaves the rest of the disk's throughput to requests.",
        "MB/s",
    ),
    Option(
        "Lsm.GarbagePercent",
        "lsm_garbage_percent",
        integer_between(5, 1_000),
        ("lsm-garbage-percent",),
        "The share of overwritten, deleted and expired data at which sorted runs are compacted to free space.",
        "percent",
    ),
)
