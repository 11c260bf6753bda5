"""The address for subscription workers (`ServerUrl.Tcp`), with the TLS and the certificates of the main one."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import Metric

from pynori.http.connection.listener import Listener
from pynori.http.core.router import Router
from pynori.runtime.net.address import Address


class _WorkerListener(Listener):
    def _handshake_families(self) -> Iterator[Metric]:
        return iter(())  # the main listener has this family


async def listen_for_workers(main: Listener, address: Address) -> Listener:
    """Listen for subscription workers at an address with the scheme `tcp`. Raises: as `sockets.listen`."""
    listener = _WorkerListener(main.server, Router([], is_whole_api=False), main.limits, main)
    listener.audit, listener.workers = main.audit, main.workers
    await listener.start(Address(main.address.scheme, address.host, address.port))
    return listener
