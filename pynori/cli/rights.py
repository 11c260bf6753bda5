"""The options with which a certificate or a token is given its clearance and its permissions."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import click

CLEARANCES = {"user": "ValidUser", "operator": "Operator", "cluster-admin": "ClusterAdmin"}
_OPTIONS = (
    click.option("--read", multiple=True, metavar="DATABASE", help="Grant read access to this database."),
    click.option("--write", multiple=True, metavar="DATABASE", help="Grant read and write access to this database."),
    click.option("--admin", multiple=True, metavar="DATABASE", help="Grant admin access to this database."),
    click.option(
        "--clearance",
        type=click.Choice(list(CLEARANCES)),
        default="user",
        show_default=True,
        help="The security clearance.",
    ),
)


def with_rights[Verb: Callable[..., Any]](verb: Verb) -> Verb:
    """Give a subcommand the options whose values `rights_of` takes."""
    for option in reversed(_OPTIONS):
        verb = option(verb)
    return verb


def rights_of(
    name: str, read: tuple[str, ...], write: tuple[str, ...], admin: tuple[str, ...], clearance: str
) -> dict[str, Any]:
    """Return the fields of a request for these options, or raise UsageError."""
    accesses = (("Read", read), ("ReadWrite", write), ("Admin", admin))
    permissions = {database: access for access, databases in accesses for database in split_values(databases)}
    if clearance == "user" and not permissions:
        raise click.UsageError("no permission given. Use --read, --write or --admin with a database, or --clearance.")
    if clearance != "user" and permissions:
        raise click.UsageError(f"the clearance {clearance} covers all databases. Omit either it or the databases.")
    return {"Name": name, "SecurityClearance": CLEARANCES[clearance], "Permissions": permissions}


def describe_permissions(permissions: Mapping[str, str] | None) -> str:
    """Return the end of a line in a list, such as ` (Shop: Read)`."""
    listed = ", ".join(f"{name}: {access}" for name, access in (permissions or {}).items())
    return f" ({listed})" if listed else ""


def split_values(values: tuple[str, ...]) -> list[str]:
    """Return the values of a repeated option, which may also stand between commas."""
    return [word.strip() for value in values for word in value.split(",") if word.strip()]
