"""A node whose disk hangs, whose files vanish or whose log is not read says so, and is no worse than a dead one."""

import asyncio
import contextlib
import logging
import os
import shutil
import threading

import pytest

from pynori import limits
from pynori.cluster.consensus.store import Store
from pynori.errors import PynoriError, StorageFailed
from pynori.runtime.reporting import log_output
from pynori.server import health
from pynori.server.services import file_watch
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import run
from tests.system.keyvalue import in_process
from tests.system.recovery.test_slips import keys_of_problems, write_apart
from tests.system.recovery.test_together import DB, command, create, stored
from tests.waiting import until, wait_until


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(limits, "REPORT_MS", 100)
    monkeypatch.setattr(limits, "DISK_WATCH_MS", 50)
    monkeypatch.setattr(file_watch, "LOOK_MS", 50)


def test_a_node_whose_disk_hangs_steps_back_and_returns(tmp_path, monkeypatch):
    monkeypatch.setattr(file_watch, "PROBE_AFTER_MS", 100)
    responds, write, probe = threading.Event(), Store.write, file_watch.probe_disk

    async def steps(cluster):
        a, b, _ = await cluster.of(3)
        await create(a, "ABC")

        def hanging_write(store, work):
            assert store is not a.state.store or responds.wait(120)
            write(store, work)

        def hanging_probe(folder):
            if folder.is_relative_to(a.directory):  # a real sync of the others may take longer than HANG_MS
                assert responds.wait(120)
                probe(folder)

        monkeypatch.setattr(Store, "write", hanging_write)
        monkeypatch.setattr(file_watch, "probe_disk", hanging_probe)
        monkeypatch.setattr(file_watch, "HANG_MS", 1_000)
        try:
            stuck = asyncio.ensure_future(a.state.decisions.suspend(False))
            await until(lambda: b.topology()["Rehabs"] == ["A"] and b.state.leader_tag in ("B", "C"), 60)
            assert f"the disk of {a.directory}" in b.topology()["DemotionReasons"]["A"]
            assert "hanging-disk" in keys_of_problems(a) and health.ready(a.server)[0] == 503
            await ask(a, "PUT", f"{DB}/docs?id=refused", {}, 503)
            await ask(b, "PUT", f"{DB}/docs?id=served", {}, 201)
        finally:
            responds.set()
        await asyncio.gather(stuck, return_exceptions=True)
        await until(lambda: "A" in b.topology()["Members"] and stored(a, "served"), 60)
        await until(lambda: health.ready(a.server)[0] == 200)

    run(tmp_path, steps, rotate_after_seconds=2)


