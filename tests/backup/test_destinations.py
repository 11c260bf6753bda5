"""A folder and a bucket of a real S3 server keep the same promises."""

import random
import traceback
from pathlib import Path
from typing import Any

import pytest

from pynori import limits
from pynori.backup.destinations import Destination, Entry, Folder, destination_at
from pynori.backup.destinations_s3 import Bucket, settings_at
from pynori.errors import InvalidArgument, StorageFailed
from tests.backup.s3 import KEY

LARGE = random.Random(1).randbytes(limits.BUCKET_PART_SIZE_BYTES + 1_000)
SETTINGS = {"BucketName": "b", "AwsAccessKey": "k", "AwsSecretKey": "s"}  # never used for a request


@pytest.fixture(params=["folder", "bucket"])
def place(request: pytest.FixtureRequest, tmp_path: Path) -> Destination:
    if request.param == "folder":
        return destination_at(tmp_path / "new" / "folder")
    return destination_at(f"s3://backups/{request.getfixturevalue('s3_settings')['RemoteFolderName']}/")


def test_files_are_written_listed_read_and_deleted(place: Destination) -> None:
    """A file of several parts, an empty one and one with an odd name come back as they were written."""
    files = {"a/large": LARGE, "a/empty": b"", "Büro 100%#/x+y": b"text"}
    for name, content in files.items():
        with place.write(name) as file:
            file.write(content[:3])
            file.write(content[3:])
    assert place.list() == [Entry("Büro 100%#", True), Entry("a", True)]
    assert place.list("a") == [Entry("empty", False, 0), Entry("large", False, len(LARGE))]
    assert place.files() == {name: len(content) for name, content in files.items()}
    for name, content in files.items():
        with place.read(name) as file:
            assert file.read() == content
            assert file.seek(len(content) // 2) == file.tell() and file.read(2) == content[len(content) // 2 :][:2]
        place.delete(name)
        place.delete(name)
    assert place.list("a") == []
    with pytest.raises(StorageFailed, match=r"cannot read .*a/large"):
        place.read("a/large")


def test_a_file_is_visible_only_when_whole(place: Destination) -> None:
    """Neither a file that is being written nor one whose writer has failed is listed."""
    with pytest.raises(KeyError), place.write("a/half") as file:
        file.write(LARGE)
        assert place.list("a") == []
        raise KeyError
    assert place.list() == []


@pytest.mark.parametrize("name", ["../x", "/x", "a/../../x"])
def test_no_name_leads_out(place: Destination, name: str) -> None:
    """Paths that leave the destination are refused."""
    with pytest.raises(InvalidArgument, match="must stay inside"):
        place.read(name)


def test_a_folder_names_what_is_in_its_way(tmp_path: Path) -> None:
    """A file where a folder has to be is the cause in the message."""
    (tmp_path / "file").touch()
    with pytest.raises(StorageFailed, match="file is in the way"), Folder(tmp_path / "file").write("a/b"):
        pass


def test_the_environment_lends_a_task_nothing(
    s3_settings: dict[str, Any], dead_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The environment's good keys do not help wrong ones, and its endpoint and token do not harm good ones."""
    with pytest.raises(StorageFailed, match=r"403 Forbidden \(SignatureDoesNotMatch\)") as refused:
        Bucket({**s3_settings, "AwsSecretKey": "wrong"}).list()
    assert KEY not in "".join(traceback.format_exception(refused.value))
    for name in ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_METADATA_ENDPOINT", "AWS_SESSION_TOKEN"):
        monkeypatch.setenv(name, dead_url)
    assert Bucket(s3_settings).list() == []


def test_a_writer_learns_that_the_server_is_away(
    s3_settings: dict[str, Any], dead_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The writer gets the error, and does not wait for the upload for ever."""
    monkeypatch.setattr(limits, "BUCKET_RETRIES_MAX", 0)
    away = Bucket({**s3_settings, "CustomServerUrl": dead_url})
    with pytest.raises(StorageFailed, match="connection was refused"), away.write("a") as file:
        for _ in range(10):
            file.write(b"x")


@pytest.mark.parametrize(
    "wrong",
    [
        {"AwsSecretKey": None}, {"AwsAccessKey": "a\nb"}, {"BucketName": "a/b"}, {"BucketName": 3},
        {"AwsRegionName": "x/"}, {"CustomServerUrl": "host"}, {"StorageClass": "Glacier"},
    ],
)  # fmt: skip
def test_wrong_settings_are_named(wrong: dict[str, Any]) -> None:
    """Settings are refused by the field's name, before there is a client."""
    with pytest.raises(InvalidArgument, match=next(iter(wrong))):
        Bucket({**SETTINGS, **wrong})


def test_addresses() -> None:
    """A domain takes the bucket into its name unless told otherwise; an address needs keys and a known scheme."""
    custom = {**SETTINGS, "CustomServerUrl": "https://s3.invalid"}
    assert Bucket(custom).endpoint.host == "b.s3.invalid"
    assert Bucket({**custom, "ForcePathStyle": True}).endpoint.host == "s3.invalid"
    with pytest.raises(InvalidArgument, match="AWS_ACCESS_KEY_ID"):
        settings_at("s3://b/f", {})
    with pytest.raises(InvalidArgument, match="got gs://"):
        destination_at("gs://b/f")
