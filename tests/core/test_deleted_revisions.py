"""After the revisions of a document were deleted, its next write keeps the version that it replaces."""

import json
from contextlib import closing

import pytest
from pynori_core.documents import DocumentSnapshot

from pynori.documents.revisions import RevisionRule, RevisionRules, delete_revisions, history, json_of
from tests.core.instance import Instance, meet
from tests.core.test_extensions import purge


def kept(instance: Instance) -> list[int | None]:
    with closing(DocumentSnapshot(instance.store)) as snapshot:
        return [json.loads(json_of(snapshot, each)).get("v") for each in history(snapshot, "d")]


@pytest.mark.parametrize("purged", [False, True])
@pytest.mark.parametrize("writer", [0, 1], ids=["here", "elsewhere"])
@pytest.mark.parametrize("following", [3, None], ids=["put", "delete"])
def test_the_replaced_version_is_kept_on_all_instances(following: int | None, writer: int, purged: bool) -> None:
    with closing(Instance("A")) as a, closing(Instance("B")) as b:
        for one in (a, b):
            one.run(RevisionRules(RevisionRule()).command())
        a.put("d", v=1)
        a.put("d", v=2)
        meet(a, b)
        with closing(DocumentSnapshot(a.store)) as snapshot:
            a.run(delete_revisions("d", list(history(snapshot, "d"))))
        meet(a, b)
        assert kept(a) == kept(b) == []
        if purged:
            purge(a)
        (a, b)[writer].put("d", v=following) if following else (a, b)[writer].delete("d")
        meet(a, b)
        assert kept(a) == kept(b) == [following, 2]
