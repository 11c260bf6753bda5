"""`pynori check` passes sound vector lists and names each kind of damage in them."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from pynori_core.index import IndexStore

from pynori.cli.check import check_of_index
from tests.vectors.test_lists import commit, short_lists  # noqa: F401  (a fixture)

BLOCK, RECORD = "vectors/{}/list/0/0", "vectors/{}/record/{:016x}"
DAMAGE: list[tuple[str, str, Callable[[bytes], bytes | None]]] = [
    ("V1", BLOCK, lambda old: None),
    ("V1", "vectors/{}/centres", lambda old: old[:-1]),
    ("V1", "vectors", lambda old: old[:-1]),
    ("V2", RECORD, lambda old: None),
    ("V2", RECORD, lambda old: bytes([old[0] ^ 1]) + old[1:]),
    ("V3", RECORD, lambda old: old[:8] + b"\xff" * 4 + old[12:]),
    ("V3", RECORD, lambda old: old[:-1] + bytes([old[-1] ^ 0x80])),
    ("V4", "vectors", lambda old: old.replace(b'"entries":', b'"entries":1')),
]


@pytest.mark.parametrize("type", ["Single", "Int8", "Binary"])
@pytest.mark.parametrize(("rule", "key", "change"), DAMAGE)
def test_damage_is_named(tmp_path: Path, type: str, rule: str, key: str, change: Callable) -> None:
    dice, folder = np.random.default_rng(1), tmp_path / "index"
    with IndexStore.create(folder) as store:
        for _ in range(3):
            made = {f"d/{n}": dice.normal(size=(dice.integers(3), 16)) for n in dice.integers(150, size=100)}
            commit(store, made | {f"d/{dice.integers(150)}": None}, type)
        with store.read() as index:
            number = index.field("V").number
            key = key.format(number, next(iter(index.exists(number))))
    assert check_of_index(folder) == []
    with IndexStore.open(folder) as store, store.write() as writer:
        writer.set_meta(key, change(writer.meta(key)))
    assert any(each.startswith(rule) for each in check_of_index(folder))
