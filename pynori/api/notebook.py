"""Displays results and databases in a Jupyter notebook. All text from documents is escaped for HTML."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from html import escape
from typing import Any, Protocol

from pynori.api.columns import cell_text, shortened
from pynori.runtime.system.imports import loaded


class Browsable(Protocol):
    def studio(self) -> str: ...


def announce(database: Browsable) -> None:
    """If this is the kernel of a notebook, print the URL of the database's Studio."""
    get_ipython = loaded("IPython", "get_ipython")
    if get_ipython is not None and hasattr(get_ipython(), "kernel"):
        try:
            print(f"Browse this database at {database.studio()}")
        except OSError as error:
            print(f"The Studio could not be started: {error}")


def table_html(columns: Mapping[str, Sequence[Any]], total: int, noun: str, title: str = "") -> str:
    """Return an HTML table with a row count below it.

    `total` is the number of rows, including those that are not shown. `noun` is the word for one row in that count.
    """
    rows = list(zip(*columns.values(), strict=True))
    head = "".join(f"<th>{_cell(name)}</th>" for name in columns)
    body = "".join(f"<tr>{''.join(f'<td>{_cell(each)}</td>' for each in row)}</tr>" for row in rows)
    shown = f"{len(rows):,} of " if len(rows) < total else ""
    # The classes keep MathJax from reading what stands between two dollar signs.
    return (
        f'<div class="tex2jax_ignore mathjax_ignore"><b>{escape(title)}</b>'
        f"<table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"
        f"<small>{shown}{total:,} {noun}{'' if total == 1 else 's'}</small></div>"
    )


def _cell(value: Any) -> str:
    return escape(shortened(cell_text(value)))
