"""Indexes of every format version check clean, open, answer, and take new documents."""

from __future__ import annotations

import asyncio
import json
import shutil
import tarfile
from pathlib import Path
from typing import Any

import pytest
import uvloop
from click.testing import CliRunner

from pynori.cli import check
from pynori.indexes.definition import REPLACEMENT_PREFIX
from pynori.indexes.folders import FORMAT, IndexFolders
from tests.compat.make_indexes import HERE, QUESTIONS, STORED_FIELD_QUESTION, results, running, states

VERSIONS = sorted(path.name for path in HERE.iterdir() if path.name[0].isdigit())
MOVE_S = 30
OUTDATED = ["1", "2", "3", "4", "4.4"]  # their terms have an earlier format


@pytest.fixture(params=VERSIONS)
def golden(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[Path, Any]:
    """The data directory of a version, unpacked, and what must be in it."""
    with tarfile.open(HERE / request.param / "data.tar.xz") as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(tmp_path / request.param)
    return tmp_path / request.param, json.loads((HERE / request.param / "truth.json").read_text())


def check_clean(folder: Path) -> list[str]:
    """What the check says, one line for each environment."""
    outcome = CliRunner().invoke(check.command, [str(folder)])
    assert outcome.exit_code == 0, outcome.output
    return [line for line in (outcome.output + outcome.stderr).splitlines() if line.endswith(": ok")]


def test_golden_indexes_check_clean(golden: tuple[Path, Any]) -> None:
    """`pynori check` knows every environment and finds nothing."""
    folder, truth = golden
    said = set(check_clean(folder))
    assert len(said) == len(truth["indexes"]) + 3  # the state, the database, references
    assert sum(".references" in line for line in said) == 1


def test_golden_indexes_answer_and_go_on(golden: tuple[Path, Any]) -> None:
    """All answers are as they were, and documents that are written later are found. Indexes of an earlier format answer
    until others have been built beside them."""
    folder, truth = golden
    is_outdated = folder.name in OUTDATED

    async def run() -> None:
        async with running(folder) as desk:
            assert is_outdated or await states(desk) == truth["indexes"]
            questions = QUESTIONS if folder.name in OUTDATED else [*QUESTIONS, STORED_FIELD_QUESTION]
            assert folder.name == "1" or sorted(truth["answers"]) == sorted(questions)
            for question, expected in truth["answers"].items():
                assert await results(desk, question) == expected, question
            while any(name.startswith(REPLACEMENT_PREFIX) for name in await states(desk)):
                await asyncio.sleep(0.01)
            before = await states(desk)
            assert before.keys() == truth["indexes"].keys() and (is_outdated or before == truth["indexes"])
            for question, expected in truth["answers"].items():
                assert await results(desk, question) == expected, question
            await desk.put("companies/2", "Companies", Name="Other 2", Founded=1992, About="theta")
            await desk.put("orders/new", "Orders", Company="companies/2", Lines=[{"Product": "P0", "Price": 100}])
            await desk.delete("orders/0")
            lines = "from index 'Orders/ByLines' where CompanyName = 'other 2' order by id()"
            assert set(await results(desk, lines)) == {"orders/2", "orders/22", "orders/42", "orders/new"}
            for question in truth["answers"]:
                await results(desk, question)
            after = await states(desk)
            assert after.keys() == before.keys()
            # Three documents more, and those that load the company: no index began again.
            assert all(before[name][3] < after[name][3] < before[name][3] + 10 for name in after)

    uvloop.run(asyncio.wait_for(run(), MOVE_S))
    check_clean(folder)
    folders = IndexFolders(folder / "Indexes" / "db", "")
    for store, owner in map(folders.open, folders.entries()):
        store.close()
        assert owner.format == FORMAT, owner.name


def test_a_newer_format_is_refused_by_name(golden: tuple[Path, Any]) -> None:
    """An index of a format that this build does not know is not opened as if it were known; the others answer."""
    from pynori_core.storage import Env

    folder, truth = golden
    (path,) = (folder / "Indexes" / "db").glob("Scripted-*")
    with Env.open(str(path)) as env, env.write() as txn:
        meta = txn.tree(b"meta")
        state = bytes(meta.get(b"s"))
        meta.put(b"s", (9).to_bytes(4, "little") + state[4:])

    async def run() -> None:
        async with running(folder) as desk:
            found = await states(desk)
            assert found["Scripted"][1] == "Error"
            message = await desk.ask("from index 'Scripted' where Long = true", 500)
            assert "Scripted" in message["Message"] and "9" in message["Message"], message
            question = "from index 'Sales' where Product = 'P0'"
            assert await results(desk, question) == truth["answers"][question]

    uvloop.run(asyncio.wait_for(run(), MOVE_S))
    shutil.rmtree(folder)
