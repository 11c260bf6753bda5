"""A scenario for every request that writes. Each writes documents of its own, and reads back what it has written."""

import json
import threading
import uuid

import pytest
from websockets.sync.client import connect

import pynori
from pynori.limits import IMPORTS_RUNNING_MAX
from tests.concurrency.http_caller import WAIT_S, Refused, eventually, own_name, stable, waiting_query
from tests.concurrency.http_reads import UNIQUE_RULE, appends, increment

# A server refuses more than IMPORTS_RUNNING_MAX at once. One is left for the disturbances, and one for an import that
# has responded and is about to end.
IMPORT_TURNS = threading.Semaphore(IMPORTS_RUNNING_MAX - 2)


def note(collection="Notes", **fields):
    return {**fields, "@metadata": {"@collection": collection}}


def put(id, document):
    return {"Type": "PUT", "Id": id, "Document": document}


def delete(id):
    return {"Type": "DELETE", "Id": id}


def single_documents(caller):
    id = own_name()
    first = caller.call("PUT", "docs", note(Count=1), id=id)
    caller.call("PUT", "docs", note(Count=2, Text="x" * 100_000), id=id)
    try:
        outcome = caller.save(put(id, note()) | {"ChangeVector": first["ChangeVector"]})
    except Refused as refusal:
        outcome = refusal.status
    stored = caller.get("docs", id=id)
    caller.call("DELETE", "docs", id=id)
    return stable([outcome, stored, caller.get("docs", id=id)])


def patches(caller):
    id = own_name()
    looping = "this.Sum = 0; for (var n of Array.from(this.Numbers)) this.Sum += n * load('readings/2').Position[0]"
    caller.save(put(id, note(Count=1, Numbers=[1, 2, 3])))
    caller.save({"Type": "PATCH", "Id": id, "Patch": {"Script": "this.Count += args.n", "Values": {"n": 2}}})
    caller.call("PATCH", "docs", {"Patch": {"Script": "this.Twice = this.Numbers.flatMap(n => 2 * n)"}}, id=id)
    caller.call("PATCH", "docs", {"Patch": {"Script": looping}}, id=id)
    caller.call("PATCH", "json-patch", {"Operations": [{"op": "add", "path": "/Numbers/-", "value": 4}]}, id=id)
    stored = caller.get("docs", id=id)
    caller.save(delete(id))
    return stable(stored)


def extensions(caller):
    id = own_name()
    caller.save(put(id, note()), {"Type": "Counters", "Id": id, "Counters": increment(id, 2)})
    caller.call("POST", "counters", {"Documents": [increment(id, 3)]})
    caller.call("POST", "timeseries", appends(20), docId=id)
    for name in ("a", "b", "c"):
        caller.call("PUT", "attachments", name.encode() * 70_000, id=id, name=name)
    caller.call("DELETE", "attachments", id=id, name="a")
    caller.call("DELETE", "attachments/bulk", {"Attachments": [{"DocumentId": id, "Name": "b"}]})
    stored = [
        caller.get("docs", id=id, counter="views", timeseries="Heat"),
        caller.send("GET", "attachments", id=id, name="c"),
    ]
    caller.save(delete(id))
    return stable(stored)


def reverted_revision(caller):
    id = own_name()
    first = caller.call("PUT", "docs", note("Drafts", Text="first"), id=id)
    caller.call("PUT", "docs", note("Drafts", Text="second"), id=id)
    caller.call("POST", "revisions/revert/docs", {"IdToChangeVector": {id: first["ChangeVector"]}})
    return [revision["Text"] for revision in caller.get("revisions", id=id)["Results"]]


def repeated_request(caller):
    """A batch with a request id is applied once, however often it is sent."""
    id = own_name()
    caller.get("stats")
    request_id = caller.response_fields["pynori-request-ticket"] + uuid.uuid4().hex
    patch = {"Type": "PATCH", "Id": id, "Patch": {"Script": "this.Count += 1"}}
    caller.save(put(id, note(Count=0)))
    for _ in range(2):
        caller.call("POST", "bulk_docs", {"Commands": [patch]}, requestid=request_id)
    return stable([caller.call("POST", "bulk_docs/outcome", requestid=request_id), caller.get("docs", id=id)])


