"""Provides RavenDB's official Node client to the tests.

The client is found in the folder that PYNORI_NODE_MODULES names, or npm installs it once into pytest's cache. Without
node or npm the tests fail and say what is missing. PYNORI_SKIP_NODE=1 skips them on purpose.
"""

import fcntl
import os
import shutil
import subprocess
from pathlib import Path

import pytest

CLIENT = "ravendb@7.2.10"
FOLDER = Path(__file__).parent  # has the scripts node_*.cjs
INSTALL_SECONDS_MAX = 300

needs_node = pytest.mark.skipif(os.environ.get("PYNORI_SKIP_NODE") == "1", reason="PYNORI_SKIP_NODE=1")


@pytest.fixture(scope="session")
def node_modules(request: pytest.FixtureRequest) -> Path:
    """Return the node_modules folder that holds the client."""
    if shutil.which("node") is None:
        pytest.fail("Node.js is not installed; PYNORI_SKIP_NODE=1 skips these tests")
    configured_folder = os.environ.get("PYNORI_NODE_MODULES")
    if not configured_folder:
        return install_client(request.config.cache.mkdir("node-client"))
    modules = Path(configured_folder).resolve()
    if not (modules / "ravendb").is_dir():
        pytest.fail(f"PYNORI_NODE_MODULES={configured_folder} holds no ravendb; npm install {CLIENT} beside it")
    return modules


def install_client(folder: Path, package: str = CLIENT) -> Path:
    """Install a package below a folder unless it is there already, and return the node_modules folder."""
    if shutil.which("npm") is None:
        pytest.fail(f"npm is not installed, and PYNORI_NODE_MODULES names no folder that holds {CLIENT}")
    modules = folder / "node_modules"
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # the processes of a parallel run share the folder
        if not (modules / package.partition("@")[0] / "package.json").is_file():
            command = ["npm", "install", "--prefix", str(folder), "--no-save", "--silent", package]
            result = subprocess.run(command, capture_output=True, text=True, timeout=INSTALL_SECONDS_MAX)
            if result.returncode != 0:
                pytest.fail(f"{' '.join(command)} failed:\n{result.stderr}")
    return modules
