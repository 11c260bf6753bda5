"""`pynori database consistency`: show whether a database is strong, and convert it."""

from __future__ import annotations

from pynori.cli import exit_codes
from pynori.cli.terminal import end, say
from pynori.client.http import HttpClient, RequestFailed, with_query
from pynori.cluster.model.strong import STRONG
from pynori.errors import RouteNotFound

PATH = "/admin/databases/consistency"


def require_support(client: HttpClient) -> None:
    """End the program if the node is so old that it would store the setting and ignore it."""
    try:
        client.get_json(PATH)
    except RequestFailed as error:
        if error.wire_name == RouteNotFound.wire_name:
            end(exit_codes.FAILED, "a strong database needs version 0.4.0 or later on every node. Upgrade this one.")


def say_choice(client: HttpClient, name: str) -> None:
    """Say which consistency a new database has."""
    database = client.get_json(with_query("/databases", name=name))
    if database.get("IsConverting"):
        say(f"it takes over kept files, and is not strong yet. To wait: pynori database consistency {name} strong")
    elif database.get("Consistency") == STRONG:
        say("it is strong: its copies act as one server while a majority is up")
    elif not database.get("IsSharded"):
        say("it is eventually consistent: every copy takes writes, and they may conflict")
        say(f"to make the copies act as one server, run: pynori database consistency {name} strong")
