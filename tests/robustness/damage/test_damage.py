"""Damage is reported or harmless: it never leads to a wrong answer, a crash or a hang.

These are samples; `ci/soak damage` runs for as long as you say.

The fixtures `sample` and `other` are two databases with equal content. judge.py explains the verdicts that are
counted.
"""

import os
import shutil
import signal
import struct
import time
from pathlib import Path

import pytest
from pynori_core.base import CorruptError
from pynori_core.documents import DocumentStore
from pynori_core.storage import Env

from tests.robustness.damage.judge import Verdict
from tests.robustness.damage.runner import Case, Tally, run
from tests.robustness.damage.sample import DATA, PAGE_SIZE, Sample, read_files, write_files
from tests.robustness.damage.soak import damage_pages, flip_bits
from tests.robustness.damage.structured import KINDS
from tests.samples import sampled

SEED = 1


def assert_sound(tally: Tally, count: int) -> None:
    """Assert that all `count` cases were judged and none has failed."""
    print(tally)
    assert tally.words.total() == count
    assert not tally.failures, "\n".join(tally.failures[:20])


@pytest.mark.parametrize("count", sampled((600, 3_000), in_suite=1))
def test_flipped_bits(sample: Sample, count: int) -> None:
    """A flipped bit is reported with its place, unless its byte does not matter."""
    tally = flip_bits(sample, SEED * count, count)
    assert_sound(tally, count)
    assert tally.words["refused"] > count // 3


@pytest.mark.parametrize("count", sampled((1_000, 5_000), in_suite=1))
def test_structured_damage(sample: Sample, other: Sample, count: int) -> None:
    """Pages zeroed, swapped, copied, foreign or stale; files cut, missing, renamed, foreign; headers of all kinds."""
    tally = damage_pages(sample, other, SEED, count)
    assert_sound(tally, count)
    assert tally.words["refused"] > count // 3
    assert tally.words["old"] < count // len(KINDS)


def test_deaths_and_hangs_are_seen(sample: Sample) -> None:
    """A case that crashes and one that hangs get their verdicts, and the run goes on."""

    def judge(directory: Path) -> Verdict:
        if (directory / "die").exists():
            os.kill(os.getpid(), signal.SIGKILL)
        if (directory / "hang").exists():
            time.sleep(60)
        return Verdict("equal")

    def case(number: int) -> Case:
        return Case(f"{number}", {("plain", "die", "plain", "hang", "plain")[number]: b""})

    tally = run(5, case, judge, hang_seconds=0.5)
    assert (tally.words["equal"], tally.words["died"], tally.words["hung"]) == (3, 1, 1)
    assert [line.split(":")[0] for line in tally.failures] == ["case 1, 1", "case 3, 3"]


def test_a_journal_of_another_time_is_refused(sample: Sample, place: Path) -> None:
    """Zeros, or the journal as it was earlier, in the place of the one that the header means."""
    name = sample.records[0].journal
    for content in (bytes(len(sample.files[name])), sample.older[name]):
        write_files(place / "db", {**sample.files, name: content})
        with pytest.raises(CorruptError, match=f"{name} is damaged or was replaced"):
            DocumentStore.open(str(place / "db"), "A")
        assert read_files(place / "db")[name] == content, "nothing was changed"
    # What was lost may be accepted by name: all that the data file has is there then.
    with Env.open(str(place / "db"), accept_loss_after=sample.records[0].txn_id - 1) as env:
        assert env.statistics()["published_txn"] == sample.records[0].txn_id - 1
    shutil.rmtree(place / "db")


def test_a_journal_of_another_environment_is_refused(sample: Sample, other: Sample, place: Path) -> None:
    """The data file of one environment beside the journals of another, also when replay begins at an offset of 0."""
    name = sample.records[0].journal
    write_files(place / "db", {**sample.files, name: other.files[name]})
    with pytest.raises(CorruptError, match=name):
        DocumentStore.open(str(place / "db"), "A")
    # A break ends in a journal of its own, at whose beginning the next record belongs.
    write_files(place / "db", sample.files)
    DocumentStore.open(str(place / "db"), "A").close()
    files = read_files(place / "db")
    journal = f"journal.{struct.unpack_from('<Q', files[DATA], 8 * PAGE_SIZE + 64)[0]:016x}"
    write_files(place / "db", {**files, journal: other.files[name]})
    with pytest.raises(CorruptError, match=f"{journal} holds a record of another environment"):
        DocumentStore.open(str(place / "db"), "A")
    shutil.rmtree(place / "db")
