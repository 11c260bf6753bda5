"""Import over HTTP: preview, counts, second requests, wrong requests, and uploads that never end."""

import asyncio
import gzip
import threading
from pathlib import Path

import pytest

from pynori import limits
from pynori.server.base.operations import Operation

IMPORT = "/databases/db/import?collection=Rows"


async def count(api) -> int:
    return (await api.json("GET", "/databases/db/collections/stats"))["Collections"].get("Rows", 0)


def test_preview_import_and_mended_file(open_api, run) -> None:
    """A dry run stores nothing, an import lists its rejected rows, and the mended file doubles nothing."""

    async def main() -> None:
        async with open_api() as api:
            table = b"n;zip\n1;01067\n2\n3\n4;10115\n"
            found = await api.json("POST", IMPORT + "&dry-run", gzip.compress(table))
            assert found["File"]["Columns"] == {"n": "number", "zip": "text"} and await count(api) == 0
            assert [row["Document"]["zip"] for row in found["Rows"]] == ["01067", "10115"]
            done = await api.json("POST", IMPORT + "&name=a.csv", table)
            assert done["Stored"] == 2 and [entry["row"] for entry in done["RejectedRows"]] == ["2", "3"]
            done = await api.json("POST", IMPORT + "&name=a.csv", table.replace(b"2\n3", b"2;3"))
            assert (done["Stored"], done["RejectedRows"], await count(api)) == (3, [], 3)
            workbook = (Path(__file__).parents[1] / "importer/saved/libreoffice.xlsx").read_bytes()
            await api.json("PUT", "/databases/db/docs?id=rows/2", {"@metadata": {"@collection": "Others"}}, 201)
            assert "another collection" in (await api.json("POST", IMPORT + "&id-field=id", workbook, 400))["Message"]
            done = await api.json("POST", IMPORT + "&id-field=id&replace", workbook)
            assert done["Stored"] == 2 and "Others" in done["RejectedRows"][0]["reason"]

    run(main())


def test_progress_is_told_on_the_event_loop(open_api, run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Setting it notifies the clients that watch operations, whose connections belong to the loop."""
    threads = set()
    monkeypatch.setattr(Operation, "progress", Operation.progress.setter(lambda *_: threads.add(threading.get_ident())))

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", IMPORT, b"n,name\n1,Ada\n")

    run(main())
    assert threads == {threading.get_ident()}


def test_wrong_requests_say_why(open_api, run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each gets 400, and stores nothing."""
    monkeypatch.setattr(limits, "IMPORT_SPOOL_SIZE_BYTES_MAX", 100)

    async def main() -> None:
        async with open_api() as api:
            for query, body, fields, words in (
                ("&dryrun", b"{}", {}, "option 'dryrun'"),
                ("&decimal=x", b"{}", {}, "--decimal"),
                ("", b"--x", {"content_type": "multipart/form-data"}, "not a form"),
                ("", b"a\n" * 100, {}, "IMPORT_SPOOL_SIZE_BYTES_MAX"),
                ("", b'[{"n":1},{', {}, "line 1"),
            ):
                assert words in (await api.json("POST", IMPORT + query, body, 400, **fields))["Message"]
            assert await count(api) == 0

    run(main())


@pytest.mark.parametrize("ending", ["kill", "disconnect", "stop"])
def test_an_upload_that_never_ends(open_api, run, monkeypatch: pytest.MonkeyPatch, ending: str) -> None:
    """It stores nothing, keeps a twin out, can be ended, and does not hinder the next request."""
    monkeypatch.setattr(limits, "IMPORT_SAMPLE_SIZE_BYTES", 100)
    monkeypatch.setattr(limits, "IMPORT_SEGMENT_ROWS", 100)
    lines = b"".join(b'{"n":%d,"v":"%b"}\n' % (n, b"x" * 300) for n in range(1_000))

    async def main() -> None:
        async with open_api() as api:
            _, writer = await asyncio.open_connection("127.0.0.1", int(api.server.url.rpartition(":")[2]))
            head = (
                f"POST {IMPORT}&operation-id=7 HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(lines) + 1}\r\n\r\n"
            )
            writer.write(head.encode() + lines)
            while b"Checking" not in (await api.call("GET", "/databases/db/operations/state?id=7")).body:
                await asyncio.sleep(0.01)
            assert await count(api) == 0
            assert "is importing the same file" in (await api.json("POST", IMPORT, lines[:1_000], 400))["Message"]
            if ending == "kill":
                await api.call("POST", "/databases/db/operations/kill?id=7")
            elif ending == "disconnect":
                writer.close()
            if ending != "stop":
                while (await api.json("GET", "/databases/db/operations/state?id=7"))["Status"] == "InProgress":
                    await asyncio.sleep(0.01)
                assert (await api.json("POST", IMPORT, lines))["Stored"] == await count(api) == 1_000
        writer.close()

    run(main())
