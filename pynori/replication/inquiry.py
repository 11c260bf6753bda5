"""Asks another cluster about one of its databases, with this node's certificate."""

from __future__ import annotations

from typing import Any

import msgspec

from pynori import limits
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, database_path, with_query
from pynori.errors import DatabaseDoesNotExist, Unavailable
from pynori.runtime.net.address import without_users
from pynori.runtime.net.sockets import ClientTls


def inquire(url: str, database: str, route: str, tls: ClientTls | None) -> Any:
    """GET a route of the database; "" gives its topology. Blocks.

    Raises: DatabaseDoesNotExist, ConnectionRefusedError when no server listens, else Unavailable.
    """
    try:
        with HttpClient(without_users(url), limits.CHANNEL_OPEN_MS, tls) as client:
            return client.get_json(database_path(database, route) if route else with_query("/topology", name=database))
    except (RequestFailed, ServerNotReachable, msgspec.DecodeError, UnicodeDecodeError) as error:
        if isinstance(error, RequestFailed) and error.wire_name == DatabaseDoesNotExist.wire_name:
            raise DatabaseDoesNotExist(database) from None
        if isinstance(refusal := getattr(error.__cause__, "__cause__", None), ConnectionRefusedError):
            raise refusal from None
        raise Unavailable(str(error)) from None
