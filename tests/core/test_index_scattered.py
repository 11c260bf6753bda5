"""Large feeds of scattered changes leave whole trees with the right content, whatever their keys look like."""

import json
import random
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest
from pynori_core.documents import Batch, DocumentSnapshot
from pynori_core.index import FieldPaths, IndexStore
from pynori_core.reduce import GroupPaths, ReduceStore
from pynori_core.storage import Env
from pynori_core.tools import check_index

from tests.indexes.test_reduce_program import Documents

COUNT = 20_000  # their rows do not fit one gathering


def change(dice: random.Random, documents: Documents, tags: dict[str, list[str]], count: int) -> None:
    batch = Batch()
    for number in dice.sample(range(COUNT), count):
        id = f"orders/{number}"
        common, rare = f"t{dice.randrange(30)}", "long " * dice.randrange(40) + str(dice.randrange(999))
        tags[id] = dice.choices([common, common, rare, *tags.get(id, ())], k=dice.randrange(4))
        if tags[id] or dice.random() < 0.5:
            batch.put(id, json.dumps({"Tags": tags[id], "@metadata": {"@collection": "Orders"}}).encode())
        else:
            batch.delete(id)
    documents.writer.execute(batch)


@pytest.mark.parametrize("seed", range(2))
def test_entries_and_groups_follow(seed: int, tmp_path: Path) -> None:
    dice, paths, etag = random.Random(seed), GroupPaths(["Tags[]"], []), 0
    tags: dict[str, list[str]] = {}
    counts: Counter[str] = Counter()
    with Documents() as documents, IndexStore.create(tmp_path / "index") as store:
        for count in (COUNT, 3_000, 50, 12_000):
            change(dice, documents, tags, count)
            with closing(DocumentSnapshot(documents.store)) as snapshot, store.write() as writer:
                field, groups = writer.field("Tags"), ReduceStore(writer)
                for target, program in ((writer, FieldPaths([(field, "Tags[]")])), (groups, paths)):
                    target.feed_tombstones(snapshot, "Orders", etag)
                    target.feed(snapshot, "Orders", etag, program)
                reduced = list(groups.reduce(paths.reduce))
                etag = snapshot.counts()[2]
            assert [each.key for each in reduced] == sorted(each.key for each in reduced)
            for each in reduced:
                counts[json.loads(each.key)[0]] = paths.reduce.unpack(each.result)[0] if each.result else 0
            assert counts == Counter(tag for own in tags.values() for tag in own)
            with store.read() as index:
                assert set(index.documents(index.in_(field, ["t7"]))) == {id for id in tags if "t7" in tags[id]}
    with Env.open(tmp_path / "index", read_only=True) as env, env.read() as txn:
        assert check_index(txn) == []


def test_the_last_put_wins_among_ids_that_differ_in_closing_zeros() -> None:
    ids = ["a" + "\0" * zeros for zeros in range(12)]
    with IndexStore.create(None) as store:
        with store.write() as writer:
            field = writer.field("Turn")
            for turn in range(30):
                for id in ids:
                    writer.put(id, [{field: turn}])
        with store.read() as index:
            assert index.terms(field) == [(29, len(ids))]
