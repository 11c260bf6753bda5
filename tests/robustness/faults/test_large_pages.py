"""The engine works where the system's pages are larger than its own, as on a Raspberry Pi 5.

The test runs this module in a child process, with large_pages.c preloaded to imitate such a system.
"""

import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from pynori_core.storage import Env, release_quiet_memory, set_page_budget
from pynori_core.tools import check

from pynori.limits import MIB
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.encrypted import KEY


@pytest.mark.skipif("LD_PRELOAD" in os.environ or not shutil.which("cc"), reason="needs a C compiler, and no sanitizer")
@pytest.mark.parametrize("encrypted", ["", "encrypted"])
@pytest.mark.parametrize("page_bytes", [16_384, 65_536])
def test_memory_that_is_given_back_holds_no_live_page(tmp_path: Path, page_bytes: int, encrypted: str) -> None:
    shim, source = tmp_path / "shim.so", Path(__file__).with_name("large_pages.c")
    subprocess.run(["cc", "-shared", "-fPIC", f"-DPAGE_BYTES={page_bytes}", "-o", shim, source], check=True)
    subprocess.run(
        [sys.executable, "-m", __name__, tmp_path / "env", encrypted], check=True, cwd=Path(__file__).parents[3],
        env={**os.environ, "LD_PRELOAD": str(shim)},
    )  # fmt: skip
    assert check(tmp_path / "env", KEY if encrypted else None) == []


def work(folder: str, encrypted: str) -> None:
    """Commits under a small budget, so that buffers are given back while their neighbours hold changed pages."""
    dice, model = random.Random(1), {}
    set_page_budget(4 * MIB)
    with Env.create(folder, key=KEY if encrypted else None) as env:
        for step in range(32):
            with env.write() as txn:
                tree = txn.tree(b"values", create=True, integer=True)
                for key in dice.sample(range(6_000), 6_000 if step % 16 == 0 else dice.choice((3, 30, 300))):
                    model[key] = dice.randbytes(20_000 if key % 100 == 0 else 1_900)
                    tree.put(key, model[key])
            if step % 16 == 15:
                with env.read() as txn:
                    assert dict(txn.tree(b"values").items()) == model
                release_quiet_memory()


if __name__ == "__main__":
    work(*sys.argv[1:])
