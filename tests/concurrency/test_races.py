"""The race detector reports state that threads share without a lock, and nothing that is guarded or handed over."""

import os
import subprocess
import sys

from tests.concurrency.runs import ROOT

WATCHED = """
import logging
import threading

registry = {}


class Tally:
    def __init__(self):
        self.lock = threading.Lock()
        self.guarded = 0
        self.unguarded = 0
        self.names = []

    def count(self, name):
        with self.lock:
            self.guarded += 1
        self.unguarded += 1
        registry[name] = self
        logger.error(name)

    def initials(self):
        return [name[0] for name in self.names]

    def rename(self, name):
        self.names.append(name)


class LastLine(logging.Handler):
    def emit(self, record):
        self.record = record


logger = logging.getLogger("watched")
logger.addHandler(LastLine())


class Parcel:
    def fill(self, content):
        self.content = content
"""

# The pipes order the two threads without the detector knowing of it, as chance orders those of a real race.
PROGRAM = """
import os
from concurrent.futures import ThreadPoolExecutor
from tests.concurrency import races

races.install(["watched"], lambda line: print(line.split()[0]))
from watched import Parcel, Tally

tally, parcel, to_worker, to_main = Tally(), Parcel(), os.pipe(), os.pipe()

def work():
    parcel.fill("second")
    os.read(to_worker[0], 1)
    tally.count("worker")
    tally.rename("worker")
    os.write(to_main[1], b".")

parcel.fill("first")
with ThreadPoolExecutor(1) as pool:
    pool.submit(int).result()
    working = pool.submit(lambda: (os.write(to_main[1], b"."), work()))
    os.read(to_main[0], 1)
    tally.count("main")
    tally.initials()
    os.write(to_worker[1], b".")
    os.read(to_main[0], 1)
    working.result()
parcel.fill("third")
"""


def test_only_unguarded_state_is_reported(tmp_path):
    (tmp_path / "watched.py").write_text(WATCHED)
    environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(tmp_path), str(ROOT)])}
    reported = subprocess.check_output([sys.executable, "-c", PROGRAM], env=environment, text=True)
    assert reported.split() == ["Tally.unguarded", "watched.registry", "Tally.names"]
