"""What indexes report: statistics, status, errors, progress, and why they are stale."""

from __future__ import annotations

from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.indexes import statistics


def stats(request: Request) -> Response:
    """Return the statistics of one index, or of all."""
    opened = request.open_database()
    name = request.text("name")
    chosen = [opened.indexes.find(name)] if name else opened.indexes.all()
    return json_response({"Results": [statistics.full(index, opened.database) for index in chosen]})


def status(request: Request) -> Response:
    """Return the status of each index."""
    indexes = request.open_database().indexes
    shown = [{"Name": index.name, "Status": index.status} for index in indexes.all()]
    return json_response({"Status": "Paused" if indexes.is_paused else "Running", "Indexes": shown})


def errors(request: Request) -> Response:
    """Return the errors that documents have caused, by index."""
    indexes = request.open_database().indexes
    names = request.texts("name")
    chosen = [indexes.find(each) for each in names] if names else indexes.all()
    return json_response({"Results": [statistics.errors(each) for each in chosen]})


async def clear_errors(request: Request) -> Response:
    """Delete the errors of the named indexes, or of all."""
    indexes = request.open_database().indexes
    names = request.texts("name")
    chosen = [indexes.find(name) for name in names] if names else indexes.all()
    for index in chosen:
        await index.clear_errors()
    return Response(204)


def staleness(request: Request) -> Response:
    """Return the reasons why an index is stale."""
    index = request.open_database().indexes.find(request.required("name"))
    reasons = index.staleness_reasons()
    return json_response({"IsStale": bool(reasons), "StalenessReasons": reasons})


def progress(request: Request) -> Response:
    """Return the progress of each index."""
    opened = request.open_database()
    return json_response({"Results": [statistics.progress(index, opened.database) for index in opened.indexes.all()]})


def performance(request: Request) -> Response:
    """Return the latest batches of each index."""
    indexes = request.open_database().indexes
    names = request.texts("name")
    chosen = [indexes.find(each) for each in names] if names else indexes.all()
    return json_response({"Results": [statistics.performance(each) for each in chosen]})
