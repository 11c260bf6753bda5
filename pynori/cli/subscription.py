"""`pynori subscription`: show, define, pause and delete the data subscriptions of a database."""

from __future__ import annotations

from typing import Any

import click
import msgspec

from pynori.api.subscriptions import STARTS, SubscriptionState
from pynori.cli import columns, exit_codes
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.known_collections import ALLOW_EMPTY, collection_names, require_collections
from pynori.cli.named_database import database_at
from pynori.cli.server import with_tls
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.subscriptions.criteria import criteria_of
from pynori.subscriptions.definitions import UNCHANGED

DATABASE = click.argument("database")
NAME = click.argument("name")
START_HELP = "`beginning`, `now` or a change vector."
CONSUMERS = click.option(
    "--consumer",
    "consumers",
    multiple=True,
    metavar="NAME",
    help="A token or certificate that may consume it. Repeat it for each one.",
)


@click.group
def command() -> None:
    """Show and change data subscriptions. DATABASE is a folder, or a URL such as http://127.0.0.1:8080/Shop.

    \b
    pynori subscription create shop invoices "from Orders where total > 100"
    pynori subscription list shop
    pynori subscription update shop invoices --start beginning      delivers everything again
    """


@command.command("list")
@DATABASE
@AS_JSON
@with_tls
def list_all(database: str, as_json: bool) -> None:
    """Show each subscription with its lag, last acknowledgement, workers and held tombstones."""
    with database_at(database, only_reads=True) as db:
        states = db.subscriptions()
    if as_json:
        print_json(subscriptions=[msgspec.structs.asdict(each) for each in states])
        return
    headings = ("NAME", "STATE", "NODE", "WORKERS", "LAG", "ACKNOWLEDGED", "TOMBSTONES", "QUERY")
    show(*columns.table(headings, map(_row, states)))
    show(*(f"{state.name}: only for {', '.join(state.consumers)}" for state in states if state.consumers))
    show(*(f"{each.name}: {each.last_failure}" for each in states if each.last_failure))


def _row(state: SubscriptionState) -> tuple[str, ...]:
    lag = f"{state.lag:,}{'' if state.is_lag_exact else '+'}" + (f" ({state.lag_seconds:,.0f} s)" if state.lag else "")
    acknowledged = f"{state.acknowledged_at:%Y-%m-%d %H:%M:%SZ}" if state.acknowledged_at else "never"
    return (
        state.name, "disabled" if state.is_disabled else "active" if state.workers else "idle", state.node or "-",
        str(len(state.workers)), lag, acknowledged, f"{state.held_tombstones:,}", " ".join(state.query.split()),
    )  # fmt: skip


@command.command()
@DATABASE
@NAME
@click.argument("query")
@click.option("--start", default="beginning", show_default=True, help=f"Where it begins: {START_HELP}")
@click.option("--deletions", is_flag=True, help="Also deliver deletions.")
@click.option("--node", help="The node that serves it while that node is available.")
@ALLOW_EMPTY
@CONSUMERS
@with_tls
def create(
    database: str,
    name: str,
    query: str,
    start: str,
    deletions: bool,
    node: str | None,
    allow_empty: bool,
    consumers: tuple[str, ...],
) -> None:
    """Create the subscription NAME for the documents that QUERY selects."""
    start = STARTS.get(start, start)
    _change(
        database,
        "create",
        name,
        allow_empty=allow_empty,
        Query=query,
        ChangeVector=start,
        IncludeDeletions=deletions,
        MentorNode=node,
        Consumers=list(consumers) or None,
    )
    say(f"created {name}")


@command.command()
@DATABASE
@NAME
@click.option("--query", help="A new query. It needs --start or --keep-position.")
@click.option("--start", help=f"A new position: {START_HELP}")
@click.option("--keep-position", is_flag=True, help="Apply the new query only to the changes after the position.")
@click.option("--node", help="The node that serves it while that node is available.")
@ALLOW_EMPTY
@CONSUMERS
@click.option("--any-consumer", is_flag=True, help="Let everybody with write permission consume it.")
@with_tls
def update(
    database: str,
    name: str,
    query: str | None,
    start: str | None,
    keep_position: bool,
    node: str | None,
    allow_empty: bool,
    consumers: tuple[str, ...],
    any_consumer: bool,
) -> None:
    """Change a subscription. Its workers reconnect."""
    if consumers and any_consumer:
        raise click.UsageError("give either --consumer or --any-consumer")
    if start and keep_position:
        raise click.UsageError("give either --start or --keep-position")
    start = UNCHANGED if keep_position else STARTS.get(start or "", start)
    named = list(consumers) if consumers or any_consumer else None
    _change(
        database,
        "update",
        name,
        allow_empty=allow_empty,
        Query=query,
        ChangeVector=start,
        MentorNode=node,
        Consumers=named,
    )


@command.command()
@DATABASE
@NAME
@with_tls
def disable(database: str, name: str) -> None:
    """Stop the workers and refuse new ones. The position is kept."""
    _change(database, "update", name, Disabled=True)


@command.command()
@DATABASE
@NAME
@with_tls
def enable(database: str, name: str) -> None:
    """Accept workers again."""
    _change(database, "update", name, Disabled=False)


@command.command()
@DATABASE
@NAME
@with_tls
def drop(database: str, name: str) -> None:
    """Stop the workers that are connected now."""
    _change(database, "drop", name)


@command.command()
@DATABASE
@NAME
@with_tls
@DRY_RUN
def delete(database: str, name: str, dry_run: bool) -> None:
    """Delete a subscription and its position."""
    _change(database, "delete", name, dry_run=dry_run)


def _change(
    database: str, action: str, name: str, *, dry_run: bool = False, allow_empty: bool = False, **options: Any
) -> None:
    with database_at(database) as db:
        if action != "create" and not (name and db.backend.operations.subscriptions(name)):
            end(exit_codes.NOT_FOUND, f"there is no subscription '{name}'")
        if options.get("Query") and not allow_empty and (collection := criteria_of(options["Query"]).collection):
            require_collections([collection], collection_names(db))
        if dry_run:
            show_dry_run(f"{action} the subscription '{name}'")
            return
        db.backend.operations.change_subscription(action, {"Name": name, **options})
