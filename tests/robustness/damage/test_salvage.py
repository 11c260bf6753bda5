"""Salvage brings out every document whose pages are intact, and never one that was not written."""

import json
import random
import shutil
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from pynori_core.base import CorruptError
from pynori_core.documents import Batch, DocumentStore, key_of
from pynori_core.storage import Env
from pynori_core.tools import Salvage
from pynori_core.writer import DocumentWriter

from pynori.cli.salvage import salvage as salvage_to_files
from tests.core.carrying import batch_with, one_of_each
from tests.robustness.damage.sample import (
    DATA,
    HEADER_PAGES,
    PAGE_SIZE,
    Builder,
    Files,
    Sample,
    read_files,
    write_files,
)

IDS = 300
# These are page types. A run stores a large value in consecutive pages. Type 3 is a branch page.
LEAF, RUN = 4, 5


class Truth:
    """The files of a checkpointed database, with all versions of its documents and the pages that hold them."""

    def __init__(self, place: Path, seed: int) -> None:
        builder = Builder(place, random.Random(seed))
        dice = builder.dice
        for first in range(0, IDS, 50):
            builder.put(
                *(
                    (f"users/{number}", "Users", dice.choice([50, 300, 900, 9_000]))
                    for number in range(first, first + 50)
                )
            )
        builder.put(*((f"users/{number}", "Users", 200) for number in range(0, IDS, 7)))
        builder.delete(*(f"users/{number}" for number in range(0, IDS, 11)))
        builder.store.checkpoint()
        self.files = read_files(place)
        builder.close()
        self.versions = builder.versions
        self.newest = {id: versions[-1] for id, versions in self.versions.items() if versions[-1]}
        self.pages: dict[str, set[int]] = {}
        self.trees: dict[bytes, set[int]] = {}
        self._find(place)
        shutil.rmtree(place)

    def _find(self, place: Path) -> None:
        """Fill `trees` and `pages` by parsing the page headers of the data file."""
        write_files(place, self.files)
        places: dict[int, set[int]] = {}
        with Env.open(str(place), read_only=True) as env, env.read() as txn:
            names = {txn.tree(name).id: name for name in (b"items", b"items.sets", b"items.id")}
            page = 1
            while page < env.statistics()["file_pages"]:
                content = self.files[DATA][page * PAGE_SIZE : (page + 1) * PAGE_SIZE]
                number, kind = struct.unpack_from("<Q", content, 8)[0], content[28]
                pages = struct.unpack_from("<I", content, 40)[0] if number == page and kind == RUN else 1
                tree = struct.unpack_from("<H", content, 30)[0]
                if number == page and kind in (LEAF, RUN, 3):
                    self.trees.setdefault(names.get(tree, b""), set()).update(range(page, page + pages))
                if number == page and kind == LEAF and names.get(tree) == b"items":
                    for etag, others in entries(content):
                        places[etag] = {page} | others
                page += pages
            for id in self.newest:
                etag = struct.unpack("<Q", txn.tree(b"items.id").get(key_of(id))[:8])[0]
                self.pages[id] = places[etag]


