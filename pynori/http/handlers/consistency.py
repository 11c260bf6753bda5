"""The routes that show and change the consistency of a database."""

from __future__ import annotations

from pynori.cluster.model import strong
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.databases import named_record


def get(request: Request) -> Response:
    """Return the consistency of database `name`."""
    record = named_record(request, request.named_database())
    return json_response({"Consistency": strong.STRONG if strong.is_strong(record) else strong.EVENTUAL})
