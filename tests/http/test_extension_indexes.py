"""Indexes over time series and counters, and maps that look at what their document carries."""

from __future__ import annotations

import random
from typing import Any

import pytest

from pynori import limits
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.indexes import attachment_texts
from pynori.indexes.maps import LinqMaps
from tests.documents.test_replication import pull

from .test_series import DB, HEAT, at, change, entry, firsts, query
from .test_series import with_room as with_room

SUMS = {
    "C#": "from r in results group r by r.Key into g select new { g.Key, Sum = g.Sum(x => x.Sum) }",
    "JS": "groupBy(r => r.Key).aggregate(g => ({ Key: g.key, Sum: g.values.reduce((all, r) => all + r.Sum, 0) }))",
}


async def define(api: Any, name: str, *maps: str, **more: Any) -> Any:
    return await api.json("PUT", f"{DB}/admin/indexes", {"Indexes": [{"Name": name, "Maps": maps, **more}]}, 201)


async def rows(api: Any, text: str, *names: str) -> list[tuple[Any, ...]]:
    return [tuple(map(each.get, names)) for each in (await query(api, f"from index {text}"))["Results"]]


async def count(api: Any, id: str, name: str, kind: str = "Increment") -> None:
    operations = [{"Type": kind, "CounterName": name, "Delta": 2}]
    await api.json("POST", f"{DB}/counters", {"Documents": [{"DocumentId": id, "Operations": operations}]})


@pytest.mark.parametrize("text", [
    """from s in timeSeries.Rooms.heat from e in s.Entries
       select new { s.DocumentId, e.Timestamp, e.Value, LoadDocument(e.Tag, "Sensors").Floor }""",
    """timeSeries.map('Rooms', 'heat', s => s.Entries.map(e => (
       { DocumentId: s.DocumentId, Timestamp: e.Timestamp, Value: e.Value, Floor: load(e.Tag, 'Sensors').Floor })))""",
], ids=list(SUMS))  # fmt: skip
def test_entries_follow_the_series(with_room, text: str) -> None:
    """They follow appends, deletions, loaded documents, and the document into another collection."""

    @with_room
    async def _(api) -> None:
        await define(api, "I", text)
        await change(api, "Other", Appends=[entry(0, 99)])
        await change(api, "Heat", "s/a", Appends=[entry(0, 99)])
        assert await rows(api, "I where Value > 4", "DocumentId", "Timestamp") == [("rooms/1", at(240))]
        await change(api, "Heat", Deletes=[{"To": at(60)}], Appends=[entry(300, 9, tag="s/a")])
        assert await rows(api, "I where Floor = 1 order by Timestamp desc", "Value") == [(9,), (8,)]
        await api.json("PUT", f"{DB}/docs?id=s/b", {"Floor": 7, "@metadata": {"@collection": "Sensors"}}, 201)
        assert await rows(api, "I where Floor = 7 select Value as V", "V") == [(4,)]
        assert "only documents" in (await query(api, "from index I select timeseries(from Heat)", 400))["Message"]
        moved = [
            {"Type": "DELETE", "Id": "rooms/1"},
            {"Type": "PUT", "Id": "rooms/1", "Document": {}},
            {"Type": "TimeSeries", "Id": "rooms/1", "TimeSeries": {"Name": "Heat", "Appends": [entry(60, 1)]}},
        ]
        await api.json("POST", f"{DB}/bulk_docs", {"Commands": moved}, 201)
        assert await rows(api, "I") == []


def test_a_sum_counts_each_entry_of_two_lanes_once(with_room) -> None:
    """Two instances overwrite and delete each other's entries, and hear of it late."""

    @with_room
    async def _(api) -> None:
        await define(api, "I", "timeSeries.Select(s => new { Key = s.Name, Sum = s.Sum[0] })", Reduce=SUMS["C#"])
        here, dice = api.server.databases.find("db").database, random.Random(2)
        there = await Database.create(None, "db", DatabaseOptions(node_tag="B"))
        await pull(there, here)
        try:
            for value in range(1, 25):
                low = dice.randrange(3_000)
                made = SeriesChange("rooms/1", "Heat").delete(low, low + dice.choice([0, 50, 1_500]))
                low = dice.randrange(3_000)
                made.append([Entry(time, (value,)) for time in range(low, low + dice.choice([0, 5, 1_500]))])
                await dice.choice([here, there]).extend(made.command())
                await pull(*dice.sample([here, there], 2))
                assert await rows(api, "I", "Sum") == [(sum(firsts((await api.json("GET", HEAT))["Entries"])),)]
        finally:
            await there.close()


