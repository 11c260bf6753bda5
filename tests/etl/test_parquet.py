"""ETL appends partitioned Parquet files to a folder or a bucket, which DuckDB and Polars read."""

import io
from datetime import UTC, datetime
from decimal import Decimal

import duckdb
import polars
import pytest

from pynori import limits
from pynori.backup.destinations import Bucket
from pynori.errors import Unavailable
from pynori.server.tasks.etl.pipeline import Pipeline
from tests.waiting import wait_until

BY_CITY = "loadToOrders(partitionBy(['city', this.City]), { total: this.Total, at: this.At, lines: this.Lines })"


@pytest.fixture(autouse=True)
def no_pause(monkeypatch):
    monkeypatch.setattr(limits, "ETL_PARQUET_PAUSE_MS", 0)


def to_folder(db, folder, script, **fields):
    return db.define({"Type": "Olap", "LocalSettings": {"FolderPath": str(folder)}}, script, **fields)


def rows(folder, columns):
    files = f"read_parquet('{folder}/Orders/**/*.parquet', hive_partitioning = true, union_by_name = true)"
    with duckdb.connect() as connection:
        return connection.sql(f"SELECT {columns} FROM {files} ORDER BY ALL").fetchall()


def test_partitions_and_types_are_read_back(db, tmp_path):
    at = "2024-03-05T10:00:00.0000000+02:00"
    db.put("orders/1", City="São Paulo", Total=19.99, At=at, Lines=[{"n": 1}])
    db.put("orders/2", City="../../up", Total=2, At=at)
    db.put("orders/3", Total=3)
    db.put("orders/4", Total="many")
    to_folder(db, tmp_path / "out", BY_CITY)
    db.settle()
    db.put("orders/1", City="São Paulo", Total=5)
    db.delete("orders/2")
    db.settle()
    assert rows(tmp_path / "out", "_id, total, city, lines") == [
        ("orders/1", 5, "São Paulo", None), ("orders/1", Decimal("19.99"), "São Paulo", '[{"n":1}]'),
        ("orders/2", 2, "../../up", None), ("orders/3", 3, None, None),
    ]  # fmt: skip
    frame = polars.read_parquet(tmp_path / "out/Orders", hive_partitioning=True)  # which wants equal schemas
    assert frame["at"].max() == datetime(2024, 3, 5, 8, tzinfo=UTC) and frame["total"].sum() == Decimal("29.99")
    assert set(frame["city"]) == {"São Paulo", "../../up", None}
    assert db.failures() == {"orders/4": "the column 'total' of 'Orders' has the type Decimal, got String"}
    assert [each.name for each in tmp_path.iterdir()] == ["out"] and db.stats()["HeldTombstones"] == 0


def test_a_batch_that_is_repeated_replaces_its_files(db, tmp_path):
    (tmp_path / "Orders").mkdir()
    (tmp_path / "Orders/city=b").touch()
    db.put_all({"orders/1": {"City": "a", "Total": 1}, "orders/2": {"City": "b", "Total": 2}})
    to_folder(db, tmp_path, BY_CITY)
    assert "is in the way" in db.error() and list(tmp_path.glob("Orders/city=a/*.parquet"))
    db.put("orders/3", City="a", Total=3)
    (tmp_path / "Orders/city=b").unlink()
    wait_until(lambda: db.stats()["LagDocuments"] == 0)
    assert rows(tmp_path, "total") == [(1,), (2,), (3,)]


def test_a_batch_is_not_written_again_while_its_position_cannot_be_stored(db, tmp_path, monkeypatch):
    async def refuse(self, progress):
        attempts.append(len(list(tmp_path.rglob("*.parquet"))))
        for file in tmp_path.rglob("*.parquet"):
            file.unlink()
        raise Unavailable("no room")

    attempts = []
    with monkeypatch.context() as patch:
        patch.setattr(Pipeline, "save", refuse)
        db.put("orders/1", City="a")
        to_folder(db, tmp_path, BY_CITY)
        wait_until(lambda: len(attempts) == 2)
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1)
    assert attempts[:2] == [1, 0]


def test_changes_wait_for_the_schedule(db, tmp_path):
    db.put("orders/1", City="a", Total=1)
    to_folder(db, tmp_path, BY_CITY, RunFrequency="*/2 * * * * *")
    db.settle()
    db.put("orders/2", City="a", Total=2)
    put_at = datetime.now(UTC).timestamp()
    db.settle()
    assert datetime.fromisoformat(db.stats()["LastSuccessTime"]).timestamp() >= (put_at - 0.5) // 2 * 2 + 1.99
    assert rows(tmp_path, "total") == [(1,), (2,)]


def test_a_bucket(db, s3_settings):
    db.put("orders/1", City="a b", Total=1)
    db.define({"Type": "Olap", "S3Settings": s3_settings}, BY_CITY)
    db.settle()
    ((name, _),) = Bucket(s3_settings).files(depth=2).items()
    with Bucket(s3_settings).read(name) as file:
        assert polars.read_parquet(io.BytesIO(file.read()))["total"].to_list() == [1]
    assert name.startswith("Orders/city=a%20b/")


def test_other_destinations_are_named(db):
    db.put("orders/1")
    db.define({"Type": "Olap", "AzureSettings": {"StorageContainer": "c"}}, BY_CITY)
    assert "ETL to Azure is not supported" in db.error()


def test_numbers_of_64_bits_keep_their_digits(db, tmp_path):
    fields = '"a": 9223372036854775807, "b": 18446744073709551615, "c": 1234567890.123456789012345678'
    db.put_text("orders/1", f'{{{fields}, "@metadata": {{"@collection": "Orders"}}}}')
    to_folder(db, tmp_path, "loadToOrders(noPartition(), { a: this.a, b: this.b, c: this.c })")
    db.settle()
    assert rows(tmp_path, "a, b, c") == [(2**63 - 1, Decimal(2**64 - 1), Decimal("1234567890.123456789012345678"))]
