"""One server: creates its services, starts them from the bottom up, and stops them from the top down.

`Server.start` opens the data directory, the cluster's state and the databases, and then starts the services. The caller
adds the listeners afterwards. Stopping goes in the reverse order, so the caller closes the listeners first.

Services do not know the `Server`. They get what they need when they are constructed here. Request handlers do get the
server, and reach everything through its attributes.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING, Any

from pynori_core.base import EngineError
from pynori_core.storage import allow_filesystem_type

import pynori
from pynori import limits
from pynori.cluster.recovery.claims import Claim
from pynori.cluster.state import ClusterState, identity
from pynori.cluster.state.nodes import SEED_OPERATION, Nodes
from pynori.config import Settings
from pynori.documents.database import DatabaseOptions
from pynori.errors import BadRequest, CannotStart, from_engine
from pynori.etl.folders import Folders
from pynori.js.scripts import Scripts
from pynori.queries.threads import QueryThreads
from pynori.runtime.net.address import Address
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.metrics import Metrics
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.extras import require_certificate_support
from pynori.runtime.system.rand import Rand, SystemRand
from pynori.runtime.time.clock import Clock, SystemClock
from pynori.security.key_ring import KeyRing
from pynori.server.base.operations import Operations
from pynori.server.base.service import Service
from pynori.server.databases import copy_reports, keys
from pynori.server.databases.databases import Databases
from pynori.server.databases.files import DatabaseFiles
from pynori.server.databases.last_writes import send_last_writes
from pynori.server.databases.loading import UnloadRules
from pynori.server.databases.name_releases import NameReleases
from pynori.server.keyvalue.supervision import ShardSupervision
from pynori.server.monitor import relay
from pynori.server.monitor.service import Monitor
from pynori.server.parts.tenants.part import Tenants
from pynori.server.parts.tenants.settings import default_limits
from pynori.server.process.data_directory import AUDIT, SHARDS, STRONG_LOGS, DataDirectory
from pynori.server.process.log_configuration import LogConfiguration
from pynori.server.process.pressure import PressureWatch
from pynori.server.security.audit import AuditLog
from pynori.server.security.master_key import open_ring
from pynori.server.services.addresses import Addresses
from pynori.server.services.backups.scheduler import Backups
from pynori.server.services.cluster import ClusterService
from pynori.server.services.databases import DatabaseService
from pynori.server.services.disk_watch import DiskWatch
from pynori.server.services.etl import EtlService
from pynori.server.services.file_watch import FileWatch
from pynori.server.services.imports import Imports
from pynori.server.services.scrubber import Scrubber
from pynori.server.services.seeds import Seeds
from pynori.server.services.subscriptions import SubscriptionService
from pynori.server.services.supervision import Supervision
from pynori.server.sharding import network as shard_network
from pynori.server.sharding.service import ShardingService
from pynori.server.strong import copies as strong_copies
from pynori.server.strong import surroundings as strong_surroundings
from pynori.server.strong.backlogs import Backlogs
from pynori.server.strong.conversions import Conversions
from pynori.server.strong.departures import Departures
from pynori.server.strong.recovery import StrongRecovery
from pynori.server.strong.service import StrongService
from pynori.server.strong.status import ConsistencyStatus
from pynori.server.tasks.cdc_slots import CdcSlots
from pynori.vectors.embedder import Embedder
from pynori.vectors.service import EmbeddingService

if TYPE_CHECKING:
    from pynori.security.node import NodeTls
    from pynori.server.keyvalue.service import KvService
    from pynori.server.security.certificate_health import CertificateHealth
    from pynori.server.security.renewal import Renewal


class Server:
    """A running server. Create it with `await Server.start(settings)`, add listeners, and call `stop` at the end."""

    settings: Settings
    state: ClusterState
    databases: Databases
    sharding: ShardingService
    strong: StrongService
    operations: Operations
    imports: Imports
    backups: Backups
    nodes: Nodes
    scrubber: Scrubber
    supervision: Supervision
    metrics: Metrics
    clock: Clock
    rand: Rand
    tasks: Tasks
    query_threads: QueryThreads
    data_directory: DataDirectory | None
    disk_watch: DiskWatch | None
    scripts: Scripts
    log_configuration: LogConfiguration
    # Addresses as clients reach them. Ports may be chosen when listening: whoever listens sets them.
    url: str
    tcp_url: str
    # By operation, what opens a channel for another node. It gets the node's hello, and raises to refuse the channel.
    channels: dict[str, Callable[[dict[str, Any]], Channel]]
    renewal: Renewal | None = None  # these two only when it is secured
    certificate_health: CertificateHealth | None = None
    kv: KvService | None = None  # only with an RpcAddress
    is_running: bool
    want_stop: Callable[[], None]  # asks whoever runs the server to stop it

    def __init__(
        self,
        settings: Settings,
        clock: Clock,
        rand: Rand,
        directory: DataDirectory | None,
        state: ClusterState,
        tls: NodeTls | None = None,
        ring: KeyRing | None = None,
        on_demand: bool = False,
    ) -> None:
        self.settings = settings
        self.tls = tls
        self.clock = clock
        self.rand = rand
        self.data_directory = directory
        self.state = state
        self.tasks = Tasks()
        self.audit = _audit_log(settings, directory, clock, state.gossip.clock_watch.doubt)
        self.operations = Operations(clock, has_history=True)  # Another server may have had this address.
        self.imports = Imports(None if directory is None else directory.imports, clock)
        self.query_threads = QueryThreads(settings.query_timeout_seconds * 1_000)
        self.turns = self.query_threads.shares.turns
        self.metrics = Metrics(clock, pynori.__version__)
        self.scripts = Scripts()
        self.databases = self._make_databases(ring, on_demand)
        self.sharding = ShardingService(self.databases, state, clock, rand)
        self._add_strong_service(ring)
        if tls is not None:
            self._secure(tls)
        departures = Departures(state, self.databases.removal, self.strong)
        self._add_cluster_service()
        self.nodes = Nodes(state, self.claim, self.databases.keys.admit, departures.vacate, self.renewal)
        self.seeds = Seeds(state, self.nodes, self.claim, settings.seed_nodes or (), self._shards_in_doubt)
        self.addresses = Addresses(state, settings.seed_nodes or (), clock)
        self.cdc_slots = CdcSlots(state, self.databases.etl_folders)
        self.disk_watch = None if directory is None else DiskWatch(directory.path, settings, self.databases, state)
        self.pressure = PressureWatch(None if directory is None else directory.path, clock)
        self.scrubber = Scrubber(self.databases, clock, settings.scrub_megabytes_per_second * limits.MIB)
        self.backups = Backups(self.databases, self.sharding, state, settings, clock)
        self.supervision = Supervision(state, self.databases, self._free_and_total_bytes, settings, clock)
        self.url = settings.public_url or settings.server_url
        self.tcp_url = settings.tcp_url or ""
        self.is_running = False
        self.want_stop = lambda: None
        if settings.rpc_addr is not None:
            self._add_key_value_service(ring)
        self.file_watch = (
            None if directory is None else FileWatch(directory.system, self.databases, state, clock, self.kv)
        )
        self._first_seen: dict[tuple[str | None, str], datetime] = {}  # of the problems, by database and key
        self._add_monitor(ring)
        self.log_configuration = LogConfiguration(settings, self.monitor.traffic.adjust)
        self.channels = self._channels()
        self.services = self._services()
        for service in self.services:
            self.metrics.add_source(service.families)

    def _make_databases(self, ring: KeyRing | None, on_demand: bool) -> Databases:
        settings = self.settings
        directory = self.data_directory
        options = DatabaseOptions(
            in_memory=settings.run_in_memory,
            node_tag=self.state.node_tag,
            scripts=self.scripts,
            compare_exchange=self.state.compare_exchange.object_text,
            embedder=_embedder(settings),
        )
        unload_rules = None
        if on_demand and directory is not None:
            unload_rules = UnloadRules(settings.database_idle_seconds * 1_000, settings.databases_loaded_max)
        folder = None if directory is None else directory.databases
        return Databases(
            DatabaseFiles(folder, self.state, options, self.clock, self.rand, ring),
            self.state,
            self.clock,
            tenants=Tenants(default_limits(settings)),
            etl_folders=Folders(settings.etl_root, None if directory is None else directory.path),
            unload_rules=unload_rules,
            is_damaged=self._is_damaged,
            default_consistency=settings.consistency,
        )

    def _is_damaged(self, key: str) -> bool:
        """Ask the scrubber, which is built after the databases because it needs them."""
        return self.scrubber.is_damaged(key)

    def _shards_in_doubt(self) -> list[int]:
        return [] if self.kv is None else self.kv.shards_in_doubt()

    def _reconnect_raft_groups(self) -> None:
        if self.kv is not None:
            self.kv.reconnect()
        if self.strong.hosting is not None:
            self.strong.hosting.links.open_anew()

    def _channels(self) -> dict[str, Callable[..., Any]]:
        """Return what accepts each kind of channel that another node may open."""
        channels: dict[str, Callable[..., Any]] = {
            "raft": self.cluster.accept,
            "state": self.state.accept_state,
            "join": self.nodes.accept,
            SEED_OPERATION: self.seeds.accept,
            "replication": self.databases.accept,
            "compare": self.databases.accept_comparison,
            identity.OPERATION: self.addresses.accept,
            copy_reports.OPERATION: self.databases.removal.reports.accept,
            shard_network.OPERATION: self.sharding.network.accept,
            strong_surroundings.OPERATION: self.strong.accept,
            strong_copies.OPERATION: self.strong_copies.accept,
            keys.OPERATION: self.databases.keys.accept,
            relay.OPERATION: self.relay.accept,
        }
        if self.renewal is not None:
            from pynori.server.security.renewal import OPERATION

            channels[OPERATION] = self.renewal.accept
        if self.kv is not None:
            channels["shards"] = self.kv.accept
        return channels

    def _services(self) -> list[Service]:
        """Return the services in the order in which they open. A new service is added here."""
        services = (
            DatabaseService(self.databases, self.state, None if self.kv is None else self.kv.leader_changes),
            SubscriptionService(self.databases, self.state),
            EtlService(self.databases, self.state),
            self.sharding,
            self.strong,
            self.conversions,
            self.consistency,
            self.strong_copies,
            self.strong_recovery,
            Backlogs(self.databases, self.state, self.strong),
            NameReleases(self.databases, self.state),
            self.cdc_slots,
            self.scrubber,
            self.backups,
            self.supervision,
            self.audit,
            self.disk_watch,
            self.file_watch,
            self.pressure,
            self.certificate_health,
            self.cluster,
            self.seeds,
            self.addresses,
            ShardSupervision(self.state, self.nodes, self.settings, self.clock),
            self.kv,
            self.monitor.lag,
            self.monitor.machine,
            self.monitor,
        )
        return [service for service in services if service is not None]

    def problems(self) -> list[Problem]:
        """What all services report now, each with the time since which it is known."""
        names = self.state.naming.names
        problems = [names.apply_to_problem(problem) for service in self.services for problem in service.problems()]
        now = self.clock.now()
        keys = [(problem.database, problem.key) for problem in problems]
        first_seen = {key: self._first_seen.get(key, now) for key in keys}  # Problems that have ended drop out.
        self._first_seen = first_seen
        return [
            replace(problem, since=problem.since or first_seen[problem.database, problem.key]) for problem in problems
        ]

    def _add_cluster_service(self) -> None:
        folder = None if self.data_directory is None else self.data_directory.path / SHARDS
        self.claim = Claim(self.state, self.state.recovery.doubt, self.clock, folder)
        self.state.records.register_creation_check(self.claim.refuse_own_cluster)
        self.cluster = ClusterService(self.state, self.settings.compare_exchange_expiry_seconds, self.claim)

    def _add_strong_service(self, ring: KeyRing | None) -> None:
        folder = None if self.data_directory is None else self.data_directory.path / STRONG_LOGS
        key = None if ring is None else ring.system
        self.strong = StrongService(self.state, self.settings, self.clock, self.rand, folder, key)
        self.databases.register_strong_node(self.strong)
        self.conversions = Conversions(self.databases, self.state, self.sharding.network, self.sharding.calls)
        self.consistency = ConsistencyStatus(
            self.databases, self.state, self.strong, self.sharding.network, self.sharding.calls, self.clock
        )
        self.strong_copies = strong_copies.StrongCopies(self.databases, self.state, self.clock, self.rand)
        self.strong_recovery = StrongRecovery(self.databases, self.state, self.strong)
        self.strong.register_copies(self.strong_copies.request)
        self.strong.register_disk(lambda: None if self.disk_watch is None else self.disk_watch.last)

    def _add_monitor(self, ring: KeyRing | None) -> None:
        folder = None if self.data_directory is None else self.data_directory.path
        self.monitor = Monitor(
            self.settings,
            self.state,
            self.databases,
            self.metrics,
            self.clock,
            folder,
            None if ring is None else ring.system,
            self.problems,
            self._free_and_total_bytes,
            self.kv,
        )
        self.relay = relay.Relay(self.monitor, self.tasks)

    def _secure(self, tls: NodeTls) -> None:
        from pynori.server.security.certificate_health import CertificateHealth
        from pynori.server.security.renewal import Renewal

        self.state.secure_with(tls.client)
        self.renewal = Renewal(tls, self.state, self.settings, self.clock, self.tasks, self._reconnect_raft_groups)
        self.certificate_health = CertificateHealth(tls, self.renewal, self.settings, self.clock)

    def _add_key_value_service(self, ring: KeyRing | None) -> None:
        from pynori.server.keyvalue.service import KvService

        folder = None if self.data_directory is None else self.data_directory.path / SHARDS
        self.kv = KvService(
            self.state, self.settings, self.clock, self.rand, folder, ring, self.seeds, self.claim, self.disk_watch
        )

    @classmethod
    async def start(
        cls, settings: Settings, clock: Clock | None = None, rand: Rand | None = None, *, on_demand: bool = False
    ) -> Server:
        """Open the cluster's state and the databases, and start the services.

        Raises CannotStart or StorageFailed, and then leaves nothing open. With `on_demand`, databases are loaded at
        their first request and unloaded as the settings say. A program that calls `databases.find` itself must then
        await `databases.loading.load` first.
        """
        clock = clock or SystemClock()
        rand = rand or SystemRand()
        tls = _tls(settings, clock)
        if settings.allow_unsafe_filesystem is not None:
            allow_filesystem_type(settings.allow_unsafe_filesystem)
        directory = None if settings.run_in_memory else DataDirectory.acquire(settings.data_dir)
        state = None
        try:
            system = None if directory is None else directory.system
            ring = open_ring(settings, directory)
            if tls is not None:
                await _restore_tls(tls, ring, settings, clock)
            state = await ClusterState.open(
                system,
                clock,
                rand,
                settings.election_timeout_ms,
                settings.probe_period_ms,
                None if ring is None else ring.system,
                settings.operation_timeout_seconds * 1_000,
                settings.trust_power_cuts,
            )
            if settings.node_id is not None and not settings.seed_nodes and not state.has_left:
                await state.found()  # settings that name the node ask for a cluster
            server = cls(settings, clock, rand, directory, state, tls, ring, on_demand)
            await server.addresses.refuse_to_be_a_copy(server.url)
            await server.claim.load()
            await server.databases.open_all()
        except BaseException as error:
            if state is not None:
                await state.close()
            if directory is not None:
                directory.release()
            if isinstance(error, EngineError):
                raise from_engine(error) from error
            raise
        server.is_running = True
        server.nodes.start()
        if server.renewal is not None:
            server.renewal.start()
        for service in server.services:
            await service.open()
            server.tasks.start(type(service).__name__, service.run())
        return server

    def _free_and_total_bytes(self) -> tuple[int, int]:
        space = None if self.disk_watch is None else self.disk_watch.last
        return (0, 0) if space is None else (space.free_bytes, space.total_bytes)

    @property
    def secured(self) -> bool:
        return self.tls is not None

    @property
    def node_tag(self) -> str:
        return self.state.node_tag

    @property
    def server_id(self) -> str:
        return self.state.server_id

    def note_listening(self, url: str) -> None:
        """Close this server if a cluster counts one of its addresses. Call it before the first request is read."""
        self.claim.note_address(self.settings.public_url or url)
        self.claim.note_address(url)
        if self.settings.rpc_addr is not None:
            for rpc_address in (self.settings.public_rpc_addr or self.settings.rpc_addr, self.settings.rpc_addr):
                self.claim.note_address(Address.parse(rpc_address, "tcp").host_and_port)

    def announce(self, url: str, tcp_url: str) -> None:
        """Take the addresses of the listeners, tell them to the cluster, and write `run.json`."""
        self.url = self.settings.public_url or url
        self.tcp_url = tcp_url
        self.state.announced(self.url)
        self.note_listening(url)
        self.claim.note_membership()
        self.nodes.announced()
        self.sharding.announced()
        self.strong.announced()
        if self.data_directory is not None:
            self.data_directory.write_run_file(
                {"pid": os.getpid(), "url": self.url, "tcp_url": tcp_url, "version": pynori.__version__}
            )

    async def hand_over(self, grace_s: float) -> None:
        """Before stopping, finish the forwarded requests and send the last writes to the other nodes.

        Call this when the listeners have been drained, and the channels to other nodes are still open.
        """
        await self.strong.hand_over(grace_s)
        await self.sharding.drain(grace_s)
        await send_last_writes(self.databases.open_databases(), self.state, grace_s)
        await self.sharding.network.dismiss_callers()

    async def stop(self) -> None:
        """Close databases, state and directory, in that order. Every listener is closed already."""
        self.is_running = False
        self.scripts.workers.stop()
        await self.operations.close()
        await self.imports.close()
        for service in reversed(self.services):
            await service.stop()
        await self.tasks.cancel()
        await self.nodes.stop()
        try:
            await self.databases.close_all()
            await self.sharding.close()
            await self.strong.close()
            self.query_threads.close()
            await self.state.close()
        except EngineError as error:
            raise from_engine(error) from error
        finally:
            self.scripts.close()
            if self.audit is not None:
                self.audit.close()
            if self.data_directory is not None:
                self.data_directory.release()


def _tls(settings: Settings, clock: Clock) -> NodeTls | None:
    """Return the TLS credentials of a secured server, or None for an unsecured one. Raises CannotStart."""
    if not settings.secured:
        return None
    try:
        require_certificate_support("Security.Certificate.Path")
    except BadRequest as error:
        raise CannotStart(error.message) from None
    from pynori.security.node import NodeTls
    from pynori.server.security.certificate_health import check_at_start

    tls = NodeTls(settings, clock)
    if not os.path.exists(settings.data_dir):  # then nothing is stored, and a refusal leaves no directory
        check_at_start(tls, settings, clock)
    return tls


async def _restore_tls(tls: NodeTls, ring: KeyRing | None, settings: Settings, clock: Clock) -> None:
    from pynori.server.security.certificate_health import check_at_start

    if not settings.run_in_memory:
        await tls.restore(None if ring is None else ring.system)
    for warning in check_at_start(tls, settings, clock):
        log.warn("tls", warning)


def _audit_log(
    settings: Settings, directory: DataDirectory | None, clock: Clock, doubt: Callable[[], str]
) -> AuditLog | None:
    folder = settings.audit_directory or (directory.path / AUDIT if directory and settings.secured else None)
    return None if folder is None else AuditLog(folder, settings.audit_kept_hours, clock, doubt)


def _embedder(settings: Settings) -> Embedder | None:
    if settings.embedding_url is None:
        return None
    service = EmbeddingService(settings.embedding_url, settings.embedding_model, settings.embedding_key_file)
    return Embedder(service, settings.embedding_model or "", parallel=True)
