"""A database of Pynori or of RavenDB as the tests of dumps use it: only through requests that both answer."""

from __future__ import annotations

import hashlib
import json
import uuid
from typing import Any

import requests

from tests.waiting import wait_until

CONFIGURED = ("Revisions", "Expiration", "Refresh")


def digits(text: str | bytes) -> Any:
    """JSON in which a fraction keeps its digits."""
    return json.loads(text, parse_float=lambda number: f"number {number}")


def own_entries(name: str, entries: list[Any]) -> list[Any]:
    """Without the tags by which RavenDB tells the nodes of an incremental series apart."""
    return [each[:2] for each in entries] if "INC:" in name else entries


def dump_of(**sections: Any) -> bytes:
    return json.dumps({"BuildVersion": 54, **sections}, separators=(",", ":")).encode()


def document(id: str, collection: str = "Things", metadata: dict[str, Any] | None = None, **fields: Any) -> Any:
    stated = {"@collection": collection, "@id": id, "@last-modified": "2020-01-02T03:04:05.1234567Z"}
    return {"name": id, **fields, "@metadata": stated | (metadata or {})}


class Remote:
    """A new database, or that of `existing_name`. In a cluster, `node` must be the tag of the node at `url`."""

    def __init__(self, url: str, node: str = "", existing_name: str = "") -> None:
        self.url, self.name = url, existing_name or f"dumps-{uuid.uuid4().hex[:12]}"
        self.http = requests.Session()
        self.http.trust_env = False
        record = {"DatabaseName": self.name, "Topology": {"Members": [node]}} if node else {"DatabaseName": self.name}
        if not existing_name:
            self.http.put(f"{url}/admin/databases", json=record).raise_for_status()

    def close(self) -> None:
        with self.http:
            self.http.delete(f"{self.url}/admin/databases", json={"DatabaseNames": [self.name], "HardDelete": True})

    def call(self, method: str, path: str, status: int = 0, **more: Any) -> requests.Response:
        answer = self.http.request(method, f"{self.url}/databases/{self.name}/{path}", **more)
        assert answer.status_code == status if status else answer.ok, (path, answer.status_code, answer.text[:3000])
        return answer

    def get(self, path: str, **query: Any) -> Any:
        return self.call("GET", path, params=query).json()

    def batch(self, *commands: Any) -> None:
        self.call("POST", "bulk_docs", json={"Commands": commands})

    def export(self, since: int = 0, **options: Any) -> bytes:
        self.export_id = self.get("operations/next-operation-id")["Id"]
        query = {"operationId": self.export_id, "startEtag": since}
        return self.call("POST", "smuggler/export", params=query, json=options).content

    def export_result(self) -> Any:
        return self.get("operations/state", id=self.export_id)["Result"]

    def load(self, dump: bytes, status: int = 200, **options: Any) -> Any:
        form = {"importOptions": (None, json.dumps(options)), "file": ("dump", dump)}
        return self.call("POST", "smuggler/import", status, files=form).json()

    def record(self) -> Any:
        return self.http.get(f"{self.url}/admin/databases", params={"name": self.name}).json()

    def documents(self) -> dict[str, Any]:
        """Without those that indexes write, and without change vectors."""
        found = digits(self.call("GET", "streams/docs").content)["Results"]
        for each in found:
            del each["@metadata"]["@change-vector"]
        return {
            each["@metadata"].pop("@id"): each
            for each in found
            if "Artificial" not in each["@metadata"].get("@flags", "")
        }

    def revisions(self, id: str) -> list[Any]:
        return digits(self.call("GET", "revisions", params={"id": id}).content)["Results"]

    def revert(self, moment: str) -> None:
        id = self.call("POST", "revisions/revert", json={"Time": moment}).json()["OperationId"]
        wait_until(lambda: self.get("operations/state", id=id)["Status"] == "Completed")

    def counters(self, id: str) -> dict[str, int]:
        return {each["CounterName"]: each["TotalValue"] for each in self.get("counters", docId=id)["Counters"]}

    def entries(self, id: str, name: str) -> list[Any]:
        found = self.get("timeseries", docId=id, name=name)["Entries"]
        return own_entries(name, [[each["Timestamp"], each["Values"], each["Tag"]] for each in found])

    def content(self) -> dict[str, Any]:
        """In the form of the expected results beside RavenDB's files."""
        documents, attachments, counters, series = self.documents(), {}, {}, {}
        for id, each in documents.items():
            for listed in each["@metadata"].get("@attachments", ()):
                data = self.call("GET", "attachments", params={"id": id, "name": listed["Name"]}).content
                attachments[f"{id} :: {listed['Name']}"] = hashlib.sha256(data).hexdigest()
            if "@counters" in each["@metadata"]:
                counters[id] = self.counters(id)
            for name in each["@metadata"].get("@timeseries", ()):
                series[f"{id} :: {name}"] = self.entries(id, name)
        conflicts = self.get("replication/conflicts")["Results"]
        values = {each["Key"].lower(): each["Value"] for each in self.get("cmpxchg")["Results"]}
        return {
            "documents": documents, "attachments": attachments, "counters": counters, "timeSeries": series,
            "identities": self.get("debug/identities"),
            "compareExchange": {key: value for key, value in values.items() if not key.startswith("rvn-atomic/")},
            "conflicts": {each["Id"]: self.versions(each["Id"]) for each in conflicts},
        }  # fmt: skip

    def versions(self, id: str) -> list[str]:
        found = self.get("replication/conflicts", docId=id)["Results"]
        return sorted(json.dumps(each["Doc"] and each["Doc"] | {"@metadata": None}, sort_keys=True) for each in found)
