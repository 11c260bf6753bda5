"""What the key-value service must keep through an upgrade, beside its keys; a part of `cluster.py`."""

from __future__ import annotations

from typing import Any

from pynori import kv
from pynori.rpc import messages, methods
from tests.system.keyvalue.nodes import KeyValueScenario
from tests.system.upgrade.load import NODES, WAIT_S

OLD_KEYS = {b"old/%d" % number: b"value-%d" % number for number in range(200)}


class KeyValueChecks:
    def __init__(self, scenario: KeyValueScenario, uses_namespaces: bool) -> None:
        """Without `uses_namespaces`, the release leaves its shards in the format that has none."""
        self._scenario = scenario
        self._uses_namespaces = uses_namespaces
        self._snapshots = {"LocalSettings": {"FolderPath": str(scenario.backups / "snapshots")}}
        self._resume_token = b""

    def prepare(self) -> None:
        """Write keys, and take a snapshot and a resume token, while all nodes run the release."""
        scenario = self._scenario
        scenario.put_all(NODES, OLD_KEYS)
        self._operate("snapshot")
        self._resume_token = scenario.call(1, methods.SCAN, messages.ScanRequest(b"old/")).resume_token
        if self._uses_namespaces:
            scenario.call(1, methods.TRANSACT, messages.TransactRequest("early", puts=[messages.Write(b"key", b"1")]))

    def check(self) -> None:
        """Check namespaces, locks, the resume token and the snapshot. The last replaces all keys."""
        scenario = self._scenario
        client = scenario.closers.enter_context(kv.connect(",".join(map(scenario.rpc_address, NODES))))
        early_keys = [entry.key for entry in client.namespace("early").scan("")]
        scenario.expect("the namespace of the release", [b"key"] if self._uses_namespaces else [], early_keys)
        shop = client.namespace("shop")
        with shop.lease(60) as lease, shop.lock("till") as lock:
            shop.transaction().require_lock(lock).put("a", "1").put("b", "2", lease=lease).commit()
            scenario.expect("a new namespace works", [b"a", b"b", b"till"], [entry.key for entry in shop.scan("")])

        client.put("old/0", "later")
        scenario.expect("a watch goes on from a scan of the release", b"old/0", scenario.run(self._next_change()))

        self._operate("restore", Replace=True)
        restored = {entry.key: entry.value for entry in client.scan("")}
        scenario.expect("the snapshot of the release restores whole", True, restored == OLD_KEYS)
        scenario.expect("it has no namespaces", [], client.namespaces())

    def _operate(self, action: str, **fields: Any) -> None:
        scenario = self._scenario
        started = scenario.ask(1, "POST", f"/admin/shards/{action}", self._snapshots | fields)
        path = f"/operations/state?id={started['OperationId']}"
        scenario.wait(f"the {action} ends", lambda: scenario.ask(1, "GET", path)["Status"] != "InProgress", WAIT_S)
        scenario.expect(f"the {action} succeeds", "Completed", scenario.ask(1, "GET", path)["Status"])

    async def _next_change(self) -> bytes:
        """Return the key of the first change after the resume token."""
        with await self._scenario.channel(1).open(methods.WATCH, WAIT_S) as stream:
            stream.send(messages.WatchRequest(b"old/", True, None, self._resume_token), is_last=True)
            while not (events := (await stream.receive()).events):
                pass
            return events[0].key
