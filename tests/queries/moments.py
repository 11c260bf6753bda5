"""Runs steady writers beside waiting queries, and finds for each result a commit of which it is true.

The etags of the transactions give their order, and a model replays them in that order. A query may have read any commit
from the last one that was acknowledged before its call to the last one that was sent before its response.
"""

from __future__ import annotations

import http.client
import itertools
import json
import re
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple

import pynori
from pynori.indexes.index import Index
from pynori.indexes.moment import Moment
from tests.queries.moment_queries import (
    COLORS,
    INDEXES,
    REGIONS,
    SIZE_MAX,
    Document,
    Fields,
    Query,
    Result,
    State,
    generate_queries,
)
from tests.waiting import WAIT_SECONDS

WRITERS = 2
READERS = 6
ITEMS = 32
OWNERS = 4
CALLS_PER_DISTURBANCE = 12
WAIT = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:00:30"}

Changes = list[tuple[str, Document | None]]  # the commands of one transaction; None deletes


class Call(NamedTuple):
    """A query, and how it is sent."""

    query: Query
    route: str = "query"  # or "stream", or "lazy"
    native_stages: bool = True


@dataclass
class Commit:
    changes: Changes
    etag: int
    began: int  # this and `ended` are ticks of the history's clock
    ended: int


@dataclass
class Read:
    call: Call
    result: Result
    began: int
    ended: int


def _without_metadata(document: Any) -> Fields:
    return {name: value for name, value in document.items() if name != "@metadata"}


def _plain_row(row: Any) -> Fields:
    """Return the fields of a result. Those of a facet are its counts."""
    if "Values" in row:
        return {value["Range"]: value["Count"] for value in row["Values"]}
    return _without_metadata(row)


def _result_of(rows: Any, total: int, included: Any) -> Result:
    documents = {id: _without_metadata(document) for id, document in included.items() if document is not None}
    return Result([_plain_row(row) for row in rows], total, documents)


def _etag_of(change_vector: str) -> int:
    (etag,) = re.findall(r":(\d+)-", change_vector)
    return int(etag)


class HttpClient:
    """One connection to a database of a server, for one thread."""

    def __init__(self, url: str, name: str) -> None:
        self._connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=WAIT_SECONDS)
        self._prefix = f"/databases/{name}"

    def close(self) -> None:
        self._connection.close()

    def send(self, method: str, target: str, body: Any = None, allowed_status: int = 200) -> Any:
        self._connection.request(method, self._prefix + target, None if body is None else json.dumps(body).encode())
        response = self._connection.getresponse()
        text = response.read()
        assert response.status < 300 or response.status == allowed_status, (target, body, text)
        return json.loads(text) if text else None

    def commit(self, changes: Changes) -> int:
        """Write a transaction that ends with a put, and return the etag of that put."""
        commands = []
        for id, document in changes:
            if document is None:
                commands.append({"Type": "DELETE", "Id": id})
            else:
                body = {**document.fields, "@metadata": {"@collection": document.collection}}
                commands.append({"Type": "PUT", "Id": id, "Document": body})
        return _etag_of(self.send("POST", "/bulk_docs", {"Commands": commands})["Results"][-1]["@change-vector"])

    def ask(self, call: Call) -> Result:
        body = {"Query": call.query.text, "QueryParameters": call.query.parameters, **WAIT}
        options = "" if call.native_stages else "?nativeStages=false"
        if call.route == "lazy":
            request = {"Url": f"{self._prefix}/queries", "Query": options, "Method": "POST", "Content": body}
            (part,) = self.send("POST", "/multi_get", {"Requests": [request]})["Results"]
            assert part["StatusCode"] == 200, (call, part)
            response = part["Result"]
        else:
            response = self.send("POST", ("/streams/queries" if call.route == "stream" else "/queries") + options, body)
        assert not response["IsStale"], call
        return _result_of(response["Results"], response["TotalResults"], response.get("Includes") or {})


class EmbeddedClient:
    """The same methods for a database that `pynori.open` has returned, and that its caller closes."""

    def __init__(self, db: pynori.Database) -> None:
        self._db = db

    def close(self) -> None:
        """Leave the database open for the other threads."""

    def commit(self, changes: Changes) -> int:
        with self._db.batch() as batch:
            for id, document in changes:
                if document is None:
                    batch.delete(id)
                else:
                    batch.put(id, document.fields, collection=document.collection)
        return _etag_of(batch.results[-1].change_vector)

    def ask(self, call: Call) -> Result:
        results = self._db.query(call.query.text, **call.query.parameters)
        assert not results.is_stale, call
        return _result_of(results, results.total, results.included)


Client = HttpClient | EmbeddedClient


