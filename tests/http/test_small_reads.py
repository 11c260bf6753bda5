"""Small reads of documents and their extensions are served on the event loop, with the responses that threads give."""

import asyncio
import json
import random
from contextlib import closing
from datetime import datetime, timedelta

import msgspec

from pynori.documents.series.reads import Series
from pynori.limits import LOOP_EXTENSIONS_MAX, SERIES_CHUNK_ENTRIES

DB = "/databases/db"
READS = [
    "docs?id=#&counter=c1&counter=none", "docs?id=#&id=none&id=SMALL&counter=@all_counters&include=next",
    "docs?id=#&timeseries=Heat&metadataOnly=true", "docs?id=#&timeseriescount=@all_timeseries&countValue=2&counter=c0",
    "docs?id=#&revisionsBefore=2999-01-01", "docs?id=#&revisions=old", "docs?id=#&timeseries=Heat&from=wrong",
    "counters?docId=#", "counters?docId=#&counter=C1", "counters?docId=#&full=true", "timeseries/stats?docId=#",
    "timeseries?docId=#&name=heat", "timeseries?docId=#&name=Heat&start=1&pageSize=2&includeTags=true",
    "timeseries/ranges?docId=#&name=Heat&from=2020-01-01T00:01:00&to=", "revisions?id=#",
    "revisions?id=#&start=1&pageSize=1&metadataOnly=true", "attachments?id=#&name=File",
    "revisions?id=#&before=2999-01-01", "revisions?id=#&before=2001-01-01", "revisions?id=#&before=wrong",
    "revisions?id=#&start=3&pageSize=9", "revisions?id=#&start=999", "revisions?id=#&pageSize=0", "revisions?id=#%00",
    "revisions/bin", "revisions/bin?start=1&pageSize=1&metadataOnly=true",
]  # fmt: skip
TAGS = [None, "t", 'a "b"\n', "ü😀"]
VALUES = [0, -0.0, 1, 0.1, -2.5e-300, 1e16, 1e300, 2**53, "Infinity", "-Infinity"]


def entries(dice: random.Random, count: int) -> list[dict]:
    start = datetime(2020, 1, 1)
    return [
        {
            "Timestamp": (start + timedelta(milliseconds=40_001 * n)).isoformat(),
            "Values": dice.choices(VALUES, k=dice.randint(1, 3)),
            "Tag": dice.choice(TAGS),
        }
        for n in range(count)
    ]


async def fill(api, id: str, count: int) -> None:
    """A document with so many revisions, counters and entries."""
    document = {"next": "small", "pad": "x" * count * 300, "@metadata": {"@collection": "Rooms"}}
    old = (await api.json("PUT", f"{DB}/docs?id={id}", document, 201))["ChangeVector"]
    puts = [{"Type": "PUT", "Id": id, "Document": document | {"pad": n, "old": old}} for n in range(count)]
    await api.json("POST", f"{DB}/bulk_docs", {"Commands": puts}, 201)
    increments = [{"Type": "Increment", "CounterName": f"c{n}", "Delta": n} for n in range(count)]
    await api.json("POST", f"{DB}/counters", {"Documents": [{"DocumentId": id, "Operations": increments}]})
    appends = {"Name": "Heat", "Appends": entries(random.Random(count), count * 4)}
    await api.json("POST", f"{DB}/timeseries?docId={id}", appends, 204)
    await api.call("PUT", f"{DB}/attachments?id={id}&name=file&contentType=text/plain", b"ab" * count * 1_000)


