"""Attachments, counters, time series, revisions, vectors, index state and backups, wherever the database is."""

import io
import random
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import numpy as np
import pytest

import pynori
from pynori import errors
from tests.api.shop import Product


def test_attachments_are_streams(db: pynori.Database) -> None:
    products, data = db.collection(Product), random.Random(1).randbytes(1_300_000)
    files = products.attachments(key := products.put(Product("Tea", 1)))
    files.put("big.bin", io.BytesIO(data), "image/png")
    files.put("empty", b"")
    products.update(key, price=2)
    assert [each[:3] for each in files.all()] == [("big.bin", "image/png", len(data)), ("empty", "", 0)]
    with files.open("BIG.bin") as file:
        assert file.read() == data and file.seek(600_000) and file.read(9) == data[600_000:600_009]
        files.put("big.bin", b"other")
        with pytest.raises(errors.ConcurrencyError):
            file.seek(5), file.read()
    assert files.open("empty").read() == b""
    files.delete("empty")
    with pytest.raises(errors.AttachmentDoesNotExist):
        files.open("empty")
    with pytest.raises(errors.InvalidArgument):
        files.put("", data)
    with pytest.raises(errors.DocumentDoesNotExist):
        products.attachments(9).put("a", b"")


def test_counters_series_and_revisions(db: pynori.Database) -> None:
    products = db.collection(Product)
    products.keep_revisions(3)
    key = products.put(Product("Tea", 1))
    counters, series = products.counters(key), products.series(key, "Price")
    assert [counters.increment("Likes", 5), counters.increment("likes", -1), counters.increment("x")] == [5, 4, 1]
    counters.delete("x")
    assert counters.all() == {"Likes": 4} and series.get().values.shape == (0, 1)
    times = np.datetime64("2026-01-01") + np.arange(5_000) * np.timedelta64(1, "s")
    series.append(times[::-1], np.arange(5_000)[::-1])
    series.append(datetime(2026, 1, 2, 1, tzinfo=timezone(timedelta(hours=1))), [np.inf, 2.5], tag="é")
    found = series.get()
    assert (found.times[:-1] == times).all() and (found.values[:-1, 0] == np.arange(5_000)).all()
    assert (str(found.times[-1]), *found.values[-1], found.tags[-1]) == ("2026-01-02T00:00:00.000", np.inf, 2.5, "é")
    series.delete(end=times[-2])
    assert series.get(end=datetime(2026, 1, 1, 12, tzinfo=UTC)).values.tolist() == [[4_999]]
    for wrong in ((times, [1]), (times[:1], [np.nan]), ([1], [1])):
        with pytest.raises(errors.InvalidArgument):
            series.append(*wrong)
    products.update(key, price=2)
    products.update(key, price=3)
    products.delete(key)
    assert [each.value for each in products.revisions(key)] == [None, Product("Tea", 3), Product("Tea", 2)]


@dataclass
class Photo:
    year: int
    embedding: pynori.Vector[3]


def test_vectors(db: pynori.Database) -> None:
    photos = db.collection(Photo)
    ids = photos.put_many(Photo(2000 + number % 2, np.array([1, number, 0])) for number in range(40))
    assert photos[ids[1]].embedding.dtype == np.float32 and isinstance(db.get(ids[1])["embedding"], str)
    for wrong in ([1, 2], [1, 2, np.nan], "text", [[1, 2, 3]]):
        with pytest.raises(errors.InvalidArgument, match="embedding"):
            photos.put(Photo(1, wrong))
    best = photos.nearest([1, 0, 0], 2, where=photos.fields.year == 2001)
    assert [each.id for each in best] == [ids[1], ids[3]] and best[0].score == pytest.approx(0.5**0.5, abs=1e-4)
    assert len(photos.nearest(np.ones(3), 30)) == 30
    results = photos.query()
    assert results.to_numpy("embedding").shape == (40, 3) and results.to_numpy("year").sum() == 80_020
    photos.put_many(results.to_pandas().assign(year=1), id="id", overwrite=True)
    assert photos[ids[2]].embedding.tolist() == [1, 2, 0] and photos[ids[2]].year == 1


def test_the_state_of_an_index(db: pynori.Database) -> None:
    db.collection("Rows").put_many({"n": number} for number in range(20))
    db.put_index("Inverse", "from r in docs.Rows select new { v = 10 / (int)r.n }")
    for _ in range(2):
        with pytest.raises(errors.IncompleteResult, match="rows/1-"):
            db.query("from index Inverse")
        state = db.index_state("Inverse")
        assert (state.state, state.entries, [id[:7] for id, _ in state.errors]) == ("Normal", 19, ["rows/1-"])
        db.reset_index("Inverse")
    with pytest.raises(errors.IndexDoesNotExist):
        db.index_state("None")


def test_backup_and_restore(db: pynori.Database, tmp_path: Path) -> None:
    db.put("users/1", {"n": 1})
    if db.backend.location == "mem://":
        with pytest.raises(errors.OperationFailed, match="folder"):
            db.backup(tmp_path / "backups")
        return
    db.backup(tmp_path / "backups")
    db.put("users/2", {"n": 2})
    assert Path(db.backup(tmp_path / "backups", incremental=True)).is_file()
    with pynori.restore(tmp_path / "backups", db.backend.location + "-again") as again:
        assert again.collections() == {"Users": 2}
    with pytest.raises(errors.AlreadyExists):
        pynori.restore(tmp_path / "backups", db.backend.location)


def test_series_travel_as_arrays(db: pynori.Database) -> None:
    rooms = db.collection("Rooms")
    series = rooms.series(rooms.put({}), "Climate")
    times, values = np.datetime64("1969-12-31T23:59:59", "ms") + np.arange(70_000), np.arange(140_000).reshape(-1, 2)
    series.append(times[:-5], values[:-5], tag="a")
    series.append(times[-5:], values[-5:])
    found = series.get()
    assert (found.times == times).all() and (found.values == values).all() and found.tags == ["a"] * 69_995 + [None] * 5


def test_a_server_refuses_malformed_arrays(url: str) -> None:
    with pynori.open(url) as db:
        rooms, one = db.collection("Rooms"), np.ones(1).tobytes()
        id = rooms.put({})
        for times, values in (
            (b"", b""), (bytes(9), one), (bytes(8), one[:7]), (bytes(8), one * 33), (b"\xff" * 8, one),
            (bytes(8), np.array([np.nan]).tobytes()), (np.array([2, 1]).tobytes(), one * 2),
        ):  # fmt: skip
            with pytest.raises(errors.InvalidArgument):
                db.backend.operations.append_series(id, "Climate", times, values, None)
        assert not rooms.series(id, "Climate").get().tags
