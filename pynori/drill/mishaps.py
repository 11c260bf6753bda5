"""The faults of a drill that last until the cluster has coped with them, as opposed to a fixed time.

They are a hanging disk, a reboot of all nodes, a lost disk, and *slips*, which are an operator's mistakes. The cluster
promises to cope only if nothing else fails at the same time, so each fault first waits until all nodes are healthy.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pynori.client.http import HttpClient, RequestFailed
from pynori.cluster.recovery.folder_marks import RECORD
from pynori.drill.nodes import FAILURES, WAIT_S, Nodes
from pynori.errors import OperationFailed

COMPILER = "cc"
# Preloaded into a node. Its syncs wait while the file that DRILL_HANG names exists, as do writes that imply a sync.
_HANGING_LIBRARY = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

#define ORIGINAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static void wait_for_disk(void) {
    while (access(getenv("DRILL_HANG"), F_OK) == 0) usleep(20000);
}

int fsync(int file) {
    wait_for_disk();
    return ORIGINAL(fsync)(file);
}

int fdatasync(int file) {
    wait_for_disk();
    return ORIGINAL(fdatasync)(file);
}

ssize_t pwritev64(int file, const struct iovec *parts, int count, off64_t offset) {
    if (fcntl(file, F_GETFL) & O_DSYNC) wait_for_disk();
    return ORIGINAL(pwritev64)(file, parts, count, offset);
}
"""


def prepare_hanging_disk(hang_file: Path) -> dict[str, str]:
    """Build a library beside a file, and return the environment in which a node's syncs wait while that file exists."""
    library = hang_file.with_suffix(".so")
    command = [COMPILER, "-shared", "-fPIC", "-o", str(library), "-x", "c", "-", "-ldl"]
    subprocess.run(command, input=_HANGING_LIBRARY, text=True, check=True)
    return {"LD_PRELOAD": str(library), "DRILL_HANG": str(hang_file)}


