"""An export or an import with `--collection` takes all that belongs to the collection, and nothing else."""

import pytest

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
