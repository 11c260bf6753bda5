"""What the Studio shows before anything is stored or run: shortened documents, syntax errors, dumps, indexes."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

from pynori.documents.shortening import WHOLE_SIZE_BYTES_MAX, shortened
from pynori.server.sample.trading_house import COUNTS
from tests.waiting import until

DB = "/databases/db"
SUMS = """groupBy(row => row.Name).aggregate(group => ({
    Name: group.key, Total: group.values.reduce((sum, row) => sum + row.Total, 0) }))"""


def note(**fields: Any) -> dict[str, Any]:
    return {**fields, "@metadata": {"@collection": "Notes"}}


def begins(part: Any, whole: Any) -> bool:
    if isinstance(part, str):
        return whole.startswith(part.removesuffix("…"))
    if isinstance(part, dict):
        return list(part) == list(whole)[: len(part)] and all(begins(part[name], whole[name]) for name in part)
    return all(map(begins, part, whole)) if isinstance(part, list) else part == whole


def test_a_shortened_document_is_the_beginning_of_the_whole() -> None:
    """Wherever the cut falls: in a name, an escape, a character or a number."""
    rand = random.Random(7)

    def text() -> str:
        return "".join(rand.choices('a"\\,:{[]}é€😀\n\x01', k=rand.choice([1, 9, 400])))

    def value(depth: int) -> Any:
        items = [value(depth - 1) for _ in range(rand.randrange(5))] if depth else []
        return rand.choice([text(), 2**63 - 1, None, items, {text(): each for each in items}])

    for _ in range(150):
        whole = {"a": value(3), "b": value(3), "long": "x" * WHOLE_SIZE_BYTES_MAX}
        found = json.loads(bytes(shortened(json.dumps(whole, ensure_ascii=False).encode())))
        assert found.pop("@metadata") == {"@shortened": True}
        assert begins(found, whole) and found["long"].endswith("x…")


def test_pages_queries_and_the_sample(run, open_api, tmp_path: Path) -> None:
    """A page is small whatever its documents are; a check runs nothing; a list of databases has the last backup."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", f"{DB}/studio/sample-data?own=true", None, 204)
            assert (await api.json("GET", f"{DB}/collections/stats"))["Collections"]["Orders"] == COUNTS["Orders"]
            assert (await api.call("POST", f"{DB}/studio/sample-data?own=true")).status >= 400
            await api.json("PUT", f"{DB}/docs?id=small", note(N=2**63 - 1), 201)
            await api.json("PUT", f"{DB}/docs?id=large", note(Lines=["x" * 100] * 10_000, N=1), 201)
            for name in ("", "notes"):
                large, small = (await api.json("GET", f"{DB}/collections/preview?name={name}&pageSize=2"))["Results"]
                assert (large["N"], large["@metadata"]["@id"], len(large["Lines"])) == (1, "large", 10)
                assert small["N"] == 2**63 - 1 and "@shortened" not in small["@metadata"]
            assert await api.json("GET", f"{DB}/collections/preview?name=none") == {"Results": []}

            checked = await api.json("POST", f"{DB}/queries/check", {"Query": "from Notes\nwher N = 1"})
            assert checked["Error"].startswith("line 2, column")
            assert (await api.json("POST", f"{DB}/queries/check", {"Query": "from Notes where N = 1"}))["Error"] is None
            assert (await api.json("GET", f"{DB}/indexes"))["Results"] == []

            async def last_backup() -> Any:
                return (await api.json("GET", "/databases"))["Databases"][0]["BackupInfo"]

            assert await last_backup() is None
            body = {"BackupType": "Backup", "LocalSettings": {"FolderPath": str(tmp_path)}}
            await api.json("POST", f"{DB}/admin/backup", body)
            await until(last_backup)

    run(main())


