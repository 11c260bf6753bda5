"""What RavenDB's clients read about attachments, revisions, incremental time series and archived documents."""

import json
from typing import Any

from pynori.documents.database import Batch
from pynori.documents.kinds import Flag
from tests.http.test_attachments import DB, FILE, batch, shelf  # noqa: F401  (a fixture)

TIME = "2021-01-01T00:00:00.0000000Z"


async def metadata(api: Any, id: str) -> dict[str, Any]:
    return (await api.json("GET", f"{DB}/docs?id={id}"))["Results"][0]["@metadata"]


def test_a_result_has_the_change_vector_of_the_end_of_the_batch(shelf) -> None:  # noqa: F811
    """A new time series follows each command, and gives the documents another version."""

    async def steps(api: Any) -> None:
        await api.json("PUT", f"{FILE}x", b"content", status=201)
        names = {"Id": "a", "Name": "x", "DestinationId": "B"}
        counter = {"DocumentId": "a", "Operations": [{"Type": "Increment", "CounterName": "n"}]}
        for number, command in enumerate((
            {"Type": "AttachmentCOPY", **names, "DestinationName": "y"},
            {"Type": "AttachmentMOVE", **names, "DestinationName": "z"},
            {"Type": "AttachmentDELETE", "Id": "b", "Name": "y"},
            {"Type": "Counters", "Id": "a", "Counters": counter},
        )):  # fmt: skip
            series = {"Name": f"s{number}", "Appends": [{"Timestamp": TIME, "Values": [1]}]}
            results = await batch(
                api, command, *({"Type": "TimeSeries", "Id": id, "TimeSeries": series} for id in "ab")
            )
            result = results["Results"][0]
            final = {id: (await metadata(api, id))["@change-vector"] for id in "ab"}
            assert result["DocumentChangeVector"] == final["baba"[number]]
            assert result.get("DestinationDocumentChangeVector", final["b"]) == final["b"]

    shelf(steps)


def test_the_copy_of_an_archived_document_has_no_mark(shelf) -> None:  # noqa: F811
    """The document itself stays archived, also when the script puts it under its own id."""

    async def steps(api: Any) -> None:
        archiving = Batch()
        archiving.flags = Flag.ARCHIVED
        archiving.put("a", json.dumps({"n": 10**20, "@metadata": {"@archived": True, "own": 1}}).encode())
        await api.database.submit(archiving)
        await batch(api, {"Type": "PATCH", "Id": "a", "Patch": {"Script": "put('c', this); put('A', this)"}})
        original, copy = await metadata(api, "a"), await metadata(api, "c")
        assert (original["@archived"], original["@flags"]) == (True, "Archived")
        assert not {"@archived", "@flags"} & copy.keys() and copy["own"] == 1

    shelf(steps)


def test_an_incremental_entry_names_its_instance(shelf) -> None:  # noqa: F811
    async def steps(api: Any) -> None:
        increments = [{"Timestamp": TIME, "Values": [2]}, {"Timestamp": TIME.replace("21", "22"), "Values": [-2]}]
        series = {"Name": "INC:n", "Increments": increments}
        await batch(api, {"Type": "TimeSeriesWithIncrements", "Id": "a", "TimeSeries": series})
        entries = (await api.json("GET", f"{DB}/timeseries?docId=a&name=INC:n"))["Entries"]
        assert [each["Tag"] for each in entries] == [f"TC:{way}-{api.database.id}" for way in ("INC", "DEC")]

    shelf(steps)


def test_forced_revisions_and_the_sizes_of_a_collection(shelf) -> None:  # noqa: F811
    async def steps(api: Any) -> None:
        async def sizes() -> list[int]:
            found = (await api.json("GET", f"{DB}/collections/stats/detailed"))["Collections"]["Cs"]
            return [found[f"{name}Size"]["SizeInBytes"] for name in ("Documents", "Tombstones", "Revisions", "")]

        force = {"Type": "ForceRevisionCreation", "Id": "c"}
        refused = await api.json("POST", f"{DB}/bulk_docs", {"Commands": [force]}, status=500)
        assert refused["Type"] == "System.InvalidOperationException"
        document = {"text": "x" * 20_000, "@metadata": {"@collection": "Cs"}}
        await batch(api, {"Type": "PUT", "Id": "c", "Document": document})
        assert await sizes() == [24_576, 8_192, 0, 32_768]
        await batch(api, force)
        assert await sizes() == [24_576, 8_192, 24_576, 57_344]

    shelf(steps)
