"""Definitions of CDC sinks, and a database that is driven over HTTP beside its source."""

import contextlib
import json
import urllib.error
import urllib.request
from decimal import Decimal
from urllib.parse import quote

import pytest

from tests.waiting import wait_until


def table(name, columns, key="id", **more):
    """columns: names, or `name:Json` and `name:Attachment`."""
    mapped = [dict(zip(("Column", "Type"), each.split(":"), strict=False)) for each in columns.split()]
    columns = [each | {"Name": each["Column"]} for each in mapped]
    return {"SourceTableName": name, "Columns": columns, "PrimaryKeyColumns": key.split(), **more}


def root(name, columns, key="id", **more):
    return table(name, columns, key, CollectionName=name.title(), **more)


def child(name, columns, join, key="id", **more):
    return table(name, columns, key, PropertyName=name, JoinColumns=join.split(), **more)


class Target:
    def __init__(self, url, name, source):
        self.url, self.name, self.source, self.sql = url, name, source, source.execute
        self.task_id = 0

    def ask(self, method, path, body=None, raw=False):
        """A path with ~ is the database's. None: 404."""
        url = self.url + path.replace("~", f"/databases/{self.name}", 1)
        request = urllib.request.Request(url, body and json.dumps(body).encode(), method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                data = response.read()
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise OSError(f"{error.code} {error.read().decode()}") from None
        return data if raw else data and json.loads(data, parse_float=Decimal)

    def connect(self, text=None, on_change=""):
        string = {"Name": "pg", "Type": "Sql", "FactoryName": "Npgsql"}
        self.ask(
            "PUT",
            f"~/admin/connection-strings?onChange={on_change}",
            string | {"ConnectionString": text or self.source.connection_string},
        )

    def define(self, *tables, replace=False, on_change="", **more):
        if not self.ask("GET", "~/admin/connection-strings")["SqlConnectionStrings"]:
            self.connect()
        task = {"Name": "legacy", "ConnectionStringName": "pg", "Tables": tables, **more}
        self.task_id = self.ask(
            "PUT", f"~/admin/cdc-sink?id={self.task_id}&replace={replace}&onChange={on_change}", task
        )["TaskId"]

    def switch(self, on):
        self.ask("POST", f"~/admin/tasks/state?key={self.task_id}&type=CdcSink&disable={not on}")
        if not on:
            wait_until(lambda: not any(active for _, active in self.slots()))

    def statistics(self):
        return self.ask("GET", "~/etl/stats")["Results"][0]["Stats"][0]["Statistics"]

    def failures(self):
        return {each["DocumentId"]: each["Error"] for each in self.statistics()["FailedDocuments"]}

    def slots(self):
        return self.sql("select slot_name, active from pg_replication_slots where database = current_database()")

    def documents(self, prefix):
        found = self.ask("GET", f"~/docs?startsWith={quote(prefix)}&pageSize=1000000")["Results"]
        return {each.pop("@metadata")["@id"].removeprefix(prefix): each for each in found}

    def attachments(self, id):
        listed = self.ask("GET", f"~/docs?id={id}")["Results"][0]["@metadata"].get("@attachments", ())
        names = (each["Name"] for each in listed)
        return {name: self.ask("GET", f"~/attachments?id={id}&name={quote(name)}", raw=True) for name in names}

    def becomes(self, read, expected, seconds=30):
        try:
            wait_until(lambda: read() == expected, seconds, ignore=(OSError, TypeError))
        except AssertionError:
            assert (found := read()) == expected, f"{found!r:.2000}\n{self.statistics()}"

    def holds(self, prefix, expected):
        self.becomes(lambda: self.documents(prefix), expected)

    def problems(self):
        """The response of /health, as a string."""
        try:
            health = self.ask("GET", "/health", raw=True).decode()
        except OSError as error:
            health = str(error)
        return health

    def state(self):
        return self.documents("@cdc-states/")["legacy"]

    def dry_run(self, *tables, **more):
        connection = {"FactoryName": "Npgsql", "ConnectionString": self.source.connection_string}
        task = {"Name": "legacy", "Tables": tables, **more}
        return self.ask("POST", "~/admin/cdc-sink/dry-run", {"Connection": connection, "Configuration": task})

    def remove(self):
        self.ask("DELETE", f"~/admin/tasks?id={self.task_id}&type=CdcSink")

    @contextlib.contextmanager
    def disabled(self):
        """What happens meanwhile happens between two looks of the task."""
        self.becomes(lambda: self.statistics().get("Phase"), "streaming")
        self.switch(False)
        yield
        self.switch(True)

    def needs(self, version):
        if self.source.server.version < version:
            pytest.skip(f"needs PostgreSQL {version}: ci/postgresql")

    def says(self, words):
        self.becomes(lambda: words in (self.statistics()["Error"] or ""), True)
