"""Keeps a server without peers from serving at an address that a cluster counts as its member's.

Such a server may be a member that has lost its data directory, or was given another. It would tell the clients of the
cluster that no key or document exists, grant their locks again, and acknowledge writes that the cluster never gets.
Evidence of such a cluster is a *claim*. A claimed node serves nothing (`doubt.py`), whatever it has stored meanwhile,
and keeps its files.

**Invariant:** a server that is not a member acknowledges nothing before it has established that no member of which its
machine knows is running and counts one of its addresses, for HTTP or gRPC, as a member's. Getting peers is no way out:
it founds no cluster from seeds, adds no node, and joins only the cluster that makes the claim.

The machine's evidence is the marks of `member_marks.py`, which are read before the first request. They also show a
member that has been emptied while its whole cluster is down. That cluster may have been deleted on purpose, so the
server may then form or join any other.

A node that the machine does not know, or that starts later, makes its claim by dialling. It may go down again, so its
silence does not end the claim. That is stored in a file, until the node joins that cluster or an operator ends it.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from pathlib import Path

from pynori import limits
from pynori.cluster.model import keyvalue, topology
from pynori.cluster.recovery.doubt import Doubt
from pynori.cluster.recovery.local_node import LocalNode
from pynori.cluster.recovery.member_marks import MemberMark, MemberMarks, Sighting
from pynori.errors import OperationFailed
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.net.address import Address, is_loopback, is_wildcard, with_scheme
from pynori.runtime.net.sockets import is_listened_at
from pynori.runtime.reporting import log
from pynori.runtime.system.host import sync_file
from pynori.runtime.time.clock import Clock
from pynori.upgrade.cluster.member_slots import clear_member_slot, read_member_slot

_FILE_NAME = "claimed"
CLAIMED = "another cluster counts this node as a member, so it may have lost its data directory"
CLAIM_ADVICE = (
    "Start it on the member's data directory, or on an empty one and run `pynori cluster replace` through another "
    "node. Whatever was written here stays in this directory. To use this node by itself, remove it from that cluster "
    "if that still exists, and run: pynori cluster resume-voting"
)
_MISSED_DIALS_MAX = 3  # A cluster that has let this many of its longest retry pauses pass has stopped dialling.


class Claim:
    """Whether another cluster claims this node.

    Call `load` and `note_address` before anything is served, keep `run` running, and end with `close`.
    """

    def __init__(self, node: LocalNode, doubt: Doubt, clock: Clock, directory: Path | None) -> None:
        """`directory` is the folder `Shards`, or None for a node in memory."""
        self._node = node
        self._doubt = doubt
        self._clock = clock
        self._directory = directory
        self._was_dialled = False  # in this run or an earlier one
        self._caller_cluster = ""  # the id of the cluster that has dialled last, or "" if that is not known
        self._stored: str | None = None  # the content of the file, or None if there is no file
        self._dialled_ms = -math.inf  # the monotonic time of the last dial
        self._caller_url = ""  # of the last dial
        self._changed = asyncio.Event()
        self._storing = asyncio.Lock()
        self._marks = MemberMarks(directory)
        self._own_mark: MemberMark | None = None  # the one that this server holds, while it has peers
        self._urls: set[str] = set()  # at which this server is reached
        self._may_be_emptied = False  # It has started without data.
        self._is_claimed_by_machine = False
        self._is_closed = False
        self._did_hold = False
        doubt.claim_refusal = lambda: f"{CLAIMED}. {CLAIM_ADVICE}" if self.holds else ""

    @property
    def holds(self) -> bool:
        """Whether this node is claimed, and so must serve nothing."""
        return (self._was_dialled or self._is_claimed_by_machine) and self._node.driver.is_alone

    async def load(self) -> None:
        """Read whether an earlier run has stored a claim."""
        if self._directory is not None:
            self._stored = await asyncio.to_thread(_read_claim, self._directory / _FILE_NAME)
            self._was_dialled = self._stored is not None
            self._caller_cluster = self._stored or ""
        tables = self._node.tables
        self._may_be_emptied = not tables["records"] and keyvalue.LAYOUT not in tables["cluster"]
        self._review()

    def note_dial(self, topology_id: object, caller_url: object) -> None:
        """Note that a node of some cluster has dialled this address as that of a member, and was refused.

        A removed node knows why it is alone. So does a re-formed one, whose former peers have its own cluster id.
        """
        node = self._node
        if node.driver.is_alone and not node.has_left and topology_id != node.topology_id:
            self._dialled_ms = self._clock.monotonic_ms()
            self._caller_url = str(caller_url)[:200]
            self._caller_cluster = topology_id[:200] if isinstance(topology_id, str) else ""
            self._was_dialled = True
            self._review()

    def note_address(self, url: str) -> None:
        """Find out whether the machine knows of a claim on an address. Call it before a request there is served."""
        url = with_scheme(url)
        if url in self._urls:
            return
        self._urls.add(url)
        if self._is_stranger:
            self._is_claimed_by_machine |= self._is_marked(url)
        if not self.holds:
            self._retire_predecessors()
        self._review()

    @property
    def _is_stranger(self) -> bool:
        """Whether this server has no peers, and no reason for that. A removed node knows why it is alone."""
        return self._node.driver.is_alone and not self._node.has_left

    def _is_marked(self, url: str) -> bool:
        """Return whether the marks show, or cannot rule out, that a cluster counts another server at an address."""
        own_id = self._node.driver.node_id  # A re-formed node keeps it.
        sightings = self._marks.read()
        if _find_claimants(sightings, url, own_id):
            return True
        marked_ids = {sighting.mark.id for sighting in sightings}
        for mark in _former_members(sightings, url):
            if mark.id == own_id:
                continue
            if self._succeeds(mark) and (self._may_be_emptied or not _is_on_loopback(mark.url)):
                return True
            if any(_may_run_unseen(peer_url, mark) for peer, peer_url in mark.peers.items() if peer not in marked_ids):
                return True
        if self._may_be_emptied and self._directory is not None:
            return read_member_slot(url, self._directory) not in (0, own_id)
        return False

    def _succeeds(self, mark: MemberMark) -> bool:
        """Return whether this server stands in the place of a member that has stored its files at the same address.

        One server after another uses a loopback address, in tests and tutorials. There the folder must be the same too.
        """
        return bool(mark.folder) and (mark.folder == self._marks.own_folder or not _is_on_loopback(mark.url))

    def _retire_predecessors(self) -> None:
        """Make the machine forget the members in whose place this server rightly stands."""
        sightings = self._marks.read()
        for url in self._urls:
            for mark in _former_members(sightings, url):
                if self._succeeds(mark) and _reaches(mark.url, url, is_on_machine=True):  # not only at its gRPC address
                    self._marks.retire(mark)
            if self._directory is not None:
                clear_member_slot(url, self._directory)

    def note_membership(self) -> None:
        """Renew this node's mark on the machine. Call it whenever the nodes have changed."""
        if self._is_closed:
            return
        mark = self._describe_member()
        former_mark = self._own_mark
        if former_mark is not None and (mark is None or mark.id != former_mark.id):
            self._marks.retire(former_mark)
            self._marks.release()
            self._own_mark = None
        if mark is not None and mark != self._own_mark and self._marks.hold(mark):
            is_new_member = self._own_mark is None
            self._own_mark = mark
            if is_new_member:
                self._retire_predecessors()
        if not self._node.driver.is_alone:
            self._was_dialled = False
            self._is_claimed_by_machine = False
        self._review()

    def _describe_member(self) -> MemberMark | None:
        """Return the mark that this node should have, or None if it is alone or has no address yet."""
        node = self._node
        driver = node.driver
        if driver.is_alone:
            return None
        peers = {peer["id"]: peer["url"] for peer in topology.nodes(node.topology).values() if peer["url"]}
        peers |= driver.transport.moved()
        registered_url = peers.pop(driver.node_id, "")
        url = node.url or registered_url
        if not url:
            return None
        rpc_urls = {
            node_id: with_scheme(member["address"])
            for node_id, member in keyvalue.members(node.tables["cluster"]).items()
            if member["address"]
        }
        folder = self._marks.own_folder
        return MemberMark(driver.node_id, url, folder, peers, cluster=node.topology_id, rpc_urls=rpc_urls)

    def close(self) -> None:
        """Let the machine see that this node no longer runs."""
        self._is_closed = True
        self._marks.release()

    @property
    def _to_store(self) -> str | None:
        """What the file of the claim should contain, or None if there should be no file."""
        return self._caller_cluster if self._was_dialled else None

    def _review(self) -> None:
        if self._to_store != self._stored:
            self._changed.set()
        if self._did_hold != self.holds:
            self._did_hold = self.holds
            if self.holds:
                log.error("cluster", f"{CLAIMED}. {CLAIM_ADVICE}")
            self._doubt.tell_listeners()

    def refuse_own_cluster(self) -> None:
        """Refuse to give a claimed node a database, by raising OperationFailed."""
        if self.holds:
            raise OperationFailed(f"{CLAIMED}. {CLAIM_ADVICE}")

    def refuse_other_nodes(self) -> None:
        """Refuse to begin a cluster of several nodes at a claimed address, by raising OperationFailed."""
        if self._is_stranger and (self._was_dialled or self._find_running_claimants()):
            raise OperationFailed(f"{CLAIMED}. {CLAIM_ADVICE}")

    def obstacle_to_joining(self, topology_id: str) -> str:
        """Return why this node must not join the cluster with an id, or "" if no other cluster claims it."""
        if self._node.has_left:
            return ""
        claiming_clusters = {mark.cluster for mark in self._find_running_claimants()}
        if self._was_dialled:
            claiming_clusters.add(self._caller_cluster)
        return f"{CLAIMED}. {CLAIM_ADVICE}" if claiming_clusters - {topology_id, ""} else ""

    def _find_running_claimants(self) -> list[MemberMark]:
        """Return the marks of the members that run on this machine and count an address of this server."""
        sightings = self._marks.read()
        own_id = self._node.driver.node_id
        return [mark for url in self._urls for mark in _find_claimants(sightings, url, own_id)]

    async def dismiss(self) -> bool:
        """End the claim for an operator, and return whether there was one.

        Raises OperationFailed, and changes nothing, while the other cluster keeps dialling or runs on this machine.
        """
        if not self.holds:
            return False
        silence_s_min = _MISSED_DIALS_MAX * limits.PEER_RETRY_MS_MAX / 1_000
        is_dialled = self._clock.monotonic_ms() - self._dialled_ms < silence_s_min * 1_000
        claimant_urls = [self._caller_url] if is_dialled else [mark.url for mark in self._find_running_claimants()]
        if claimant_url := max(claimant_urls, default=""):
            raise OperationFailed(
                f"another cluster, with a node at {claimant_url}, calls this node as its member. Start this one on "
                "the member's data directory. To use it by itself, remove it from that cluster or stop that cluster's "
                f"nodes, wait {silence_s_min:g} s, and try again."
            )
        self._was_dialled = False
        self._is_claimed_by_machine = False
        sightings = self._marks.read()
        for url in self._urls:
            for mark in _former_members(sightings, url):
                self._marks.retire(mark)
        self._retire_predecessors()
        self._review()
        await self._store()
        return True

    async def run(self) -> None:
        """Store each claim of the peers, and delete it when the node has joined a cluster."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            await self._store()

    async def _store(self) -> None:
        async with self._storing:
            if self._directory is not None and self._stored != self._to_store:
                self._stored = self._to_store
                with contextlib.suppress(OSError):  # The claim is then remembered only until the process ends.
                    await asyncio.to_thread(_store_claim, self._directory / _FILE_NAME, self._stored)


def _find_claimants(sightings: list[Sighting], url: str, own_id: int) -> list[MemberMark]:
    """Return the marks of the running members that count another node than `own_id` at an address."""
    claimants = []
    for mark, is_running in sightings:
        other_ids = {mark.id, *mark.peers} - {own_id}
        counted_urls = (counted_url for node_id in other_ids for counted_url in mark.urls_of(node_id))
        if is_running and any(_reaches(counted_url, url) for counted_url in counted_urls):
            claimants.append(mark)
    return claimants


def _former_members(sightings: list[Sighting], url: str) -> list[MemberMark]:
    """Return the marks of the stopped members that have run at an address."""
    stopped = (mark for mark, is_running in sightings if not (is_running or mark.is_retired))
    return [
        mark
        for mark in stopped
        if any(_reaches(former_url, url, is_on_machine=True) for former_url in mark.urls_of(mark.id))
    ]


def _may_run_unseen(peer_url: str, mark: MemberMark) -> bool:
    """Return whether a peer that has no mark here may be running, and may call the address of the marked member.

    It belongs to another user, container, machine or release. Only a process of this machine can call a loopback
    address, and that one would be listening at its own port.
    """
    peer = _parse(peer_url)
    if peer is None or not _is_on_loopback(mark.url):
        return True
    return is_listened_at(peer.host if is_loopback(peer.host) else "0.0.0.0", peer.port)


def _reaches(marked_url: str, own_url: str, is_on_machine: bool = False) -> bool:
    """Return whether a call to an address in a mark arrives at the server with `own_url`, however that is spelt."""
    marked = _parse(marked_url)
    own = _parse(own_url)
    if marked is None or own is None or marked.port != own.port:
        return False
    hosts = {to_lower(marked.host), to_lower(own.host)}
    if len(hosts) == 1 or hosts in ({"localhost", "127.0.0.1"}, {"localhost", "::1"}):
        return True
    return is_wildcard(own.host) and (is_on_machine or is_loopback(marked.host))


def _is_on_loopback(url: str) -> bool:
    address = _parse(url)
    return address is not None and is_loopback(address.host)


def _parse(url: str) -> Address | None:
    try:
        return Address.parse(url)
    except ValueError:
        return None


def _read_claim(path: Path) -> str | None:
    """Return the id of the cluster in the file of a claim, "" if it names none, or None without a file. Blocks."""
    return path.read_text("ascii", "replace") if filesystem.exists(path) else None


def _store_claim(path: Path, topology_id: str | None) -> None:
    """Durably write the file of a claim, or delete it if `topology_id` is None. Blocks."""
    path.parent.mkdir(exist_ok=True)
    if topology_id is not None:
        temporary = path.with_suffix(".new")
        with temporary.open("wb") as file:
            file.write(topology_id.encode("ascii", "replace"))
            file.flush()
            sync_file(file.fileno())
        temporary.replace(path)
    else:
        path.unlink(missing_ok=True)
    sync_directory(path.parent)
    sync_directory(path.parent.parent)
