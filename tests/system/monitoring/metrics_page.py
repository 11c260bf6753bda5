"""Writes docs/metrics.md from a server that has every feature: `python -m tests.system.monitoring.metrics_page`."""

import asyncio
import tempfile
from contextlib import closing
from pathlib import Path

from prometheus_client.core import GaugeMetricFamily

from pynori.http.keyvalue.listener import listen_for_rpc
from pynori.runtime.net.address import Address
from pynori.server.process import pressure
from pynori.server.process.memory import MemoryBudget
from tests.secured import Certificates, secured_server

PAGE = Path(__file__).parents[3] / "docs/metrics.md"
HEAD = """\
# Metrics

This page is generated from the server's metrics (`python -m tests.system.monitoring.metrics_page`).
[Monitoring](monitoring.md#prometheus-and-grafana) explains how to collect them.

- Each node reports only itself. Counters restart with the process, and those of a database whenever it is loaded.
- A database that is unloaded has no series. No label names a shard of the key-value service.
- In the label `database`, a shard of a [sharded database](sharding.md) has a name such as `'shop$0'`.
- A histogram has the series `_bucket`, `_sum` and `_count`.
- Some metrics exist only with their feature: the key-value service, TLS, or a data directory.

| metric | type | labels | meaning |
| --- | --- | --- | --- |
"""


async def families(folder):
    """Return all metric families: those of a started server, and those of the memory budget and of system pressure."""
    settings = {"data_dir": folder / "data", "rpc_addr": "tcp://127.0.0.1:0"}
    async with secured_server(Certificates(folder), **settings) as node:
        with closing(await listen_for_rpc(node.listener, Address.parse(settings["rpc_addr"], "tcp"))):
            server_families = list(node.server.metrics.collect())
    memory = MemoryBudget.__new__(MemoryBudget)  # without setting the budget of this process
    memory._size_bytes = 0
    signs = (sign for sign in vars(pressure).values() if isinstance(sign, pressure.Sign))
    return [
        *server_families,
        *memory.families(),
        *(GaugeMetricFamily(f"pynori_{sign.metric}", sign.sentence) for sign in signs),
    ]


def page():
    """Return the text of the page, with one table row for each metric."""
    with tempfile.TemporaryDirectory() as folder:
        all_families = asyncio.run(families(Path(folder)))
    rows = [
        f"| `{family.name}{'_total' if family.type == 'counter' else ''}` | {family.type} | "
        f"{', '.join(f'`{label}`' for label in family._labelnames)} | {family.documentation} |\n"
        for family in all_families
    ]
    return HEAD + "".join(sorted(rows))


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