class Mishaps:
    """Each fault is a context manager, whose argument is the node that it affects."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._hang_file = nodes.folder / "hang"

    def prepare_hanging_sync(self, node: int) -> None:
        """Build the library that makes the syncs of a node wait. Call it before the node starts."""
        self._nodes.environments[node] = prepare_hanging_disk(self._hang_file)

    @contextlib.contextmanager
    def hanging_sync(self, node: int) -> Iterator[None]:
        """Block all disk syncs of a node, until it reports that it is not ready and another node is the leader."""
        nodes = self._nodes
        self._wait_until_healthy()
        tag = nodes.tag(node)
        self._hang_file.touch()
        try:
            nodes.require(f"node {node} is not ready while its disk hangs", lambda: not self._is_ready(node))
            nodes.require("another node leads", lambda: self._leader(self._other_than(node)) not in (None, tag))
            yield
        finally:
            self._hang_file.unlink()

    @contextlib.contextmanager
    def reboot(self, missing: int) -> Iterator[None]:
        """Simulate a reboot of all nodes, of which the node `missing` returns late. The others must serve without it.

        The nodes are killed, and their recovery marks are edited to look as if they came from an earlier boot.
        """
        nodes = self._nodes
        self._wait_until_healthy()
        running = list(nodes.processes)
        nodes.kill(*running)
        for node in running:
            for mark in nodes.directory(node).rglob(RECORD):
                mark.write_text(json.dumps(json.loads(mark.read_bytes()) | {"boot": "earlier"}))
        nodes.start(*(node for node in running if node != missing))
        asked = self._other_than(missing)
        nodes.require("the nodes that are back elect a leader", lambda: self._leader(asked))
        nodes.require_open([node for node in nodes.holders if node != missing])
        yield
        nodes.start(missing)

    @contextlib.contextmanager
    def lost_disk(self, node: int) -> Iterator[None]:
        """Restart a node with an empty data directory, and then have the cluster accept it as its own replacement."""
        nodes = self._nodes
        self._wait_until_healthy()
        path = f"/admin/cluster/node/replace?nodeTag={nodes.tag(node)}&url={nodes.address(node, 2)}"
        nodes.kill(node)
        shutil.rmtree(nodes.directory(node))
        nodes.start(node)
        yield
        asked = self._other_than(node)
        nodes.require(f"node {node} is replaced", lambda: nodes.ask(asked, "POST", path, timeout_s=WAIT_S))
        self._wait_until_complete()
        # Without databases, nothing has waited for the node yet. A copy of its files would be that of a new node.
        self._wait_until_healthy()

    @contextlib.contextmanager
    def slips(self, dead: int) -> Iterator[None]:
        """An operator removes a live node beside a dead one, and sends destructive commands to all nodes at once."""
        nodes = self._nodes
        self._wait_until_healthy()
        self._remove_beside(dead)
        for database in nodes.databases:
            self._wait_until_complete()
            self._at_once("POST", f"/admin/databases/repair?name={database}", dict.fromkeys(nodes.holders))
            self._wait_until_complete()
            removal = {"DatabaseNames": [database], "KeepDatabase": True, "HardDelete": True}
            bodies = {node: removal | {"FromNodes": [nodes.tag(node)]} for node in nodes.holders}
            self._at_once("DELETE", "/admin/databases", bodies)
            self._add_instances(database)
        yield
        self._wait_until_complete()

    def _remove_beside(self, dead: int) -> None:
        """Kill one of three voters, and check that removing another is refused, since that would leave no majority."""
        nodes, asked = self._nodes, self._other_than(self._other_than(dead), dead)
        known = nodes.ask(asked, "GET", "/cluster/topology")["Topology"]
        if len(known["AllNodes"]) != 3 or nodes.spare in nodes.processes:
            return
        mistaken = nodes.tag(self._other_than(dead))
        nodes.kill(dead)
        with contextlib.suppress(RequestFailed):
            nodes.ask(asked, "DELETE", f"/admin/cluster/node?nodeTag={mistaken}", timeout_s=WAIT_S)
            raise OperationFailed(f"the removal of node {mistaken} was accepted, although it leaves no majority")
        nodes.start(dead)

    def _at_once(self, method: str, path: str, bodies: dict[int, Any]) -> None:
        """Send each node its request. Any of them may refuse."""

        def send(node: int) -> None:
            with contextlib.suppress(*FAILURES):
                self._nodes.ask(node, method, path, bodies[node], WAIT_S)

        with ThreadPoolExecutor(len(bodies)) as pool:
            list(pool.map(send, bodies))

    def _add_instances(self, database: str) -> None:
        nodes = self._nodes

        def add_missing() -> bool:
            group = self._group(database)
            missing = set(map(nodes.tag, nodes.holders)) - {*group["Members"], *group["Promotables"], *group["Rehabs"]}
            for tag in sorted(missing):
                nodes.ask(1, "PUT", f"/admin/databases/node?name={database}&node={tag}")
            return not missing

        nodes.require(f"database {database} gets its instances again", add_missing)

    def _wait_until_healthy(self) -> None:
        if problems := self._nodes.settle(self._nodes.unhealthy):
            raise OperationFailed(f"expected that the nodes recover from the last fault, but {problems[0]}")

    def _wait_until_complete(self) -> None:
        nodes = self._nodes

        def has_all_members() -> bool:
            return all(len(self._group(database)["Members"]) == len(nodes.holders) for database in nodes.databases)

        nodes.require("all instances are members again", has_all_members)
        nodes.require_open(nodes.holders)

    def _group(self, database: str) -> Any:
        return self._nodes.ask(1, "GET", f"/admin/databases?name={database}")["Topology"]

    def _other_than(self, *excluded: int) -> int:
        return next(node for node in self._nodes.members if node not in excluded)

    def _leader(self, asked: int) -> Any:
        return self._nodes.ask(asked, "GET", "/cluster/topology")["Leader"] or None

    def _is_ready(self, node: int) -> bool:
        try:
            with HttpClient(str(self._nodes.address(node))) as client:
                client.request("GET", "/readyz")
        except RequestFailed:
            return False
        return True
