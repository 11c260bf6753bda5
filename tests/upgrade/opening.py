"""Unpacks the golden installations, and asserts that their contents are whole."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import Any

import pynori
from pynori.drill.launcher import LaunchedServer
from pynori.indexes.definition import REPLACEMENT_PREFIX
from tests.backup.test_commands import run
from tests.compat.make_installations import DOCUMENTS, HERE, QUERIES, SHOP, ask, has_features_of, observe
from tests.ports import free_port
from tests.servers import ANY_PORT_URL, ROOT
from tests.waiting import wait_until

DEPENDS_ON_TIME = {"LagSeconds"}  # members of responses


def unpack(release: str, place: Path) -> Path:
    with tarfile.open(HERE / f"{release}.tar.xz") as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(place)
    return place


def truth_of(installation: Path) -> dict[str, Any]:
    return json.loads((installation / "truth.json").read_text())


def checked(path: Path, *options: object, code: int = 0) -> dict[str, Any]:
    """Return the JSON of `pynori upgrade --check`."""
    return json.loads(run("upgrade", "--check", "--json", path, *options, code=code).stdout)


def server_options(data: Path, release: str, url: str = ANY_PORT_URL) -> list[str]:
    options = ["--url", url, "--data-dir", str(data)]
    return [*options, "--rpc-addr", f"127.0.0.1:{free_port()}"] if has_features_of("0.2.0", release) else options


def assert_includes(found: Any, expected: Any, place: str = "") -> None:
    """Assert that JSON is as it was, except that an object may have gained members."""
    if isinstance(expected, dict):
        for name in expected.keys() - DEPENDS_ON_TIME:
            assert name in found, f"{place}/{name} is missing"
            assert_includes(found[name], expected[name], f"{place}/{name}")
    elif isinstance(expected, list):
        assert len(found) == len(expected), place
        for position, (found_item, expected_item) in enumerate(zip(found, expected, strict=True)):
            assert_includes(found_item, expected_item, f"{place}/{position}")
    else:
        assert found == expected, place


def assert_directory_is_whole(data: Path, release: str, truth: dict[str, Any]) -> None:
    """Start a server. It must respond as the release did, take a write, and leave nothing to upgrade."""
    with LaunchedServer(*server_options(data, release), cwd=ROOT) as server:

        def is_rebuilt() -> bool:
            indexes = ask(server.url, "GET", f"{SHOP}/stats")["Indexes"]
            return not any(index["Name"].startswith(REPLACEMENT_PREFIX) for index in indexes)

        wait_until(is_rebuilt)
        assert_includes(observe(server.url, release), truth)
        ask(server.url, "PUT", f"{SHOP}/docs?id=new/1", {})
        assert server.stop() == 0
    assert checked(data)["steps"] == []
    run("check", data)


def assert_has_documents(db: pynori.Database, documents: dict[str, Any]) -> None:
    assert {document.id for document in db.scan()} == documents.keys()
    for id, document in documents.items():
        assert_includes(json.loads(db.get_json(id)), document, id)


def assert_folder_is_whole(folder: Path, release: str, truth: dict[str, Any]) -> None:
    """Finish the upgrade. The folder must have all documents, answer as the release's server did, and take a write."""
    run("upgrade", folder)
    assert checked(folder)["steps"] == []
    with pynori.open(folder, create=False) as db:
        assert_has_documents(db, DOCUMENTS)
        for query in QUERIES if has_features_of("0.1.0", release) else QUERIES[:1]:
            results = [result.id or dict(result) for result in db.query(query)]
            assert_includes(results, truth[query], query)
        db.put("new/1", {})
    run("check", folder)
