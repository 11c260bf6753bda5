"""A server process with the key-value service, for the tests of gRPC."""

import urllib.request
from pathlib import Path
from typing import Self

from prometheus_client.parser import text_string_to_metric_families

from pynori.drill.launcher import LaunchedServer
from pynori.errors import OperationFailed
from tests.ports import reserve
from tests.servers import ROOT
from tests.waiting import WAIT_SECONDS

GRPC_OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]


class Node:
    """A server that listens for HTTP at `url` and for gRPC at `address`, and keeps both ports when it is restarted.

    `folder` gets its data and its log, and `words` are further options of `pynori serve`. At the end of a `with` block
    the server is killed, and the test fails if the log has an error.
    """

    def __init__(self, folder: Path, *words: str, scheme: str = "http") -> None:
        self.folder = folder
        self.words = words
        self.address = "127.0.0.1:0"
        self.url = f"{scheme}://127.0.0.1:0"
        self._log_path = folder / "log"

    def start(self) -> Self:
        """Start the server and wait until it listens."""
        self.folder.mkdir(exist_ok=True)
        options = [f"--url={self.url}", f"--rpc-addr={self.address}", f"--data-dir={self.folder / 'data'}"]
        with self._log_path.open("a") as log:
            self._server = LaunchedServer(*options, "--log-format=json", *self.words, cwd=ROOT, stderr=log)
        self.process = self._server.process
        try:
            self._server.wait_until_listening()
        except OperationFailed as error:
            raise AssertionError(f"{error}: {self._log_path.read_text()}") from None
        self.url = self._server.url
        self.address = self._server.rpc_address or self.address
        return self

    def kill(self) -> None:
        """Kill the server with SIGKILL, and reserve its ports for the next start."""
        self._server.kill()
        for address in (self.address, self.url):
            reserve(int(address.rpartition(":")[2]))

    def metric(self, name: str, **labels: str) -> float:
        """Return the sum of the metric's samples that have these labels."""
        with urllib.request.urlopen(self.url + "/metrics", timeout=WAIT_SECONDS) as response:
            families = text_string_to_metric_families(response.read().decode())
        samples = [sample for family in families for sample in family.samples if sample.name == name]
        return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        log = self._log_path.read_text()
        assert "Traceback" not in log, log
        assert '"level":"error"' not in log.lower().replace(" ", ""), log
