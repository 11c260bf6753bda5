"""Short time slices reach the threads that serve, and no others."""

import platform
import re
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import os, re, threading
from pathlib import Path
from pynori_core.base import use_short_slices

def show():
    print(re.search(r"se.slice +: +(\\d+)", Path("/proc/thread-self/sched").read_text())[1], os.nice(0))

os.nice(3 - min(0, os.nice(0)))
show()
use_short_slices(300)
show()
threading.Thread(target=show).start()
"""


def test_a_started_thread_has_the_usual_slice_and_the_same_priority() -> None:
    """Before Linux 6.12 nothing changes at all."""
    if not (own := Path("/proc/self/sched")).exists() or "se.slice" not in own.read_text():
        pytest.skip("this kernel does not show slices")
    said = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True).stdout
    before, caller, started = map(str.split, said.splitlines())
    kernel = tuple(map(int, re.findall(r"\d+", platform.release())[:2]))
    assert started == before and caller == (["300000", before[1]] if kernel >= (6, 12) else before)
