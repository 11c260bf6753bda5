"""A rotation reaches every item, and takes all of a short list at once."""

from pynori.runtime.scheduling.rotation import Rotation


def test_each_item_gets_its_turn():
    rotation = Rotation(2)
    assert [rotation.take([1, 2, 3]) for _ in range(3)] == [[1, 2], [3], [1, 2]]
    assert [rotation.take([1, 2]) for _ in range(2)] == [[1, 2], [1, 2]]
