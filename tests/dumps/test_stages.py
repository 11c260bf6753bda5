"""An import in stages, or a repeated one, keeps the timestamps and revisions that a whole one keeps."""

import gzip
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

import pynori
from pynori import limits
from tests.dumps.remote import Remote, document, dump_of
from tests.dumps.test_verbs import run as run

RULES = {"Default": {"MinimumRevisionsToKeep": 3}}
IDS = ("As/1", "Bs/1", "Bs/deleted", "Bs/old")


def put(db: Remote, id: str, version: int) -> None:
    db.call("PUT", f"docs?id={id}", json={"version": version, "@metadata": {"@collection": id.partition("/")[0]}})


def state_of(db: Remote) -> tuple[Any, ...]:
    return db.documents(), [db.revisions(id) for id in IDS]


@pytest.fixture
def moment(run, new) -> str:
    """Export `s.ravendbdump`, and return a time at which its documents had their first version."""
    source = new()
    put(source, "Bs/old", 1)
    source.call("POST", "admin/revisions/config", json=RULES)
    moments = []
    for version in (1, 2, 3):
        for id in IDS[:3]:
            put(source, id, version)
        moments.append(datetime.now(UTC).isoformat())
    source.call("DELETE", "docs?id=Bs/deleted")
    run(f"export --database {source.name} -o s.ravendbdump")
    return moments[0]


@pytest.mark.parametrize("option", ["", "--replace"])
@pytest.mark.parametrize("first_stage", ["--collection As", "--only Documents --only DatabaseRecord", ""])
def test_a_second_import_ends_like_a_whole_one(run, new, moment: str, first_stage: str, option: str) -> None:
    whole, staged = new(), new()
    run(f"import s.ravendbdump --database {whole.name}")
    run(f"import s.ravendbdump --database {staged.name} {first_stage}")
    run(f"import s.ravendbdump --database {staged.name} {option}")
    assert state_of(staged) == state_of(whole)
    assert [revision["version"] for revision in staged.revisions("Bs/1")] == [3, 2, 1]
    staged.revert(moment)
    assert staged.documents()["Bs/1"]["version"] == 1


@pytest.mark.parametrize("option", ["", "--replace"])
def test_a_repeated_interrupted_import_ends_like_a_whole_one(run, new, option: str) -> None:
    whole, resumed = new(), new()
    versions = [
        document(id, id[:2], {"@flags": "HasRevisions", "@change-vector": f"A:{number}-{'A' * 22}"})
        for number, id in enumerate(IDS, 1)
    ]
    dump = dump_of(Docs=versions, RevisionDocuments=versions)
    Path("s.ravendbdump").write_bytes(gzip.compress(dump))
    for db in (whole, resumed):
        db.call("POST", "admin/revisions/config", json=RULES)
    resumed.load(dump_of(Docs=versions[:2]))  # What an import has stored when it is interrupted.
    for db in (whole, resumed):
        run(f"import s.ravendbdump --database {db.name} {option}")
    assert state_of(resumed) == state_of(whole)


@pytest.mark.parametrize("own_write", ["other document", "deletion"])
def test_a_database_with_its_own_history_keeps_each_version_and_can_revert(run, new, moment, own_write: str) -> None:
    target = new()
    run(f"import s.ravendbdump --database {target.name} --collection As")
    put(target, "Cs/1" if own_write == "other document" else "Bs/old", 0)
    if own_write == "deletion":
        target.call("DELETE", "docs?id=Bs/old")
    ids, before_import = set(target.documents()), datetime.now(UTC).isoformat()
    for _ in range(2):
        run(f"import s.ravendbdump --database {target.name}")
        assert [revision["version"] for revision in target.revisions("Bs/1")] == [3, 2, 1]
    target.revert(before_import)
    assert set(target.documents()) == ids


def test_a_dump_that_is_too_large_to_compare_can_still_replace(run, moment, monkeypatch: pytest.MonkeyPatch) -> None:
    run("import s.ravendbdump --folder to --create --collection As")
    monkeypatch.setattr(limits, "IMPORT_SPOOL_SIZE_BYTES_MAX", 10)
    assert "--replace" in run("import s.ravendbdump --folder to", 1).output
    run("import s.ravendbdump --folder to --replace")
    with pynori.open("to") as db:
        assert db.get("Bs/1")["version"] == 3
