"""A crash during the creation of a database or an index leaves either nothing or something that opens."""

from contextlib import closing

import pytest
from pynori_core.documents import DocumentStore
from pynori_core.index import IndexStore
from pynori_core.storage import MODES, Environment, SimDisk, check_open_files, is_vacant

STORES = {
    "database": (lambda disk: DocumentStore.create(disk, bytes(16), "A"), lambda disk: DocumentStore.open(disk, "A")),
    "index": (IndexStore.create, IndexStore.open),
}


@pytest.mark.parametrize("kind", STORES)
def test_a_crash_never_leaves_a_folder_without_its_tables(kind):
    create, reopen = STORES[kind]
    disk = SimDisk()
    with closing(create(disk)):
        call_count = disk.calls
    points_with_folder = [point for point in range(call_count + 1) if disk.at(point)[0]]
    assert call_count in points_with_folder
    for point in points_with_folder:
        reopen(disk.crash(point, MODES.index("none"))).close()


@pytest.mark.parametrize("is_in_place", [False, True])
def test_a_creation_that_ended_after_its_first_commit_can_be_repeated(tmp_path, is_in_place):
    folder = tmp_path / "shop"
    if is_in_place:
        folder.mkdir()
    with Environment.create(folder, settles_later=True) as environment:
        environment.write().commit()
        assert check_open_files(tmp_path) == []
    assert is_vacant(folder) if is_in_place else not folder.exists()
    DocumentStore.create(str(folder), bytes(16), "A").close()
    DocumentStore.open(str(folder), "A").close()
