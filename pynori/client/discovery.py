"""Finds the nodes of a database.

The *topology* is the list of a database's nodes, which any of them can supply. `Discovery` asks for it at the addresses
that the program has given, and then at those that an earlier run has stored in a cache file. A program can thus start
while all the nodes that it names are down. If the database does not exist and the options allow it, `Discovery` creates
it.

Addresses and names are reused: an unrelated cluster can have a database of the same name, and a deleted database can
have a successor. So every request names the cluster and the database that were opened, and never reaches another one.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Sequence
from pathlib import Path

import msgspec

from pynori import limits
from pynori.api.options import Options
from pynori.client.http import with_query
from pynori.client.node import Call, NoAnswer, Node, OtherProtocol
from pynori.client.sharding import ListedShard
from pynori.errors import (
    CODE_FIELD,
    Conflict,
    DatabaseDoesNotExist,
    Forbidden,
    InvalidArgument,
    NodesNotReachable,
    ProtocolMismatch,
    TooManyFailures,
    Unauthenticated,
    Unavailable,
    WrongKey,
)
from pynori.letters import to_lower
from pynori.protocol.fields import origin_of
from pynori.runtime.net.address import SERVER, Address, parse_database_address
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.reporting.commands import format_group_command

_NOT_ALLOWED = (Forbidden.status, Unauthenticated.status, TooManyFailures.status)
_SECOND_OPINION_MS = 1_000  # for each further node, once one has supplied an unconfirmed topology
_CLUSTER_SUFFIX = ".cluster"  # of the file with the id, which stands beside the one with the addresses


class Instance(msgspec.Struct, rename="pascal"):
    url: str
    server_role: str = "Member"


class Topology(msgspec.Struct, rename="pascal"):
    """The nodes of a database, the preferred one first."""

    nodes: list[Instance]
    etag: int
    shards: list[ListedShard] = []
    consistency: str = ""
    may_be_outdated: bool = False  # The node may run on an old image, and has not caught up.
    is_unconfirmed: bool = False  # The node could not make sure that the name still belongs to this database.
    is_multi_master: bool = False
    is_converting: bool = False  # The multi-master database is about to be strong.
    cluster_id: str = ""
    database_identity: str = ""

    @property
    def is_strong(self) -> bool:
        return self.consistency == "Strong"


def multi_master_error(purpose: str, name: str, is_converting: bool) -> InvalidArgument | Unavailable:
    """Return the refusal of something that needs one order of writes. During a conversion it can be retried."""
    if is_converting:
        return Unavailable(
            f"{purpose} needs a strong database, but '{name}' is still being converted. Try again. To see what the "
            f"conversion waits for, run: {format_group_command('consistency', name)}"
        )
    return InvalidArgument(
        f"{purpose} needs a strong database, but '{name}' is eventually consistent on several nodes. To convert it, "
        f"run: {format_group_command('consistency', name, 'strong')}"
    )


def read_addresses(texts: Sequence[str]) -> tuple[list[Address], str]:
    """Parse URLs such as `http://host/Shop`, and return the addresses of the nodes and the name of the database.

    It is enough if one URL has the name. Raises InvalidArgument.
    """
    try:
        parts = [part.strip() for text in texts for part in text.split(",")]
        parsed = [parse_database_address(part) for part in parts if part]
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
    if len({address.is_secure for address, _ in parsed}) > 1:
        raise InvalidArgument("the addresses must all use http or all use https, got both")
    names = {to_lower(name): name for _, name in parsed if name}
    if not names:
        raise InvalidArgument(
            f"the address must include a database name, as in {parsed[0][0] if parsed else SERVER}/Shop"
        )
    if len(names) > 1:
        raise InvalidArgument(f"the addresses must name one database, got {', '.join(names.values())}")
    return list(dict.fromkeys(address for address, _ in parsed)), names.popitem()[1]


class Discovery:
    """Asks for the topology of one database."""

    def __init__(self, given: list[Address], name: str, options: Options) -> None:
        self._given = given
        self._name = name
        self._options = options
        self._cache = _cache_file(given, name, options)
        # The addresses that have accepted a request of `first`, but have not responded in time.
        self._slow_addresses: list[Address] = []
        # The ids of what `first` has found. They are empty until then, and if the server is RavenDB.
        self.cluster_id = ""
        self._database_id = ""
        self.tls = tls_for(given, options)
        if options.key is not None and self.tls is None:
            raise InvalidArgument("key= needs an https address, because only a secured server encrypts databases")

    def first(self) -> Topology:
        """Return the topology from the first node that supplies it, when the database is being opened.

        Each node gets only a short time at first, so that a frozen one does not hold up the others. If none responds
        and some were slow, a second round waits longer.

        Raises DatabaseDoesNotExist, Forbidden, ProtocolMismatch, or NodesNotReachable, which names each address with
        its reason.
        """
        self._slow_addresses = []
        try:
            return self._first_within(min(self._options.timeout_ms, limits.NODE_CONNECT_MS))
        except NodesNotReachable:
            if not self._slow_addresses or self._options.timeout_ms <= limits.NODE_CONNECT_MS:
                raise
        return self._first_within(max(limits.NODE_CONNECT_MS, self._options.timeout_ms // len(self._slow_addresses)))

    def _first_within(self, timeout_ms: int) -> Topology:
        """Try each given and cached address for `timeout_ms`. Create the database if it is missing and `create`
        is set.
        """
        reasons: list[str] = []
        mismatch: ProtocolMismatch | None = None
        lacking: Node | None = None  # the first given node that responds, but does not have the database
        tried: list[Address] = []
        for address in dict.fromkeys([*self._given, *self._cached()]):
            if lacking is not None and address not in self._given:
                break
            tried.append(address)
            node = Node(address, self.tls)
            try:
                return self._bind(self._ask_first(node, timeout_ms), tried)
            except OtherProtocol as error:
                mismatch = mismatch or error.mismatch
            except NoAnswer as error:
                if error.is_pending:
                    self._slow_addresses.append(address)
                reasons.append(str(error))
            except DatabaseDoesNotExist:
                reasons.append(f"{address} does not know the database")
                if lacking is None and address in self._given:
                    lacking = node
        if mismatch is not None:  # That server may have the database, so none is created elsewhere.
            raise mismatch
        if lacking is not None:
            if not self._options.create or self._options.read_only:
                raise DatabaseDoesNotExist(self._name)
            try:
                self._create(lacking)
                return self._bind(self._ask_first(lacking, self._options.timeout_ms), tried)
            except NoAnswer as error:
                reasons.append(str(error))
        raise not_reachable(self._name, reasons)

    def _ask_first(self, node: Node, timeout_ms: int) -> Topology:
        """Return a node's topology. If the program has given a key, raise WrongKey unless the database is encrypted.

        A server has its own copy of the key, and does not need the program's. But a program that gives a key expects
        encryption, and must not write to an unencrypted database.
        """
        topology = self._ask_within(node, timeout_ms)
        # A remembered address may lead to a re-formed cluster, because the database is being opened again.
        cached_id = "" if node.url in map(str, self._given) else self._cached_cluster_id()
        if cached_id not in ("", topology.cluster_id, origin_of(topology.cluster_id)):
            raise DatabaseDoesNotExist(self._name)
        if self._options.consistency == "strong" and topology.may_be_outdated:
            raise NoAnswer(f"{node.url} may have old files, and has yet to catch up with its cluster", False)
        if self._options.consistency == "strong" and topology.is_multi_master:
            raise multi_master_error("consistency='strong'", self._name, topology.is_converting)
        if self._options.key is not None:
            reply = node.send(Call("GET", with_query("/databases", name=self._name)), self._options.timeout_ms)
            if reply.status != 200:
                raise reply.error()
            if not reply.json()["IsEncrypted"]:
                raise WrongKey(f"the database '{self._name}' is not encrypted, but a key was given")
        return topology

    def _bind(self, topology: Topology, tried: list[Address]) -> Topology:
        """Keep to the database of a topology from now on, or to that of a confirmed one. Return the one chosen."""
        if topology.is_unconfirmed:
            topology = self._find_confirmed(topology, tried) or topology
        self.cluster_id = topology.cluster_id
        self._database_id = topology.database_identity
        return topology

    def _find_confirmed(self, unconfirmed: Topology, tried: list[Address]) -> Topology | None:
        """Return the topology from another node of the same cluster, if one that has a majority responds quickly."""
        listed = [Address.parse(instance.url) for instance in unconfirmed.nodes]
        for address in dict.fromkeys([*self._given, *self._cached(), *listed]):
            if address in tried:
                continue
            with contextlib.suppress(NoAnswer, DatabaseDoesNotExist, Forbidden, Unauthenticated, TooManyFailures):
                topology = self._ask_first(Node(address, self.tls), min(self._options.timeout_ms, _SECOND_OPINION_MS))
                if not topology.is_unconfirmed and topology.cluster_id == unconfirmed.cluster_id:
                    return topology
        return None

    def create_node(self, address: Address) -> Node:
        """Return a node whose requests reach only the database that `first` has found."""
        return Node(address, self.tls, self.cluster_id, self._database_id)

    def again(self, silent: set[str], reasons: list[str]) -> Topology | None:
        """Ask the given addresses other than `silent` for the topology, after all known nodes have failed.

        Return None if none of them has the database that was opened. Their refusals are added to `reasons`.
        """
        for address in self._given:
            if str(address) in silent:
                continue
            try:
                return self.ask(self.create_node(address))
            except DatabaseDoesNotExist as refusal:
                reasons.append(f"{address} says: {refusal}")
            except NoAnswer:
                continue
        return None

    def ask(self, node: Node) -> Topology:
        """Ask one node for the topology, with a short timeout. Raises NoAnswer, DatabaseDoesNotExist or Forbidden."""
        return self._ask_within(node, min(self._options.timeout_ms, limits.NODE_CONNECT_MS))

    def _ask_within(self, node: Node, timeout_ms: int) -> Topology:
        path = with_query(
            "/topology",
            name=self._name,
            shards="true",
            cluster="true",
            identity="true",
            confirmWithinMs=str(timeout_ms // 2),
        )
        reply = node.send(Call("GET", path), timeout_ms)
        if "database-missing" in reply.fields:
            refusal = reply.error()
            raise refusal if isinstance(refusal, DatabaseDoesNotExist) else DatabaseDoesNotExist(self._name)
        if reply.status in _NOT_ALLOWED and (self.tls is not None or CODE_FIELD.lower() in reply.fields):
            raise reply.error()
        try:
            topology = msgspec.json.decode(reply.body, type=Topology)
            if self.tls is not None:  # A client that uses TLS never follows an http URL.
                for instance in topology.nodes:
                    instance.url = str(Address.parse(instance.url).secure())
                for shard in topology.shards:
                    shard.url = str(Address.parse(shard.url).secure())
            addresses = [Address.parse(instance.url) for instance in topology.nodes]
        except ValueError, msgspec.DecodeError:
            raise NoAnswer(f"{node.url} returned no topology: {reply.error()}", False) from None
        if not addresses:
            raise NoAnswer(f"{node.url} lists no node for the database", False)
        return topology

    def _create(self, node: Node) -> None:
        """Create the database through a node, after giving the server the program's key, if there is one."""
        timeout_ms = self._options.timeout_ms
        if (key := self._options.database_key) is not None:
            path = with_query("/admin/secrets", name=self._name)
            if (reply := node.send(Call("POST", path, key.text().encode()), timeout_ms)).status >= 400:
                raise reply.error()
        record: dict[str, object] = {"DatabaseName": self._name, "Encrypted": key is not None}
        if self._options.consistency == "strong":
            record["Settings"] = {"Replication.Consistency": "Strong"}
        path = with_query("/admin/databases", name=self._name, empty="true")
        reply = node.send(Call("PUT", path, msgspec.json.encode(record)), timeout_ms)
        if reply.status >= 400 and reply.status != Conflict.status:  # at a conflict, another program was faster
            raise reply.error()

    def _cached(self) -> list[Address]:
        with contextlib.suppress(OSError, ValueError):
            return [Address.parse(line) for line in self._cache.read_text().split()] if self._cache else []
        return []

    def _cached_cluster_id(self) -> str:
        with contextlib.suppress(OSError, ValueError):
            text = self._cache.with_suffix(_CLUSTER_SUFFIX).read_text("ascii") if self._cache else ""
            return text if text.isprintable() else ""
        return ""

    def remember(self, topology: Topology) -> None:
        """Store the addresses of the nodes and the id of their cluster, unless the program names them all.

        Errors are ignored, because the client works without the files.
        """
        addresses = [Address.parse(instance.url) for instance in topology.nodes]
        if self._cache is None or (addresses == self._cached() and self.cluster_id == self._cached_cluster_id()):
            return
        cluster_file = self._cache.with_suffix(_CLUSTER_SUFFIX)
        with contextlib.suppress(OSError):
            if set(addresses) <= set(self._given):
                self._cache.unlink()
                cluster_file.unlink()
                return
            self._cache.parent.mkdir(0o700, parents=True, exist_ok=True)
            _replace_file(cluster_file, self.cluster_id)
            _replace_file(self._cache, "".join(f"{address}\n" for address in addresses))


