"""Generates the reference page `docs/http.md` from the table of routes and the docstrings of their handlers.

python -m pynori.http.api > docs/http.md
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.http.core.request import Body, Route
from pynori.http.routes import ROUTES

HEAD = """\
# HTTP

This page is generated from the table of routes (`python -m pynori.http.api > docs/http.md`).

Paths and shapes are those of RavenDB's HTTP API, so that its clients work unchanged. `/`, `/studio`, `/health`,
`/livez`, `/readyz`, `/metrics`, `/debug/routes` and [import](import.md#over-http) are Pynori's own. Paths and query
string keys are case-insensitive. [Clients](clients.md#what-is-missing) lists the missing parts of that API.

- *needs* is the required permission. Without TLS every caller has all permissions. With TLS every
  route needs a known certificate, and a few need [more for some requests](security.md#permissions).
- *body* says whether a route accepts a body: `whole`, at most 128 MB, or `stream`, of any size.
- *sharded* says how a route serves a [sharded database](sharding.md#requests).

## Compression

A request body may have `Content-Encoding: zstd` or `gzip`; the size limit applies to the decompressed body. The server
compresses streamed responses, and other responses between 4 KB and 1 MB, with the encoding that `Accept-Encoding`
prefers. A short stream of documents by prefix or of a query's results is sent in one piece, like other responses.
A single document that is read by id may be sent uncompressed at any size. `Http.UseResponseCompression=false`
turns response compression off.

## Complete responses

The server cuts a streamed response if it fails, stops, or the caller loses its permission. A proxy can hide that, and
end the response in good order: nginx does so over HTTP/1.0 with TLS, and HAProxy for clients of HTTP/2. JSON and dumps
have an end of their own, but JSON lines and CSV have none.

A request with `Pynori-End-Mark: always` gets a random mark at the end of a body with status 200, and the same field of
the response names it. The body is complete only if it ends with the mark, which is not part of the content. With
`Pynori-End-Mark: streamed`, only a response without `Content-Length` gets a mark. Attachments that are streamed get
none, because their size is known. The Python client, the command line and the Studio check and remove the mark.

```sh
curl --fail -H 'Pynori-End-Mark: always' -D head.txt -o shop.jsonl "$URL/databases/shop/export"
mark=$(tr -d '\\r' < head.txt | sed -n 's/^pynori-end-mark: //Ip')
test -n "$mark" && test "$(tail -c 32 shop.jsonl)" = "$mark" && truncate -s -32 shop.jsonl
```

## Request heads

Several lines of one header field mean the same as one line with their values joined. `Host`, `Origin`, `Expect`,
`If-Match`, `If-None-Match` and the fields that describe the encoding of the body may appear only once. A single field,
such as `Cookie`, may fill the whole head of 32 KB. The target may be a whole URL, whose host then replaces `Host`.
`OPTIONS /` and `OPTIONS *` respond like `/readyz`.

## Conditional changes of the configuration

`GET /databases/{db}/definition?kind=KIND&name=NAME` returns a part of a database's configuration as `Definition`, and
its `Version`, which is also the `ETag`. Both are null if it does not exist. `GET /admin/definition` does the same for
the server. A request that replaces or deletes such a part may have `If-Match: "VERSION"`, or `If-None-Match: *` if the
part must not exist yet. When the condition does not hold, the status is 412 and nothing changes.

| `kind` | `name` | of |
| --- | --- | --- |
| `revisions`, `conflict-revisions`, `revisions-bin`, `conflict-solver` | | a database |
| `expiration`, `refresh`, `data-archival`, `documents-compression`, `time-series`, `settings` | | a database |
| `index` | its name | a database |
| `task`, `subscription` | its id | a database |
| `connection-string` | its type and name, such as `Sql/warehouse` | a database |
| `client` | | a database, or the server |
| `analyzer`, `sorter` | its name | a database, or the server |
| `backup` | the id of a server-wide task | the server |
| `snapshot-schedule` | its name | the server |
| `certificate` | its thumbprint | the server |

A version is a hash of the definition as the caller may see it, and is the same on all nodes. An ETL or CDC task gets a
new id at each change; `Name` in the response is the id under which it can always be read. A conditional request
deploys one index, analyzer or sorter at a time.

## Repeating a write

A browser or a proxy may send a request again when its connection breaks before the response. To have a write carried
out only once, give it the header `Pynori-Idempotency-Key` with a random value that no other request has. If the same
caller sends the same request with that key again, the node returns the first response, and waits for it if necessary.
The Studio does this for every change.

- Each node keeps the latest 16 MB of these responses in memory, which are about 20,000 short ones. A repetition is
  carried out again if it comes later, after a restart, or to another node. The `Idempotency-Key` of the
  [key-value service](key-value.md) holds on all nodes.
- Requests are the same if their database, method, URL and body are. Other headers are not compared. A key that
  comes again with another `stream` body is refused.
- A request goes on for one second after its connection is reset. If that does not complete it, a repetition gets the
  status 500, and is not carried out. The same holds if the first upload was cut, or if the first response was streamed,
  had more than 1 MB, or had a secret, such as a new token.
- After the status 503, retry with the same key. A request with a `stream` body needs a new one.
- GET and queries ignore the key. Within a `multi_get`, each write needs its own.
- The audit log has a line for each repetition too.

## Keeping to one cluster and one database

An address can pass to another cluster, which may have a database of the same name.
`GET /topology?name=NAME&cluster=true` returns the id of a node's cluster as `ClusterId`. Send that id in the header
`Pynori-Cluster`, and a node of any other cluster responds as if the database did not exist. `pynori.open` does so.
Re-forming a cluster changes its id.

A name can pass to another database too. With `identity=true`, the same route returns the id of the database as
`DatabaseIdentity`. Append a slash and that id to the header, and a later database of the name responds in the same way.
A database keeps its id through failovers, added and moved copies, conversions and changes of its shards. Every creation
draws a new id, also a restore and one that takes over kept files.

The header applies to the database in the path. It also applies to the one in the query key `name` of `/topology`,
`/databases`, `/sharding/status` and the routes of `/admin/databases` and `/admin/resharding`, except for a creation.
The command line sends it too, so a subcommand whose database is deleted ends with exit code 5, even if another one has
taken the name. A RavenDB server cannot check this, nor can a node that refuses to tell the topology.

A node that is asked for the identity without that header first catches up with its cluster. If it cannot within 2
seconds, or within a lower `confirmWithinMs`, it responds with what it knows and `"IsUnconfirmed": true`.
`pynori.open` then prefers the response of another node.

A change of indexes, subscriptions, compare-exchange values, identities or configuration is compared with the id again
when the cluster applies it, so it does not reach a later database through a node that lags either.

## The protocol number

Each response has the header `Pynori-Protocol`, with the server's protocol number and its release. `GET /build/version`
returns the number as `PynoriProtocol`. `pynori.open` and the command line send the same header. If the numbers differ,
the request gets the status 412 and changes nothing. A proxy must pass the header on.

Other programs send no number, and work with every release. If such a program asks for an end mark, it should send a
`User-Agent`, as curl, browsers and most libraries do. The server may otherwise refuse it as a client of Pynori that
lacks the number.

## Guarded batches

`pynori.open` commits a [transaction](python-rules.md#transactions) as a batch whose first command is of the type
`Guards`. That command has no entry in the response. It lists the transaction's queries with digests of their results,
and the batch gets 409 if one has changed. Such a batch cannot patch or delete by prefix. `pynori/documents/guards.py`
defines the fields, and the body of `POST /bulk_docs/precedence`.

In a replicated database, `patienceMs=N` in its URL lets a batch wait for N ms instead of 500 for the attempt of a
[transaction](python-rules.md#contention) that has precedence over the documents which its commands name in `Id`. A
batch with attachments or identities ignores it.

## Staged batches

`put_many` sends the body of its next batch to `POST /bulk_docs/stage` while the present one is committed. The node
parses it, and keeps it for 30 seconds. `POST /bulk_docs?staged=ID` without a body then writes it. That request gets 404
if the body has expired, or if an earlier request has taken it.

With `idsOnly=true`, the response to a batch of puts and deletes may have their `Ids`, and only the last result.

## Streams with a limit

`limit=N` ends `GET /streams/docs` after N documents. Unlike `pageSize`, it does not count those of `@hilo`.

## Unique fields and edits

A write that breaks a [unique rule](python-rules.md#unique-fields) gets 409 with the code `duplicate_value`. Its body
names the `Rule`, its `UniqueFields`, and the `Id` of the document that has the value. RavenDB's clients raise their
`ConcurrencyException`. `POST /admin/catalog` declares and removes rules, with the `CatalogChange` of
`pynori/documents/catalog.py`.

`POST /collections/operations` [renames or drops a collection](python-rules.md#renaming-and-dropping-a-collection).
`pynori/documents/collection_operations.py` defines its `Order`, and the `Progress` that both it and `GET` return.

`POST /bulk_docs/edit` serves the [updates](python-rules.md#writes-in-one-request) of `pynori.open`, and takes a request
id. `pynori/documents/edits.py` defines its body, and `finds.py` the plan of the condition
`pynori.find()`, by which that client queries. `POST /bulk_docs/upsert` serves `Collection.upsert`, with
the `UpsertRequest` of `pynori/documents/unique_rules.py`.

## Errors

An error is a JSON object with `Url`, `Type`, `Message` and `Error`. `Type` is the name of a .NET exception: clients use
its last part. The header `Pynori-Error` has the `code` of its class in `pynori.errors`.

| status | last part of `Type` | meaning |
| --- | --- | --- |
| 400 | `RouteNotFoundException` | the path does not exist, or its feature is not supported |
| 401, 429 | `AuthorizationException` | the [token](tokens.md) is missing or not valid; 429 after too many such tokens |
| 403 | `AuthorizationException` | the caller lacks the permission |
| 404 | | the document or value does not exist |
| 408 | `TimeoutException` | try another node. A write that has a `raft-request-id` may be stored; keep its id |
| 409 | `ConcurrencyException` | a different version of the document is stored |
| 410 | `DatabaseNotRelevantException` | the database is on other nodes |
| 412 | `ConcurrencyException` | a condition on a definition does not hold, or one on a document with `*` or a list |
| 415 | `NotSupportedException` | the `Content-Encoding` of the body is not zstd or gzip |
| 500 | `RavenTimeoutException` | the save is stored, but a node or an index does not have it yet. Do not retry it |
| 500 | `ShardUnavailableException` | no node serves a shard that the request needs: a batch has written nothing |
| 500 | `TimeoutException` | the write was not confirmed, and may be stored. Read before you retry it |
| 500 | `UnknownOutcomeException` | an fsync or a shard failed: the write is stored whole, or not at all. Read first |
| 503 | `DatabaseDoesNotExistException` | the database does not exist |
| 503 | `DatabaseLoadFailureException` | the database is closed: nothing was written |
| 503 | other | a queue is full, there is no leader, or the database is disabled: nothing was written |
| 507 | `DiskFullException` | the disk is full: nothing was written. Reads and deletions still work |

After a 503, wait for as long as `Retry-After` says, if the response has it. "Nothing was written" is said of one
request. It does not settle an earlier attempt whose outcome was unknown.

"""
DATABASE = "/databases/{db}/"


def describe(routes: Sequence[Route]) -> str:
    """The page for these routes: one table row each, in the order of the table."""
    of_databases = [route for route in routes if route.path.startswith(DATABASE)]
    of_servers = [route for route in routes if route not in of_databases]
    return HEAD + table("Server routes", of_servers) + "\n" + table("Database routes", of_databases)


def table(title: str, routes: Sequence[Route]) -> str:
    """Return one section of the page: a heading, and a Markdown table of the routes."""
    sharded = ["sharded"] if routes and routes[0].sharding is not None else []
    headings = ["method", "path", "needs", "body", *sharded, "what it does"]
    rows = [headings, ["---"] * len(headings), *map(cells, routes)]
    return f"## {title}\n\n" + "".join(f"| {' | '.join(row)} |\n" for row in rows)


def cells(route: Route) -> list[str]:
    body = "" if route.body is Body.NONE else route.body.value
    sharded = [] if route.sharding is None else [route.sharding.text]
    return [route.method, f"`{route.path}`", route.permission.text, body, *sharded, description(route)]


def description(route: Route) -> str:
    """The first line of the handler's docstring."""
    return (route.handler.__doc__ or "").strip().partition("\n")[0]


if __name__ == "__main__":
    print(describe(ROUTES), end="")