def test_a_database_whose_files_vanish_refuses_documents_and_stays_readable(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await create(node, "A", "other")
        await ask(node, "PUT", f"{DB}/docs?id=a", {}, 201)
        shutil.rmtree(node.directory / "Databases/db")
        await until(lambda: "vanished-files" in keys_of_problems(node))
        await node.server.disk_watch.look()
        assert "were deleted, truncated or" in (await ask(node, "PUT", f"{DB}/docs?id=b", {}, 507))["Message"]
        await ask(node, "DELETE", f"{DB}/docs?id=a", None, 507)
        await ask(node, "POST", f"{DB}/bulk_docs", {"Commands": [{"Type": "DELETE", "Id": "a"}]}, 507)
        assert stored(node, "a") and health.full(node.server)["status"] == "unhealthy"
        await ask(node, "PUT", "/databases/other/docs?id=b", {}, 201)
        await command(node, "database", "delete", "db")
        await until(lambda: not keys_of_problems(node))

    run(tmp_path, steps)


def test_a_node_whose_state_or_shards_vanish_acknowledges_nothing_and_stays_readable(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        await ask(node, "PUT", f"{DB}/docs?id=a", {}, 201)
        await node.put({b"key": b"value"})
        shutil.rmtree(node.directory / "Shards")
        await until(lambda: "vanished-files/shards" in keys_of_problems(node) and node.kv._writes_refused)
        assert health.ready(node.server)[0] == 503
        with pytest.raises(PynoriError, match="were deleted"):
            await node.put({b"key": b"lost"})
        assert await node.get([b"key"]) == {b"key": b"value"}

        shutil.rmtree(node.directory / "System")
        await until(lambda: "vanished-files" in keys_of_problems(node))
        with pytest.raises(StorageFailed, match="were deleted"):
            await node.state.compare_exchange.put("db", "key", 0, b"1")
        await ask(node, "GET", f"{DB}/docs?id=a")
        await command(node, "export", "--database", "db", "--output", str(tmp_path / "saved.ravendbdump"))
        assert health.live(node.server)[0] == 200 and health.ready(node.server)[0] == 503
        with contextlib.suppress(StorageFailed):  # of the last checkpoint
            await cluster.stop(node)

    in_process.run(tmp_path, steps)


def test_a_database_whose_data_file_shrinks_refuses_writes(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        await create(node, "A")
        data_file = node.directory / "Databases/db/data.pynori"
        os.truncate(data_file, data_file.stat().st_size - 1)
        await until(lambda: "vanished-files" in keys_of_problems(node))
        await ask(node, "PUT", f"{DB}/docs?id=a", {}, 507)
        await command(node, "database", "delete", "db")

    run(tmp_path, steps)


def test_a_repair_saves_the_unsent_writes_of_files_that_have_vanished(tmp_path):
    """Those writes exist only in the open instance, which is in rehabilitation and has not sent them."""

    async def steps(cluster):
        a, b = nodes = await cluster.of(2)
        await create(a, "AB")
        await write_apart(b, nodes, "own")
        shutil.rmtree(b.directory / "Databases/db")
        await until(lambda: all(node.topology()["Rehabs"] == ["B"] for node in nodes))
        await command(a, "database", "resume-replication", "db")
        said = await command(a, "database", "repair", "db", "B")
        assert stored(a, "own") and stored(b, "own") and "given up" not in said

    run(tmp_path, steps, rotate_after_seconds=2)


def test_lines_that_nobody_reads_are_dropped_and_counted():
    read_end, write_end = os.pipe()
    handler = log_output.DroppingHandler(log_output.DescriptorHandler(write_end))
    for _ in range(2_000):
        handler.handle(logging.makeLogRecord({"msg": "x" * 999}))
    os.set_blocking(read_end, False)
    lines = bytearray()

    def has_later_line():
        lines.extend(os.read(read_end, 2**20))
        handler.handle(logging.makeLogRecord({"msg": "later"}))
        return b"later" in lines

    wait_until(has_later_line, 30, (BlockingIOError,))
    flood = lines.partition(b"later")[0]
    dropped = sum(int(line.split()[0]) for line in flood.splitlines() if b"lines were dropped" in line)
    assert 0 < 2_000 - flood.count(b"x\n") <= dropped < 4_000
    handler.close()
    os.close(read_end)
    os.close(write_end)


def test_an_output_that_is_slow_for_a_moment_loses_no_line(monkeypatch):
    monkeypatch.setattr(log_output, "STALL_S", 0.01)
    resumes, lines = threading.Event(), []

    class SlowOutput(logging.Handler):
        def emit(self, record):
            resumes.wait(60)
            lines.append(record.msg)

    handler = log_output.DroppingHandler(SlowOutput())
    for number in range(100):
        handler.handle(logging.makeLogRecord({"msg": number}))
    resumes.set()
    wait_until(lambda: lines == list(range(100)))
    handler.close()


def test_tasks_leave_a_silent_member_before_it_is_a_rehab(tmp_path):
    """They return when it has caught up. Pinned ones, and those of other nodes, stay."""

    async def responsible(node):
        tasks = (await ask(node, "GET", f"{DB}/tasks"))["OngoingTasks"]
        return {task["TaskName"]: task["ResponsibleNode"]["NodeTag"] for task in tasks}

    async def steps(cluster):
        a, _, c = await cluster.of(3)
        await create(a, "ABC")
        backup = {"FullBackupFrequency": "0 3 1 1 *", "LocalSettings": {"FolderPath": str(tmp_path)}}
        for name in ("one", "two", "three"):
            await ask(a, "POST", f"{DB}/admin/periodic-backup", backup | {"Name": f"task {name}"})
            await ask(a, "PUT", f"{DB}/subscriptions", {"Name": name, "Query": "from Orders"}, 201)
        pinned = {"Name": "pinned", "Query": "from Orders", "MentorNode": "C", "PinToMentorNode": True}
        await ask(a, "PUT", f"{DB}/subscriptions", pinned, 201)
        before = await responsible(a)
        await c.stop()
        await until(lambda: a.topology().get("Silent") == ["C"], 30)
        during = await responsible(a)
        assert "C" in a.topology()["Members"] and [name for name in during if during[name] == "C"] == ["pinned"]
        assert all(during[name] == tag for name, tag in before.items() if tag != "C")
        await c.start()
        await until(lambda: "Silent" not in a.topology(), 30)
        assert await responsible(a) == before

    run(tmp_path, steps, rotate_after_seconds=2)
