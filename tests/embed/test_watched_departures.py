"""Those who watch a collection hear of a deletion, although its id is used in another collection at once."""

import random

import pytest

import pynori
from pynori import limits


@pytest.mark.parametrize("seed", range(5))
def test_a_watch_of_a_collection_ends_with_its_documents(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ids move between collections at random; the watch continues from the position of any change."""
    monkeypatch.setattr(limits, "WATCH_ITEMS_STEP", 2)
    rand, stored, seen, position = random.Random(seed), {}, set(), ""
    with pynori.open("mem://") as db:
        for _ in range(30):
            for _ in range(rand.randrange(12)):
                id, collection = str(rand.randrange(6)), rand.choice(["Us", "Vs", "Ws", None])
                db.delete(id)
                stored[id] = collection
                if collection:
                    db.put(id, {"@metadata": {"@collection": collection}})
            while change := next(db.watch("us", since=position, timeout=0), None):
                assert change.collection == "Us"
                (seen.add if change.kind == "put" else seen.discard)(change.id)
                position = change.position
            assert seen == {id for id, collection in stored.items() if collection == "Us"}
