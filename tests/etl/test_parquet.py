"""ETL appends partitioned Parquet files to a folder or a bucket, which DuckDB, Polars and pandas read."""

import asyncio
import errno
import io
import os
import re
import shutil
import threading
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import duckdb
import pandas
import polars
import pyarrow.dataset
import pyarrow.parquet
import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.backup.destinations import Bucket, Folder
from pynori.cli.etl import command
from pynori.client.http import RequestFailed
from pynori.errors import StorageFailed, Unavailable
from pynori.etl.targets.parquet_folders import claim_partition
from pynori.server.tasks.etl.pipeline import Pipeline
from tests.folding_file_system import mounted
from tests.waiting import wait_until

MANUAL = Path(__file__).parents[2] / "docs/etl-parquet.md"
GOLDEN = Path(__file__).with_name("testdata")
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


def current(folder, columns):
    """What the query of the manual gives."""
    query = re.search(r"```sql\n(SET VARIABLE.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    with duckdb.connect() as connection:
        return connection.sql(query.replace("'out/", f"'{folder}/")).project(columns).order("ALL").fetchall()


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


def test_files_are_one_table_for_all_readers_and_give_the_current_state(db, tmp_path):
    script = "for (const line of this.Lines) loadToOrders(partitionBy(['city', this.City]), line)"
    db.put_all({id: {"City": "a", "Lines": [{"total": 10, "note": None}]} for id in "abcde"})
    to_folder(db, tmp_path, script, collections=("Orders", "Former"))
    db.settle()
    assert current(tmp_path, "_id, total") == [(id, 10) for id in "abcde"]
    db.put("a", City="b", Lines=[{"total": 10.5}, {"total": 1e-17, "note": "late"}])
    db.settle()
    db.put("a", City="b", Lines=[{"total": 10.25}, {"total": 2}])
    db.put("b", City="a", Lines=[])
    db.delete("c")
    moved = {"City": "a", "Lines": [{"total": 4}], "@metadata": {"@collection": "Former"}}
    db.batch({"Type": "DELETE", "Id": "d"}, {"Type": "PUT", "Id": "d", "Document": moved})
    db.put("e", City="a", Lines=[{"total": 1e30}])
    db.settle()
    assert "has the type Decimal, which cannot hold" in db.failures()["e"]
    expected = [("a", 2), ("a", Decimal("10.25")), ("d", 4), ("e", 10)]
    assert current(tmp_path, "_id, total") == expected
    with duckdb.connect() as connection:
        from_duckdb = connection.sql(f"FROM '{tmp_path}/Orders/**/*.parquet'").pl()
    for frame in (from_duckdb, polars.read_parquet(tmp_path / "Orders"), pandas.read_parquet(tmp_path / "Orders")):
        assert sum(frame["total"]) == Decimal("76.75000000000000001") and list(frame["note"]).count("late") == 1

    db.put("e", Lines=[{"total": 5}])
    db.call("RESET", "/admin/etl", configurationName="task")
    wait_until(lambda: len(rows(tmp_path, "_id")) >= 14)
    db.settle()
    assert current(tmp_path, "_id, total") == [*expected[:3], ("e", 5)]
    frame = pandas.read_parquet(tmp_path / "Orders", partitioning=pyarrow.dataset.partitioning(flavor="hive"))
    assert len(frame) == len(polars.read_parquet(tmp_path / "Orders"))


def test_declared_columns_are_in_every_file(db, tmp_path):
    def create(*columns):
        words = ["create", db.url, "task", "--script", "-", "--to", f"parquet:///{tmp_path}"]
        return CliRunner().invoke(command, words + [f"--column={column}" for column in columns], input=BY_CITY).output

    assert "must be one of String" in create("Orders.total:Money") and "TABLE.COLUMN:TYPE" in create("total:Int64")
    db.put_all({"orders/1": {"Total": 2.0}, "orders/2": {"Total": 2.5}})
    assert "created" in create("orders.total:Int64", "Orders.at:DateTime", "Orders.weight:Double")
    db.settle()
    schema = polars.read_parquet(tmp_path / "Orders").schema
    assert (schema["total"], schema["weight"]) == (polars.Int64, polars.Float64) and schema["at"].is_temporal()
    assert list(db.failures()) == ["orders/2"]


@pytest.mark.parametrize("version", [1, 2])
def test_a_task_keeps_the_format_of_the_golden_files(db, tmp_path, monkeypatch, version):
    """Those of version 1 were written before there was a second one."""

    def describe(folder):
        names = {re.sub(r"\d{12}-[0-9a-f]{16}", "*", str(path.relative_to(folder))): path for path in files(folder)}
        return {name: pyarrow.parquet.read_schema(path) for name, path in names.items()}

    def files(folder):
        return sorted(folder.rglob("*.parquet"))

    golden = GOLDEN / f"parquet-{version}"
    db.put("orders/1", City="a", Total=10, At="2024-03-05T10:00:00Z", Lines=[1])
    with monkeypatch.context() as patch:
        patch.setattr("pynori.etl.targets.parquet.NEWEST_FORMAT", version)
        task = to_folder(db, tmp_path / "new", BY_CITY)
    with pytest.raises(RequestFailed, match="cannot change"):
        db.call("PUT", "/admin/etl", task | {"FormatVersion": 3 - version}, id=task["TaskId"])
    db.call("PUT", "/admin/etl", task, id=task["TaskId"])
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1, ignore=(IndexError,))
    db.delete("orders/1")
    db.put("orders/2", City="b", Total=10.5)
    db.settle()
    assert describe(tmp_path / "new") == describe(golden)
    shutil.copytree(golden, tmp_path / "new", dirs_exist_ok=True)
    assert rows(tmp_path / "new", "total") == [(10,), (10,), (10.5,), (10.5,)]


