"""Folders are removed whole, on every file system and whenever a crash comes."""

import shutil
import subprocess
from pathlib import Path

import pytest

from pynori.runtime.files.folders import finish_removal, leftovers, remove_folder


@pytest.fixture
def image(tmp_path: Path):
    """A file system with a folder of an image's layer, as containers have it: `image/layer` cannot be renamed."""
    lower, upper, work, top = (tmp_path / name for name in ("lower", "upper", "work", "image"))
    for each in (lower / "layer", upper, work, top):
        each.mkdir(parents=True)
    (lower / "layer" / "data").write_text("x")
    options = f"lowerdir={lower},upperdir={upper},workdir={work}"
    if subprocess.run(["mount", "-t", "overlay", "overlay", "-o", options, top], capture_output=True).returncode:
        pytest.skip("only root may mount an overlay file system")
    yield top
    subprocess.run(["umount", top], check=True)


def test_a_folder_of_an_image_is_removed(image: Path) -> None:
    """It cannot be renamed first, as others are."""
    remove_folder(image / "layer")
    assert list(image.iterdir()) == []


def test_what_a_crash_leaves_of_a_folder_of_an_image_is_found_and_removed(
    image: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The folder still has its name, and a link says that it is going."""
    with monkeypatch.context() as patched:
        patched.setattr(shutil, "rmtree", lambda folder: (folder / "data").unlink() or 1 / 0)
        with pytest.raises(ZeroDivisionError):
            remove_folder(image / "layer")
    assert (image / "layer").exists()
    (left,) = leftovers(image)
    finish_removal(left)
    assert list(image.iterdir()) == []


def test_a_folder_that_lies_elsewhere_is_removed_there(tmp_path: Path) -> None:
    """Its owner has put a link in its place, for the room on another disk."""
    elsewhere, place = tmp_path / "elsewhere", tmp_path / "place"
    elsewhere.mkdir()
    place.mkdir()
    (place / "db").symlink_to(elsewhere)
    (place / ".mine").symlink_to(tmp_path)
    assert leftovers(place) == []
    remove_folder(place / "db")
    assert not elsewhere.exists() and [each.name for each in place.iterdir()] == [".mine"]


def test_a_hidden_folder_of_a_user_is_not_a_leftover(tmp_path):
    for name in (".copy", ".copying-1f"):
        (tmp_path / name).mkdir()
    assert leftovers(tmp_path) == [tmp_path / ".copying-1f"]
