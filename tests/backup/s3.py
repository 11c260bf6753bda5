"""A real S3 server for tests: SeaweedFS on loopback, started once."""

from __future__ import annotations

import atexit
import contextlib
import functools
import json
import os
import shutil
import subprocess
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any

import pytest

from pynori.backup.destinations_s3 import Bucket
from pynori.errors import StorageFailed
from tests.ports import free_port

INSTALLED = Path(__file__).resolve().parents[2] / "build/seaweedfs/bin/weed"  # by ci/all
KEY, SECRET = "test-access-key", "test-secret-key"


def new_folder(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The wire's S3Settings of an empty folder. The environment leads `s3://backups/...` to the same server."""
    program = shutil.which("weed") or shutil.which(INSTALLED)
    if program is None:
        pytest.skip("needs SeaweedFS: micromamba create -p build/seaweedfs -c conda-forge seaweedfs")
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    settings = _started(program)
    url = settings["CustomServerUrl"]
    for name, value in {"ACCESS_KEY_ID": KEY, "SECRET_ACCESS_KEY": SECRET, "ENDPOINT_URL": url}.items():
        monkeypatch.setenv(f"AWS_{name}", value)
    return {**settings, "RemoteFolderName": uuid.uuid4().hex}


@functools.cache
def _started(program: str) -> dict[str, Any]:
    folder = Path(tempfile.mkdtemp(prefix="pynori-s3-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    identity = {"name": "tests", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    flags = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    ports = {flag: free_port() for flag in flags}
    command = [
        program, f"-logdir={folder}", "server", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
        "-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=256", "-volume.max=32",
        "-volume.minFreeSpace=0", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock",
        f"-filer.localSocket={folder}/filer.sock", *(f"-{flag}={port}" for flag, port in ports.items()),
    ]  # fmt: skip
    for flag, port in ports.items():  # no flag moves these sockets
        atexit.register(Path(f"/tmp/seaweedfs-{flag.partition('.')[0]}-grpc-{port}.sock").unlink, missing_ok=True)
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log, env={"HOME": str(folder)})
    atexit.register(process.wait)
    atexit.register(process.kill)
    url = f"http://127.0.0.1:{ports['s3.port']}"
    settings = {"BucketName": "backups", "AwsAccessKey": KEY, "AwsSecretKey": SECRET, "CustomServerUrl": url}
    deadline = time.monotonic() + 120
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(StorageFailed):
            with Bucket(settings).write("ready") as file:  # SeaweedFS makes the bucket for an administrator
                file.write(b"yes")
            return settings
        time.sleep(0.1)
    raise AssertionError(f"SeaweedFS does not start:\n{(folder / 'log').read_text()[-3000:]}")
