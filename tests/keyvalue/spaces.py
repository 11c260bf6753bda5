"""Calls of one namespace in a simulated cluster, each on the next node in turn."""

from itertools import count

from pynori.errors import PynoriError
from pynori.keyvalue.commands import AcquireLock, ReleaseLock, Transaction, Write
from tests.keyvalue.simulation import Simulation


class Space:
    """Each method runs the simulation until its call has ended, and raises the call's error."""

    def __init__(self, cluster: Simulation, name: bytes = b"shop") -> None:
        self.cluster = cluster
        self.name = name
        self._turns = count()

    @property
    def calls(self):
        hosts = list(self.cluster.hosts.values())
        return hosts[next(self._turns) % len(hosts)].namespaces

    def run(self, method: str, *arguments, **options):
        outcome = self.cluster.call(getattr(self.calls, method), *arguments, **options)
        if isinstance(outcome, PynoriError):
            raise outcome
        return outcome

    def transact(self, *puts: tuple, once: bytes = b"", **parts):
        return self.run("transact", Transaction(self.name, once, puts=[Write(*put) for put in puts], **parts))

    def read(self, *keys: bytes):
        return self.run("read", self.name, keys).results

    def contents(self, prefix: bytes = b"") -> dict[bytes, bytes]:
        page = self.run("scan", self.name, prefix, limit=10_000)
        assert not page.more
        return {key: result.value for key, result in page.items}

    def watch(self, prefix: bytes = b"", **start) -> list:
        """Return the list to which a watch appends its events."""
        events = []
        self.calls.watch(self.name, prefix, events.extend, is_prefix=True, **start)
        self.cluster.run(1)
        return events

    def grant(self, ttl_ms: int) -> int:
        return self.run("grant_lease", self.name, ttl_ms).number

    def claim(self, holder: int, ttl_ms: int = 60_000, wait: bool = True, renew: bool = False) -> AcquireLock:
        return AcquireLock(self.name, b"", b"lock", holder, b"holder %d" % holder, ttl_ms, wait, renew)

    def acquire(self, holder: int, **options) -> int:
        """Ask for the lock under the key `lock`, and return its token or 0."""
        return self.run("acquire", self.claim(holder, **options)).number

    def release(self, holder: int) -> None:
        self.run("release", ReleaseLock(self.name, b"", b"lock", holder))


def stored_records(cluster: Simulation) -> set[bytes]:
    """Return the names of all keys, leases, locks and entries of expiry indexes on any disk."""
    stores = [items for disk in cluster.disks.values() for store, items in disk.stores.items() if store % 3 != 1]
    return {name for items in stores for name in items if name[:1] in b"klnotuxy"}
