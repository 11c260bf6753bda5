"""`docs/http.md` from the table of routes.

python -m pynori.http.api > docs/http.md
"""

from __future__ import annotations

from collections.abc import Sequence

from pynori.http.core.request import Body, Route
from pynori.http.routes import ROUTES

HEAD = """\
# HTTP

This page is made from the table of routes (`python -m pynori.http.api > docs/http.md`).

Paths and shapes are those of RavenDB's HTTP API, so that its clients work unchanged. `/`, `/studio`, `/health`,
`/livez`, `/readyz`, `/metrics`, `/debug/routes` and [import](import.md#over-http) are Pynori's own. Paths and keys of
query strings ignore letter case.

- *needs* is the permission that the server asks for. Without TLS every caller holds all permissions. With TLS every
  route needs a known certificate, and a few need [more for some requests](security.md#permissions).
- *body* says whether a route takes a body: `whole`, at most 128 MB, or `stream`, of any size.

## Compression

A request body may have `Content-Encoding: zstd` or `gzip`; the size limit applies to the decompressed body. The server
uses the coding that `Accept-Encoding` prefers for streamed answers, and for other answers between 4 KB and 1 MB.
A read of one document by id may come uncompressed at any size. `Http.UseResponseCompression=false` turns off the
compression of answers.

## Errors

An error is an object of `Url`, `Type`, `Message` and `Error`. `Type` is the name of a .NET exception: clients look at
its last part. The header field `Pynori-Error` has the `code` of its class in `pynori.errors`.

| status | last part of `Type` | meaning |
| --- | --- | --- |
| 400 | `RouteNotFoundException` | there is no such path; clients read 404 as "null" |
| 403 | `AuthorizationException` | the caller lacks the permission |
| 404 | | there is no such document or value |
| 409 | `ConcurrencyException` | another version of the document is there |
| 410 | `DatabaseNotRelevantException` | the database lies on other nodes |
| 415 | `NotSupportedException` | the body has another `Content-Encoding` than zstd or gzip |
| 500 | `UnknownOutcomeException` | a sync failed: all of the write is durable, or nothing. Read before you repeat it |
| 503 | `DatabaseDoesNotExistException` | there is no such database |
| 503 | `DatabaseLoadFailureException` | the database is closed: nothing was written |
| 503 | other | a queue is full: nothing was written. Repeat the request after `Retry-After` |
| 507 | `DiskFullException` | the disk is full: nothing was written. Reads and deletions go on |

"""
DATABASE = "/databases/{db}/"


def describe(routes: Sequence[Route]) -> str:
    """The page for these routes: one table row each, in the order of the table."""
    of_databases = [route for route in routes if route.path.startswith(DATABASE)]
    of_servers = [route for route in routes if route not in of_databases]
    return HEAD + table("Routes of a server", of_servers) + "\n" + table("Routes of a database", of_databases)


def table(title: str, routes: Sequence[Route]) -> str:
    """One section."""
    lines = [f"## {title}", "", "| method | path | needs | body | what it does |", "| --- | --- | --- | --- | --- |"]
    for route in routes:
        body = "" if route.body is Body.NONE else route.body.value
        lines.append(f"| {route.method} | `{route.path}` | {route.permission.text} | {body} | {description(route)} |")
    return "\n".join(lines) + "\n"


def description(route: Route) -> str:
    """The first line of the handler's docstring."""
    return (route.handler.__doc__ or "").strip().partition("\n")[0]


if __name__ == "__main__":
    print(describe(ROUTES), end="")
