"""Writes docs/metrics.md from a server that has every feature: `python -m tests.system.monitoring.metrics_page`."""

import asyncio
import tempfile
from contextlib import closing
from pathlib import Path

from prometheus_client.core import GaugeMetricFamily

from pynori.http.grpc.listener import listen_for_rpc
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
- A database that is unloaded has no series. No label names a shard.
- A histogram has the series `_bucket`, `_sum` and `_count`.
- Some metrics exist only with their feature: the key-value service, TLS, or a data directory.

| metric | type | labels | meaning |
| --- | --- | --- | --- |
"""


async def families(folder):
    settings = {"data_dir": folder / "data", "rpc_addr": "tcp://127.0.0.1:0"}
    async with secured_server(Certificates(folder), **settings) as node:
        with closing(await listen_for_rpc(node.listener, Address.parse(settings["rpc_addr"], "tcp"))):
            found = list(node.server.metrics.collect())
    memory = MemoryBudget.__new__(MemoryBudget)  # without setting the budget of this process
    memory._size_bytes = 0
    signs = (each for each in vars(pressure).values() if isinstance(each, pressure.Sign))
    return [*found, *memory.families(), *(GaugeMetricFamily(f"pynori_{each.metric}", each.sentence) for each in signs)]


def page():
    with tempfile.TemporaryDirectory() as folder:
        found = asyncio.run(families(Path(folder)))
    rows = [
        f"| `{each.name}{'_total' if each.type == 'counter' else ''}` | {each.type} | "
        f"{', '.join(f'`{label}`' for label in each._labelnames)} | {each.documentation} |\n"
        for each in found
    ]
    return HEAD + "".join(sorted(rows))


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
