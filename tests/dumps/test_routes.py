"""Imports and exports over HTTP: the options, what is left out, deletions, old versions and bad files."""

import base64
import gzip
import io
import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import requests
from ravendb import DatabaseSmugglerExportOptions, DatabaseSmugglerImportOptions, DocumentStore

from pynori.backup.files import MAGIC
from pynori.documents.uploads import Upload
from pynori.dumps.reader import check_dump
from pynori.errors import InvalidArgument
from pynori.runtime.files.zstd import zstd
from tests.dumps.every_kind import conflict, counters, everything, moment, put
from tests.dumps.remote import document, dump_of
from tests.waiting import wait_until

KEY = base64.b64encode(bytes(range(32))).decode()
WITH_DELETIONS = "Documents,Attachments,RevisionDocuments,CounterGroups,Tombstones,CompareExchangeTombstones"


@pytest.mark.parametrize(
    "options", [{}, {"CompressionAlgorithm": "Gzip", "EncryptionKey": KEY, "TransformScript": ";"}]
)
def test_every_kind_comes_back(filled, new, options) -> None:
    """With all times, also of documents that carry something. A second import adds nothing."""
    copy, dump, wanted = new(), filled.export(**options), everything(filled)
    assert filled.export_result()["LeftOut"] == []
    for _ in range(2):
        assert copy.load(dump, **options)["LeftOut"] == []
        assert everything(copy) == wanted
        assert copy.documents() == filled.documents()


@pytest.mark.parametrize("is_on_export", [True, False])
def test_filters(filled, new, is_on_export: bool) -> None:
    """Collections, types and scripts work on either side, and what a skipped document carries stays behind."""

    def copied(**options):
        copy = new()
        result = copy.load(filled.export(**options)) if is_on_export else copy.load(filled.export(), **options)
        assert result["LeftOut"] == []
        return copy

    people = copied(Collections=["PEOPLE"], OperateOnTypes="Documents, Revisions, Counters, TimeSeries, Conflicts")
    found = people.content()
    assert set(found["documents"]) == {"people/1", "people/2"} and found["counters"] == {"people/2": {"visits": 3}}
    assert not (found["attachments"] or found["identities"] or found["conflicts"] or people.record()["Indexes"])
    script = "if (this.size === 0) throw 'skip'; this.was = id(this); delete this['@metadata']['@id']"
    changed = copied(TransformScript=script, OperateOnDatabaseRecordTypes="Expiration")
    found, record = changed.content(), changed.record()
    assert "Things/3" not in found["documents"] and list(found["timeSeries"]) == ["Things/4 :: INC:Votes"]
    assert all(each["was"] == id for id, each in found["documents"].items()) and len(found["attachments"]) == 5
    assert record["Expiration"] and not record["Revisions"]


def test_a_skipped_document_leaves_a_stored_one_of_its_id_alone(filled, new) -> None:
    """The counters and time series of the dump stay out too."""
    copy = new()
    copy.load(filled.export(OperateOnTypes="Documents"))
    copy.load(filled.export(), TransformScript="throw 'skip'", OperateOnTypes="Documents, Counters, TimeSeries")
    assert not copy.content()["counters"] and not copy.content()["timeSeries"]


def test_expired_archived_and_artificial_documents(new) -> None:
    """Each has its switch, and an archived one stays archived."""
    db, other = new(), new()
    marks = {"old": {"@expires": moment(0)}, "cold": {"@flags": "Archived", "@archived": True}, "plain": {},
             "made": {"@flags": "Artificial, FromIndex"}}  # fmt: skip
    dump = dump_of(Docs=[document(id, metadata=each) for id, each in marks.items()])
    assert db.load(dump, IncludeExpired=False, IncludeArchived=False)["Documents"]["SkippedCount"] == 3
    db.load(dump, IncludeArtificial=True, OperateOnTypes="Documents")
    assert set(db.documents()) == set(marks) and db.documents()["cold"]["@metadata"]["@flags"] == "Archived"
    other.load(db.export(IncludeExpired=False, IncludeArchived=False))
    assert set(other.documents()) == {"plain", "made"}