class Writer:
    """Generates transactions for its own share of the ids, so it knows which of them exist. Every put is unique."""

    def __init__(self, number: int, seed: int) -> None:
        self._random = Random(f"{seed}/{number}")
        self._item_ids = [f"items/{key}" for key in range(number, ITEMS, WRITERS)]
        self._owner_ids = [f"owners/{key}" for key in range(number, OWNERS, WRITERS)]
        self._serials = itertools.count(number, WRITERS)
        self._collections: dict[str, str] = {}  # of the documents that exist

    def first_transaction(self) -> Changes:
        return [change for id in self._item_ids + self._owner_ids for change in self._put(id)]

    def next_transaction(self) -> Changes:
        *ids, last_id = self._random.sample(self._item_ids + self._owner_ids, self._random.randint(2, 5))
        changes: Changes = []
        for id in ids:
            changes += self._delete(id) if self._random.random() < 0.25 else self._put(id)
        return changes + self._put(last_id)

    def _delete(self, id: str) -> Changes:
        self._collections.pop(id, None)
        return [(id, None)]

    def _put(self, id: str) -> Changes:
        """Return a put. A delete precedes it if the document moves to another collection, and sometimes otherwise."""
        document = self._new_owner() if id in self._owner_ids else self._new_item()
        is_moved = self._collections.get(id, document.collection) != document.collection
        changes = self._delete(id) if is_moved or self._random.random() < 0.1 else []
        self._collections[id] = document.collection
        return [*changes, (id, document)]

    def _new_owner(self) -> Document:
        return Document("Owners", {"name": f"owner {next(self._serials)}", "region": self._random.choice(REGIONS)})

    def _new_item(self) -> Document:
        random = self._random
        fields = {
            "color": random.choice(COLORS),
            "size": random.randint(1, SIZE_MAX),
            "rank": random.randrange(1_000) * 1_000_000 + next(self._serials),
            "owner": f"owners/{random.randrange(OWNERS)}",
        }
        return Document("Spares" if random.random() < 0.2 else "Items", fields)


class History:
    """The commits and the reads of one run."""

    def __init__(self) -> None:
        self.commits: list[Commit] = []
        self.reads: list[Read] = []
        self._clock = itertools.count()

    def commit(self, client: Client, changes: Changes) -> None:
        began = next(self._clock)
        etag = client.commit(changes)
        self.commits.append(Commit(changes, etag, began, next(self._clock)))

    def read(self, client: Client, call: Call) -> None:
        began = next(self._clock)
        result = client.ask(call)
        self.reads.append(Read(call, result, began, next(self._clock)))

    def count_contended_reads(self) -> int:
        """Return the number of reads during which a commit was acknowledged."""
        return sum(any(read.began < commit.ended < read.ended for commit in self.commits) for read in self.reads)

    def find_wrong_reads(self) -> list[Read]:
        """Return the reads whose result is true of no commit that they may have seen."""
        commits = sorted(self.commits, key=lambda commit: commit.etag)
        states = list(itertools.accumulate(commits, _state_after, initial={}))[1:]
        wrong_reads = []
        for read in self.reads:
            first = max(position for position, commit in enumerate(commits) if commit.ended < read.began)
            last = max(position for position, commit in enumerate(commits) if commit.began < read.ended)
            if not any(read.call.query.is_true_of(state, read.result) for state in states[first : last + 1]):
                wrong_reads.append(read)
        return wrong_reads


def _state_after(state: State, commit: Commit) -> State:
    documents = {**state, **dict(commit.changes)}
    return {id: document for id, document in documents.items() if document is not None}


def index_names_of(calls: Sequence[Call]) -> list[str]:
    """Return the names of the static indexes that some calls need."""
    return [name for name in INDEXES if any(call.query.text.startswith(f"from index {name} ") for call in calls)]


def define_indexes(db: pynori.Database, *names: str) -> None:
    for name in names:
        definition = INDEXES[name]
        db.put_index(name, *definition["Maps"], reduce=definition.get("Reduce"))


def plain_calls(seed: int, rounds: int, beginnings: tuple[str, ...] = ("from",)) -> list[Call]:
    """Return every kind of query whose text has one of the beginnings, once for each round, in a random order."""
    random = Random(seed)
    queries = [query for _ in range(rounds) for query in generate_queries(random)]
    calls = [Call(query) for query in queries if query.text.startswith(beginnings)]
    return random.sample(calls, len(calls))


def http_calls(seed: int) -> list[Call]:
    """Return every kind of query on every route that takes it, with both forms of the stages, in a random order."""
    random = Random(seed)
    calls = []
    for route, native_stages in itertools.product(("query", "stream", "lazy"), (True, False)):
        queries = [query for query in generate_queries(random) if query.may_stream or route != "stream"]
        calls += [Call(query, route, native_stages) for query in queries]
    return random.sample(calls, len(calls))


def run_beside_writers(
    connect: Callable[[], Client], calls: Sequence[Call], seed: int, disturb: Callable[[Any], None] | None = None
) -> History:
    """Make the calls from several threads, while the writers commit without a pause until the last one has returned.

    Before some of the calls, their thread passes its client to `disturb`, while the other threads go on.
    """
    history = History()
    are_reads_done = threading.Event()
    numbered_calls = enumerate(calls)  # shared by the readers
    writers = [Writer(number, seed) for number in range(WRITERS)]
    with closing(connect()) as client:
        for writer in writers:
            history.commit(client, writer.first_transaction())

    def write(writer: Writer) -> None:
        with closing(connect()) as client:
            while not are_reads_done.is_set():
                history.commit(client, writer.next_transaction())

    def read(_: int) -> None:
        with closing(connect()) as client:
            for position, call in numbered_calls:
                if disturb is not None and position % CALLS_PER_DISTURBANCE == 0:
                    disturb(client)
                history.read(client, call)

    with ThreadPoolExecutor(WRITERS + READERS) as pool:
        writing = [pool.submit(write, writer) for writer in writers]
        try:
            list(pool.map(read, range(READERS)))
        finally:
            are_reads_done.set()
        for future in writing:
            future.result()
    return history


def plant_later_documents(set_attribute: Callable[[Any, str, Any], None] = setattr) -> None:
    """Plant the bug that a query which has caught up with its index takes its documents from a later snapshot."""
    exact_moment = Index.exact_moment

    def mixed_moment(index: Index, documents: Any, last_etag: int) -> Moment:
        moment = exact_moment(index, documents, last_etag)
        time.sleep(0.002)  # gives the writers a chance
        moment.documents = index._database.snapshot()
        documents.close()
        return moment

    set_attribute(Index, "exact_moment", mixed_moment)
