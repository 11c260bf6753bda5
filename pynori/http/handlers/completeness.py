"""Lets the caller of a scan or a count require that no document is left out because it is in conflict."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps

from pynori.documents.conflict_check import require_whole_scan
from pynori.documents.wire import REQUIRE_ALL_KEY
from pynori.http.core.request import Request
from pynori.http.core.response import Reply

Handler = Callable[[Request], Reply]


def unless_incomplete(handler: Handler) -> Handler:
    """Return a handler that first raises IncompleteResult if the request has REQUIRE_ALL_KEY, and conflicts exist."""

    @wraps(handler)
    def check_and_handle(request: Request) -> Reply:
        if collection := request.text(REQUIRE_ALL_KEY):
            require_whole_scan(request.open_database().database, collection, request.text("startswith"))
        return handler(request)

    return check_and_handle
