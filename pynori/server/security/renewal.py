"""Renews the certificate of a running node, in step with its cluster. pynori/cluster/PROTOCOL.md has the steps.

A *credential* is a certificate with its private key. A new one comes from the file named in the settings, from an
administrator, or from another node. Nodes recognize each other by the fingerprints of their certificates, so the
cluster's state has an entry for each node:

- `serving` is the certificate that the node shows to clients.
- `known` is the one by which the other nodes know it. It changes to `serving` once they all trust that.
- `trusts` lists the certificates of other nodes that it accepts.
- `wanted` is the certificate that it is to change to.

Each round compares what this node holds with the cluster's state and does what is missing, so a renewal continues after
any interruption.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Any

from pynori import limits
from pynori.cluster.commands.certificates import KEY
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import topology
from pynori.cluster.state import ClusterState
from pynori.config import Settings
from pynori.errors import InvalidArgument, PynoriError, Unavailable
from pynori.runtime.net.address import Address
from pynori.runtime.net.channel import Channel, connect
from pynori.runtime.net.sockets import only_nodes
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock
from pynori.security.certificates import Certificate
from pynori.security.contexts import new_context
from pynori.security.credentials import Credential, read_credential
from pynori.security.files import read_file
from pynori.security.held import Held
from pynori.security.node import NodeTls

OPERATION = "certificate"
_CREDENTIAL = 1  # the one frame of its channel: PEM


class Renewal:
    """The certificates of a secured node and of its peers, as they change."""

    def __init__(
        self,
        tls: NodeTls,
        state: ClusterState,
        settings: Settings,
        clock: Clock,
        tasks: Tasks,
        on_known: Callable[[], None],
    ) -> None:
        """`on_known` is called when the other nodes have come to know this one by another certificate."""
        self.failures: dict[str, str] = {}  # by the work that fails at present
        self._tls = tls
        self._state = state
        self._settings = settings
        self._clock = clock
        self._tasks = tasks
        self._lock = asyncio.Lock()  # held while the node's credentials change, or are published
        self._changed = asyncio.Event()
        self._in_use = frozenset[str]()
        self._retired: dict[str, float] = {}  # fingerprint -> the monotonic time until which it still counts
        self._is_stored = False  # the start may have found a new file
        self._on_known = on_known
        state.listen(self._state_changed)
        self._name_peers()

    def start(self) -> None:
        self._tasks.start("renewal of certificates", self._run())
        self._tasks.start("certificate file monitor", self._watch_file())

    # ---------------------------------------------------------------- the cluster's state

    @property
    def _own_node(self) -> topology.Node:
        return {"id": self._state.driver.node_id, "url": self._state.url or self._settings.server_url}

    def _others(self) -> dict[str, topology.Node]:
        own_id = self._state.driver.node_id
        return {tag: node for tag, node in topology.nodes(self._state.topology).items() if node["id"] != own_id}

    def _entry(self, node: topology.Node) -> dict[str, Any]:
        return dict(self._state.tables["cluster"].get(KEY, {}).get(str(node["id"]), {}))

    def _peer_fingerprints(self) -> set[str]:
        """Return the fingerprints of the certificates that the other nodes serve or are known by."""
        entries = [self._entry(node) for node in self._others().values()]
        return {entry[name] for entry in entries for name in ("serving", "known") if entry.get(name)}

    def waits_for(self) -> list[str]:
        """The tags of the nodes that keep a renewal from its end."""
        if self._tls.held.waiting is not None:
            return self._state.away()
        serving = self._tls.credential.certificate.fingerprint
        is_new = len(self._tls.own_fingerprints) > 1
        entries = {tag: self._entry(node) for tag, node in self._others().items()}
        return [
            tag
            for tag, entry in entries.items()
            if entry.get("wanted") != entry.get("serving") or (is_new and serving not in entry.get("trusts", ()))
        ]

    def _state_changed(self, changed: Changed) -> None:
        if ("cluster", KEY) in changed or topology.KEY in changed:
            self._name_peers()
            self._changed.set()

    def _name_peers(self) -> None:
        """Tell the TLS layer which certificates identify nodes of this cluster.

        A certificate stays accepted for a short time after its last use, so that work in progress can finish.
        """
        now_ms = self._clock.monotonic_ms()
        in_use = self._tls.own_fingerprints | self._peer_fingerprints()
        self._retired |= dict.fromkeys(self._in_use - in_use, now_ms + limits.CERTIFICATE_GRACE_MS)
        self._retired = {fingerprint: until_ms for fingerprint, until_ms in self._retired.items() if until_ms > now_ms}
        self._in_use = in_use
        self._tls.set_peers(in_use.union(self._retired))

    # ---------------------------------------------------------------- rounds

    async def _run(self) -> None:
        while True:
            self._changed.clear()
            self._name_peers()
            try:
                async with self._lock:
                    await self._settle()
                    await self._serve_waiting()
                    await self._publish()
                await self._send_credential()
            except PynoriError as error:
                log.debug("tls", f"certificate renewal is delayed: {error}")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.CERTIFICATE_WATCH_MS / 1_000):
                    await self._changed.wait()

    async def _settle(self) -> None:
        """Give up the earlier credential and the introductions when nobody needs them any more."""
        entries = [self._entry(node) for node in self._others().values()]
        held = self._tls.held
        if self._state.is_passive or (self._entry(self._own_node) and all(entry.get("known") for entry in entries)):
            held = replace(held, introduced=frozenset())
        serving = held.serving.certificate.fingerprint
        if not held.introduced and all(serving in entry.get("trusts", ()) for entry in entries):
            held = replace(held, known=held.serving)
        held = replace(held, has_peers=bool(entries or held.introduced))
        if held != self._tls.held or not self._is_stored:
            with self._reporting_failure("the certificates are not stored"):
                await self._hold(held)

    async def _serve_waiting(self) -> None:
        """Begin the replacement that has waited for a node. It stays stored until the cluster has agreed to it."""
        waiting = self._tls.held.waiting
        if waiting is None or (waiting != self._tls.credential and self._should_wait()):
            return
        await self._state.driver.read_barrier()
        entry = self._entry(self._own_node)
        if lapse := waiting.certificate.lapse(self._clock.now()):
            log.warn("tls", f"the pending certificate is discarded: it {lapse}")
        elif entry.get("wanted") == entry.get("serving"):  # else a later renewal has overtaken it
            await self._hold(replace(self._tls.held, serving=waiting))
            await self._publish(for_all=True)
        await self._hold(replace(self._tls.held, waiting=None))

    def _should_wait(self) -> bool:
        """Return whether a replacement should wait for a node that is away, which it does unless expiry is near."""
        days_left = (self._tls.credential.certificate.not_after - self._clock.now()).days
        return bool(self._state.away()) and days_left >= limits.CERTIFICATE_URGENT_DAYS

    async def _publish(self, for_all: bool = False) -> None:
        """Update this node's entry in the cluster's state, if it differs from what the node holds.

        With `for_all`, every other node is asked to change to this node's certificate.
        """
        held = self._tls.held
        entry = self._entry(self._own_node)
        others = self._others().values()
        new = held.serving.certificate
        fields: dict[str, Any] = {
            "serving": new.fingerprint,
            "known": held.known.certificate.fingerprint,
            "trusts": sorted(self._peer_fingerprints()),
        }
        is_up_to_date = fields.items() <= entry.items() and not for_all
        if not (others or entry) or not self._is_stored or is_up_to_date:
            return
        has_new_file = held.serving == held.of_file and entry.get("serving") not in (None, new.fingerprint)
        if for_all or has_new_file:
            fitting = [node for node in others if for_all or not self._fault(new, node)]
            fields |= {"followers": [str(node["id"]) for node in fitting], "for_all": for_all}
        await self._propose(self._state.driver.node_id, fields)

    async def _propose(self, node_id: int, fields: dict[str, Any]) -> None:
        await self._state.driver.propose("node_certificates.publish", {"node": str(node_id), **fields})

    async def _send_credential(self) -> None:
        """Send this node's credential to the nodes that are to have it."""
        credential = self._tls.credential
        tls = only_nodes(self._tls.client)
        for tag, node in self._others().items():
            entry = self._entry(node)
            is_due = entry.get("wanted") == credential.certificate.fingerprint != entry.get("serving")
            if is_due and self._state.is_connected(node["id"]):
                try:
                    channel = await connect(node["url"], OPERATION, {}, lambda *_: None, lambda _: None, tls)
                except Unavailable as error:
                    log.debug("tls", f"the new certificate has not reached node {tag}: {error}")
                    continue
                channel.send(_CREDENTIAL, credential.pem())
                channel.close()

    # ---------------------------------------------------------------- new credentials

    async def check_replacement(self, credential: Credential) -> None:
        """Raise the error with which `replace_everywhere` would refuse a credential, if any."""
        self._require_fit(credential.certificate, [self._own_node, *self._others().values()])
        new_context(credential.pem())  # a weak one is refused now, and not when it has waited
        await self._state.driver.read_barrier()

    async def replace_everywhere(self, credential: Credential, at_once: bool) -> None:
        """Serve a credential, and have all nodes follow. Unless `at_once`, that begins only when all nodes are up.

        Raises: InvalidArgument; NoLeader and the like.
        """
        await self.check_replacement(credential)
        async with self._lock:
            if not at_once and self._should_wait():
                await self._hold(replace(self._tls.held, waiting=credential))
            else:
                await self._hold(replace(self._tls.held, serving=credential, waiting=None))
                await self._publish(for_all=True)

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node delivers a new credential."""
        return Channel(lambda _, pem: self._tasks.start("installing a certificate", self._install(pem)), lambda _: None)

    async def _install(self, pem: bytes) -> None:
        """Serve a credential that another node has sent, if it is the one that this node is to change to."""
        with self._reporting_failure("the cluster's new certificate is not used"):
            credential = await asyncio.to_thread(read_credential, pem[: limits.CERTIFICATE_FILE_SIZE_BYTES_MAX])
            async with self._lock:
                entry = self._entry(self._own_node)
                serving = self._tls.credential.certificate.fingerprint
                # A new file of its own comes first: the cluster has yet to hear of it.
                if entry.get("wanted") == credential.certificate.fingerprint != serving == entry["serving"]:
                    await self._hold(replace(self._tls.held, serving=credential))

    async def _watch_file(self) -> None:
        """Start serving the certificate in the configured file whenever that file changes.

        A file that cannot be used is read again at each check, since it may be half written or its key may come later.
        """
        paths = [path for path in (self._settings.certificate_path, self._settings.certificate_key_path) if path]
        last_contents: list[bytes] = []
        while True:
            await asyncio.sleep(limits.CERTIFICATE_WATCH_MS / 1_000)
            with self._reporting_failure("the certificate's file has changed, but the server keeps its certificate"):
                contents = await asyncio.to_thread(lambda: [read_file(path) for path in paths])
                if contents != last_contents:
                    credential = await asyncio.to_thread(self._tls.read_file)
                    if credential != self._tls.held.of_file:
                        self._require_fit(credential.certificate, [self._own_node])
                        async with self._lock:
                            await self._hold(replace(self._tls.held, of_file=credential, serving=credential))
                    last_contents = contents

    async def _hold(self, held: Held) -> None:
        """Store and use a new set of credentials, and reconnect if this node is now known by another certificate."""
        before = self._tls.held
        new = held.serving.certificate
        if held.waiting is not None and held.serving not in (before.serving, held.waiting):
            log.info("tls", f"a later renewal cancels the change to {held.waiting.certificate.thumbprint}")
            held = replace(held, waiting=None)
        await self._tls.hold(held)
        self._is_stored = True
        self._changed.set()
        if held.known != before.known:
            self._state.driver.transport.open_anew()
            self._on_known()
        if new != before.serving.certificate:
            log.info("tls", f"serving the certificate {new.thumbprint}, valid until {new.not_after:%Y-%m-%d}")

    def _require_fit(self, new: Certificate, nodes: Iterable[topology.Node]) -> None:
        for node in nodes:
            if fault := self._fault(new, node):
                raise InvalidArgument(f"the new certificate {fault}")

    def _fault(self, new: Certificate, node: topology.Node) -> str:
        """Return why a node's clients would refuse a certificate, as the end of a sentence, or "" if they would not."""
        if fault := new.fault_as_server(self._clock.now()):
            return fault
        old = self._tls.credential.certificate
        hosts = [Address.parse(node["url"]).host]
        if node["id"] == self._state.driver.node_id and not old.covers(hosts[0]):
            hosts = [*old.hosts, *hosts]  # its clients come by another name than its address has
        return "" if any(map(new.covers, hosts)) else f"is for {', '.join(new.hosts)}, and not for {hosts[0]}"

    @contextlib.contextmanager
    def _reporting_failure(self, what: str) -> Iterator[None]:
        """Keep the failure of a block for the health check, and log it once."""
        try:
            yield
        except PynoriError as error:
            if self.failures.get(what) != error.message:
                log.warn("tls", f"{what}: {error.message}")
            self.failures[what] = error.message
        else:
            self.failures.pop(what, None)

    # ---------------------------------------------------------------- a node joins; see `Introductions`

    def fingerprints(self) -> list[str]:
        return sorted(self._tls.own_fingerprints | self._peer_fingerprints())

    async def meet_cluster(self, fingerprints: list[str]) -> str:
        async with self._lock:
            held = self._tls.held
            await self._hold(replace(held, known=held.serving, introduced=frozenset(fingerprints), has_peers=True))
            return held.serving.certificate.fingerprint

    async def meet_node(self, node_id: int, fingerprint: str) -> None:
        await self._propose(node_id, {"serving": fingerprint, "known": fingerprint, "trusts": []})