def test_a_slow_or_full_disk_shows_no_part_of_a_file_and_fails_no_document(db, tmp_path, monkeypatch):
    def fsync(descriptor):
        if os.readlink(f"/proc/self/fd/{descriptor}").startswith(f"{tmp_path}/."):
            released.wait(60)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        real_fsync(descriptor)

    released, real_fsync = threading.Event(), os.fsync
    db.put("orders/1", City="a", Total=1)
    with monkeypatch.context() as patch:
        patch.setattr(limits, "ETL_STALL_MS", 100)
        patch.setattr(os, "fsync", fsync)
        to_folder(db, tmp_path, BY_CITY)
        wait_until(lambda: "has waited" in db.problems() and list(tmp_path.glob(".*")))
        assert not list(tmp_path.glob("Orders/*/*"))
        released.set()
        wait_until(lambda: "No space left" in db.error())
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1)
    assert rows(tmp_path, "total") == [(1,)] and not db.failures() and not list(tmp_path.glob(".*"))


def test_a_bucket_that_refuses_fails_no_document_and_its_files_get_late_columns(db, s3_settings):
    db.put("orders/1", City="a", Total=1)
    db.define({"Type": "Olap", "S3Settings": s3_settings | {"AwsSecretKey": "wrong"}}, BY_CITY)
    assert "403" in db.error() and not db.failures()
    db.call("PUT", "/admin/connection-strings", {"Type": "Olap", "Name": "task", "S3Settings": s3_settings})
    wait_until(lambda: db.stats()["LoadSuccesses"] == 1)
    db.put("orders/2", City="b c", Lines=[])
    wait_until(lambda: db.stats()["LoadSuccesses"] == 2)
    bucket = Bucket(s3_settings)
    frames = []
    for name in bucket.files(depth=2):
        with bucket.read(name) as file:
            frames.append(polars.read_parquet(io.BytesIO(file.read())))
    assert polars.concat(frames)["lines"].to_list() == [None, "[]"]


def test_a_table_with_a_computed_name_gets_deletions_and_keeps_its_types(db, tmp_path):
    script = "if (this.To) loadTo(this.To, noPartition(), { n: this.N }); else loadToOther(noPartition(), {})"
    db.put_all({id: {"To": "Orders", "N": 1} for id in "abc"})
    to_folder(db, tmp_path, script)
    db.settle()
    db.delete("a")
    db.put("b")
    db.settle()
    assert current(tmp_path, "_id") == [("c",)]
    db.put("c", To="Orders", N="one")
    db.settle()
    db.call("RESET", "/admin/etl", configurationName="task")
    db.settle()
    wait_until(lambda: "has the type Decimal" in db.failures().get("c", ""))


def test_a_small_number_that_a_decimal_would_round_fails_its_document(db, tmp_path):
    db.put_all({"a": {"Total": 1}, "b": {"Total": 1e-20}, "c": {"Total": 1.25e-17}, "d": {"Total": 1e-18}})
    to_folder(db, tmp_path, BY_CITY)
    db.settle()
    assert current(tmp_path, "_id, total") == [("a", 1), ("d", Decimal("1e-18"))] and list(db.failures()) == ["b", "c"]


def test_a_property_that_is_also_a_partition_is_read_by_all_readers(db, tmp_path):
    db.put_all({"a": {"City": "x y", "Year": 2025}, "b": {"City": "z", "Year": 2026}})
    partitions = "partitionBy(['city', this.City], ['year', this.Year])"
    to_folder(db, tmp_path, f"loadToOrders({partitions}, {{ city: this.City, year: this.Year, n: 1 }})")
    db.settle()
    assert current(tmp_path, "city, year") == [("x y", 2025), ("z", 2026)]
    for frame in (polars.read_parquet(tmp_path / "Orders"), pandas.read_parquet(tmp_path / "Orders")):
        assert list(zip(frame["city"], frame["year"], strict=True)) == [("x y", 2025), ("z", 2026)]


