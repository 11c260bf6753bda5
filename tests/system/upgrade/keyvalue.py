"""What the key-value service must do before, during and after a rolling upgrade; a part of `rolling.py`."""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
import sys
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from pynori import __version__, kv
from pynori.errors import UpgradeRequired
from pynori.rpc import messages, methods
from pynori.rpc.status import RpcError
from tests.system.keyvalue.nodes import KeyValueScenario

OLD_KEYS = {b"old/%d" % number: b"value-%d" % number for number in range(200)}
LOCK_COUNT = 6  # so that old and new nodes lead the shards of some
WAIT_S = 60

# For each line, this takes the named lock and prints its token or 0, or releases it and prints "released".
_LOCKING_CLIENT = """
import sys
import pynori
from pynori import kv
assert pynori.__version__ != sys.argv[2]
locks = {}
with kv.connect(sys.argv[1]) as client:
    for line in sys.stdin:
        verb, key, timeout = line.split()
        if verb == "acquire":
            lock = locks[key] = client.lock(key, ttl=60)
            print(lock.token if lock.acquire(float(timeout)) else 0, flush=True)
        else:
            locks.pop(key).release()
            print("released", flush=True)
"""


class ReleaseClient:
    """The Python client of the release, in a process of its own."""

    def __init__(self, scenario: KeyValueScenario, addresses: str, environment: dict[str, str]) -> None:
        command = [sys.executable, "-P", "-c", _LOCKING_CLIENT, addresses, __version__]
        self._process = scenario.closers.enter_context(
            subprocess.Popen(
                command, env=os.environ | environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
        )

    def acquire(self, key: str, timeout_s: float) -> int:
        return int(self._ask(f"acquire {key} {timeout_s}"))

    def release(self, key: str) -> None:
        assert self._ask(f"release {key} 0") == "released"

    def _ask(self, line: str) -> str:
        print(line, file=self._process.stdin, flush=True)
        return self._process.stdout.readline().strip()


class KeyValueChecks:
    def __init__(self, scenario: KeyValueScenario, release_environment: dict[str, str], has_namespaces: bool) -> None:
        """has_namespaces: the release has them. Otherwise they must be refused until the last node is upgraded."""
        self._scenario = scenario
        self._has_namespaces = has_namespaces
        self._nodes = list(scenario.running)
        addresses = ",".join(map(scenario.rpc_address, self._nodes))
        self._client = scenario.closers.enter_context(kv.connect(addresses))
        self._release_client = ReleaseClient(scenario, addresses, release_environment)
        self._snapshots = {"LocalSettings": {"FolderPath": str(scenario.backups / "snapshots")}}
        self._prefixes = (b"watched-%d/" % number for number in itertools.count())

    def prepare(self) -> None:
        """Write keys and take a snapshot while all nodes run the release."""
        self._scenario.put_all(self._nodes, OLD_KEYS)
        self._operate("snapshot")
        self._check_locks()
        if not self._has_namespaces:
            self._scenario.expect("the client refuses a namespace", True, self._client_is_refused())

    def check_mixed_cluster(self, upgraded: Collection[int]) -> None:
        scenario = self._scenario
        self._check_locks()
        self._check_scans_and_watches()
        if self._has_namespaces:
            shop = self._client.namespace("shop")
            shop.put("a", "0")
            scenario.expect("a namespace works", [b"a"], [entry.key for entry in shop.scan("")])
            return
        scenario.expect("the client refuses a namespace", True, self._client_is_refused())
        request = messages.TransactRequest("early", puts=[messages.Write(b"key", b"value")])
        for node in upgraded:
            try:
                outcome = scenario.call(node, methods.TRANSACT, request)
            except RpcError as error:
                outcome = error.code
            scenario.expect(f"node {node} refuses a namespace", UpgradeRequired.code, outcome)

    def check_upgraded_cluster(self) -> None:
        """Check the new calls, with the clients that have lived through the upgrade."""
        scenario = self._scenario
        shop = self._client.namespace("shop")
        with shop.lease(60) as lease, shop.lock("till") as lock:
            shop.transaction().require_lock(lock).put("a", "1").put("b", "2", lease=lease).commit()
            scenario.expect("a namespace works", [b"a", b"b", b"till"], [entry.key for entry in shop.scan("")])
        scenario.expect("its lease and lock have ended", [b"a"], [entry.key for entry in shop.scan("")])
        scenario.expect("the refused calls wrote nothing", ["shop"], self._client.namespaces())
        self._check_locks()
        self._check_queued_lock()
        self._check_scans_and_watches()

    def check_restore(self) -> None:
        """Replace all keys with the snapshot that the release has taken."""
        self._client.put("old/0", "later")
        self._operate("restore", Replace=True)
        restored = {entry.key: entry.value for entry in self._client.scan("")}
        self._scenario.expect("the snapshot of the release restores whole", True, restored == OLD_KEYS)
        self._scenario.expect("it has no namespaces", [], self._client.namespaces())

    def _operate(self, action: str, **fields: Any) -> None:
        scenario = self._scenario
        started = scenario.ask(1, "POST", f"/admin/shards/{action}", self._snapshots | fields)
        path = f"/operations/state?id={started['OperationId']}"
        scenario.wait(f"the {action} ends", lambda: scenario.ask(1, "GET", path)["Status"] != "InProgress", WAIT_S)
        scenario.expect(f"the {action} succeeds", "Completed", scenario.ask(1, "GET", path)["Status"])

    def _client_is_refused(self) -> bool:
        try:
            self._client.namespace("early").put("key", "value")
        except UpgradeRequired:
            return True
        return False

    def _check_locks(self) -> None:
        """Pass locks back and forth between the two clients. Each must exclude the other, and tokens must rise."""
        release_client = self._release_client
        wrong = []
        with ThreadPoolExecutor(1) as pool:
            for key in (f"lock-{number}" for number in range(LOCK_COUNT)):
                lock = self._client.lock(key, ttl=60)
                tokens = [release_client.acquire(key, WAIT_S)]
                is_shared = lock.acquire(0.05)
                waiting = pool.submit(lock.acquire, WAIT_S)
                release_client.release(key)
                tokens.append(lock.token if waiting.result() else 0)
                is_shared |= bool(release_client.acquire(key, 0.05))
                waiting = pool.submit(release_client.acquire, key, WAIT_S)
                lock.release()
                tokens.append(waiting.result())
                release_client.release(key)
                if is_shared or not 0 < tokens[0] < tokens[1] < tokens[2]:
                    wrong.append((key, is_shared, tokens))
        self._scenario.expect("locks that both versions share, or whose tokens do not rise", [], wrong)

    def _check_queued_lock(self) -> None:
        """Check that the release's client hands its lock to a waiter in the queue, and is then excluded."""
        scenario = self._scenario
        old_token = self._release_client.acquire("queued", WAIT_S)

        async def wait_in_queue() -> list[int]:
            with await scenario.channel(1).open(methods.LOCK, WAIT_S) as stream:
                stream.send(messages.LockRequest("", b"queued", 7, b"", 60_000, wait=True), is_last=True)
                queued = await stream.receive()
                await asyncio.to_thread(self._release_client.release, "queued")
                return [queued.token, (await stream.receive()).token]

        queued_token, new_token = scenario.run(wait_in_queue())
        scenario.expect("a waiter gets the lock of the release", True, queued_token == 0 < old_token < new_token)
        scenario.expect("it excludes the release", 0, self._release_client.acquire("queued", 0.05))

    def _check_scans_and_watches(self) -> None:
        """Scan through each node, and go on from its token with a watch through each node."""
        scenario = self._scenario
        prefix = next(self._prefixes)
        tokens = {}
        for node in self._nodes:
            page = scenario.call(node, methods.SCAN, messages.ScanRequest(b"old/"))
            scanned = {entry.key: entry.value for entry in page.entries}
            scenario.expect(f"a scan through node {node} has all old keys", True, scanned == OLD_KEYS)
            tokens[node] = page.resume_token
        written = {prefix + b"%d" % number: b"" for number in range(20)}
        scenario.put_all(self._nodes, written)
        for scanned_node, node in itertools.product(self._nodes, repeat=2):
            request = messages.WatchRequest(prefix, True, None, tokens[scanned_node])
            keys = scenario.run(self._watch(node, request, len(written)))
            scenario.expect(f"node {node} goes on from a scan of node {scanned_node}", sorted(written), sorted(keys))

    async def _watch(self, node: int, request: messages.WatchRequest, count: int) -> list[bytes]:
        keys: list[bytes] = []
        with await self._scenario.channel(node).open(methods.WATCH, WAIT_S) as stream:
            stream.send(request, is_last=True)
            while len(keys) < count:
                keys += [event.key for event in (await stream.receive()).events]
        return keys
