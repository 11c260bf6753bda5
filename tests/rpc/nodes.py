"""A `pynori serve` with a gRPC address."""

import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Self

from prometheus_client.parser import text_string_to_metric_families

from tests.ports import reserve
from tests.waiting import WAIT_SECONDS

ROOT = Path(__file__).resolve().parents[2]
GRPC_OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]


class Node:
    """It keeps its ports when it starts again. No error may be in its log at the end."""

    def __init__(self, folder: Path, *words: str, scheme: str = "http") -> None:
        self.folder, self.words = folder, words
        self.address, self.url = "127.0.0.1:0", f"{scheme}://127.0.0.1:0"

    def start(self) -> Self:
        self.folder.mkdir(exist_ok=True)
        command = [sys.executable, "-m", "pynori", "serve", f"--url={self.url}", f"--rpc-addr={self.address}"]
        command += [f"--data-dir={self.folder / 'data'}", "--log-format=json", *self.words]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=log, text=True)
        with self.process.stdout as lines:
            for line in lines:
                if line.startswith("Key-value service"):
                    self.address = line.split()[-1]
                elif line.startswith("Server available on:"):
                    self.url = line.split()[-1]
                    return self
        raise AssertionError(f"it ended before it listened: {(self.folder / 'log').read_text()}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        for address in (self.address, self.url):
            reserve(int(address.rpartition(":")[2]))

    def metric(self, name: str, **labels: str) -> float:
        """The sum of the samples with these labels."""
        with urllib.request.urlopen(self.url + "/metrics", timeout=WAIT_SECONDS) as response:
            families = text_string_to_metric_families(response.read().decode())
        samples = [sample for family in families for sample in family.samples if sample.name == name]
        return sum(each.value for each in samples if labels.items() <= each.labels.items())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        log = (self.folder / "log").read_text()
        assert "Traceback" not in log and '"level":"error"' not in log.lower().replace(" ", ""), log
