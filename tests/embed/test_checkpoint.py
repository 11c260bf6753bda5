"""A checkpoint waits for older reads, until the timeout of the database."""

from types import SimpleNamespace

import pytest

import pynori
from pynori.embed import held
from pynori.errors import Overloaded


def test_a_checkpoint_outlasts_a_long_read(tmp_path, monkeypatch):
    with pynori.open(tmp_path / "db", timeout=600) as db:
        snapshot = db.snapshot()
        db.put("notes/1", {})
        looks = []

        def close_after_one_refusal():
            looks.append(None)
            if len(looks) == 2:
                snapshot.close()
            return 0

        monkeypatch.setattr(held, "SystemClock", lambda: SimpleNamespace(monotonic_ms=close_after_one_refusal))
        db.checkpoint()
        assert len(looks) >= 2


def test_a_checkpoint_gives_up_after_the_timeout(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        db.put("notes/0", {})
    with pynori.open(tmp_path / "db", timeout=0.5) as db, db.snapshot():
        db.put("notes/1", {})
        with pytest.raises(Overloaded, match="older"):
            db.checkpoint()