def test_refused_items_are_listed(new) -> None:
    """Their neighbours are stored, and ranges and identities never go back."""
    db = new()
    db.batch(put("n/7", "Others"), put("Raven/Hilo/n", "@hilo", Max=99))
    db.call("POST", "identity/seed?name=n&value=50")
    lost = {"@attachments": [{"Name": "lost", "Hash": KEY, "Size": 5}]}
    odd = [document("x" * 600), {"a": 1}, document("half", text="\ud800"), document("Raven/Hilo/n", "@hilo", Max=1)]
    result = db.load(dump_of(
        DatabaseRecord={"PeriodicBackups": [{"LocalSettings": {"FolderPath": "/b"}}], "Settings": [{"DataDir": "/d"}],
                        "Revisions": 5, "SnowflakeEtls": [{}], "ExternalReplications": [{"Name": "out", "TaskId": 9}]},
        Docs=[*odd, document("bare", metadata=lost), *(document(f"n/{number}") for number in range(20))],
        CounterGroups=[{"DocId": "nobody", "Values": {"@vals": {"a": [1, 1]}}}],
        Identities=[{"Key": "n|", "Value": "3"}], Novelties=[{"Name": "new"}],
    ))  # fmt: skip
    named = [
        "PeriodicBackups",
        "DataDir",
        "Revisions",
        "Snowflake",
        "xx",
        "@id",
        "half",
        "lost",
        "n/7",
        "nobody",
        "new",
    ]
    assert len(result["LeftOut"]) == len(named) and all(f"'{each}" in " ".join(result["LeftOut"]) for each in named)
    found, record = db.content(), db.record()
    assert len(found["documents"]) == 22 and found["documents"]["Raven/Hilo/n"]["Max"] == 99
    assert found["identities"] == {"n|": 50} and record["ExternalReplications"][0]["Disabled"]
    assert not record["PeriodicBackups"] and not record["Settings"]


def test_deletions(new) -> None:
    """They count only when they are asked for. A history gets no second deletion, and an id may change collection."""
    source, copy = new(), new()
    source.call("POST", "admin/revisions/config", json={"Collections": {"People": {}}})
    source.batch(put("gone", "People"), put("moved"), put("kept", "People"), put("has"), counters("has", a=1, b=2, c=3))
    for name in ("old", "replaced"):
        source.call("PUT", f"attachments?id=has&name={name}&contentType=A/b", data=name)
    source.call("PUT", "cmpxchg?key=k&index=0", json={"Object": 1})
    copy.load(source.export())
    source.call("DELETE", "docs?id=gone")
    copy.load(source.export(OperateOnTypes="Tombstones"))
    assert "gone" in copy.documents()
    copy.load(source.export(OperateOnTypes=WITH_DELETIONS), OperateOnTypes=WITH_DELETIONS)
    carried, values = source.export_result()["LeftOut"]
    assert "deletions of attachments" in carried and "deletions of compare-exchange values" in values
    assert "gone" not in copy.documents() and len(copy.revisions("gone")) == 2
    old, vector = Upload.of(b"old").content.hash, copy.revisions("kept")[0]["@metadata"]["@change-vector"]
    keys = {"moved": "Document", f"has|d|old|{old}|a/b": "Attachment", f"has|d|replaced|{old}|a/b": "Attachment",
            f"kept|{vector}": "Revision", "has|c": "Counter"}  # fmt: skip
    dump = dump_of(
        Docs=[document("moved", "Others"), document("last")],
        CompareExchangeTombstones=[{"Key": "k"}],
        Tombstones=[
            {"Key": key.replace("|", "\x1e"), "Type": kind, "Collection": "Things"} for key, kind in keys.items()
        ],
        CounterGroups=[{"DocId": "has", "Values": {"@vals": {"a": "deleted"}}}],
    )
    assert copy.load(dump, OperateOnTypes=WITH_DELETIONS)["LeftOut"] == []
    found = copy.content()
    assert found["documents"]["moved"]["@metadata"]["@collection"] == "Others" and not copy.revisions("kept")
    assert list(found["attachments"]) == ["has :: replaced"] and found["counters"] == {"has": {"b": 2}}
    assert not found["compareExchange"]


def test_a_document_in_conflict(new) -> None:
    """Its versions replace the present one. Dumps keep its counters, and JSON lines its attachments too."""
    db, by_dump, by_lines = new(), new(), new()
    db.batch(put("a"), counters("a", n=4))
    db.call("PUT", "attachments?id=a&name=file", data=b"bytes")
    db.load(dump_of(Conflicts=conflict("a", None, "one", "other")))
    by_dump.load(db.export())
    assert "attachment 'file' of 'a'" in db.export_result()["LeftOut"][0]
    assert not by_lines.call("POST", "import", data=db.call("GET", "export").content).json()["RejectedRows"]
    for copy in (by_dump, by_lines):
        assert copy.versions("a") == db.versions("a") and len(copy.versions("a")) == 3
        copy.batch(put("a"))
        assert copy.counters("a") == {"n": 4}
    assert by_lines.call("GET", "attachments?id=a&name=file").content == b"bytes"


