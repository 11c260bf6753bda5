"""Attachments over HTTP: contents at the edges of chunks, batches, bulk inserts, ranges, refusals, and the sweeper."""

from __future__ import annotations

import gzip
import json
import random
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any
from urllib.parse import quote

import pytest

from pynori import limits
from pynori.documents.attachments import find_attachment
from pynori.documents.contents import CHUNK_SIZE_BYTES, UNUSED, USED
from pynori.documents.extension_check import check_attachments
from pynori.documents.kinds import Kind, note_command
from pynori.http.core.body import BodyStream
from pynori.http.core.multipart import Parts

DB = "/databases/db"
FILE = f"{DB}/attachments?id=a&name="
MULTIPART = 'multipart/mixed; boundary="cut"'
LARGE = random.Random(1).randbytes(5 * CHUNK_SIZE_BYTES + 7)


@pytest.fixture
def shelf(run, open_api) -> Callable[..., None]:
    """Runs steps against the documents `a` and `b`. Afterwards no invariant is broken, and nothing stays behind."""

    async def main(steps: Callable[[Any], Awaitable[None]]) -> None:
        async with open_api() as api:
            api.database = api.server.databases.find("db").database
            await batch(api, *({"Type": "PUT", "Id": id, "Document": {}} for id in "ab"))
            await steps(api)
            assert problems(api) == []
            await batch(api, *({"Type": "DELETE", "Id": id} for id in "abc"))
            await api.database.contents.sweep()
            assert (problems(api), chunks(api), await counts(api)) == ([], 0, (0, 0))

    return lambda steps: run(main(steps))


def problems(api: Any) -> list[str]:
    with closing(api.database.snapshot()) as snapshot:
        return list(check_attachments(snapshot))


def chunks(api: Any) -> int:
    with closing(api.database.snapshot()) as snapshot:
        return int(snapshot.extension_counts(Kind.CONTENT)[0])


async def counts(api: Any) -> tuple[int, int]:
    found = await api.json("GET", f"{DB}/stats")
    return found["CountOfAttachments"], found["CountOfUniqueAttachments"]


async def batch(api: Any, *commands: Any, status: int = 201) -> Any:
    return await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, status)


async def metadata(api: Any, id: str) -> Any:
    return (await api.json("GET", f"{DB}/docs?id={id}"))["Results"][0]["@metadata"]


async def names(api: Any, id: str) -> list[str]:
    return [each["Name"] for each in (await metadata(api, id)).get("@attachments", ())]


def in_parts(*parts: bytes) -> bytes:
    return b"".join(b"--cut\r\nCommand-Type: AttachmentStream\r\n\r\n%b\r\n" % each for each in parts) + b"--cut--\r\n"


def test_contents_come_back_and_are_stored_once(shelf) -> None:
    """At each edge of a chunk; the metadata lists them with the hash that clients know, also after a put."""

    async def steps(api: Any) -> None:
        for size in (0, 1, CHUNK_SIZE_BYTES, CHUNK_SIZE_BYTES + 1, 2 * CHUNK_SIZE_BYTES, len(LARGE)):
            put = await api.json("PUT", FILE + "File", LARGE[:size], 201)
            got = await api.call("GET", FILE + "fILE", accept_encoding="gzip")
            assert (got.body == LARGE[:size], got.fields["etag"]) == (True, f'"{put["ChangeVector"]}"')
        await api.json("PUT", f"{DB}/attachments?id=b&name=same", LARGE, 201)
        await api.database.contents.sweep()
        assert (await counts(api), chunks(api)) == ((2, 1), 6)
        await api.json("PUT", FILE + "file&contentType=a/b", b"\1\2\3", 201)
        await api.json("PUT", f"{DB}/docs?id=a", {"@metadata": {"@attachments": []}}, 201)
        listed = {
            "Name": "file",
            "Hash": "EcDnm3HDl2zNDALRMQ4lFsCO3J2Lb1fM1oDWOk2Octo=",
            "ContentType": "a/b",
            "Size": 3,
        }
        assert (await metadata(api, "a"))["@attachments"] == [listed]

    shelf(steps)


