"""`pynori compression`: show and change which collections of a database are stored compressed."""

from __future__ import annotations

import click

from pynori.cli.known_collections import ALLOW_EMPTY, collection_names, require_collections
from pynori.cli.named_database import database_at
from pynori.cli.server import with_tls
from pynori.cli.terminal import AS_JSON, print_json, say, show

DATABASE = click.argument("database")


@click.group
def command() -> None:
    """Show and change the compression of documents. DATABASE is a folder, or a URL such as http://127.0.0.1:8080/Shop.

    \b
    pynori compression enable shop                 all collections
    pynori compression enable shop Orders Events   only these
    pynori compression show shop

    A change applies to later writes. A compaction applies it to the stored documents.
    """


@command.command("show")
@DATABASE
@AS_JSON
@with_tls
def show_setting(database: str, as_json: bool) -> None:
    """Print which collections are compressed."""
    with database_at(database, only_reads=True) as db:
        compressed = db.compression()
    names = compressed if isinstance(compressed, list) else []
    if as_json:
        print_json(all_collections=compressed is True, collections=names)
    elif compressed is True:
        show("all collections")
    else:
        show(*names or ["no collection"])


@command.command()
@DATABASE
@click.argument("collections", nargs=-1)
@ALLOW_EMPTY
@with_tls
def enable(database: str, collections: tuple[str, ...], allow_empty: bool) -> None:
    """Compress exactly these COLLECTIONS and their revisions, or all collections if none is named."""
    with database_at(database) as db:
        if collections and not allow_empty:
            compressed = db.compression()
            known = [*collection_names(db), *(compressed if isinstance(compressed, list) else ())]
            require_collections(collections, known)
        db.set_compression(collections or True)
    say(f"later writes to {', '.join(collections) or 'all collections'} are compressed")


@command.command()
@DATABASE
@with_tls
def disable(database: str) -> None:
    """Stop compressing. The stored documents stay readable."""
    with database_at(database) as db:
        db.set_compression(False)
    say("later writes are not compressed")
