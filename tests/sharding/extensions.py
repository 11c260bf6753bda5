"""Gives documents counters, time series and attachments, and looks at them."""

from tests.sharding.databases import Db

EXTENSION_COUNTS = ("CountOfAttachments", "CountOfCounterEntries", "CountOfTimeSeriesSegments")


def extend(db: Db, id: str, name: str) -> None:
    """Give a document a counter, a time series and an attachment, or change them."""
    increment = {"Type": "Increment", "CounterName": name, "Delta": 1}
    entry = {"Timestamp": "2026-01-01T00:00:00Z", "Values": [1]}
    db.save(
        {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [increment]}},
        {"Type": "TimeSeries", "Id": id, "TimeSeries": {"Name": name, "Appends": [entry]}},
    )
    db.ask("PUT", "/attachments", db.url.encode(), id=id, name=name)


def extension_names(db: Db, id: str) -> list[str]:
    """Return the names of a document's counters, which must also be those of its time series and attachments."""
    metadata = db.load(id)["@metadata"]
    attachments = [attachment["Name"] for attachment in metadata.get("@attachments", [])]
    assert metadata.get("@counters", []) == metadata.get("@timeseries", []) == attachments
    return attachments


def extension_counts(db: Db) -> list[int]:
    statistics = db.ask("GET", "/stats")
    return [statistics[name] for name in EXTENSION_COUNTS]
