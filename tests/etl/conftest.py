"""A server for the tests of ETL, and its databases with the requests that define and watch tasks."""

import contextlib
import itertools
import json
import sqlite3
import urllib.request
from urllib.parse import quote

import pytest

from pynori.client.http import HttpClient, database_path
from pynori.testing.server import LocalServer
from tests.waiting import wait_until

_numbers = itertools.count(1)


def _error_in(statistics):
    """A target that is merely slow, as on a crowded machine, does not count."""
    error = statistics["Error"]
    return None if error and "has waited more than" in error else error


class Db:
    """A new database of a server, Pynori or RavenDB."""

    def __init__(self, url, name=None, create=True, tls=None, **record):
        self.name = name or f"etl{next(_numbers)}"
        self.client = HttpClient(url, tls=tls)
        self.server_url, self.url = url, f"{url}/{self.name}"
        if create:
            self.client.call("PUT", f"/admin/databases?name={self.name}", {"DatabaseName": self.name, **record})

    def close(self):
        self.client.call("DELETE", "/admin/databases", {"DatabaseNames": [self.name], "HardDelete": True})
        self.client.close()

    def call(self, method, path, body=None, **query):
        return self.client.call(method, database_path(self.name, path, query), body)

    def put_as_ravendb_client(self, path, body):
        url = f"{self.server_url}/databases/{self.name}{path}"
        request = urllib.request.Request(url, json.dumps(body).encode(), {"Raven-Client-Version": "7.2"}, method="PUT")
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)

    def batch(self, *commands):
        return self.call("POST", "/bulk_docs", {"Commands": commands})

    def put(self, id, collection="Orders", **fields):
        self.put_all({id: fields}, collection)

    def put_all(self, documents, collection="Orders"):
        metadata = {"@metadata": {"@collection": collection}}
        self.batch(*({"Type": "PUT", "Id": id, "Document": each | metadata} for id, each in documents.items()))

    def put_text(self, id, text):
        self.client.request("PUT", database_path(self.name, "/docs", {"id": id}), text.encode())

    def delete(self, id):
        self.call("DELETE", "/docs", id=id)

    def attach(self, id, name, content):
        path = database_path(self.name, "/attachments", {"id": id, "name": name, "contentType": "text/plain"})
        self.client.request("PUT", path, content)

    def attached(self, id, name):
        return self.client.request("GET", f"/databases/{self.name}/attachments?id={quote(id)}&name={quote(name)}")

    def count(self, id, name, delta, type="Increment"):
        operations = [{"Type": type, "CounterName": name, "Delta": delta}]
        self.call("POST", "/counters", {"Documents": [{"DocumentId": id, "Operations": operations}]})

    def append(self, id, name, *entries):
        appends = [{"Timestamp": f"2024-01-{day:02}T00:00:00.0000000Z", "Values": [value]} for day, value in entries]
        self.call("POST", "/timeseries", {"Name": name, "Appends": appends}, docId=id)

    def documents(self):
        """By id, without metadata."""
        found = self.call("GET", "/docs", pageSize=100_000)["Results"]
        return {each.pop("@metadata")["@id"]: each for each in found}

    def define(self, string, script, collections=("Orders",), name="task", replace=False, owns_all=False, **fields):
        """Store a connection string and a task with one script; returns the task as it was sent, with its id.

        owns_all: define it as RavenDB's clients do, so that it owns its tables with all their columns.
        """
        self.call("PUT", "/admin/connection-strings", string | {"Name": name})
        transform = {"Name": "s", "Collections": collections, "ApplyToAllDocuments": not collections, "Script": script}
        task = {"EtlType": string["Type"], "Name": name, "ConnectionStringName": name, "Transforms": [transform]}
        if owns_all:
            return task | fields | {"TaskId": self.put_as_ravendb_client("/admin/etl", task | fields)["TaskId"]}
        return task | fields | {"TaskId": self.call("PUT", "/admin/etl", task | fields, replace=replace)["TaskId"]}

    def define_sql(self, url, script, *tables, is_insert_only=False, **fields):
        listed = [{"TableName": each, "DocumentIdColumn": "id", "InsertOnlyMode": is_insert_only} for each in tables]
        return self.define({"Type": "Sql", "ConnectionString": url}, script, SqlTables=listed, **fields)

    def stats(self, name="task"):
        return self.call("GET", "/etl/stats", name=name)["Results"][0]["Stats"][0]["Statistics"]

    def failures(self, name="task"):
        return {each["DocumentId"]: each["Error"] for each in self.stats(name)["FailedDocuments"]}

    def settle(self, name="task"):
        """Wait until the task has dealt with all documents."""

        def has_caught_up():
            found = self.stats(name)
            assert not _error_in(found), found["Error"]
            return found["LagDocuments"] == 0

        wait_until(has_caught_up, ignore=(IndexError,))

    def error(self, name="task"):
        """Wait until the task has an error."""
        wait_until(lambda: _error_in(self.stats(name)), ignore=(IndexError,))
        return _error_in(self.stats(name)) or self.error(name)

    def retry(self, name="task", **query):
        self.call("POST", "/admin/etl/retry", configurationName=name, **query)

    def problems(self):
        return json.dumps(self.client.call("GET", "/health"))


class Sqlite:
    """As `SqlDatabase` of tests/sql/servers.py."""

    def __init__(self, path):
        self.path, self.url = path, f"sqlite:///{path}"

    def execute(self, statement, parameters=()):
        with contextlib.closing(sqlite3.connect(self.path, timeout=30, isolation_level=None)) as connection:
            return connection.execute(statement, parameters).fetchall()


@pytest.fixture(scope="module")
def server():
    with LocalServer() as running:
        yield running


@pytest.fixture
def new_db(server):
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(contextlib.closing(Db(server.url)))


@pytest.fixture
def db(new_db):
    return new_db()


@pytest.fixture
def sqlite(tmp_path):
    return Sqlite(tmp_path / "target.db")
