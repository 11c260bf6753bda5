"""What an operator does to a server while its callers work: indexes, databases and tasks come and go."""

import contextlib
import itertools
import time

from pynori.runtime.net.address import UPGRADE
from tests.concurrency.http_caller import Refused, eventually, own_name
from tests.concurrency.http_writes import note, put
from tests.concurrency.queries import INDEXES, index_definition

PASSING = "Passing"  # the database that is created and deleted again and again
PASSING_INDEX = {"Name": "Passing", "Maps": ["map('Products', p => ({ Letters: p.Name.length }))"]}


def create_database(caller, name):
    caller.call("PUT", "/admin/databases", {"DatabaseName": name}, name=name, replicationFactor=1)


def delete_database(caller, name):
    caller.call("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})


def document_count(caller, collection):
    return caller.get("collections/stats")["Collections"][collection]


@contextlib.contextmanager
def tolerating(*reasons):
    """Accept the refusals that name one of these exceptions."""
    try:
        yield
    except Refused as refusal:
        if not any(reason in refusal.body for reason in reasons):
            raise


class Disturbances:
    """folder: for backups."""

    def __init__(self, folder):
        self._folder = folder
        self._versions = itertools.count(1)

    def by_name(self):
        return {
            "replace indexes": self.replace_indexes,
            "cycle an index": self.cycle_index,
            "visit the passing index": self.visit_passing_index,
            "delete an automatic index": self.delete_automatic_index,
            "cycle a database": self.cycle_database,
            "visit the passing database": self.visit_passing_database,
            "cycle tasks": self.cycle_tasks,
            "resolve conflicts": self.resolve_conflicts,
            "cycle a schema": self.cycle_schema,
            "swap an index": self.swap_index,
            "connect as a worker": self.connect_as_worker,
            "back up and export": self.back_up_and_export,
        }

    def replace_indexes(self, caller):
        version = next(self._versions)
        caller.call("PUT", "admin/indexes", {"Indexes": [index_definition(name, version) for name in INDEXES]})
        eventually(lambda: not any("ReplacementOf/" in name for name in self._index_names(caller)))

    def _index_names(self, caller):
        return [index["Name"] for index in caller.get("stats")["Indexes"]]

    def cycle_index(self, caller):
        caller.call("PUT", "indexes", {"Indexes": [PASSING_INDEX]})
        caller.call("POST", "indexes/set-priority", {"IndexNames": ["Passing"], "Priority": "High"})
        caller.call("POST", "indexes/set-lock", {"IndexNames": ["Passing"], "Mode": "Unlock"})
        caller.call("RESET", "indexes", name="Passing")
        assert caller.query("from index 'Passing' limit 0")["TotalResults"] == document_count(caller, "Products")
        caller.call("DELETE", "indexes/errors", name="Passing")
        caller.call("DELETE", "indexes", name="Passing")

    def visit_passing_index(self, caller):
        query = {"Query": "from index 'Passing' as p where p.Letters > 9 select { Words: p.Name.split(' ') }"}
        for _ in range(10):
            with tolerating("IndexDoesNotExist"):
                caller.call("POST", "queries", query)

    def delete_automatic_index(self, caller):
        """The next query that needs it creates it again."""
        names = [name for name in self._index_names(caller) if name.startswith("Auto/Companies")]
        if names:
            caller.call("DELETE", "indexes", name=names[next(self._versions) % len(names)])
        time.sleep(2)  # building it again takes CPU time from all other work

    def cycle_database(self, caller):
        create_database(caller, PASSING)
        with caller.at(PASSING) as passing:
            passing.save(*(put(f"notes/{number}", note(Count=number)) for number in range(50)))
            assert passing.query("from Notes where Count >= 10 limit 0")["TotalResults"] == 40
        caller.call("POST", "/admin/databases/disable", {"DatabaseNames": [PASSING]})
        caller.call("POST", "/admin/databases/enable", {"DatabaseNames": [PASSING]})
        delete_database(caller, PASSING)

    def visit_passing_database(self, caller):
        script = "from Notes as n where n.Count > 3 select { Digits: String(n.Count).split('').map(Number) }"
        requests = [
            ("POST", "queries", {"Query": script}),
            ("POST", "streams/queries", {"Query": "from Notes"}),
            ("POST", "bulk_docs", {"Commands": [put("visits/1", note("Visits"))]}),
            ("GET", "stats", None),
            ("GET", "collections/stats/detailed", None),
            ("GET", "indexes/stats", None),
        ]
        with caller.at(PASSING) as passing:
            for request in requests * 3:
                with tolerating("DatabaseDoesNotExist", "DatabaseDisabled", "is being opened or closed"):
                    passing.send(*request)

    def resolve_conflicts(self, caller):
        source, target = own_name(), own_name()
        methods = {"notes/1": "PUT", "notes/2": "DELETE"}
        with caller.at(source) as sender, caller.at(target) as receiver:
            for writer in (sender, receiver):
                create_database(caller, writer.database)
                writer.save(*(put(id, {**note(), "Writer": writer.database}) for id in methods))
            connection = {"Type": "Raven", "Name": target, "Database": target, "TopologyDiscoveryUrls": [caller.url]}
            sender.call("PUT", "admin/connection-strings", connection)
            sender.call("POST", "admin/tasks/external-replication", {"Watcher": {"ConnectionStringName": target}})
            eventually(lambda: receiver.get("replication/conflicts")["TotalResults"] == len(methods))
            for id, method in methods.items():
                versions = receiver.get("replication/conflicts", docId=id)["Results"]
                vectors = [version["ChangeVector"] for version in versions]
                receiver.call(method, "replication/conflicts", note(), docId=id, changeVector=vectors)
            assert receiver.get("replication/conflicts")["TotalResults"] == 0
        delete_database(caller, source)
        delete_database(caller, target)

    def cycle_schema(self, caller):
        name = own_name()
        collection = note()["@metadata"]["@collection"]
        schema = '{"required": ["Title"]}'
        create_database(caller, name)
        with caller.at(name) as own:
            own.save(put("notes/1", note()))
            own.call(
                "POST", "admin/schema-validation/config", {"ValidatorsPerCollection": {collection: {"Schema": schema}}}
            )
            own.save(put("notes/2", {**note(), "Title": "x" * 300_000}))
            order = {"Collection": collection, "SchemaDefinition": schema}
            assert own.finish(own.call("POST", "schema-validation/validate", order))["ErrorCount"] == 1
        delete_database(caller, name)

    def swap_index(self, caller):
        name = own_name()
        create_database(caller, name)
        with caller.at(name) as own:
            own.save(put("products/1", {"Name": "tea", "@metadata": {"@collection": "Products"}}))
            own.call("PUT", "indexes", {"Indexes": [PASSING_INDEX]})
            own.call("POST", "admin/indexes/stop")
            own.call("PUT", "indexes", {"Indexes": [{**PASSING_INDEX, "Maps": ["map('Products', p => ({ N: 1 }))"]}]})
            own.call("POST", "indexes/replace", name="Passing")
            assert self._index_names(own) == ["Passing"]
        delete_database(caller, name)

    def connect_as_worker(self, caller):
        caller.note_route("GET", "subscriptions/worker")
        head = f"GET /databases/{caller.database}/subscriptions/worker HTTP/1.1\r\nHost: localhost\r\n"
        with caller.dial() as socket, socket.makefile("rb") as response:
            socket.sendall(f"{head}Connection: Upgrade\r\nUpgrade: {UPGRADE}\r\n\r\n".encode())
            assert b" 101 " in response.readline()

    def cycle_tasks(self, caller):
        target = own_name()
        create_database(caller, target)
        connection = {"Type": "Raven", "Name": target, "Database": target, "TopologyDiscoveryUrls": [caller.url]}
        caller.call("PUT", "admin/connection-strings", connection)
        script = "loadToCategories({ Letters: this.Name.split('').sort() })"
        transform = {"Name": "letters", "Collections": ["Categories"], "Script": script}
        etl = {"EtlType": "Raven", "Name": "etl", "ConnectionStringName": target, "Transforms": [transform]}
        etl_id = caller.call("PUT", "admin/etl", etl)["TaskId"]
        with caller.at(target) as copy:
            eventually(lambda: copy.get("docs", id="categories/1-A"))
            caller.get("task", key=etl_id, type="RavenEtl")
            assert caller.get("etl/failures", configurationName="etl")["Results"] == []
            caller.call("DELETE", "admin/tasks", id=etl_id, type="RavenEtl")
            watcher = {"Name": "replica", "ConnectionStringName": target, "Database": target}
            replica_id = caller.call("POST", "admin/tasks/external-replication", {"Watcher": watcher})["TaskId"]
            eventually(lambda: copy.get("docs", id="orders/1-A"))
            caller.call("DELETE", "admin/tasks", id=replica_id, type="Replication")
        caller.call("DELETE", "admin/connection-strings", connectionString=target, type="Raven")
        delete_database(caller, target)

    def back_up_and_export(self, caller):
        backup = {"BackupType": "Backup", "Incremental": True, "LocalSettings": {"FolderPath": str(self._folder)}}
        caller.finish(caller.call("POST", "admin/backup", backup))
        caller.call("POST", "admin/checkpoint")
        lines = caller.send("GET", "export", collection="Readings").splitlines(keepends=True)
        dump = caller.send("POST", "smuggler/export", {"Collections": ["Categories"], "OperateOnTypes": "Documents"})
        caller.call("POST", "smuggler/preview", dump)
        target = own_name()
        create_database(caller, target)
        with caller.at(target) as copy:
            copy.call("POST", "smuggler/import", dump)
            rules = {"Schemas": {"Forms": {"Schema": "{}"}}}
            assert copy.call("POST", "import/rules", {"Rules": rules})["NewRules"] == []
            copy.save(*(put(f"readings/{number}", note("Readings")) for number in range(1, 6)))
            copy.call("POST", "import/extensions", b"".join(lines[5:]))
            assert copy.get("counters", docId="readings/2")["Counters"][0]["TotalValue"] == 2
            names = {"Collection": "Readings", "TimeSeries": "Heat", "ValueNames": ["Celsius"]}
            copy.call("POST", "timeseries/names/config", names)
            copy.call("POST", "smuggler/import/csv", b"Name\nAda\n", collection="People")
            assert document_count(copy, "Categories") == document_count(caller, "Categories")
        delete_database(caller, target)
