"""An export or an import with `--collection` takes all that belongs to the collection, and nothing else."""

import pytest

from pynori import Migration
from pynori.errors import InvalidArgument
from tests.dumps.places import move
from tests.dumps.places import new_place as new_place


@pytest.mark.parametrize("file", ["one.jsonl", "one.ravendbdump"])
def test_the_revisions_from_before_a_rename_are_exported(new_place, file):
    with (source := new_place()).open() as db:
        drafts = db.collection("Drafts")
        drafts.keep_revisions(9)
        id = drafts.put({"version": 1})
        drafts.update(id, version=2)
        drafts.rename("Posts", full_ids=True)
        versions = [revision.value["version"] for revision in db.collection("Posts").revisions(id)]
    with move(source, new_place(), f"{file} --collection Posts").open() as db:
        assert [revision.value["version"] for revision in db.collection("Posts").revisions(id)] == versions
    assert 1 in versions


def test_a_dump_installs_no_rules_of_other_collections(new_place):
    with (source := new_place()).open() as db:
        for name in ("Users", "Shops"):
            collection = db.collection(name, unique=["email"])
            collection.set_schema({"required": ["email"]})
            collection.put({"email": "ada"})
    with move(source, new_place(), "all.ravendbdump", "--collection Users").open() as db:
        assert list(db.backend.catalog().collections) == ["users"]
        assert db.collection("Users").schema() and db.collection("Shops").schema() is None


@pytest.mark.parametrize("ids", ["", "--new-ids", "--id-field number"])
def test_internal_records_do_not_become_documents(new_place, ids):
    migrations = [Migration("cents", "Orders", lambda order: order.update(total=order["total"] * 100))]
    with (source := new_place()).open() as db:
        db.collection("Orders").put({"number": 7, "total": 1})
        db.migrate(migrations)
    with move(source, new_place(), "all.jsonl", f"--collection Orders {ids}").open() as db:
        assert [document["total"] for document in db.collection("Orders")] == [100]
        assert len(db.collection("Orders")) == 1
        with pytest.raises(InvalidArgument, match="twice"):
            db.migrate(migrations)
