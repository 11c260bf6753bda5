"""The folders of a stopped node can be read, but no program writes what that node would drop."""

import shutil
from pathlib import Path

import pytest

import pynori
from pynori import errors
from pynori.cli import exit_codes
from tests.backup.test_commands import run
from tests.embed.compile import compile_program
from tests.embed.test_c import bare
from tests.sharding.databases import running_cluster
from tests.strong.clusters import STRONG

WRITER = """
#include <stdio.h>
#define PYNORI_IMPLEMENTATION
#include <pynori.h>
#include <pynori_stores.h>
int main(int count, char **words) {
    pynori_database *database;
    pynori_stores *stores;
    pynori_document document = PYNORI_DOCUMENT_INIT;
    pynori_error error;
    if (count != 3 || pynori_start(NULL) || pynori_open(words[1], NULL, &database, NULL)) return 1;
    if (pynori_get(database, "things/1", 8, &document, NULL)) return 2;
    puts(pynori_put(database, "a", 1, "{}", 2, NULL, 0, NULL, &error) ? error.message : "stored");
    puts(PYNORI_STORES->open(words[2], NULL, &stores, &error) ? error.message : "opened");
    return pynori_close(database, NULL);
}
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    with running_cluster(tmp_path_factory.mktemp("member"), 2) as cluster:
        served = cluster.create(0, 2, Settings=STRONG)
        served.store({"things/1": {"n": 1}})
        served.load("things/1")  # The first node has it then, whichever leads.
        with pynori.open(f"{cluster.nodes[0].url}/{served.name}") as db:
            assert db.get("things/1")
        return cluster.nodes[0].directory / "Databases" / served.name


def logs_beside(folder: Path) -> Path:
    return next((folder.parent.parent / "StrongLogs").glob("*/data.pynori")).parent


def test_a_program_reads_a_member_and_changes_no_file(folder: Path, tmp_path: Path) -> None:
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    (link := tmp_path / "link").symlink_to(folder)
    for path in (folder, link):
        with pytest.warns(UserWarning, match="may lack the latest commits"):
            db = pynori.open(path)
        with db:
            assert db.get("things/1") == {"n": 1}
            with pytest.raises(errors.ReadOnly, match="pynori copy"):
                db.put("things/2", {})
            with pytest.raises(errors.ReadOnly, match="pynori copy"):
                db.delete("things/1")
    assert {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()} == before
    with pytest.raises(errors.PynoriError):
        pynori.open(logs_beside(folder))


def test_the_files_of_a_member_take_no_write_wherever_they_are(folder: Path, tmp_path: Path) -> None:
    """A server may reach them through a symbolic link, and `Shop.old` is a valid name of a database."""
    elsewhere = shutil.copytree(folder, tmp_path / "Shop.old")
    with pytest.raises(errors.ReadOnly, match=r"pynori copy.*read_only=True"):
        pynori.open(elsewhere)
    with pytest.warns(UserWarning, match="may lack the latest commits"), pynori.open(elsewhere, read_only=True) as db:
        assert db.get("things/1") == {"n": 1}


def test_the_copy_that_the_refusal_names_can_be_written(folder: Path, tmp_path: Path) -> None:
    elsewhere = shutil.copytree(folder, tmp_path / "elsewhere")
    for number, source in enumerate((folder, elsewhere)):
        run("copy", source, tmp_path / str(number), code=exit_codes.PARTLY_DONE)
        with pynori.open(tmp_path / str(number)) as db:
            db.put("things/2", {})
            assert db.get("things/1") == {"n": 1}


def test_a_c_program_writes_neither_to_a_member_nor_to_its_logs(folder: Path, tmp_path: Path) -> None:
    (source := tmp_path / "writer.c").write_text(WRITER)
    program = compile_program(source, tmp_path / "writer")
    for path in (folder, shutil.copytree(folder, tmp_path / "Shop.old")):
        done = bare(str(program), str(path), str(logs_beside(folder)))
        of_member, of_logs = done.stdout.splitlines()
        assert "member of a strong database" in of_member and "server's data directory" in of_logs