def staged_batch(caller):
    id = own_name()
    batch = {"Commands": [put(id, note(Count=1))]}
    staged_id = eventually(lambda: caller.call("POST", "bulk_docs/stage", batch)["Id"])
    assert caller.call("POST", "bulk_docs", staged=staged_id, idsOnly="true")["Ids"] == [id]
    return stable([caller.get("docs", id=id)])


def precedence(caller):
    """A commit passes its own precedence, and another precedence ends without one."""
    id = own_name()
    wanted = {"DurationMs": 10_000, "WaitMs": 10_000, "ReadIds": [id]}
    guards = {"Precedence": caller.call("POST", "bulk_docs/precedence", wanted)["Id"]}
    caller.save({"Type": "Guards", "Guards": guards}, put(id, note(Count=1)))
    caller.call("DELETE", "bulk_docs/precedence", id=caller.call("POST", "bulk_docs/precedence", wanted)["Id"])
    return stable([caller.get("docs", id=id)])


def unique_values_and_edits(caller):
    id = own_name()
    caller.save(put(id, note("Logins", Name=id, Count=1)))
    with pytest.raises(Refused, match="must be unique"):
        caller.save(put(own_name(), note("Logins", Name=id)))
    plan = {"Where": ["in", ["field", ["Count"], "json"], [1]], "Set": {"Count": ["value", 2]}, "Limit": 1}
    edit = {"Collection": "Logins", "Ids": [id], "Plan": plan}
    eventually(lambda: not caller.call("POST", "bulk_docs/edit", edit)["IsDeclined"])  # as it is beside a lock
    login = note("Logins", Name=id, Count=2)
    upsert = {"Collection": "Logins", "Paths": [["Name"]], "Id": own_name(), "Document": login}
    assert caller.get("docs", id=id)["Results"][0]["Count"] == 2
    assert eventually(lambda: caller.call("POST", "bulk_docs/upsert", upsert)["Id"]) == id
    assert not caller.get("unique/suspects", rule=UNIQUE_RULE.name)["Ids"]
    (owner,) = caller.get("docs", id=id)["Results"]
    assert owner["Count"] == 2
    caller.call("POST", "catalog/classes", {"Collection": "Logins", "Classes": {}})
    caller.call("POST", "catalog/check-rename", {"Collection": "Logins", "Old": ["Nick"], "New": ["Alias"]})
    return stable([owner, caller.get("catalog")])


def dropped_collection(caller):
    id = own_name()
    caller.save(put(id, note(id)))
    caller.call("POST", "collections/operations", {"Id": id, "Collection": id})
    progress = {}
    while not progress.get("HasEnded"):  # Each request waits for the end.
        progress = caller.get("collections/operations", id=id)
    assert id not in [order["Id"] for order in caller.get("collections/operations/unfinished")["Results"]]
    return stable([progress["Count"]])


