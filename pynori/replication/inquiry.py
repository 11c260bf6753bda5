"""Asks another cluster about one of its databases, with this node's certificate."""

from __future__ import annotations

from typing import Any

import msgspec

from pynori import limits
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, database_path
from pynori.errors import DatabaseDoesNotExist, Unavailable
from pynori.runtime.net.address import without_users
from pynori.runtime.net.sockets import ClientTls


def inquire(url: str, database: str, route: str, tls: ClientTls | None) -> Any:
    """GET a route of a database at `url`, and return the decoded JSON. Blocks.

    Raises: DatabaseDoesNotExist, or Unavailable for any other failure.
    """
    try:
        with HttpClient(without_users(url), limits.CHANNEL_OPEN_MS, tls) as client:
            return client.get_json(database_path(database, route))
    except (RequestFailed, ServerNotReachable, msgspec.DecodeError, UnicodeDecodeError) as error:
        if isinstance(error, RequestFailed) and error.wire_name == DatabaseDoesNotExist.wire_name:
            raise DatabaseDoesNotExist(database) from None
        raise Unavailable(str(error)) from None
