"""A disk that fails is not taken for one that lacks a file, whatever the version of Python."""

import errno
import os

import pytest

import pynori
from pynori.runtime.files import filesystem
from pynori.runtime.files.journal_folders import move_journals


def fail(*arguments, **options):
    raise OSError(errno.EIO, "the disk has failed")


@pytest.fixture
def tree(tmp_path):
    (tmp_path / "a/b/c").mkdir(parents=True)
    for name in ("data.x", ".hidden", "a/data.x", "a/b/c/data.x", "a/b/DATA.X"):
        (tmp_path / name).touch()
    (tmp_path / "link").symlink_to("a")
    (tmp_path / "broken").symlink_to("missing")
    return tmp_path


@pytest.mark.parametrize("question", ["exists", "is_dir", "is_file", "is_symlink"])
def test_only_a_failure_sets_a_question_apart_from_that_of_pathlib(tree, question):
    ask = getattr(filesystem, question)
    for name in ("a", "data.x", "data.x/below", "link", "broken", "missing", "nul\0"):
        assert ask(tree / name) == getattr(tree / name, question)(), name
    with pytest.raises(OSError, match="has failed"), pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "stat", fail)
        ask(tree)


@pytest.mark.parametrize("pattern", ["*", ".*", "*/*", "**/*.x", "*/**/data.x", "link/data.*", "missing/*"])
def test_a_pattern_matches_what_it_does_in_pathlib(tree, pattern):
    assert sorted(filesystem.glob(tree, pattern)) == sorted(tree.glob(pattern))


def test_journals_that_cannot_be_listed_stay_where_they_are(tmp_path):
    with pynori.open(tmp_path / "shop") as db:
        db.put("notes/1", {"text": "kept"})
    (tmp_path / "journals").mkdir()
    with pytest.raises(OSError, match="has failed"), pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "listdir", fail)
        patch.setattr(os, "scandir", fail)
        move_journals(tmp_path / "shop", tmp_path / "journals")
    with pynori.open(tmp_path / "shop") as db:
        assert db.get("notes/1")["text"] == "kept"