def test_the_expiry_of_a_series_travels(new) -> None:
    """Also that of a series without entries: a later policy must not take expired entries for deleted ones."""
    db, copy = new(), new()
    note = {"@extension": "TimeSeriesExpiry", "Id": "a", "Name": "Heat", "Last": moment(9)}
    rollup = {"@extension": "TimeSeries", "Id": "a", "Name": "Heat@Day", "Entries": [[moment(0), [1.5] * 6, None]]}
    db.call("POST", "import", data="\n".join(map(json.dumps, (document("a"), note, rollup))))
    copy.load(db.export())
    assert list(map(json.loads, copy.call("GET", "export").text.splitlines()))[1:] == [note, rollup]


def test_old_versions(new) -> None:
    """Documents, revisions, attachments, indexes and identities of 3.5; counters of 4.1."""
    db, old = new(), {"Raven-Entity-Name": "Orders", "Last-Modified": "Thu, 02 Jan 2014 03:04:05 GMT", "@etag": "1"}
    metadata = [
        {"@id": "orders/1", "Raven-Clr-Type": "Order", **old}, {"@id": "Raven/Hilo/orders"},
        {"@id": "orders/1/revisions/1", "Raven-Document-Revision-Status": "Historical", **old},
        {"@id": "gone", "Raven-Delete-Marker": True}, {"@id": "Raven/Replication/Destinations"},
    ]  # fmt: skip
    index = {"Map": "from o in docs.Orders select new { o.n }", "Indexes": {"n": "Analyzed"}}
    dump = {
        "Indexes": [{"name": "ByN", "definition": index}, {"name": "Raven/DocumentsByEntityName", "definition": {}}],
        "Docs": [{"n": number, "@metadata": each} for number, each in enumerate(metadata)],
        "Attachments": [{"Key": "a.txt", "Data": "aGk=", "Metadata": {}}], "Transformers": [{"name": "Short"}],
        "Identities": [{"Key": "orders/", "Value": 4}, {"Key": "Raven/Etag", "Value": 2}],
    }  # fmt: skip
    result = db.load(gzip.compress(json.dumps(dump, indent=2).encode("utf-8-sig")))
    assert [each.split("'")[1] for each in result["LeftOut"]] == ["Raven/Replication/Destinations", "Short"]
    found = db.content()
    assert found["documents"]["orders/1"]["@metadata"] == {
        "@collection": "Orders", "Raven-Clr-Type": "Order", "@flags": "HasRevisions",
        "@last-modified": "2014-01-02T03:04:05.0000000Z",
    }  # fmt: skip
    assert set(found["documents"]) == {"orders/1", "Raven/Hilo/orders", "files/a.txt"}
    assert list(found["attachments"]) == ["files/a.txt :: a.txt"] and found["identities"] == {"orders|": 4}
    assert (
        db.revisions("orders/1")[0]["n"] == 2 and db.record()["Indexes"]["ByN"]["Fields"]["n"]["Indexing"] == "Search"
    )
    for _ in range(2):
        db.load(dump_of(Counters=[{"DocId": "orders/1", "Name": "n", "Value": 1}] * 3))
        assert db.counters("orders/1") == {"n": 3}


def test_bad_files_and_options_name_their_cause(filled, new) -> None:
    """The answer arrives also when most of the file is unread."""
    db, packed, sealed = new(), filled.export(), filled.export(EncryptionKey=KEY)
    plain = zstd.decompress(packed)
    for dump, options, cause in (
        (b"", {}, "is empty"),
        (packed[:-9], {}, "truncated"),
        (plain[:600_000], {}, "truncated"),
        (plain[:600_000] + b"??" + plain[600_002:], {}, "does not match its hash"),
        (dump_of() * 2, {}, "follow its end"),
        (plain.replace(b'"size":2', b'"size"?2'), {}, "not valid JSON"),
        (b"a,b\n1,2\n", {}, "not a RavenDB dump"),
        (b"PK\x03\x04", {}, "snapshot"),
        (b"%PDF-", {}, "PDF"),
        (MAGIC, {}, "pynori restore"),
        (random.Random(1).randbytes(9_000_000), {}, "encrypted"),
        (sealed, {}, "no key was given"),
        (sealed[:-99], {"EncryptionKey": KEY}, "truncated"),
        (sealed[:30], {"EncryptionKey": KEY}, "truncated"),
        (sealed, {"EncryptionKey": "A" * 43 + "="}, "another key"),
        (packed, {"OperateOnTypes": "Docs"}, "item type 'Docs'"),
        (packed, {"Collections": "A"}, "Collections"),
    ):
        assert cause in db.load(dump, 400, **options)["Message"]
    assert not db.record()["Indexes"]
    for script, cause in (("throw new Error('no')", "failed on"), ("put('a', {})", "cannot write"), ("(", "Syntax")):
        assert cause in db.load(packed, 500, TransformScript=script)["Message"]
        assert cause in filled.call("POST", "smuggler/export", 500, json={"TransformScript": script}).text


