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
from tests.sharding.databases import running_cluster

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
@pytest.mark.parametrize("first_stage", ["--collection As", "--only Documents,DatabaseRecord", ""])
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


REMOVING = {
    "Expiration": {"Disabled": False},
    "TimeSeries": {"Collections": {"cs": {"RawPolicy": {"RetentionTime": {"Value": 86_400, "Unit": "Second"}}}}},
    "Revisions": RULES,
}


@pytest.mark.parametrize("field", REMOVING)
def test_a_new_rule_does_not_remove_the_own_data_of_a_database(run, new, field: str) -> None:
    """It is accepted beside data that it does not govern. Expiration is also accepted for documents of the dump."""
    governed, unaffected, staged = new(), new(), new()
    for db in (governed, unaffected):
        put(db, "Ds/1", 1)
    metadata = {"@collection": "Cs", "@expires": "2999-01-01T00:00:00Z"}
    governed.call("PUT", "docs?id=Cs/1", json={"@metadata": metadata})
    entry = {"Timestamp": "2020-01-01T00:00:00Z", "Values": [1]}
    governed.call("POST", "timeseries?docId=Cs/1", json={"Name": "x", "Appends": [entry]})
    governed.batch({"Type": "ForceRevisionCreation", "Id": "Cs/1"})
    Path("rule.ravendbdump").write_bytes(dump_of(DatabaseRecord={field: REMOVING[field]}, Docs=[document("new")]))
    said = run(f"import rule.ravendbdump --database {governed.name}", 6).output
    assert f"{field}, for 'cs/1'".lower() in said.lower() and "--replace" in said
    assert not governed.record().get(field) and "new" not in governed.documents()
    run(f"import rule.ravendbdump --database {unaffected.name}")
    run(f"import rule.ravendbdump --database {governed.name} --replace")
    run(f"export --database {governed.name} -o all.ravendbdump")
    run(f"import all.ravendbdump --database {staged.name} --only Documents,RevisionDocuments,TimeSeries")
    later = {"Timestamp": "2020-01-02T00:00:00Z", "Values": [2]}  # It leaves the document as it is.
    staged.call("POST", "timeseries?docId=Cs/1", json={"Name": "x", "Appends": [later]})
    run(f"import all.ravendbdump --database {staged.name}", 0 if field == "Expiration" else 6)
    assert bool(staged.record().get(field)) == (field == "Expiration")
    assert all(db.record()[field] for db in (governed, unaffected))


def test_a_limit_on_revisions_that_are_imported_already_needs_a_choice(run, new, moment: str) -> None:
    staged = new()
    run(f"import s.ravendbdump --database {staged.name} --only Documents,RevisionDocuments")
    assert "--replace" in run(f"import s.ravendbdump --database {staged.name}", 6).output
    run(f"import s.ravendbdump --database {staged.name} --replace")
    assert staged.record()["Revisions"] and len(staged.revisions("Bs/deleted")) == 3


def test_a_sharded_database_with_own_documents_refuses_a_new_rule(run, tmp_path: Path) -> None:
    dump = dump_of(DatabaseRecord={"Expiration": REMOVING["Expiration"]}, Docs=[document("a"), document("b")])
    with running_cluster(tmp_path / "cluster", 1) as cluster:
        for stored_id, status in (("own", 409), ("a", 200)):
            db = cluster.create(2)
            with (target := Remote(db.url, existing_name=db.name)).http:
                target.load(dump_of(Docs=[document(stored_id)]))
                target.load(dump, status, Replace=False)
                assert bool(target.record().get("Expiration")) == (status == 200)