def test_a_dump(run, open_api) -> None:
    """Its preview counts what it has and stores nothing; a file that is cut off or is not a dump says so."""

    async def main() -> None:
        async with open_api() as api:
            await api.json("POST", f"{DB}/studio/sample-data", None, 204)
            dump = (await api.call("POST", f"{DB}/smuggler/export", {"CompressionAlgorithm": "Gzip"})).body
            await api.json("DELETE", f"{DB}/docs?id=orders/1-A", None, 204)
            found = await api.json("POST", f"{DB}/smuggler/preview", dump)
            orders = found["Collections"]["Orders"]
            assert (orders["Count"], orders["Documents"][0]["@metadata"]["@id"]) == (830, "orders/1-A")
            assert (found["IsWholeFile"], found["Error"], found["Counts"]["Attachments"]) == (True, None, 17)
            assert "Orders/Totals" in found["Indexes"]
            assert (await api.call("GET", f"{DB}/docs?id=orders/1-A")).status == 404
            cut = await api.json("POST", f"{DB}/smuggler/preview", dump[: len(dump) * 3 // 4])
            assert not cut["IsWholeFile"] and "truncated" in cut["Error"]
            assert "not a RavenDB dump" in (await api.json("POST", f"{DB}/smuggler/preview", b"a,b\n", 400))["Message"]
            as_table = await api.call("POST", f"{DB}/import?collection=Rows&dry-run=true", dump)
            assert (as_table.status, as_table.fields["pynori-error"]) == (400, "file_is_dump")  # The Studio reads it.

    run(main())


def test_trees_of_every_kind_of_index(run, open_api) -> None:
    """An automatic index, and one over counters or time series, show their groups with the part of each document."""

    def summary(tree: dict[str, Any]) -> list[tuple[Any, list[str]]]:
        found = [(each["Results"][0], [row["Document"] for row in each["Rows"]]) for each in tree["Groups"]]
        return sorted(found, key=str)

    async def main() -> None:
        async with open_api() as api:
            for number, tags in enumerate((["a", "b"], ["a"], ["a"]), 1):
                id = f"notes/{number}"
                await api.json("PUT", f"{DB}/docs?id={id}", note(Tags=tags, N=5), 201)
                likes = [{"Type": "Increment", "CounterName": name, "Delta": number} for name in ("Likes", "Other")]
                await api.json("POST", f"{DB}/counters", {"Documents": [{"DocumentId": id, "Operations": likes}]})
                beats = [{"Timestamp": "2026-01-01T00:00:00Z", "Values": [number]}]
                await api.call("POST", f"{DB}/timeseries?docId={id}", {"Name": "Likes", "Appends": beats})
            ids = ["notes/1", "notes/2", "notes/3"]
            query = {"Query": "from Notes group by Tags[] select Tags[], count(), sum(N)"}
            tree = f"{DB}/indexes/reduce-tree?name={(await api.json('POST', f'{DB}/queries', query))['IndexName']}"
            a, b = ({"Tags[]": "a", "N": 15, "Count": 3}, ids), ({"Tags[]": "b", "N": 5, "Count": 1}, ids[:1])
            assert summary(await api.json("GET", tree)) == [a, b]
            assert summary(await api.json("GET", f"{tree}&id=notes/3")) == [(a[0], ["notes/3", *ids[:2]])]
            assert not (await api.json("GET", f"{tree}&documents=2"))["IsComplete"]

            for source, total in (("counters", "each.Value"), ("timeSeries", "each.Entries[0].Value")):
                maps = [f"{source}.map('Notes', 'Likes', each => ({{ Name: each.Name, Total: {total} }}))"]
                one = await api.json("POST", f"{DB}/indexes/try?id=NOTES/2", {"Name": "Test", "Maps": maps})
                assert one["Entries"] == [{"Document": "notes/2", "Fields": {"Name": "Likes", "Total": 2}}]
                reduced = {"Name": "Test", "Maps": maps, "Reduce": SUMS}
                all_of_them = await api.json("POST", f"{DB}/indexes/try", reduced)
                assert summary(all_of_them) == [({"Name": "Likes", "Total": 6}, ids)] and all_of_them["IsComplete"]
                assert not (await api.json("POST", f"{DB}/indexes/try?documents=2", reduced))["IsComplete"]

    run(main())