def test_csv_as_people_save_it(new) -> None:
    """Options, paths, and rows that are wrong."""
    db, text = new(), "@id;a.b;zip\r\n# note\r\n1;1.50;007\r\n2;short\r\n"
    form = {"csvImportOptions": (None, '{"Delimiter":";","AllowComments":true}'), "file": ("f", text.encode("utf-16"))}
    result = db.call("POST", "smuggler/import/csv?collection=rows", files=form).json()
    assert result["LeftOut"] == ["line 4: it has 2 values, but the header has 3"]
    assert db.documents()["1"] | {"@metadata": 0} == {"a": {"b": "number 1.50"}, "zip": "007", "@metadata": 0}
    assert "twice" in db.call("POST", "smuggler/import/csv?collection=rows", 400, data=b"a,a.b\n1,2").text


@pytest.mark.parametrize("verb", ["export", "import"])
def test_progress_and_kill(new, verb: str) -> None:
    """A slow one reports its counts, and ends when it is told to."""
    db, dump, slow = new(), dump_of(Docs=[document(f"n/{n}") for n in range(6_000)]), '{"MaxReadOpsPerSecond":1}'
    db.load(dump)
    base = f"{db.url}/databases/{db.name}"
    body = {"data": slow} if verb == "export" else {"files": {"importOptions": (None, slow), "file": ("f", dump)}}
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(requests.post, f"{base}/smuggler/{verb}?operationId=77", **body)
        while not (
            (state := db.http.get(f"{base}/operations/state?id=77")).ok
            and state.json()["Progress"] and state.json()["Progress"]["Documents"]["ReadCount"]
        ):  # fmt: skip
            assert not running.done()
        db.call("POST", "operations/kill?id=77")
    assert db.get("operations/state", id=77)["Status"] == "Canceled"


def test_the_official_python_client(filled, new, tmp_path) -> None:
    """From one database into another, and a folder of backups file by file."""
    copy = new()
    with DocumentStore(filled.url, filled.name) as store:
        store.initialize()
        target = store.smuggler.for_database(copy.name)
        result = store.smuggler.export_to_database(DatabaseSmugglerExportOptions(), target).wait_for_completion()
        assert copy.content() == filled.content() and result.documents.attachments.read_count == 5
        assert result.database_record.revisions_configuration_updated
        (tmp_path / "2020-01-01-00-00.ravendb-full-backup").write_bytes(dump_of(Docs=[document("a"), document("b")]))
        (tmp_path / "2020-01-02-00-00.ravendb-incremental-backup").write_bytes(dump_of(Tombstones=[{"Key": "a"}]))
        target.import_incremental(DatabaseSmugglerImportOptions(), str(tmp_path))
    assert copy.documents().keys() - filled.documents().keys() == {"b"}


def test_an_export_ends_when_its_client_has_gone(filled) -> None:
    """It would keep its snapshot."""
    slow = {"MaxReadOpsPerSecond": 1, "OperateOnTypes": "TimeSeries"}
    with pytest.raises(requests.ReadTimeout):
        filled.call("POST", "smuggler/export?operationId=999", json=slow, timeout=(None, 0.1))
    wait_until(
        lambda: "Canceled" in filled.http.get(f"{filled.url}/databases/{filled.name}/operations/state?id=999").text
    )


def test_what_is_imported_is_replicated(filled, new) -> None:
    """With its times, revisions and conflicts. The task and its connection string come in a dump too."""
    db, replica = new(), new()
    string = {"Database": replica.name, "TopologyDiscoveryUrls": [replica.url]}
    record = {"RavenConnectionStrings": {"to": string}, "ExternalReplications": [{"ConnectionStringName": "to"}]}
    db.load(dump_of(DatabaseRecord=record))
    db.call(
        "POST",
        f"admin/tasks/state?key={db.record()['ExternalReplications'][0]['TaskId']}&type=Replication&disable=false",
    )
    db.load(filled.export())
    db.batch(put("last"))
    wait_until(lambda: "last" in replica.documents())
    found, wanted = replica.content(), db.content()
    assert {kind for kind in wanted if found[kind] != wanted[kind]} == {"identities", "compareExchange"}
    assert replica.revisions("people/1") == db.revisions("people/1")


def test_a_check_finds_a_damaged_segment(filled) -> None:
    """A dry run must not call a file whole that an import refuses."""
    dump = bytearray(zstd.decompress(filled.export(OperateOnTypes="TimeSeries")))
    assert check_dump(io.BytesIO(dump))["TimeSeries"]
    _, segment = json.JSONDecoder().raw_decode(dump.decode("latin-1"), dump.index(b"[") + 1)
    dump[segment + 8] ^= 1  # the number of its entries
    with pytest.raises(InvalidArgument, match="a segment of a time series cannot be read"):
        check_dump(io.BytesIO(dump))
