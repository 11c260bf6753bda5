"""`pynori inspect DIR ...`: print what the files of a database hold.

Only the view `space` opens the database, and so may write what its journals hold.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path

import click

from pynori.cli.files import DIRECTORY, using
from pynori.cli.keys import key_of, with_keys
from pynori.cli.terminal import show

VIEWS_WITHOUT_ARGUMENT = ("header", "journal", "space")
VIEWS_WITH_ARGUMENT = {
    "page": "a page number",
    "tree": "the name of a tree",
    "doc": "an id",
    "terms": "a field of an index",
}


@click.command
@DIRECTORY
@click.argument("view", type=click.Choice([*VIEWS_WITHOUT_ARGUMENT, *VIEWS_WITH_ARGUMENT]))
@click.argument("argument", required=False)
@with_keys
def command(directory: Path, view: str, argument: str | None) -> None:
    """Print the contents of a closed database's files.

    \b
    pynori inspect ./pynori-data/Databases/shop header
    pynori inspect ./pynori-data/Databases/shop journal
    pynori inspect ./pynori-data/Databases/shop space
    pynori inspect ./pynori-data/Databases/shop page 41
    pynori inspect ./pynori-data/Databases/shop tree items
    pynori inspect ./pynori-data/Databases/shop doc orders/1-A
    pynori inspect ./an/index terms Name
    """
    if view in VIEWS_WITH_ARGUMENT and argument is None:
        raise click.UsageError(f"{view} needs {VIEWS_WITH_ARGUMENT[view]}")
    if view in VIEWS_WITHOUT_ARGUMENT and argument is not None:
        raise click.UsageError(f"{view} takes no argument")
    if view == "page" and not (argument or "").isdigit():
        raise click.UsageError("page needs a page number")
    with using(directory):
        for line in _view(view, argument or "")(str(directory)):
            show(line)


def _view(view: str, argument: str) -> Callable[[str], Iterable[str]]:
    """The function that prints a view of a directory."""
    from pynori_core import tools

    printers: dict[str, Callable[[str], Iterable[str]]] = {
        "header": tools.dump_header,
        "journal": tools.dump_journal,
        "space": space,
        "page": lambda directory: tools.dump_page(directory, int(argument), key_of(Path(directory))),
        "tree": lambda directory: tools.dump_tree(directory, argument, key_of(Path(directory))),
        "doc": lambda directory: tools.dump_document(directory, argument, key_of(Path(directory))),
        "terms": lambda directory: tools.dump_terms(directory, argument, key_of(Path(directory))),
    }
    return printers[view]


def space(directory: str) -> Iterable[str]:
    """What takes how much space in a closed database. Opening it may write what its journals hold."""
    from pynori_core.documents import DocumentStore

    from pynori.documents.space import SpaceReport

    with closing(DocumentStore.open(directory, "A", key=key_of(Path(directory)), upgrade=False)) as store:
        return SpaceReport.of(store, Path(directory), collections=True).lines()