@pytest.mark.parametrize(("language", "maps"), [
    ("C#", [f"counters.{each}.Select(c => new {{ Key = c.Name, Sum = c.Value }})" for each in ("Rooms", "Sensors.a")]),
    ("JS", [f"counters.map({each}, c => ({{ Key: c.Name, Sum: c.Value }}))" for each in ("'Rooms'", "'Sensors', 'a'")]),
], ids=list(SUMS))  # fmt: skip
def test_sums_follow_counters(with_room, language: str, maps: list[str]) -> None:
    """Each map takes its collection and name."""

    @with_room
    async def _(api) -> None:
        await define(api, "I", *maps, Reduce=SUMS[language])
        for id in ("rooms/1", "s/a", "s/b", "s/b"):
            await count(api, id, "A")
            await count(api, id, "B")
        assert await rows(api, "I order by Key", "Key", "Sum") == [("A", 8), ("B", 2)]
        await count(api, "rooms/1", "b", "Delete")
        await api.call("DELETE", f"{DB}/docs?id=s/b")
        assert await rows(api, "I", "Key", "Sum") == [("A", 4)]


@pytest.mark.parametrize("text", [
    """from d in docs select new { Files = AttachmentsFor(d).Select(a => a.Name),
       Names = CounterNamesFor(d).Concat(TimeSeriesNamesFor(d)), Text = LoadAttachment(d, "A").GetContentAsString(),
       Latin = LoadAttachments(d).Select(a => a.GetContentAsString(Encoding.Latin1)) }""",
    """map(['Rooms', 'Sensors'], d => ({ Files: attachmentsFor(d).map(a => a.Name),
       Names: counterNamesFor(d).concat(timeSeriesNamesFor(d)), Text: loadAttachment(d, 'A').getContentAsString(),
       Latin: loadAttachments(d).map(a => a.getContentAsString('latin1')) }))""",
], ids=list(SUMS))  # fmt: skip
def test_maps_see_names_and_attachments(with_room, monkeypatch, text: str) -> None:
    """A new content is indexed; one that is too large fails only its document."""
    monkeypatch.setattr(attachment_texts, "INDEX_ATTACHMENT_SIZE_BYTES_MAX", 10)

    @with_room
    async def _(api) -> None:
        for number in range(20):  # or the share of failed documents would stop the index
            await api.json("PUT", f"{DB}/docs?id=r{number}", {"@metadata": {"@collection": "Rooms"}}, 201)
        await define(api, "I", text)
        await count(api, "rooms/1", "Likes")
        await api.json("PUT", f"{DB}/attachments?id=s/a&name=a", b"x" * 11, 201)
        for word in ("old", "café"):
            await api.json("PUT", f"{DB}/attachments?id=rooms/1&name=a", word.encode(), 201)
            found = f"Text = '{word}' and Latin = '{word.encode().decode('latin-1')}' and Files = 'a'"
            assert await rows(api, f"I where {found} and Names all in ('Likes', 'Heat')", "Floor") == [(2,)]
        (error,) = (await api.json("GET", f"{DB}/indexes/errors"))["Results"][0]["Errors"]
        assert error["Document"] == "s/a" and "INDEX_ATTACHMENT_SIZE_BYTES_MAX" in error["Error"]


@pytest.mark.parametrize("more", [{}, {"Reduce": SUMS["C#"]}], ids=["map", "reduce"])
def test_the_size_of_attachments_ends_a_batch(with_room, monkeypatch, more: dict[str, str]) -> None:
    """The texts of many small documents are not in memory together."""
    run, counts = LinqMaps.run, []
    monkeypatch.setattr(limits, "INDEX_BATCH_SIZE_BYTES_MAX", 20)
    monkeypatch.setattr(LinqMaps, "run", lambda *given, **named: counts.append(len(given[1])) or run(*given, **named))

    @with_room
    async def _(api) -> None:
        for id in "abcde":
            await api.json("PUT", f"{DB}/docs?id={id}", {"@metadata": {"@collection": "Files"}}, 201)
            await api.json("PUT", f"{DB}/attachments?id={id}&name=a", id.encode() * 10, 201)
        text = 'from d in docs.Files select new { Key = LoadAttachment(d, "a").GetContentAsString(), Sum = 1 }'
        await define(api, "I", text, **more)
        assert len(await rows(api, "I")) == 5 and counts == [2, 2, 1]
