"""A query that waits for its index returns what a scan of one commit would, and that commit is not older than the call.

The writers never pause, so a query that they could starve would time out and come back stale, which fails the test.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest

import pynori
from pynori.drill.launcher import SERVE, LaunchedServer
from tests.queries.moments import (
    Call,
    EmbeddedClient,
    History,
    HttpClient,
    define_indexes,
    http_calls,
    index_names_of,
    plain_calls,
    plant_later_documents,
    run_beside_writers,
)
from tests.servers import ANY_PORT_URL, ROOT

SEED = 1
SERVE_WITH_BUG = """
import runpy
from tests.queries.moments import plant_later_documents
plant_later_documents()
runpy.run_module("pynori", run_name="__main__")
"""


def run_served(directory: Path, calls: Sequence[Call], command: Sequence[str] = SERVE) -> History:
    with LaunchedServer("--url", ANY_PORT_URL, "--data-dir", directory, command=command, cwd=ROOT) as server:
        with pynori.open(f"{server.url}/shop", topology_cache=False) as db:
            define_indexes(db, *index_names_of(calls))
        return run_beside_writers(partial(HttpClient, server.url, "shop"), calls, SEED)


def run_embedded(address: Path | str, calls: Sequence[Call]) -> History:
    with pynori.open(address, scan_first=False) as db:  # Only an index can disagree with the documents.
        define_indexes(db, *index_names_of(calls))
        return run_beside_writers(partial(EmbeddedClient, db), calls, SEED)


def automatic_calls() -> list[Call]:
    return plain_calls(SEED, rounds=6, beginnings=("from Items as",))


def test_each_result_of_a_server_is_true_of_one_commit(tmp_path: Path) -> None:
    history = run_served(tmp_path, http_calls(SEED))
    assert history.find_wrong_reads() == []
    assert history.count_contended_reads() > len(history.reads) / 10


@pytest.mark.parametrize("is_in_memory", [False, True])
def test_each_embedded_result_is_true_of_one_commit(tmp_path: Path, is_in_memory: bool) -> None:
    history = run_embedded("mem://" if is_in_memory else tmp_path / "shop", plain_calls(SEED, rounds=2))
    assert history.find_wrong_reads() == []
    assert history.count_contended_reads() > 0


def test_the_model_finds_a_server_that_reads_documents_from_a_later_snapshot(tmp_path: Path) -> None:
    history = run_served(tmp_path, automatic_calls(), (sys.executable, "-c", SERVE_WITH_BUG, "serve"))
    assert history.find_wrong_reads()


def test_the_model_finds_embedded_documents_from_a_later_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    plant_later_documents(monkeypatch.setattr)
    assert run_embedded("mem://", automatic_calls()).find_wrong_reads()
