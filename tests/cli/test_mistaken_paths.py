"""A path that is given by mistake costs no data."""

import asyncio

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import Verbs
from pynori.cli.outputs import whole_file
from tests.secured import secured_server
from tests.security.test_encrypted_server import NOTE, ok, operate

WRITING_COMMANDS = [
    "salvage shop --out",
    "export --folder shop --output",
]


@pytest.fixture(autouse=True)
def shop(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pynori.open("shop") as db:
        db.put("notes/1", {"text": "kept"})
    yield
    with pynori.open("shop") as db:
        assert db.get("notes/1")["text"] == "kept"


def run(command):
    return CliRunner().invoke(Verbs(), command.split())


@pytest.mark.parametrize("command", WRITING_COMMANDS)
def test_an_output_does_not_replace_a_file_of_a_database(tmp_path, command):
    (tmp_path / "link").symlink_to("shop/data.pynori")
    journal = next((tmp_path / "shop").glob("journal.*"))
    for output in ("shop/data.pynori", f"shop/{journal.name}", f"shop/run.{7:016x}", "shop/indexes.json", "link"):
        result = run(f"{command} {output}")
        assert result.exit_code == 1 and "is a file of a database" in result.output, result.output
    for output in ("shop/notes.jsonl", "shop/notes.jsonl", "indexes.json"):
        assert run(f"{command} {output}").exit_code == 0


def test_a_copy_onto_its_source_does_not_advise_deleting_that():
    result = run("copy shop ./shop")
    assert result.exit_code != 0
    assert "is the source itself" in result.output and "delete" not in result.output


def test_a_restore_tells_apart_names_that_differ_in_case():
    with pynori.open("newer/Shop") as db:
        db.put("notes/1", {"text": "newer"})
    for command in ("backup shop backups", "backup newer/Shop backups", "restore backups again --database shop"):
        assert run(command).exit_code == 0
    with pynori.open("again") as db:
        assert db.get("notes/1")["text"] == "kept"


@pytest.mark.parametrize("command", WRITING_COMMANDS)
def test_an_output_does_not_replace_a_key_or_a_backup(tmp_path, command):
    for preparation in ("key new secret", "backup shop backups", "certificate create certificates"):
        assert run(preparation).exit_code == 0
    [backup] = tmp_path.glob("backups/*/*")
    (tmp_path / "renamed").write_bytes(backup.read_bytes())
    (tmp_path / "raw").write_bytes(bytes(range(200, 232)))
    for output in ("secret", "raw", "certificates/admin.pem", backup, "renamed"):
        content = (tmp_path / output).read_bytes()
        assert "must not be overwritten" in run(f"{command} {output}").output
        assert (tmp_path / output).read_bytes() == content


def test_an_output_replaces_only_the_file_that_is_named(tmp_path):
    earlier = "x" * 31 + "\n"  # as long as a key
    for name in ("notes.jsonl", "notes.jsonl.new"):
        (tmp_path / name).write_text(earlier)
    assert run("export --folder shop --output notes.jsonl").exit_code == 0
    assert "kept" in (tmp_path / "notes.jsonl").read_text()
    assert (tmp_path / "notes.jsonl.new").read_text() == earlier


def test_a_backup_or_a_copy_among_the_indexes_stays(tmp_path):
    for command in ("backup shop shop/Indexes", "copy shop shop/Indexes/.copy"):
        assert run(command).exit_code == 0
    with pynori.open("shop") as db:
        db.put_index("ByText", "from n in docs.Notes select new { n.text }")
    assert run("restore shop/Indexes again").exit_code == 0
    assert (tmp_path / "shop/Indexes/.copy/data.pynori").exists()


@pytest.mark.parametrize(
    ("command", "temporary"),
    [
        ("restore backups new", ".restoring-new"),
        ("compact shop", ".compacting-shop"),
        ("compact shop", ".creating-.compacting-shop"),
    ],
)
def test_a_link_with_the_name_of_a_temporary_folder_is_not_followed(tmp_path, command, temporary):
    (tmp_path / "photos/2025").mkdir(parents=True)
    photos = [tmp_path / "photos/a.jpg", tmp_path / "photos/2025/b.jpg"]
    for photo in photos:
        photo.touch()
    (tmp_path / temporary).symlink_to("photos")
    assert run("backup shop backups").exit_code == 0
    assert run(command).exit_code != 0
    assert all(photo.exists() for photo in photos)


def test_a_compaction_keeps_what_a_user_has_put_into_the_folder(certificates, tmp_path):
    export = tmp_path / "data/Databases/Shop/exports/notes.jsonl"

    async def compact():
        async with secured_server(certificates, data_dir=tmp_path / "data") as node:
            await ok(node, "PUT", "/admin/databases?name=Shop", {})
            await ok(node, "PUT", "/databases/Shop/docs?id=notes/1", NOTE)
            export.parent.mkdir()
            export.write_text("kept")
            export.parent.with_name("journal.csv").write_text("not a journal")
            await ok(node, "GET", "/databases/Shop/debug/storage/report")
            await operate(node, "/admin/compact", {"DatabaseName": "Shop", "Documents": True})
            await ok(node, "GET", "/databases/Shop/docs?id=notes/1")

    asyncio.run(compact())
    assert export.read_text() == "kept"
    for place in ("data/Databases/Shop/backups", "data/Indexes/Shop"):
        assert "would be lost with them" in run(f"backup data/Databases/Shop {place}").output
    assert run("backup data/Databases/Shop backups").exit_code == 0


def test_overlapping_outputs_are_each_whole_and_a_killed_one_is_cleaned_up(tmp_path):
    output = tmp_path / "notes.jsonl"
    with whole_file(output) as first:
        first.write(b"the first")
        first.flush()
        [temporary] = tmp_path.glob("*.new")
        with whole_file(output) as second:
            second.write(b"second")
        assert output.read_text() == "second"
    assert output.read_text() == "the first"
    temporary.write_text("left by a kill")
    with whole_file(output):
        assert not temporary.exists()


@pytest.mark.parametrize("command", ["copy shop new", "restore backups new"])
def test_a_folder_that_the_finder_has_shown_is_still_empty(tmp_path, command):
    (tmp_path / "new").mkdir()
    (tmp_path / "new/.DS_Store").touch()
    assert run("backup shop backups").exit_code == 0
    assert run(command).exit_code == 0
    with pynori.open("new") as db:
        assert db.get("notes/1")["text"] == "kept"
