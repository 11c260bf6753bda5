"""`pynori drill` passes on a sound cluster, fails when writes are lost, and repeats its faults by a seed."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from itertools import chain, product
from pathlib import Path

import pytest

from pynori.cli.drill import FAULTS
from pynori.drill.faults import Faults, plan
from pynori.drill.run import Drill, memory_growth
from pynori.drill.workload import Round
from pynori.limits import MIB
from tests.drill.official_clients import WORKLOADS, official_libraries
from tests.system.official.node import needs_node, node_modules  # noqa: F401  (a fixture)
from tests.system.scenarios.scenario import ROOT


def test_a_drill_passes_and_leaves_only_its_record(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "pynori", "drill", "--seed", "3", "--fault", "partition", "--directory", tmp_path]
    environment = os.environ | {"XDG_STATE_HOME": str(tmp_path)}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stdout + done.stderr
    passed = {line.split()[1] for line in done.stdout.splitlines() if line.startswith("ok ")}
    assert passed == {"nodes", "documents", "subscriptions", "keys"}
    record = json.loads((tmp_path / "pynori" / "last-drill.json").read_text())
    assert (record["passed"], record["seed"], record["faults"]) == (True, 3, ["partition"])
    assert [path.name for path in tmp_path.iterdir()] == ["pynori"]


def test_a_disk_that_loses_writes_fails_the_drill(tmp_path: Path, monkeypatch) -> None:
    @contextlib.contextmanager
    def forget(self, fault):
        """Replace the fault "kill": copy node 1's files, let clients write, and then restart the node on the copy."""
        nodes = self._nodes
        with self._freeze(fault):
            copy = shutil.copytree(nodes.directory(1), tmp_path / "copy")
        yield
        nodes.require("clients write", lambda: nodes.ask(1, "GET", "/databases/drill/stats")["CountOfDocuments"] > 60)
        nodes.kill(1)
        shutil.rmtree(nodes.directory(1))
        copy.rename(nodes.directory(1))
        nodes.start(1)

    monkeypatch.setattr(Faults, "_kill", forget)
    outcome = Drill(1, 0, 1, ["kill"], ["documents", "keys"], False, print).run(tmp_path)
    assert {"documents", "keys"} <= {workload for workload, _ in outcome.problems}, outcome.problems


def plant_in_servers(folder: Path, monkeypatch, table: str, name: str) -> None:
    """Have each server plant a bug as its interpreter starts. A drill ends with the first round that shows it."""
    lines = ("from tests.planting import plant", f"from {table} import MUTANTS", f"plant(MUTANTS[{name!r}])")
    (folder / "sitecustomize.py").write_text("\n".join(lines))
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, (folder, ROOT, ROOT / "ext"))))


def test_an_unfair_lock_fails_the_drill(tmp_path: Path, monkeypatch) -> None:
    plant_in_servers(tmp_path, monkeypatch, "tests.system.keyvalue.mutants", "the last waiter gets the lock")
    outcome = Drill(1, 120, 1, [], ["keys"], False, print).run(tmp_path)
    assert outcome.problems and all("lock" in claim for _, claim in outcome.problems), outcome.problems


@pytest.mark.serial  # Its three nodes and twenty clients keep two cores busy.
@needs_node
def test_all_clients_pass_on_the_same_keys_with_and_without_shards(tmp_path: Path, node_modules) -> None:  # noqa: F811
    libraries = official_libraries(node_modules)
    outcome = Drill(1, 0, 3, ["kill", "freeze", "partition"], WORKLOADS, False, print, libraries).run(tmp_path)
    assert not outcome.problems
    assert set(outcome.commits) == set(product(WORKLOADS, ("HTTP", "pynori.open", *libraries)))
    assert len(outcome.pauses_s) == 4


def test_a_read_of_half_a_batch_fails_the_drill(tmp_path: Path, monkeypatch) -> None:
    plant_in_servers(tmp_path, monkeypatch, "tests.drill.mutants", "shards are read without a cut")
    outcome = Drill(1, 120, 1, [], ["shards"], False, print).run(tmp_path)
    assert outcome.problems, "the drill has passed"
    for problem in chain.from_iterable(outcome.problems.values()):
        assert problem.startswith(("half a batch", "stale count", "cycle", "lost write")), problem


def test_a_seed_decides_the_faults() -> None:
    first, again, other = (plan(FAULTS, (1, 2, 3), Round(seed, 1).random_for("faults")) for seed in (1, 1, 2))
    assert first == again != other and sorted(fault.kind for fault in first) == sorted(FAULTS)


def test_only_lasting_growth_of_memory_counts() -> None:
    warming, leaking = [50, 90, 120, 125, 300, 125, 130, 128, 131], range(100, 460, 40)
    messages = memory_growth({node: [size * MIB for size in sizes] for node, sizes in ((1, warming), (2, leaking))})
    assert messages == ["node 2 has grown from 260 MB to 380 MB"]
