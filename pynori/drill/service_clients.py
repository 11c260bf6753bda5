"""All clients of the key-value service in one run of the simulation or one round of a drill, and their checks."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Coroutine, Iterator
from pathlib import Path
from typing import Any

from pynori.backup.destinations import Folder
from pynori.drill import key_history, namespace_history, watch_history
from pynori.drill.key_calls import Caller, entries_of
from pynori.drill.key_clients import Clients, Request
from pynori.drill.namespace_clients import LockClients, NamespaceClients
from pynori.drill.namespace_model import Entries
from pynori.drill.watch_history import Event, Write
from pynori.drill.watchers import Watcher
from pynori.drill.workload import Check
from pynori.keyvalue.parts import KeyItem, items_of, namespace_items_of
from pynori.rpc import methods
from pynori.rpc.messages import ScanRequest
from pynori.server.keyvalue.snapshot_files import Reader

_CONTENDERS = 3  # of each lock: one to hold it, and two whose order matters
_NEW_KEYS_MAX = 100  # they must fit into one page of a scan
_NEW_KEY_PAUSE_S = 0.5


class ServiceClients:
    """Adds namespaces, locks, scans and watches to the clients of plain keys."""

    def __init__(self, keys: Clients, caller: Caller) -> None:
        self.keys = keys
        self.caller = caller
        name = f"drill-{caller.random.randrange(10**9)}"
        self.namespace = NamespaceClients(caller, name)
        self.hashed_lock = LockClients(caller, name.encode())
        self._new_keys: list[bytes] = []
        self._watchers = (Watcher(caller, name, b""), Watcher(caller, "", keys.prefix))

    def coroutines(self, pause_s: float) -> list[Coroutine[Any, Any, None]]:
        """Return a coroutine for each client but those of plain keys. They run until `stop` is called."""
        return [
            *(self.namespace.transact(pause_s) for _ in range(2)),
            *(self.namespace.hold_leases(pause_s) for _ in range(2)),
            *(clients.contend(pause_s) for clients in (self.namespace, self.hashed_lock) for _ in range(_CONTENDERS)),
            *(watcher.work() for watcher in self._watchers),
            self._write_new_keys(),
        ]

    def stop(self) -> None:
        self.keys.is_stopping = self.caller.is_stopping = True

    async def _write_new_keys(self) -> None:
        """Read, put and read again keys whose shards may never have been written, and scan all hashed keys."""
        while not self.caller.is_stopping:
            if len(self._new_keys) < _NEW_KEYS_MAX:
                key = b"%snew/%d" % (self.keys.prefix, len(self._new_keys))
                self._new_keys.append(key)
                await self.keys.perform(Request("get", key))
                await self.keys.perform(Request("put", key, key, None, "new"))
                await self.keys.perform(Request("get", key))
            await self._scan()
            await self.caller.pause(_NEW_KEY_PAUSE_S)

    async def _scan(self) -> None:
        exchange = await self.caller.try_once(methods.SCAN, ScanRequest(self.keys.prefix))
        for page in exchange.responses:
            entries = entries_of(page.entries)
            keys = [key for key in (*self.keys.keys, *self._new_keys) if not page.more or key <= max(entries)]
            self.keys.note_reads("scan", exchange.begin, keys, entries)

    def note_snapshot(self, begin: float, path: Path) -> None:
        """Record a snapshot file as a read of every hashed key, and as one read of the whole namespace."""
        contents = _contents_of(path)
        self.keys.note_reads("snapshot", begin, [*self.keys.keys, *self._new_keys], contents.get(b"", {}))
        self.namespace.note_snapshot(begin, contents.get(self.namespace.namespace.encode(), {}))

    async def catch_up(self) -> Check:
        """Check that the watchers reach the final state. The faults and all clients must have ended."""
        problems = [problem for watcher in self._watchers for problem in await watcher.catch_up()]
        return Check("the events of a watch add up to the keys", len(self._watchers), problems)

    def checks(self, clock_rate_max: float = 1.0) -> Iterator[Check]:
        """Check the histories. A node's clock may have run `clock_rate_max` times as fast as that of the clients."""
        history = self.keys.history
        yield Check("operations and snapshots are linearizable", len(history), key_history.violations(history))
        for claim, clients in (
            ("transactions, leases and locks of a namespace are linearizable", self.namespace),
            ("a lock among the hashed keys is exclusive and fair", self.hashed_lock),
        ):
            yield Check(claim, len(clients.history), namespace_history.violations(clients.history, clock_rate_max))
        yield Check("watches deliver each change once and in order", self.caller.counts["event"], self._watch_faults())

    def _watch_faults(self) -> list[str]:
        of_namespace, of_hashed_keys = self._watchers
        transacted = [
            Write(call.begin, Event(key, value, call.index))
            for call in self.namespace.history
            for key, value in call.puts
            if call.index > 0
        ]
        put = [
            Write(call.begin, Event(call.key, call.value, call.index))
            for call in self.keys.history
            if call.kind == "put" and call.index > 0
        ]
        return [
            *watch_history.violations(of_namespace.history, transacted, has_one_order=True),
            *watch_history.violations(of_hashed_keys.history, put, has_one_order=False),
        ]


def _contents_of(path: Path) -> dict[bytes, Entries]:
    """Return the keys in a snapshot file by their namespace, which is empty for the hashed keys."""
    contents: dict[bytes, dict[bytes, tuple[bytes, int]]] = defaultdict(dict)
    with contextlib.closing(Reader(Folder(path.parent), path.name)) as reader:
        reader.begin(())
        for _, part in reader.parts():
            contents[b""].update((key, (value, index)) for key, value, _, index, _ in items_of(part))
            for item in namespace_items_of(part):
                if isinstance(item, KeyItem):
                    contents[item.namespace][item.key] = (item.value, item.index)
    return dict(contents)