def abandoned_work(caller):
    """A client disconnects during a slow query, and another one kills its operation."""
    body = json.dumps({"Query": "from Orders as o filter o.Lines.some(line => line.Quantity > 99)"}).encode()
    head = (
        f"POST /databases/{caller.database}/queries HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    with caller.dial() as connection:
        connection.sendall(head.encode() + body)
        slow = caller.call("PATCH", "queries", {"Query": "from Employees update { this.Title; }"}, maxOpsPerSec=1)
    caller.call("POST", "operations/kill", id=slow["OperationId"])
    eventually(lambda: caller.get("operations/state", id=slow["OperationId"])["Status"] != "InProgress")


def key_values(kv, caller):
    """All callers share one gRPC client."""
    key = own_name()
    version = kv.put(key, "first", if_absent=True)
    over_http = caller.send("GET", f"/kv/{key}")
    caller.send("PUT", f"/kv/{key}", b"second")
    with kv.watch(key, after=version) as events:
        event = next(events)
    return [over_http, event.value, [entry.value for entry in kv.scan(key)], kv.delete(key), kv.get(key)]


def writes_by_query(caller):
    owner = own_name()
    lines = [put(f"{owner}/{number}", note(Owner=owner, Count=number)) for number in range(20)]
    caller.call("POST", "bulk_insert", lines, id=caller.get("operations/next-operation-id")["Id"])
    mine = "from Notes where Owner = $owner"
    update = waiting_query(f"{mine} and Count < 5 update {{ this.Count += 100 }}", {"owner": owner})
    patched = caller.finish(caller.call("PATCH", "queries", {"Query": update}))
    counts = caller.query(f"{mine} order by Count as long select Count", owner=owner)["Results"]
    deleted = caller.finish(caller.call("DELETE", "queries", waiting_query(mine, {"owner": owner})))
    return stable([patched["Total"], counts, deleted["Total"], caller.query(mine, owner=owner)["Results"]])


def cluster_wide_writes(caller):
    key = own_name()
    created = caller.call("PUT", "cmpxchg", {"Object": 1}, key=key, index=0)
    repeated = caller.call("PUT", "cmpxchg", {"Object": 2}, key=key, index=0)
    deleted = caller.call("DELETE", "cmpxchg", key=key, index=created["Index"])
    caller.save(put(key, note(Count=1)), TransactionMode="ClusterWide")
    return stable([created, repeated, deleted, caller.get("docs", id=key)])


def generated_ids(caller):
    name = own_name()
    caller.call("POST", "identity/seed", name=name, value=10)
    identity = caller.call("POST", "identity/next", name=name)
    (saved,) = caller.save(put(f"{name}|", note()))
    numbers = caller.get("hilo/next", tag=name)
    caller.get("hilo/numbers")
    caller.call("PUT", "hilo/return", tag=name, end=numbers["High"], last=numbers["Low"])
    return stable([identity, saved["@id"], numbers["Low"], numbers["High"]])


def imported_rows(caller):
    name = own_name()
    rows = "".join(f"{name}-{number},{number}\n" for number in range(10))
    options = {"collection": "Notes", "name": f"{name}.csv", "id-field": "Key"}
    with IMPORT_TURNS:
        caller.send("POST", "import", f"Key,Count\n{rows}".encode(), **options)
    return [document["Count"] for document in caller.get("docs", startsWith=f"notes/{name}")["Results"]]


def notifications(caller):
    id = own_name()
    caller.note_route("GET", "changes")
    address = f"{caller.url.replace('http', 'ws', 1)}/databases/{caller.database}/changes"
    with connect(address, sock=caller.dial(), open_timeout=WAIT_S, ping_interval=None) as socket:

        def next_message(kind):
            while True:
                for message in json.loads(socket.recv(WAIT_S).strip() or "[]"):
                    if message.get("Type") == kind:
                        return message

        socket.send(json.dumps({"CommandId": 1, "Command": "watch-doc", "Param": id}))
        next_message("Confirm")
        caller.save(put(id, note()))
        return stable(next_message("DocumentChange"))


def subscription_worker(caller):
    name = own_name()
    query = "from Categories as c where c.Name != 'Teas' select { Letters: c.Name.length }"
    caller.call("PUT", "subscriptions", {"Name": name, "Query": "from Categories"})
    caller.call("POST", "subscriptions/update", {"Name": name, "Query": query, "ChangeVector": "DoNotChange"})
    with pynori.open(f"{caller.url}/{caller.database}", timeout=WAIT_S) as db:
        delivered = [dict(value) for batch in db.subscribe(name, batch_size=3, timeout=0) for value in batch]
    caller.get("subscriptions/connection-details", name=name)
    caller.call("POST", "subscriptions/drop", name=name)
    for is_disabled in ("true", "false"):
        caller.call("POST", "subscription-tasks/state", taskName=name, disable=is_disabled)
    lag = caller.get("subscriptions/state", name=name)["LagDocuments"]
    caller.call("DELETE", "subscriptions", taskName=name)
    caller.call("PUT", "subscriptions", {"Name": name, "Query": query})
    caller.call("DELETE", "subscription-tasks", taskName=name)
    return [delivered, lag]


SCENARIOS = {
    "single documents": single_documents,
    "patches": patches,
    "extensions": extensions,
    "reverted revision": reverted_revision,
    "repeated request": repeated_request,
    "staged batch": staged_batch,
    "precedence": precedence,
    "unique values and edits": unique_values_and_edits,
    "dropped collection": dropped_collection,
    "abandoned work": abandoned_work,
    "writes by query": writes_by_query,
    "cluster-wide writes": cluster_wide_writes,
    "generated ids": generated_ids,
    "imported rows": imported_rows,
    "notifications": notifications,
    "subscription worker": subscription_worker,
}