@pytest.mark.parametrize(
    ("name", "file_name"),
    [("a-Z_0.~", "a-Z_0.~"), ("folder/b.png", "b.png"), ("folder/", ""), ('é "%b\n', "%C3%A9%20%22%25b%0A")],
)
def test_a_download_describes_its_file(shelf, name: str, file_name: str) -> None:
    async def steps(api: Any) -> None:
        target = FILE + quote(name)
        stored = await api.json("PUT", target, b"abc", 201)
        fields = (await api.call("GET", target)).fields
        assert fields["content-disposition"] == f"attachment; filename=\"{file_name}\"; filename*=UTF-8''{file_name}"
        assert (fields["attachment-hash"], fields["attachment-size"]) == (stored["Hash"], "3")
        assert (fields["x-content-type-options"], fields["content-security-policy"]) == ("nosniff", "sandbox")

    shelf(steps)


def test_a_download_finds_only_a_live_attachment_of_that_id_and_name(shelf) -> None:
    async def steps(api: Any) -> None:
        longest = "Ä" * (limits.NAME_SIZE_BYTES_MAX // 2)
        await api.json("PUT", FILE + quote(longest) + "&contentType=text/plain", b"abc", 201)
        await api.json("PUT", FILE + "gone", b"abc", 201)
        await api.json("DELETE", FILE + "gone", status=204)
        found = await api.call("GET", f"{DB}/attachments?id=A&name={quote(longest.lower())}")
        assert (found.body, found.fields["content-type"]) == (b"abc", "text/plain")
        assert quote(longest) in found.fields["content-disposition"]
        others = [("a", "gone"), ("a", "Ä"), ("a", longest + "x"), ("b", longest), ("a\0", longest), ("a" * 600, "x")]
        for id, name in others:
            await api.json("GET", f"{DB}/attachments?id={quote(id)}&name={quote(name)}", status=404)

    shelf(steps)


def test_ranges_and_conditions(shelf) -> None:
    """One range is obeyed, across chunks too; what is none gives everything. A user's text makes no header field."""

    async def steps(api: Any) -> None:
        target = FILE + "x%0D%0AEvil:%201"
        vector = (await api.json("PUT", target + "&contentType=a%0D%0AEvil:%201", LARGE, 201))["ChangeVector"]
        edge = CHUNK_SIZE_BYTES
        for asked, status, body in (
            (f"{edge - 1}-{edge}", 206, LARGE[edge - 1 : edge + 1]), ("-9", 206, LARGE[-9:]), ("3-", 206, LARGE[3:]),
            ("2-99999999", 206, LARGE[2:]), (f"{len(LARGE)}-", 416, b""), ("5-2", 200, LARGE), ("0-1,4-5", 200, LARGE),
        ):  # fmt: skip
            got = await api.call("GET", target, range=f"bytes={asked}")
            assert (got.status, got.body == body, "evil" in got.fields) == (status, True, False), asked
        assert (await api.call("GET", target, range="bytes=0-1", if_range='"other"')).status == 200
        assert (await api.call("GET", target, if_none_match=vector)).status == 304
        head = await api.door.send(f"HEAD {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        assert head.endswith(b"Content-Length: %d\r\n\r\n" % len(LARGE))
        await api.json("PUT", target, b"", 409, if_match='""')
        await api.json("DELETE", target, None, 409, if_match="other")
        await api.json("DELETE", target, None, 204, if_match=vector)
        await api.json("GET", target, None, 404)

    shelf(steps)


def test_a_batch_is_stored_whole_or_not_at_all(shelf) -> None:
    """A body that breaks off, has too few or too many parts, or fails in its last command leaves nothing."""

    async def steps(api: Any) -> None:
        commands = [{"Type": "PUT", "Id": "c", "Document": {}}]
        commands += [{"Type": "AttachmentPUT", "Id": "c", "Name": name} for name in ("small", "large")]
        good = json.dumps({"Commands": commands}).encode()
        failing = json.dumps({"Commands": [*commands, {"Type": "DELETE", "Id": "a", "ChangeVector": "x"}]}).encode()
        for body, status, words in (
            (in_parts(good, b"x", LARGE)[:-100], 400, "'large' of document 'c'"), (in_parts(good), 400, "'small'"),
            (in_parts(good, b"", b"", b""), 400, "more parts"), (in_parts(failing, b"x", LARGE), 409, "Document a"),
        ):  # fmt: skip
            assert words in (await api.json("POST", f"{DB}/bulk_docs", body, status, content_type=MULTIPART))["Message"]
            await api.database.contents.sweep()
            assert (api.database.get("c"), chunks(api)) == (None, 0)
        assert "must be multipart" in (await batch(api, *commands, status=400))["Message"]
        saved = await api.json("POST", f"{DB}/bulk_docs", in_parts(good, b"x", LARGE), 201, content_type=MULTIPART)
        assert saved["Results"][-1]["DocumentChangeVector"] == api.database.get("c").change_vector
        many = {"Attachments": [{"DocumentId": "c", "Name": name} for name in ("large", "none", "small")]}
        listing = (await api.call("POST", f"{DB}/attachments/bulk", many)).body.removesuffix(LARGE + b"x")
        assert [each["Size"] for each in json.loads(listing)["AttachmentsMetadata"]] == [len(LARGE), 1]
        await api.json("DELETE", f"{DB}/attachments/bulk", many)
        assert await names(api, "c") == []

    shelf(steps)


@pytest.mark.parametrize("last_size", [0, 1, CHUNK_SIZE_BYTES + 1, limits.LOOP_BODY_SIZE_BYTES_MAX])
def test_several_attachments_follow_their_listing_whether_streamed_or_not(shelf, last_size: int) -> None:
    contents = {"empty": b"", "text": "zażółć".encode() * 900, "last": random.Random(2).randbytes(last_size)}

    async def steps(api: Any) -> None:
        for name, content in contents.items():
            await api.json("PUT", FILE + name, content, 201)
        asked = ["text", "missing", "empty", "last", "text"]
        named = {"Attachments": [{"DocumentId": "a", "Name": name} for name in asked]}
        response = await api.call("POST", f"{DB}/attachments/bulk", named, accept_encoding="gzip")
        found = [name for name in asked if name in contents]
        expected = b"".join(contents[name] for name in found)
        assert response.body.endswith(expected)
        listing = json.loads(response.body.removesuffix(expected))
        assert [attachment["Name"] for attachment in listing["AttachmentsMetadata"]] == found

    shelf(steps)


@pytest.mark.parametrize("step", [1, 2, 7, 1000])
def test_parts_however_they_arrive(run, step: int) -> None:
    """What only looks like the beginning of a boundary is content."""

    async def main() -> None:
        sent = [b"", b"\r\n--cu\r\n", b"x--cut\r\n\r\n"]
        packed = b"preamble\r\n--cut\r\nContent-Encoding: gzip\r\n\r\n%b\r\n" % gzip.compress(b"packed")
        body, stream = packed + in_parts(*sent), BodyStream(False, lambda: None)
        for offset in range(0, len(body), step):
            stream.push(body[offset : offset + step])
        stream.end()
        parts, found = Parts(stream, MULTIPART.encode()), []
        while await parts.next():
            found.append(b"".join([piece async for piece in parts.pieces()]))
        assert found == [b"packed", *sent]

    run(main())


def test_copy_move_and_patch(shelf) -> None:
    """They name the same content again, and say what is missing or in the way."""

    def command(kind: str, name: str, to_id: str, to_name: str) -> dict[str, str]:
        return {
            "Type": f"Attachment{kind}",
            "Id": "a",
            "Name": name,
            "DestinationId": to_id,
            "DestinationName": to_name,
        }

    async def steps(api: Any) -> None:
        await api.json("PUT", FILE + "one", b"1", 201)
        moved = (await batch(api, command("COPY", "one", "b", "copy"), command("MOVE", "one", "A", "two")))["Results"][
            1
        ]
        assert moved["DestinationDocumentChangeVector"] == api.database.get("a").change_vector
        assert (await names(api, "a"), await names(api, "b"), await counts(api)) == (["two"], ["copy"], (2, 1))
        await batch(api, command("MOVE", "two", "b", "COPY"), status=409)
        assert "AttachmentDoesNotExist" in (await batch(api, command("COPY", "one", "b", "x"), status=500))["Type"]
        assert "DocumentDoesNotExist" in (await batch(api, command("COPY", "two", "c", "x"), status=500))["Type"]
        script = "this.r = ['copy', 'no'].map(n => attachments(this, n).copyFrom('b', n));"
        script += "attachments('a', 'two').delete()"
        patched = (await api.json("PATCH", f"{DB}/docs?id=a", {"Patch": {"Script": script}}))["ModifiedDocument"]
        assert (patched["r"], await names(api, "a")) == ([True, False], ["copy"])
        assert patched["@metadata"] == await metadata(api, "a")

    shelf(steps)


@pytest.mark.parametrize("step", [1, 9, 70_000])
def test_bulk_insert(shelf, step: int) -> None:
    """Raw bytes between commands are found however the body is cut, also when a document holds the command's name."""
    content = {1: b'}]"AttachmentPUT"', 9: b""}.get(step, LARGE)

    async def steps(api: Any) -> None:
        body = b'[{"Type":"PUT","Id":"c","Document":{"x":{"y":"AttachmentPUT"}}},'
        body += b'{"Type":"AttachmentPUT","Id":"c","Name":"}","ContentLength":%d}%b,' % (len(content), content)
        body += b'{"Type":"Counters","Counters":{"DocumentId":"c",'
        body += b'"Operations":[{"Type":"Increment","CounterName":"n"}]}}]'
        pieces = [*(body[offset : offset + step] for offset in range(0, len(body), step)), b""]
        head = f"POST {DB}/bulk_insert?id=7 HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
        (answer,) = await api.door.ask(head + b"".join(b"%x\r\n%b\r\n" % (len(each), each) for each in pieces))
        assert answer.status == 201, answer
        assert (await api.call("GET", f"{DB}/attachments?id=c&name=%7D")).body == content
        result = (await api.json("GET", f"{DB}/operations/state?id=7"))["Result"]
        assert [result[f"{each}Processed"] for each in ("Documents", "Attachments", "Counters")] == [1, 1, 1]

    shelf(steps)


def test_a_download_outlives_its_attachment(shelf) -> None:
    """The sweeper leaves a content alone while a slow client reads it."""

    async def steps(api: Any) -> None:
        await api.json("PUT", FILE + "x", LARGE * 6, 201)
        reader, writer = await api.door.connect()
        writer.write(f"GET {FILE}x HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        await reader.readuntil(b"\r\n\r\n")
        await api.json("DELETE", FILE + "x", None, 204)
        await api.database.contents.sweep()
        assert await reader.read() == LARGE * 6
        writer.close()

    shelf(steps)


def test_refusals_name_their_cause(shelf, monkeypatch) -> None:
    """A missing document, a name that is none, and each limit."""

    async def steps(api: Any) -> None:
        monkeypatch.setattr(limits, "ATTACHMENT_SIZE_BYTES_MAX", 3)
        for target, body, status, words in (
            (f"{DB}/attachments?id=c&name=x", b"", 500, "'c'"), (FILE + "%20", b"", 400, "has no name"),
            (FILE + "n" * 513, b"", 400, "NAME_SIZE_BYTES_MAX"),
            (FILE + "x", b"1234", 413, "ATTACHMENT_SIZE_BYTES_MAX"),
        ):  # fmt: skip
            assert words in (await api.json("PUT", target, body, status))["Message"]
        lazy = await api.json("POST", f"{DB}/multi_get", {"Requests": [{"Url": f"{DB}/attachments"}]})
        assert "cannot contain" in lazy["Results"][0]["Result"]["Message"]

    shelf(steps)


def test_check_finds_wrong_counts_and_lost_contents(shelf) -> None:
    """Each is planted through the writer's notes. Storing the file again mends a lost content."""

    async def steps(api: Any) -> None:
        await api.json("PUT", FILE + "x", b"1", 201)
        with closing(api.database.snapshot()) as snapshot:
            digest, one = find_attachment(snapshot, "a", "x").content.digest, (1).to_bytes(8, "little")
        await api.database.extend(note_command(USED, digest, b""), note_command(UNUSED, digest, one))
        assert [each[:2] for each in problems(api)] == ["A2", "A3"]
        await api.database.contents.sweep()
        await api.database.extend(note_command(USED, digest, one))
        assert [each[:2] for each in problems(api)] == ["A1"]
        assert "is missing" in (await api.json("GET", FILE + "x", None, 500))["Message"]
        await api.json("PUT", FILE + "x", b"1", 201)

    shelf(steps)


def test_a_revision_keeps_its_attachment(run, open_api) -> None:
    """Its content stays when the document's attachment is deleted."""

    async def main() -> None:
        async with open_api() as api:
            api.database = api.server.databases.find("db").database
            await api.json("POST", f"{DB}/admin/revisions/config", {"Default": {"MinimumRevisionsToKeep": 2}})
            await api.json("PUT", f"{DB}/docs?id=a", {}, 201)
            await api.json("PUT", FILE + "x", LARGE, 201)
            revision = {"Type": "Revision", "ChangeVector": api.database.get("a").change_vector}
            await api.json("DELETE", FILE + "x", None, 204)
            await api.database.contents.sweep()
            assert ((await api.call("POST", FILE + "X", revision)).body == LARGE, problems(api)) == (True, [])
            await api.json("PUT", f"{DB}/docs?id=a", {"n": 1}, 201)
            await api.database.contents.sweep()
            assert ((await api.call("POST", FILE + "x", revision)).status, chunks(api), problems(api)) == (404, 0, [])

    run(main())


def test_an_attachment_of_a_revision_is_found_by_its_id_and_name_in_any_case(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", f"{DB}/admin/revisions/config", {"Default": {"MinimumRevisionsToKeep": 5}})
            await api.json("PUT", f"{DB}/docs?id=a", {}, 201)
            await api.json("PUT", FILE + "x", b"first", 201)
            await api.json("PUT", FILE + "Y", b"second", 201)
            document = api.server.databases.find("db").database.get("a")
            revision = {"Type": "Revision", "ChangeVector": document.change_vector}
            for query, content in (("id=a&name=x", b"first"), ("id=a&name=Y", b"second"), ("id=A&name=y", b"second")):
                assert (await api.call("POST", f"{DB}/attachments?{query}", revision)).body == content
            for query in ("id=a&name=z", "id=b&name=x"):
                assert (await api.call("POST", f"{DB}/attachments?{query}", revision)).status == 404

    run(main())


def test_the_sample_shop_has_pictures_and_revisions(run, open_api) -> None:
    """Each category and each employee has a picture, and an order has its version from before it was shipped."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", f"{DB}/studio/sample-data?operateOnTypes=Attachments,RevisionDocuments", None, 204)
            assert (await counts(api), await names(api, "employees/1-A")) == ((17, 17), ["photo.svg"])
            revisions = (await api.json("GET", f"{DB}/revisions?id=orders/1-A"))["Results"]
            assert [each["ShippedAt"] is None for each in revisions] == [False, True]

    run(main())
