"""`pynori token`: create, list and revoke the API tokens of a cluster."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import click

from pynori.cli import exit_codes
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.rights import describe_permissions, rights_of, with_rights
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import with_query
from pynori.letters import to_lower
from pynori.runtime.reporting.log import mask_tokens
from pynori.runtime.time.clock import SystemClock
from pynori.security.tokens import token_id

ROUTE = "/admin/tokens"
_UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}


@click.group
def command() -> None:
    """Create, list and revoke API tokens, which clients send in the place of a certificate.

    \b
    export PYNORI_CLIENT_TOKEN=$(pynori token create shop --write Shop --expires 90d)
    """


def _parse_expiration(context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """Return the timestamp at which a duration from now ends. Any other text is left to the server."""
    if text is None or text[-1:] not in _UNITS:
        return text
    try:
        duration = timedelta(**{_UNITS[text[-1]]: float(text[:-1])})
        return (SystemClock().now() + duration).isoformat()
    except ValueError, OverflowError:
        raise click.BadParameter(f"it must be a duration such as 12h or 90d, or a timestamp, got '{text}'") from None


@command.command()
@click.argument("name")
@with_rights
@click.option(
    "--expires",
    metavar="WHEN",
    callback=_parse_expiration,
    help="A duration such as 12h or 90d, or a timestamp. Without it, the token is valid until it is revoked.",
)
@AS_JSON
@URL
def create(url: str, name: str, expires: str | None, as_json: bool, **rights: Any) -> None:
    """Create a token, and print it. It cannot be shown again."""
    if expires == "":  # an unset variable of a script must not give a token that never expires
        raise click.UsageError("--expires must not be empty")
    definition = {**rights_of(name, **rights), "NotAfter": expires}
    with server_at(url) as client:
        created = client.call("POST", ROUTE, definition)
    if as_json:
        print_json(**created)
    else:
        show(created["Token"])
    validity = f"until {created['NotAfter'][:19]}Z" if created["NotAfter"] else "until it is revoked"
    say(f"The token {created['Name']} is valid {validity}. Store it now: it cannot be shown again.")
    for tag in created["UnconfirmedNodes"]:
        say(f"Node {tag} did not respond. It accepts the token when it has caught up.")


@command.command("list")
@AS_JSON
@URL
def list_tokens(url: str, as_json: bool) -> None:
    """List the tokens of a cluster: id, expiration, clearance, name and permissions."""
    with server_at(url) as client:
        tokens = client.get_json(ROUTE)["Results"]
    if as_json:
        print_json(tokens=tokens)
        return
    for token in tokens:
        expiration = (token["NotAfter"] or "never")[:10]
        state = ", expired" if token["IsExpired"] else ""
        permissions = describe_permissions(token["Permissions"])
        show(f"{token['TokenId']} {expiration:10} {token['SecurityClearance']:12} {token['Name']}{state}{permissions}")


@command.command()
@click.argument("name")
@URL
@DRY_RUN
def revoke(url: str, name: str, dry_run: bool) -> None:
    """Revoke the token with this NAME or id, and end its streams. NAME may also be the token itself."""
    with server_at(url) as client:
        tokens = client.get_json(ROUTE)["Results"]
        by_id = [token for token in tokens if token["TokenId"] in (name, token_id(name))]
        matches = by_id or [token for token in tokens if to_lower(token["Name"]) == to_lower(name)]
        if not matches:
            end(exit_codes.NOT_FOUND, f"no token is named '{mask_tokens(name)}'. See: pynori token list")
        title = f"{matches[0]['Name']} ({matches[0]['TokenId']})"
        if dry_run:
            show_dry_run(f"revoke {title}")
            return
        outcome = client.call("DELETE", with_query(ROUTE, id=matches[0]["TokenId"]))
    say(f"{title} was revoked")
    for tag in outcome["UnconfirmedNodes"]:
        say(f"Node {tag} did not respond. It accepts the token until it has caught up.")