def test_partitions_that_differ_in_case_keep_their_rows_where_folders_do_not(db, tmp_path):
    cities = sorted(["Oslo", "oslo", "OSLO", "oSLO", "Århus", "ÅRHUS"])
    for number, city in enumerate(cities):
        db.put(f"orders/{number}", City=city, Total=1)
    with mounted(tmp_path / "storage", tmp_path / "volume") as volume:
        to_folder(db, volume / "out", BY_CITY)
        db.settle()
        with pytest.raises(StorageFailed, match="differs only in case"):
            claim_partition(Folder(volume / "out"), "orders/city=Oslo")
    out = tmp_path / "storage/out"
    assert rows(out, "city") == [(city,) for city in cities]
    assert sorted(polars.read_parquet(out / "Orders", hive_partitioning=True)["city"]) == cities
    assert sorted(pandas.read_parquet(out / "Orders")["city"]) == cities


def test_no_number_is_rounded_unless_its_column_is_declared_as_double(db, tmp_path):
    totals = ["0.1234567890123456789", "0.123456789012345678", "0.0012345678901234567", "123456789012345678901234567"]
    for number, total in enumerate(totals):
        db.put_text(f"orders/{number}", f'{{"Total": {total}, "@metadata": {{"@collection": "Orders"}}}}')
    script = "loadToOrders(noPartition(), { total: this.Total })"
    to_folder(db, tmp_path / "exact", script)
    declared = [{"TableName": "Orders", "Columns": {"total": "Double"}}]
    to_folder(db, tmp_path / "double", script, name="double", OlapTables=declared)
    db.settle()
    db.settle("double")
    assert rows(tmp_path / "exact", "total") == [(Decimal(totals[1]),)]
    assert list(db.failures()) == ["orders/0", "orders/2", "orders/3"]
    assert rows(tmp_path / "double", "total") == sorted((float(total),) for total in totals)


def test_only_the_servers_user_can_read_the_files(db, tmp_path):
    db.put("orders/1", City="Oslo", Total=1)
    to_folder(db, tmp_path / "out", BY_CITY)
    db.settle()
    paths = [tmp_path / "out", *(tmp_path / "out").rglob("*")]
    assert {(path.is_dir(), path.stat().st_mode & 0o777) for path in paths} == {(True, 0o700), (False, 0o600)}


@pytest.mark.parametrize(
    "script",
    [
        "loadToOrders(noPartition(), this)",
        "if (!this.n) loadToRest(noPartition(), this); loadTo('Ord' + 'ers', noPartition(), this)",
    ],
)
def test_a_second_task_hides_no_rows_of_the_first(db, new_db, tmp_path, script):
    other = new_db()
    task = to_folder(other, tmp_path, script)  # It has nothing to write yet.
    db.put("orders/1", n=1)
    to_folder(db, tmp_path, script)
    db.settle()
    other.put("orders/1", n=99)
    assert "--replace" in other.error()
    assert current(tmp_path, "n") == [(1,)]
    with pytest.raises(RequestFailed, match=r"already has files of the table 'Orders'.*--replace"):
        to_folder(other, tmp_path, BY_CITY, name="third")

    other.call("PUT", "/admin/etl", task, id=task["TaskId"], replace=True)
    wait_until(lambda: current(tmp_path, "n") == [(99,)])
    assert os.listdir(tmp_path) == ["Orders"]


def test_a_table_is_reserved_until_its_first_file_is_written(db, new_db, tmp_path, monkeypatch):
    is_claiming = threading.Event()
    may_go_on = threading.Event()
    claim = Pipeline.claim

    async def claim_slowly(self, claims):
        is_claiming.set()
        await asyncio.to_thread(may_go_on.wait, 60)
        await claim(self, claims)

    monkeypatch.setattr(Pipeline, "claim", claim_slowly)
    other = new_db()
    db.put("orders/1", Total=1)
    other.put("orders/1", Total=99)
    to_folder(db, tmp_path, BY_CITY)
    wait_until(is_claiming.is_set)
    to_folder(other, tmp_path, BY_CITY)
    assert "--replace" in other.error()
    may_go_on.set()
    db.settle()
    assert rows(tmp_path, "total") == [(1,)]


def test_a_later_run_removes_the_reservation_of_one_whose_rows_have_all_failed(db, tmp_path):
    db.put("orders/1", Total=1, City="x" * 1_000)
    to_folder(db, tmp_path, BY_CITY)
    db.settle()
    assert list(db.failures()) == ["orders/1"] and [name[:10] for name in os.listdir(tmp_path)] == [".reserved-"]
    db.call("RESET", "/admin/etl", configurationName="task")
    db.put("orders/1", Total=1)
    wait_until(lambda: os.listdir(tmp_path) == ["Orders"])
