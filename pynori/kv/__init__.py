"""The client of the key-value service. It needs neither protobuf nor grpcio, and does not load the storage engine.

    with pynori.kv.connect("127.0.0.1:6000") as kv:
        version = kv.put("config/limit", "100")
        kv.put("config/limit", "200", if_match=version)

`aconnect` gives the same methods for asyncio.
"""

from pynori.kv.aio import AsyncClient, aconnect
from pynori.kv.blocking import Client, Lock, Scan, Watch, connect
from pynori.kv.blocking_namespace import Lease, Namespace, Transaction
from pynori.kv.lease import AsyncLease
from pynori.kv.lock import AsyncLock
from pynori.kv.namespace import AsyncNamespace
from pynori.kv.streams import AsyncScan, AsyncWatch
from pynori.kv.transaction import AsyncTransaction
from pynori.kv.values import Entry, Event, Version, shard_of

__all__ = [  # noqa: RUF022
    "connect", "aconnect", "shard_of", "Client", "Entry", "Event", "Version", "Scan", "Watch", "Lock",
    "Namespace", "Transaction", "Lease",
    "AsyncClient", "AsyncScan", "AsyncWatch", "AsyncLock", "AsyncNamespace", "AsyncTransaction", "AsyncLease",
]  # fmt: skip