def _replace_file(path: Path, text: str) -> None:
    with tempfile.NamedTemporaryFile("w", dir=path.parent, delete=False) as file:
        file.write(text)
    os.replace(file.name, path)


def tls_for(addresses: Sequence[Address], options: Options) -> ClientTls | None:
    if not addresses[0].is_secure:
        return None
    from pynori.client.tls import client_tls

    return client_tls(options, addresses)


def not_reachable(
    name: str, reasons: list[str], *, has_refusal: bool = False, may_await_majority: bool = False
) -> NodesNotReachable:
    """Return the error for a request that no node has served.

    `may_await_majority` says that a member of a strong database has taken the request, and has not responded.
    """
    failure = "can serve" if has_refusal else "responds for"
    message = f"no node {failure} the database '{name}': {'; '.join(reasons)}"
    if may_await_majority:
        message += (
            ". A running node may be waiting for a majority, which it does for up to "
            f"{limits.STRONG_TIMEOUT_MS / 1_000:g} s. See its /health."
        )
    return NodesNotReachable(message)


def _cache_file(given: list[Address], name: str, options: Options) -> Path | None:
    folder = options.topology_cache
    if folder is False:
        return None
    if folder is True:
        folder = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "pynori")
        if not folder.is_absolute():  # the user has no home
            return None
    key = " ".join([to_lower(name), *sorted(map(str, given))])
    return Path(folder).absolute() / f"{hashlib.sha256(key.encode()).hexdigest()[:32]}.topology"
