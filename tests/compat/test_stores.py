"""The golden files and the golden export of log-structured stores are read whole."""

import tarfile

import pytest
from pynori_core.lsm import Stores
from pynori_core.storage import Env
from pynori_core.tools import check

from tests.compat.make_stores import GOLDEN, ITEMS, KEYS


@pytest.mark.parametrize("name", KEYS)
def test_the_golden_stores_open_and_go_on(tmp_path, name):
    with tarfile.open(GOLDEN) as archive:
        archive.extractall(tmp_path)
    assert check(tmp_path / name, KEYS[name]) == []
    with Env.open(tmp_path / name, key=KEYS[name]) as env, Stores(env) as stores:
        assert list(stores.scan(7)) == ITEMS and stores.get(8, b"last") == b""
        assert [stores.get(7, key) for key, _, _ in ITEMS] == [value for _, value, _ in ITEMS]
        with stores.ingest(9) as ingest:
            ingest.add((tmp_path / "chunk").read_bytes())
            ingest.finish()
        stores.compact()
        assert list(stores.scan(7)) == list(stores.scan(9)) == ITEMS
    assert check(tmp_path / name, KEYS[name]) == []
