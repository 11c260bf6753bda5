"""Fields that an EntryWriter has seen before get the same values as at first sight."""

import random
from typing import Any

from pynori.indexes.entries import EntryWriter
from pynori.indexes.fields import FieldOptions, SpatialFieldOptions

OPTIONS = {
    "plain": FieldOptions(),
    "text": FieldOptions(indexing="Search"),
    "stored": FieldOptions(storage="Yes"),
    "place": FieldOptions(spatial=SpatialFieldOptions()),
}
VALUES = ["a", 1.5, 7, 2**63, None, True, ["a"], [2**70], [[1]], [], {"a": 1}, [{"a": 1}], [1.0, 2.0]]
PLACES = [[1.5, 2.5], [-3.0, 200.0], [1, 2], [None, 2.0], None, "POINT(1 2)", [[1.0, 2.0], [3.0, 4.0]]]


class Recorder:
    """In the place of an index's writer."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}
        self.last: Any = None

    def field(self, name: str, **options: Any) -> int:
        return self.numbers.setdefault(name, len(self.numbers))

    def meta(self, key: str) -> None:
        return None

    def set_meta(self, key: str, value: bytes) -> None:
        pass

    def put(self, id: str, inputs: Any, stored: Any) -> None:
        self.last = inputs, stored


def test_known_fields_get_the_same_values() -> None:
    dice, recorder = random.Random(1), Recorder()
    used = EntryWriter(recorder, OPTIONS.__getitem__)
    for _ in range(300):
        entry = {name: dice.choice(PLACES if name == "place" else VALUES) for name in OPTIONS}
        used.put("a", [entry])
        known = repr(recorder.last)
        EntryWriter(recorder, OPTIONS.__getitem__).put("a", [entry])
        assert known == repr(recorder.last), entry
