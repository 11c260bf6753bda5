"""Three members of a strong database on one event loop, with real files and a network that can be cut."""

import asyncio
from contextlib import asynccontextmanager, closing

from pynori_core.tools import check, digest_row

from pynori.documents.database import Database, DatabaseOptions
from pynori.keyvalue.disk import LsmDisk
from pynori.keyvalue.host import Host
from pynori.keyvalue.types import HostOptions, Placement
from pynori.replication.rows import item_key
from pynori.runtime.system.rand import SystemRand
from pynori.strong.host import MemberHost
from pynori.strong.member import Member
from pynori.strong.sequence import CommitSequence, Sequences

VOTERS = (1, 2, 3)
PLACEMENT = Placement([VOTERS], [VOTERS], frozenset(VOTERS))


class Node(MemberHost):
    def __init__(self, group, id, folder):
        self.group = group
        self.id = id
        self.folder = folder
        self.host = None
        self.is_cut_off = False

    async def start(self, timeout_s=60):
        open_database = Database.open if (self.folder / "db").exists() else Database.create
        self.folder.mkdir(exist_ok=True)
        self.database = await open_database(self.folder / "db", "db", DatabaseOptions(node_tag="ABC"[self.id - 1]))
        self.disk = LsmDisk.open(self.folder / "log")
        self.sequences = sequences = Sequences(SystemRand(), timeout_s)
        machine = sequences.machine
        loop = asyncio.get_running_loop()
        options = HostOptions(election_ms=300)
        self.host = Host(self.id, PLACEMENT, self.disk, self, loop, SystemRand(), lambda: 0, options, machine)
        sequences.use_engine(self.host.engine)
        self.sequence = CommitSequence(sequences, 0, 1, lambda: "no majority responds")
        self.member = Member(self.database, self.sequence, self)
        if self.member.follower.needs_copy:
            await self.member.adopt_files()
        await self.member.share_entry("group")
        self.connect()

    async def stop(self):
        await self.member.close()
        await self.database.close()
        self.host.close()
        self.host = None
        await self.disk.close()

    def connect(self):
        self.is_cut_off = False
        for other in self.group:
            if other.host is not None:
                self.host.link_made(other.id)
                other.host.link_made(self.id)

    def send(self, node_id, frame):
        if not self.is_cut_off:
            asyncio.get_running_loop().call_soon(self.group[node_id - 1].receive, self.id, frame)

    def receive(self, node_id, frame):
        if self.host is not None and not self.is_cut_off:
            self.host.receive(node_id, frame)

    def rows(self, with_deletions):
        """Return the key, the change vector and the hash of each replicated row, and the names of the chunks."""
        rows = set()
        with closing(self.database.snapshot()) as snapshot:
            for head in snapshot.heads_since(0, 100_000, True):
                if head.kind == "CONTENT":
                    rows.add((head.id, head.name))
                elif head.kind != "NOTE":
                    content_hash, ticks, body = digest_row(snapshot, head.etag)
                    if body or with_deletions:
                        rows.add((item_key(head).folded, head.kind, head.change_vector, content_hash, ticks))
        return rows


@asynccontextmanager
async def running_group(folder):
    group = []
    group += [Node(group, id, folder / str(id)) for id in VOTERS]
    try:
        for node in group:
            await node.start()
        yield group
    finally:
        for node in group:
            if node.host is not None:
                await node.stop()
    for node in group:
        assert check(node.folder / "db") == []


async def assert_same_rows(group, with_deletions=True):
    for node in group:
        await node.member.read_barrier()
    first, *others = (node.rows(with_deletions) for node in group)
    for rows in others:
        assert rows == first, (sorted(map(str, rows - first)), sorted(map(str, first - rows)))


async def assert_equal(group):
    await assert_same_rows(group)
    assert not any(node.database.conflict_count for node in group)
