"""New pages of a large transaction go to the data file alone. The crash profile `loads` has their crash images."""

import json
import random

import pytest
from pynori_core.base import Poisoned
from pynori_core.documents import Batch, DocumentStore
from pynori_core.storage import Env, FaultHandle, SimDisk
from pynori_core.tools import Salvage
from pynori_core.writer import DocumentWriter

from tests.core.crash_explorer import EVERYTHING
from tests.core.page_model import PLAIN
from tests.encrypted import KEY

PAGES = 300


def append(env: Env, count: int = PAGES) -> dict[int, bytes]:
    """Commit new pages of noise; returns their contents."""
    with env.write() as txn:
        dice = random.Random(txn.id)
        contents = {txn.allocate(type=PLAIN): dice.randbytes(8128) for _ in range(count)}
        for page, content in contents.items():
            txn.patch(page, 64, content)
    return contents


def holds(env: Env, contents: dict[int, bytes]) -> bool:
    with env.read() as txn:
        return all(txn.page(page)[64:] == content for page, content in contents.items())


def grown(env: Env, before: dict[str, int], name: str) -> int:
    return env.statistics()[name] - before[name]


def test_new_pages_are_written_once(tmp_path) -> None:
    """Neither the journal nor the next checkpoint has them."""
    with Env.create(tmp_path / "env") as env:
        append(env)
        env.checkpoint()
        append(env, 1)
        before = env.statistics()
        contents = append(env)
        env.checkpoint()
        assert grown(env, before, "journal_bytes") <= 8192 and grown(env, before, "checkpoint_pages") < 5
    with Env.open(tmp_path / "env") as env:
        assert holds(env, contents)


@pytest.mark.parametrize("case", ["few", "first after a checkpoint", "encrypted", "no descriptor"])
def test_other_transactions_are_logged(tmp_path, case: str) -> None:
    """Each of these cases keeps all pages in the journal."""
    disk, count = FaultHandle(tmp_path), 40 if case == "few" else 100
    with Env.create(disk, key=KEY if case == "encrypted" else None) as env:
        append(env)
        append(env, 60)  # the journal has grown
        if case == "first after a checkpoint":
            env.checkpoint()
        if case == "no descriptor":
            disk.fail("open", lasting=False)
        before = env.statistics()
        assert holds(env, append(env, count)) and grown(env, before, "pages_whole") >= count


def test_a_snapshot_keeps_pages_that_are_used_again(tmp_path) -> None:
    """It reads them in the data file, so a commit must not write there."""
    with Env.create(tmp_path / "env") as env:
        append(env, 1)
        old = append(env, 1_000)
        env.checkpoint()
        with env.read() as snapshot:
            with env.write() as txn:
                for page in old:
                    txn.free(page)
            new = append(env, 1_000)
            assert len(old.keys() & new.keys()) > 800
            assert all(snapshot.page(page)[64:] == content for page, content in old.items())
        assert holds(env, new)


@pytest.mark.parametrize("operation", ["write", "sync"])
def test_a_failure_refuses_the_transaction_and_all_later_ones(tmp_path, operation: str) -> None:
    """The next start has what was there before."""
    disk = FaultHandle(tmp_path)
    with Env.create(disk) as env:
        contents = append(env) | append(env, 60)
        disk.fail(operation, lasting=False)
        with pytest.raises(Poisoned, match=f"transaction 3 is not written: data.pynori: cannot {operation}"):
            append(env, 100)
        with pytest.raises(Poisoned):
            env.write()
    with Env.open(disk) as env:
        assert holds(env, contents) and env.statistics()["published_txn"] == 2


@pytest.mark.parametrize("lives_on", [False, True])
def test_salvage_takes_no_orphan_for_a_document(lives_on: bool) -> None:
    """The crash comes between the pages of the second round and their record."""

    def write(store: DocumentStore, round: int, count: int) -> None:
        batch, writer = Batch(), DocumentWriter(store)
        for number in range(count):
            batch.put(f"users/{number}", json.dumps({"Round": round, "Text": "x" * 1_000}).encode())
        writer.execute(batch)
        writer.close()

    disk = SimDisk()
    store = DocumentStore.create(disk, bytes(16), "A")
    store.checkpoint()  # so the first round is in the journal alone
    write(store, 1, 1_500)
    write(store, 2, 1_500)
    synced = max(call for call in range(disk.calls) if disk.kind(call) == "sync")
    image = disk.crash(synced + 1, EVERYTHING)
    store.close()
    assert image.read("data.pynori", 0, image.size("data.pynori")).count(b"x" * 1_000) > 1_400, "no orphans"
    if lives_on:
        store = DocumentStore.open(image, "A")
        write(store, 1, 1)
        store.close()
    with Salvage(image) as salvage:
        salvage.survey()
        found = [(json.loads(text)["Round"], judgement) for _, _, text, judgement in salvage.documents()]
    assert found == [(1, "current")] * 1_500
