"""A dump replaces no document whose key differs only in case, except for the clients of RavenDB."""

import io
import json

import pytest

import pynori
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.embed.dumps import import_into_folder
from pynori.errors import Conflict


def import_ids(folder, ids, **options):
    """Import documents over a stored `links/aB`."""
    with pynori.open(folder) as db:
        db.put("links/aB", {"from": "stored"})
    documents = [{"from": "dump", "@metadata": {"@id": id, "@collection": "Links"}} for id in ids]
    dump = io.BytesIO(json.dumps({"BuildVersion": 72000, "Docs": documents}, separators=(",", ":")).encode())
    import_into_folder(folder, dump, DumpOptions.from_json(json.dumps(options).encode()), DumpResult())


def origins(folder):
    with pynori.open(folder) as db:
        return [document["from"] for document in db.scan()]


def test_replace_is_refused_before_anything_is_written(tmp_path):
    with pytest.raises(Conflict, match="only in case"):
        import_ids(tmp_path / "db", ["links/1", "links/AB"], Replace=True)
    assert origins(tmp_path / "db") == ["stored"]


@pytest.mark.parametrize("types", ["Documents", "Documents,Tombstones"])
def test_a_dump_that_is_too_large_to_compare_leaves_the_document_out(tmp_path, monkeypatch, types):
    monkeypatch.setattr(pynori.limits, "IMPORT_SPOOL_SIZE_BYTES_MAX", 10)
    import_ids(tmp_path / "db", ["links/1", "links/AB"], Replace=True, OperateOnTypes=types)
    assert origins(tmp_path / "db") == ["dump", "stored"]


@pytest.mark.parametrize(("id", "options"), [("Links/aB", {"Replace": True}), ("links/AB", {})])
def test_case_counts_neither_in_the_prefix_nor_for_a_client_of_ravendb(tmp_path, id, options):
    import_ids(tmp_path / "db", [id], **options)
    assert origins(tmp_path / "db") == ["dump"]


@pytest.mark.parametrize("replaces", [False, True])
def test_a_dump_gives_no_key_a_second_document(tmp_path, replaces):
    with pytest.raises(Conflict, match="'aB' for the stored 'links/aB'"):
        import_ids(tmp_path / "db", ["links/1", "aB"], Replace=replaces)
    assert origins(tmp_path / "db") == ["stored"]


def test_a_dump_that_has_a_pair_brings_both_documents(tmp_path):
    import_ids(tmp_path / "db", ["aB", "links/aB"], Replace=True)
    assert origins(tmp_path / "db") == ["dump", "dump"]
