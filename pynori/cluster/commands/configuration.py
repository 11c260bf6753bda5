"""Commands about the server-wide client configuration, and about analyzers and sorters of one database or of all.

A *definition* of an analyzer or sorter is `{"Name": ..., "Code": ...}`. The proposer validates its code, because the
state machine cannot use the modules that understand it. Names are case-insensitive.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import find_name
from pynori.errors import LimitExceeded
from pynori.letters import to_lower

KINDS = ("Analyzers", "Sorters")  # properties of the record; in lower case keys of the table `cluster`


def put_client_configuration(view: View, fields: Fields, index: int) -> None:
    """Set the server-wide client configuration. fields: configuration, or None to remove it."""
    # An etag is stored even for a removal, so that clients which hold the old configuration notice the change.
    configuration = fields["configuration"]
    value = None if configuration is None else {**configuration, "Etag": index}
    view.put("cluster", "client_configuration", {"Etag": index, "Configuration": value})


def put_definitions(view: View, fields: Fields, index: int) -> None:
    """Add or replace analyzers or sorters. fields: kind; database, or None for server-wide ones; definitions."""
    known = dict(_known(view, fields))
    for each in fields["definitions"]:
        earlier = find_name(known, each["Name"])
        if earlier is not None:
            del known[earlier]
        known[each["Name"]] = {"Name": each["Name"], "Code": each["Code"]}
    if len(known) > limits.REGISTERED_DEFINITIONS_MAX:
        raise LimitExceeded(
            f"at most {limits.REGISTERED_DEFINITIONS_MAX} {fields['kind']} are allowed (REGISTERED_DEFINITIONS_MAX)"
        )
    _store(view, fields, known, index)


def delete_definition(view: View, fields: Fields, index: int) -> bool:
    """Delete an analyzer or sorter, and return whether it existed. fields: kind, database (or None), name."""
    known = dict(_known(view, fields))
    name = find_name(known, fields["name"])
    if name is None:
        return False
    del known[name]
    _store(view, fields, known, index)
    return True


def _known(view: View, fields: Fields) -> Mapping[str, Any]:
    assert fields["kind"] in KINDS
    if fields["database"] is None:
        found: Mapping[str, Any] = view.get("cluster", to_lower(fields["kind"])) or {}
        return found
    return view.record(fields["database"]).get(fields["kind"]) or {}


def _store(view: View, fields: Fields, known: dict[str, Any], index: int) -> None:
    if fields["database"] is None:
        view.put("cluster", to_lower(fields["kind"]), known)
    else:
        view.put_record({**view.record(fields["database"]), fields["kind"]: known}, index)