def test_the_loop_and_threads_respond_alike(run, open_api, monkeypatch) -> None:
    async def read(api, id: str) -> list:
        found = []
        for target in (f"{DB}/{each.replace('#', id)}" for each in READS):
            answer = await api.call("GET", target)
            etag = answer.fields.get("etag")
            found.append((target, answer.status, answer.body, etag))
            if etag:
                assert (await api.call("GET", target, **{"If-None-Match": etag})).status == 304, target
        return found

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", f"{DB}/admin/revisions/config", {"Default": {}})
            await fill(api, "small", 3)
            await fill(api, "large", LOOP_EXTENSIONS_MAX + 1)
            for id in ("gone", "gone too"):
                commands = [{"Type": "PUT", "Id": id, "Document": {}}, {"Type": "DELETE", "Id": id}]
                await api.json("POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)
            loop, jobs = asyncio.get_running_loop(), []
            run_in_executor = loop.run_in_executor
            monkeypatch.setattr(loop, "run_in_executor", lambda *each: jobs.append(each) or run_in_executor(*each))
            cold = api.server.databases.find("db").database.cold_reads
            monkeypatch.setattr(api.door.listener, "note_disk_wait", lambda *_: None)
            at_once = [await read(api, "small"), await read(api, "none")]
            assert len(jobs) < len(READS) / 4
            at_once.append(await read(api, "large"))
            cold.are_likely = True
            assert at_once == [await read(api, id) for id in ("small", "none", "large")]
            assert {status for _, status, _, _ in at_once[0] + at_once[2]} == {200, 400}

    run(main())


def test_a_range_of_a_small_attachment_is_not_compressed(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await fill(api, "a", 10)
            asked = {"Range": "bytes=1-9000", "Accept-Encoding": "gzip"}
            answer = await api.call("GET", f"{DB}/attachments?id=a&name=file", **asked)
            assert (answer.status, answer.body) == (206, b"ba" * 4_500)

    run(main())


def test_entries_are_written_as_they_are_shown(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", {}, 201)
            appends = {"Name": "Heat", "Appends": entries(random.Random(1), 2 * SERIES_CHUNK_ENTRIES)}
            await api.json("POST", f"{DB}/timeseries?docId=a", appends, 204)
            with closing(api.server.databases.find("db").database.snapshot()) as snapshot:
                series = Series(snapshot, "a", "Heat")
                _, first, last = series.extent()
                for low, high in ((0, last), (first + 1, last - 1), (last, last), (last + 1, last + 2), (5, 4)):
                    shown = msgspec.json.encode([each for chunk in series.tagged(low, high) for each in chunk.shown()])
                    assert repr(json.loads(b"[%b]" % b",".join(series.written(low, high)))) == repr(json.loads(shown))

    run(main())


def test_a_pattern_that_passes_over_many_ids_finds_the_rest(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            batch = database.batch()
            for id in [f"a/{n:05}" for n in range(9_000)]:
                batch.put(id, b"{}", None)
            await database.submit(batch)
            for pattern, expected, is_streamed in (("0000?", 2, False), ("08999|00000", 2, True), ("x", 0, True)):
                answer = await api.call("GET", f"{DB}/docs?startsWith=a/&matches={pattern}&pageSize=2")
                assert len(json.loads(answer.body)["Results"]) == expected
                assert ("transfer-encoding" in answer.fields) == is_streamed

    run(main())


def test_the_newest_documents_are_found_beyond_many_tombstones(run, open_api) -> None:
    """The event loop gives up on a long run of tombstones, at the start of a page or within it."""

    async def store(database, ids: list[str]) -> None:
        batch = database.batch()
        for id in ids:
            batch.put(id, b"{}", None)
        await database.submit(batch)

    async def check_pages(api, newest_first: list[str]) -> None:
        database = api.server.databases.find("db").database
        for start, size in ((0, 1), (0, 9), (1, 2), (2, 2), (3, 1), (9, 1)):
            expected = newest_first[start : start + size]
            response = await api.call("GET", f"{DB}/docs?start={start}&pageSize={size}")
            stream = await api.call("GET", f"{DB}/streams/docs?start={start}&pageSize={size}")
            for body in (response.body, stream.body, database.list_recent(start=start, page_size=size)):
                assert [document["@metadata"]["@id"] for document in json.loads(body)["Results"]] == expected
        assert (await api.call("GET", f"{DB}/docs")).fields["transfer-encoding"] == "chunked"

    async def main() -> None:
        async with open_api() as api:
            database = api.server.databases.find("db").database
            await store(database, ["a", "b", "c"])
            for part in range(2):
                ids = [f"{part}/{number}" for number in range(52_000)]
                await store(database, ids)
                deletions = database.batch()
                for id in ids:
                    deletions.delete(id, None)
                await database.submit(deletions)
            await check_pages(api, ["c", "b", "a"])
            await store(database, ["d", "e"])
            await check_pages(api, ["e", "d", "c", "b", "a"])
            assert "transfer-encoding" not in (await api.call("GET", f"{DB}/docs?pageSize=2")).fields

    run(main())


def test_short_and_long_pages_of_terms_agree(run, open_api) -> None:
    async def main() -> None:
        async with open_api() as api:
            terms = [f"é{number:03}" for number in range(300)]
            await api.json("PUT", f"{DB}/docs?id=a", {"Terms": terms, "@metadata": {"@collection": "U"}}, 201)
            definition = {"Name": "I", "Maps": ["from u in docs.U select new { u.Terms }"]}
            await api.json("PUT", f"{DB}/admin/indexes", {"Indexes": [definition]}, 201)
            await api.json("POST", f"{DB}/queries", {"Query": "from index I", "WaitForNonStaleResults": True})
            for size in (0, 1, 256, 257, 999):
                page = await api.json(
                    "GET", f"{DB}/indexes/terms?name=I&field=Terms&fromValue=%C3%A9009&pageSize={size}"
                )
                assert page["Terms"] == terms[10 : 10 + size]

    run(main())


def test_timestamps_and_short_decimals_are_written_as_python_formats_them(run, open_api) -> None:
    """The entries cross many days, and fill several pieces. A load includes the same ones as a range has."""
    dice = random.Random(2)
    time = datetime(1999, 12, 30, 23, 59, 59)
    appends = []
    for _ in range(6_000):
        time += timedelta(milliseconds=dice.choice([1, 999, 3_600_000, dice.randrange(1, 10**9)]))
        values = [round(dice.uniform(-1, 1) * 10 ** dice.randrange(13), dice.randrange(5)) for _ in range(3)]
        timestamp = time.isoformat(timespec="microseconds") + "0Z"
        appends.append({"Timestamp": timestamp, "Tag": dice.choice(["", *TAGS]), "Values": values, "IsRollup": False})

    async def main() -> None:
        async with open_api() as api:
            await api.json("PUT", f"{DB}/docs?id=a", {}, 201)
            await api.json("POST", f"{DB}/timeseries?docId=a", {"Name": "Heat", "Appends": appends}, 204)
            for first, last in ((0, 5_999), (17, 17), (100, 3_100)):
                ends = f"from={appends[first]['Timestamp']}&to={appends[last]['Timestamp'][:-1]}"
                expected = msgspec.json.encode(appends[first : last + 1])
                for target in (f"timeseries?docId=a&name=Heat&{ends}", f"docs?id=a&timeseries=Heat&{ends}"):
                    assert b'"Entries":%b}' % expected in (await api.call("GET", f"{DB}/{target}")).body

    run(main())
