"""Backups and restores of a server in this process, and all that one of its databases holds."""

import asyncio
from pathlib import Path
from typing import Any

from pynori.backup.chains import newest_summary
from pynori.backup.destinations import Folder
from pynori.backup.files import Summary
from pynori.backup.writing import Backup
from pynori.documents.database import Database, DatabaseOptions
from pynori.server.services.backups.source import source_of

USERS = {"@metadata": {"@collection": "Users"}}
MAP = 'from u in docs.Users select new { u.Age, Boss = LoadDocument(u.Boss, "Users").Age }'
BY_AGE = {"Name": "ByAge", "Maps": [MAP]}


def next_backup(api, folder: Path, name: str = "db", **options: Any) -> Backup:
    """It continues the chain in the folder, if there is one."""
    source = source_of(api.server.databases.find(name), api.server.state)
    previous = newest_summary(Folder(folder), source.database_id)
    return Backup(source, api.server.clock.now(), previous=previous, **options)


async def back_up(api, folder: Path, name: str = "db", check=lambda: None, **options: Any) -> Summary:
    backup = next_backup(api, folder, name, **options)
    with Folder(folder).write(backup.path) as file:
        return await asyncio.to_thread(backup.write_here, file.write, check)


async def restore(api, folder: Path, name: str, status: str = "Completed", **fields: Any) -> dict[str, Any]:
    body = {"DatabaseName": name, "BackupLocation": str(folder), **fields}
    id = (await api.json("POST", "/admin/restore/database", body))["OperationId"]
    while (state := await api.json("GET", f"/operations/state?id={id}"))["Status"] == "InProgress":
        await asyncio.sleep(0.005)
    assert state["Status"] == status, state
    return state["Result"]


async def refusal(api, folder: Path, name: str, status: int, **fields: Any) -> str:
    """Return the message with which the request for a restore is refused."""
    body = {"DatabaseName": name, "BackupLocation": str(folder), **fields}
    return (await api.json("POST", "/admin/restore/database", body, status))["Message"]


async def put(api, id: str, name: str = "db", **fields: Any) -> None:
    await api.json("PUT", f"/databases/{name}/docs?id={id}", fields | USERS, 201)


async def transact(api, name: str, id: str, seen: str | None = None, status: int = 201) -> Any:
    command = {"Type": "PUT", "Id": id, "Document": USERS, "OriginalChangeVector": seen}
    body = {"TransactionMode": "ClusterWide", "Commands": [command]}
    return await api.json("POST", f"/databases/{name}/bulk_docs", body, status)


async def fill(api) -> None:
    """Give `db` something of every kind."""
    await api.json("POST", "/databases/db/admin/revisions/config", {"Default": {"MinimumRevisionsToKeep": 2}})
    await api.json("PUT", "/databases/db/admin/indexes", {"Indexes": [BY_AGE]}, 201)
    for age, id in enumerate(("Users/1", "users/2", "users/%C4%B0", "gone", "torn", "Users/1")):
        await put(api, id, Age=age, Boss="users/2")
    await put(api, "large", Text="long " * 300_000)
    await api.json("DELETE", "/databases/db/docs?id=gone", status=204)
    await api.json("PUT", "/databases/db/attachments?id=users/1&name=photo", b"pixels" * 100_000, 201)
    await carry(api, "db", 1)
    await api.json("GET", "/databases/db/hilo/next?tag=users")
    await api.json("POST", "/databases/db/identity/seed?name=orders&value=41")
    for key in ("Mail/Ann", "mail/bob"):
        await api.json("PUT", f"/databases/db/cmpxchg?key={key}&index=0", {"Object": key})
    await transact(api, "db", "agreed")
    other = await Database.create(None, "other", DatabaseOptions(node_tag="B"))
    await other.put("torn", b'{"Age":99,"@metadata":{"@collection":"Users"}}')
    sent = other.outgoing(0, "", 100, 1 << 20)
    await api.server.databases.find("db").database.apply(sent.frame, other.id, sent.last_etag, sent.vector)
    await other.close()


async def carry(api, name: str, day: int) -> None:
    """Count, and append to a time series."""
    counters = {"DocumentId": "users/1", "Operations": [{"Type": "Increment", "CounterName": "likes", "Delta": day}]}
    await api.json("POST", f"/databases/{name}/counters", {"Documents": [counters]})
    series = {"Name": "Pulse", "Appends": [{"Timestamp": f"2026-01-{day:02}T00:00:00Z", "Values": [day]}]}
    await api.json("POST", f"/databases/{name}/timeseries?docId=users/1", series, 204)


async def ages(api, name: str, where: str = "Age >= 0") -> list[int]:
    query = {"Query": f"from index ByAge where {where}", "WaitForNonStaleResults": True}
    return sorted(each["Age"] for each in (await api.json("POST", f"/databases/{name}/queries", query))["Results"])


async def content(api, name: str) -> dict[str, Any]:
    opened, state = api.server.databases.find(name), api.server.state
    own = ("DatabaseName", "Topology", "Etag", "RestoredAtIndex", "HasOwnIdTags", "Encrypted")
    return {
        "items": opened.database.outgoing(0, "", 1 << 20, 1 << 26).frame,
        "export": (await api.call("GET", f"/databases/{name}/export")).body,
        "conflicts": opened.database.conflicted("", 10),
        "collections": opened.database.store.collections(),
        "identities": state.identities.last(name),
        "values": [(each.key, each.value, each.expires) for each in state.compare_exchange.scan(name, "", 0, 10**6)],
        "record": {field: value for field, value in opened.record.items() if field not in own},
    }