def entries(leaf: bytes) -> list[tuple[int, set[int]]]:
    """Return (etag, pages of its run) for each row in a leaf page. A small row has no run."""
    rows = []
    for slot in range(struct.unpack_from("<H", leaf, 32)[0]):
        offset = struct.unpack_from("<H", leaf, 64 + 2 * slot)[0]
        _, flags, _ = struct.unpack_from("<HHI", leaf, offset)
        etag = struct.unpack_from(">Q", leaf, offset + 8)[0]
        pages: set[int] = set()
        if flags & 1:
            first, size = struct.unpack_from("<QQ", leaf, offset + 16)
            pages = set(range(first, first + (size + 64 + PAGE_SIZE - 1) // PAGE_SIZE))
        rows.append((etag, pages))
    return rows


@pytest.fixture(scope="module")
def truth(place: Path) -> Truth:
    return Truth(place / "truth", 5)


def salvage(directory: Path) -> tuple[dict[str, tuple[Any, str]], dict[str, Any], list[str]]:
    """Salvage a folder. Return (content, judgement) by id, the outdated contents by id, and the lines about losses."""
    with Salvage(directory) as wreck:
        wreck.survey()
        documents = {id: (content(body), judgement) for _, id, body, judgement in wreck.documents()}
        outdated = {id: content(body) for _, id, body, _ in wreck.documents(outdated=True)}
        return documents, outdated, list(wreck.losses())


def content(body: bytes) -> Any:
    document = json.loads(body)
    assert set(document.pop("@metadata")) >= {"@id", "@collection", "@last-modified"}
    return document


def destroyed(files: Files, pages: set[int], dice: random.Random) -> Files:
    """Return the files with these pages replaced by zeros or garbage."""
    data = bytearray(files[DATA])
    for page in pages:
        data[page * PAGE_SIZE : (page + 1) * PAGE_SIZE] = dice.choice([bytes(PAGE_SIZE), dice.randbytes(PAGE_SIZE)])
    return {**files, DATA: bytes(data)}


def without_payloads(files: Files) -> Files:
    """Return the files with the payload of every journal record damaged, so that no page can come from a journal."""
    damaged = dict(files)
    for name in files:
        if name != DATA:
            journal = bytearray(files[name])
            for offset in range(0, len(journal), 4096):
                if journal[offset : offset + 4] == b"PYNJ":
                    journal[offset + 128] ^= 1
            damaged[name] = bytes(journal)
    return damaged


def assert_salvaged(truth: Truth, place: Path, pages: set[int], dice: random.Random) -> list[str]:
    """All documents with intact pages come out as they are; the others are missing, or marked as an older version."""
    check_salvage(truth, place, destroyed(truth.files, pages, dice), pages)
    return check_salvage(truth, place, without_payloads(destroyed(truth.files, pages, dice)), pages)


def check_salvage(truth: Truth, place: Path, files: Files, pages: set[int]) -> list[str]:
    """Salvage files whose `pages` are destroyed, compare the result with the truth, and return the reported losses."""
    write_files(place, files)
    salvaged, outdated, losses = salvage(place)
    shutil.rmtree(place)
    intact = {id for id, theirs in truth.pages.items() if not theirs & pages}
    for id in intact:
        assert salvaged[id][0] == truth.newest[id], id
    if not pages & (truth.trees[b"items.id"] | {1}):
        loss_report = "\n".join(losses)
        for id in truth.newest.keys() - salvaged.keys():
            assert f"document {id}, etag" in loss_report, f"{id} is lost without a word"
    for id, (body, judgement) in salvaged.items():
        assert body in truth.versions[id], f"{id} was never like this"
        if body != truth.newest.get(id):  # what the data file has lost may be in the journal
            assert judgement == "possible", f"{id} is old or deleted, and is called {judgement}"
    for id, body in outdated.items():
        assert body in truth.versions[id] and id not in intact
    return losses


@pytest.mark.parametrize("share", [0.0, 0.01, 0.05, 0.5, 0.9])
def test_a_share_of_all_pages_destroyed(truth: Truth, place: Path, share: float) -> None:
    """1 %, 5 %, half and more of the pages, several times over; what is intact comes back, the rest is listed."""
    file_pages = len(truth.files[DATA]) // PAGE_SIZE
    for seed in range(6):
        dice = random.Random(seed)
        pages = set(dice.sample(range(1, file_pages), int(file_pages * share)))
        losses = assert_salvaged(truth, place / "db", pages - set(HEADER_PAGES), dice)
        used = set().union(*truth.trees.values())
        assert any("are lost" in line or "is lost" in line for line in losses) == bool(pages & used)


@pytest.mark.parametrize(
    "choose",
    [
        lambda truth: set(HEADER_PAGES),
        lambda truth: {1},
        lambda truth: {2},
        lambda truth: {0, 1, 2, 8},
        lambda truth: truth.trees[b"items.id"],
        lambda truth: truth.trees[b"items.sets"],
        lambda truth: truth.trees[b"items.id"] | truth.trees[b"items.sets"] | {1, 2},
        lambda truth: truth.trees[b"items.id"] | truth.trees[b"items.sets"] | {0, 1, 2, 8},
    ],
    ids=["headers", "catalog", "bitmap", "fixed pages", "id index", "sets", "all but the rows", "nothing but rows"],
)
def test_structures_destroyed(truth: Truth, place: Path, choose: Callable[[Truth], set[int]]) -> None:
    """Headers, catalog, free space, id index, sets: no document lies in them, so none is lost with them."""
    losses = assert_salvaged(truth, place / "db", choose(truth), random.Random(1))
    assert any("lost" in line or "is damaged" in line or "incomplete" in line for line in losses)


def test_an_untouched_database_comes_out_whole(sample: Sample, place: Path) -> None:
    """With a live journal behind the checkpoint: its records are applied, and nothing is reported as lost."""
    write_files(place / "db", sample.files)
    salvaged, outdated, losses = salvage(place / "db")
    newest = {id: versions[-1] for id, versions in sample.versions.items() if versions[-1]}
    assert {id: body for id, (body, _) in salvaged.items()} == newest
    assert not losses and not outdated and {judgement for _, judgement in salvaged.values()} == {"current"}
    shutil.rmtree(place / "db")


def test_doubtful_extensions_are_named(tmp_path: Path) -> None:
    """Without index and sets, nothing tells whether a row is the newest."""
    builder = Builder(tmp_path / "db", random.Random(1))
    builder.put(("x", "Users", 50))
    builder.writer.execute(batch_with(*one_of_each("x")))
    builder.store.checkpoint()
    builder.close()
    assert salvage_to_files(tmp_path / "db", tmp_path / "whole")
    with Env.open(str(tmp_path / "db"), read_only=True) as env, env.read() as txn:
        trees = {txn.tree(name).id for name in (b"items.sets", b"items.id")}
    data = read_files(tmp_path / "db")[DATA]
    leaves = [page for page in range(len(data) // PAGE_SIZE) if data[page * PAGE_SIZE + 28] == LEAF]
    pages = {page for page in leaves if data[page * PAGE_SIZE + 30] in trees}
    write_files(tmp_path / "wreck", destroyed({DATA: data}, pages, builder.dice))
    assert not salvage_to_files(tmp_path / "wreck", tmp_path / "out")
    for name in ("attachment File", "counter Likes", "time series Heat"):
        assert f"{name} of document x may have been changed" in (tmp_path / "out.lost.txt").read_text()


def test_the_journal_alone(sample: Sample, place: Path) -> None:
    """Without the data file, everything that the records have whole images of comes out, as it was."""
    files = {name: content for name, content in sample.files.items() if name != DATA}
    write_files(place / "db", files)
    salvaged, _, losses = salvage(place / "db")
    assert salvaged and any("data.pynori" in line for line in losses)
    for id, (body, _) in salvaged.items():
        assert body in sample.versions[id]
    shutil.rmtree(place / "db")


def test_journals_destroyed_or_damaged(sample: Sample, place: Path) -> None:
    """Without the journals the documents come out as the checkpoint left them; a damaged record is named."""
    files = {DATA: sample.files[DATA]}
    write_files(place / "db", files)
    salvaged, _, _ = salvage(place / "db")
    assert len(salvaged) > 50
    for id, (body, _) in salvaged.items():
        assert body in sample.versions[id]
    record = sample.records[1]
    journal = bytearray(sample.files[record.journal])
    journal[record.offset + 200] ^= 1
    write_files(place / "db", {**sample.files, record.journal: bytes(journal)})
    salvaged, _, losses = salvage(place / "db")
    assert any(
        f"the record of transaction {record.txn_id} at offset {record.offset} is damaged" in line for line in losses
    )
    assert any(f"transactions {record.txn_id} to {record.txn_id}" in line for line in losses)
    for id, (body, _) in salvaged.items():
        assert body in sample.versions[id]
    shutil.rmtree(place / "db")


def test_random_damage_of_everything(sample: Sample, other: Sample, place: Path) -> None:
    """Whatever the damage, salvage fails only with errors of the engine, and invents no content."""
    from tests.robustness.damage.structured import Structured

    make = Structured(sample, other, 3)
    for number in range(240):
        case = make.case(number)
        write_files(place / "db", case.files)
        try:
            salvaged, outdated, _ = salvage(place / "db")
        except CorruptError as error:
            assert "environment's id" in str(error)
            continue
        for id, body in [*((id, body) for id, (body, _) in salvaged.items()), *outdated.items()]:
            assert body in sample.versions[id], f"{case.name}: {id}"
    shutil.rmtree(place / "db")


def test_salvage_of_an_emptied_and_refilled_database(place: Path) -> None:
    """Pages that were freed and used again: old rows in them do not come back while anything tells that they died."""
    builder = Builder(place / "db", random.Random(9))
    for turn in range(6):
        builder.put(*((f"users/{turn}-{number}", "Users", 2_000) for number in range(40)))
        builder.delete(*(f"users/{turn}-{number}" for number in range(0, 40, 2)))
        builder.store.checkpoint()
    files = read_files(place / "db")
    builder.close()
    write_files(place / "db", files)
    salvaged, outdated, losses = salvage(place / "db")
    assert set(salvaged) == {id for id, versions in builder.versions.items() if versions[-1]}
    assert not losses and not outdated
    shutil.rmtree(place / "db")


def test_what_comes_out_goes_in(truth: Truth, place: Path) -> None:
    """The lines are documents that a database takes, under the same ids and in the same collections."""
    write_files(place / "db", truth.files)
    with Salvage(place / "db") as wreck:
        wreck.survey()
        lines = [(id, body) for _, id, body, _ in wreck.documents()]
    store = DocumentStore.create("", bytes(16), "A", in_memory=True)
    writer = DocumentWriter(store)
    for id, body in lines:
        batch = Batch()
        batch.put(id, body, None)
        writer.execute(batch)
    assert [entry[:2] for entry in store.collections()] == [("Users", len(truth.newest))]
    writer.close()
    store.close()
    shutil.rmtree(place / "db")
